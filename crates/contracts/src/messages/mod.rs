//! What the broker asks of other nodes and of the store of retained messages.

pub(crate) mod inboxes;
pub(crate) mod interests;
pub(crate) mod publish;
pub(crate) mod retained_store;
pub(crate) mod routes;
pub(crate) mod session_links;
