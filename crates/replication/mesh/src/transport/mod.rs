//! Dials, encrypts and authenticates connections between nodes.

pub(crate) mod connection;
pub(crate) mod derived_certificates;
pub(crate) mod dial;
pub(crate) mod padding;
pub(crate) mod socket;
pub(crate) mod tls;
pub(crate) mod unauthenticated;
