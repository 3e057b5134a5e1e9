//! Dials, encrypts and authenticates connections between nodes.

pub(crate) mod connection;
pub(crate) mod dial;
pub(crate) mod padding;
pub(crate) mod socket;
pub(crate) mod unauthenticated;
