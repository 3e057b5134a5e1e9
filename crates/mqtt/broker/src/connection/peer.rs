//! The transport-level identity of a connection's remote end.

use rollcall_contracts::ClientCertificate;
use std::{net::SocketAddr, sync::Arc};

/// The remote end of a client connection.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Peer {
    /// The remote address, or the client's original address if a load balancer reports it.
    pub address: SocketAddr,
    /// The client certificate for the authenticators, if one was requested and presented.
    pub certificate: Option<Arc<ClientCertificate>>,
    /// False for QUIC, whose connections share one socket.
    pub uses_file: bool,
}

impl From<SocketAddr> for Peer {
    fn from(address: SocketAddr) -> Self {
        Peer { address, certificate: None, uses_file: true }
    }
}
