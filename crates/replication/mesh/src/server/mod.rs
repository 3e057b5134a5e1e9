//! Accepts the connections of other nodes and serves their requests.

pub(crate) mod endpoint;
pub(crate) mod listen;
