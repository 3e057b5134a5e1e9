//! Calls on a connection, in both directions, and the peers that they go to.

pub(crate) mod batches;
pub(crate) mod inbound;
pub(crate) mod inbound_links;
pub(crate) mod link;
pub(crate) mod outbound;
pub(crate) mod peer;
pub(crate) mod peers;
pub(crate) mod return_links;
pub(crate) mod table;
