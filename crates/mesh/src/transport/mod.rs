//! Dials, accepts and authenticates connections between nodes.

pub(crate) mod connection;
pub(crate) mod dial;
pub(crate) mod endpoint;
pub(crate) mod listen;
pub(crate) mod resolve;
pub(crate) mod secret;
pub(crate) mod tls;
pub(crate) mod unauthenticated;
