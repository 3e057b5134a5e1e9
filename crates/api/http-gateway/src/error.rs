//! Errors from starting the gateway.

use std::{io, net::SocketAddr};

/// An error from [`crate::Gateway::start`]. No server is running after it.
#[derive(Debug, thiserror::Error)]
pub enum GatewayError {
    #[error("cannot listen on {address}: {source}; check this address in [listeners]")]
    Listen { address: SocketAddr, source: io::Error },
    #[error("cannot use the listening socket: {0}")]
    Listener(io::Error),
    /// The gateway thread could not be spawned, or exited before it opened its listeners.
    #[error("cannot start the gateway thread: {0}")]
    Thread(String),
    #[error("the gateway has no listener; configure http, https or admin")]
    NoListener,
}
