//! The mesh configuration and its validation.

use crate::{
    limits::{
        ADDRESS_BYTES_MAX, CALL_QUEUE_MAX_DEFAULT, CALL_QUEUE_MAX_MAX, CLUSTER_NAME_BYTES_MAX, CONNECTIONS_MAX_DEFAULT,
    },
    resolve::Resolve,
};
use rollcall_types::NodeName;
use std::{
    fmt,
    net::{SocketAddr, TcpListener},
    sync::Arc,
};

pub struct MeshConfig {
    pub listen: Listen,
    /// `host:port` that the other nodes dial to reach this one.
    pub advertise: String,
    /// The `host:port` addresses of the members that the mesh queries when it cannot reach a peer.
    pub seeds: Vec<String>,
    /// The cluster name, 1 to 255 bytes. Peers with a different name are rejected.
    pub cluster_name: String,
    /// The cluster secret, which is never sent. Without `tls` it is required, and the certificates derive from it.
    pub secret: Option<String>,
    /// Other secrets that are valid during a rotation. Two nodes connect if they have any secret in common.
    pub accepted_secrets: Vec<String>,
    /// Certificates from the operator's CA.
    pub tls: Option<MeshTls>,
    /// Whether peers of releases up to 0.6.0 may use clear text, until [`crate::Mesh::forbid_clear_text`] is called.
    pub allow_clear_text: bool,
    pub identity: NodeIdentity,
    /// The maximum number of queued or unanswered calls per link, at least 1. Further calls fail with
    /// `CallError::Full`.
    pub call_queue_max: usize,
    /// The maximum number of open inbound connections. At the limit, new connections wait in the listen queue and the
    /// oldest unauthenticated ones are closed.
    pub connections_max: usize,
    /// Resolves peer host names on every dial.
    pub resolver: Arc<dyn Resolve>,
}

impl fmt::Debug for MeshConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MeshConfig")
            .field("listen", &self.listen)
            .field("advertise", &self.advertise)
            .field("seeds", &self.seeds)
            .field("cluster_name", &self.cluster_name)
            .field("secret", &self.secret.as_ref().map(|_| ".."))
            .field("tls", &self.tls)
            .field("me", &self.identity)
            .field("call_queue_max", &self.call_queue_max)
            .finish_non_exhaustive()
    }
}

/// Identifies a node before the cluster has assigned it an id.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeIdentity {
    /// The node's stable name.
    pub name: NodeName,
}

/// The socket on which the mesh accepts peer connections.
#[derive(Debug)]
pub enum Listen {
    /// An address to bind at startup. Port 0 selects a free port.
    Address(SocketAddr),
    /// A listener that is already bound.
    Bound(TcpListener),
}

impl From<SocketAddr> for Listen {
    fn from(address: SocketAddr) -> Self {
        Listen::Address(address)
    }
}

impl From<TcpListener> for Listen {
    fn from(listener: TcpListener) -> Self {
        Listen::Bound(listener)
    }
}

/// The PEM certificates for mutual TLS between nodes. Each side presents its own certificate and verifies the other's
/// against `ca`. A node's certificate must contain the host name that peers dial.
#[derive(Clone, PartialEq, Eq)]
pub struct MeshTls {
    /// The CA certificates that peer certificates must chain to.
    pub ca: Vec<u8>,
    /// This node's certificate, with its chain.
    pub cert: Vec<u8>,
    /// The private key of `cert`.
    pub key: Vec<u8>,
}

impl fmt::Debug for MeshTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("MeshTls { .. }")
    }
}

/// An invalid mesh configuration.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("the cluster has no name: set `name` in [cluster]")]
    NoClusterName,
    #[error("the cluster's name is longer than {CLUSTER_NAME_BYTES_MAX} bytes: shorten `name` in [cluster]")]
    ClusterNameTooLong,
    #[error("the cluster's secret is empty: set `secret` in [cluster], or leave it out")]
    EmptySecret,
    #[error("nodes cannot authenticate each other: set `secret` in [cluster] or the files of [cluster.tls]")]
    NoCredentials,
    #[error("invalid mesh address `{0}`: expected host:port")]
    BadAddress(String),
    #[error("call_queue_max is {0}; it must be between 1 and {CALL_QUEUE_MAX_MAX}")]
    QueueSize(usize),
}

impl MeshConfig {
    /// Creates a configuration with default limits. The caller must add a secret or certificates.
    #[must_use]
    pub fn new(listen: impl Into<Listen>, advertise: String, cluster_name: String, name: NodeName) -> Self {
        MeshConfig {
            listen: listen.into(),
            advertise,
            seeds: Vec::new(),
            cluster_name,
            secret: None,
            accepted_secrets: Vec::new(),
            tls: None,
            allow_clear_text: false,
            identity: NodeIdentity { name },
            call_queue_max: CALL_QUEUE_MAX_DEFAULT,
            connections_max: CONNECTIONS_MAX_DEFAULT,
            resolver: Arc::new(crate::resolve::SystemResolver),
        }
    }

    pub fn validate(&self) -> Result<(), ConfigError> {
        if self.cluster_name.is_empty() {
            return Err(ConfigError::NoClusterName);
        }

        if self.cluster_name.len() > CLUSTER_NAME_BYTES_MAX {
            return Err(ConfigError::ClusterNameTooLong);
        }

        if self.secret.iter().chain(&self.accepted_secrets).any(String::is_empty) {
            return Err(ConfigError::EmptySecret);
        }

        if self.call_queue_max == 0 || self.call_queue_max > CALL_QUEUE_MAX_MAX {
            return Err(ConfigError::QueueSize(self.call_queue_max));
        }

        if self.secret.is_none() && self.tls.is_none() {
            return Err(ConfigError::NoCredentials);
        }

        for address in self.seeds.iter().chain([&self.advertise]) {
            split_address(address)?;
        }

        Ok(())
    }
}

/// Splits `host:port` into host and port, and strips the brackets from an IPv6 address.
pub(crate) fn split_address(address: &str) -> Result<(&str, u16), ConfigError> {
    let bad = || ConfigError::BadAddress(address.to_owned());
    let (host, port) = address.rsplit_once(':').ok_or_else(bad)?;
    let port: u16 = port.parse().map_err(|_| bad())?;
    let host = match host.strip_prefix('[') {
        Some(inner) => inner.strip_suffix(']').ok_or_else(bad)?,
        None if host.contains(':') => return Err(bad()),
        None => host,
    };

    if host.is_empty() { Err(bad()) } else { Ok((host, port)) }
}

/// Returns true if an address that another node has sent can be dialled, and is safe to log.
pub(crate) fn is_dialable(address: &str) -> bool {
    address.len() <= ADDRESS_BYTES_MAX
        && address.bytes().all(|byte| byte.is_ascii_graphic())
        && split_address(address).is_ok_and(|(_, port)| port != 0)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn config(listen: &str, advertise: &str) -> MeshConfig {
        let listen: SocketAddr = listen.parse().unwrap();
        MeshConfig::new(listen, advertise.to_owned(), "lab".to_owned(), NodeName("n1".to_owned()))
    }

    #[test]
    fn addresses_are_split_at_the_last_colon() {
        assert_eq!(split_address("n1.mesh:7400"), Ok(("n1.mesh", 7400)));
        assert_eq!(split_address("[::1]:7400"), Ok(("::1", 7400)));
        for bad in ["", "n1", ":1", "n1:", "n1:x", "n1:65536", "::1:7400", "[::1:7400"] {
            assert_eq!(split_address(bad), Err(ConfigError::BadAddress(bad.to_owned())), "{bad}");
        }
    }

    #[test]
    fn a_secret_or_certificates_are_required_even_on_loopback() {
        let mut config = config("127.0.0.1:0", "localhost:7400");
        assert_eq!(config.validate(), Err(ConfigError::NoCredentials));

        config.secret = Some("change-me".to_owned());
        assert_eq!(config.validate(), Ok(()));

        config.secret = None;
        config.tls = Some(MeshTls { ca: Vec::new(), cert: Vec::new(), key: Vec::new() });
        assert_eq!(config.validate(), Ok(()));
    }

    #[test]
    fn empty_names_empty_secrets_and_zero_capacity_queues_are_rejected() {
        let mut c = config("127.0.0.1:0", "127.0.0.1:7400");
        c.cluster_name = String::new();
        assert_eq!(c.validate(), Err(ConfigError::NoClusterName));

        c.cluster_name = "n".repeat(256);
        assert_eq!(c.validate(), Err(ConfigError::ClusterNameTooLong));

        c.cluster_name = "lab".to_owned();
        c.secret = Some(String::new());
        assert_eq!(c.validate(), Err(ConfigError::EmptySecret));

        c.secret = None;
        c.call_queue_max = 0;
        assert_eq!(c.validate(), Err(ConfigError::QueueSize(0)));
    }

    #[test]
    fn settings_print_no_secret() {
        let mut c = config("127.0.0.1:0", "127.0.0.1:7400");
        c.tls = Some(MeshTls { ca: b"c1".to_vec(), cert: b"c2".to_vec(), key: b"0123".to_vec() });
        c.secret = Some("change-me".to_owned());
        let text = format!("{c:?}");
        assert!(!text.contains("change-me") && !text.contains("48, 49"), "{text}");
    }
}
