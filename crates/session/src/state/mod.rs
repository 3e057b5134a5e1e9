//! What of a client may outlive its connection. Start at `session.rs`.

mod barriers;
pub(crate) mod delivery;
pub(crate) mod inbound;
pub(crate) mod inbox;
pub(crate) mod memory;
pub(crate) mod queue;
pub(crate) mod session;
pub(crate) mod stored;
pub(crate) mod window;
