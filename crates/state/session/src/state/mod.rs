//! The client state that can outlive a connection. Start reading at `session.rs`.

mod barriers;
mod delay;
pub(crate) mod inbound;
pub(crate) mod inbox;
pub(crate) mod queue;
pub(crate) mod session;
pub(crate) mod window;
pub(crate) mod window_size;
