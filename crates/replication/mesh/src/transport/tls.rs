//! Converts the mesh certificates into tonic TLS configurations.

use crate::config::MeshTls;
use tonic::transport::{Certificate, ClientTlsConfig, Identity, ServerTlsConfig};

/// Returns the server configuration, which requires a client certificate signed by the CA.
pub(crate) fn server(files: &MeshTls) -> ServerTlsConfig {
    ServerTlsConfig::new()
        .identity(Identity::from_pem(&files.cert, &files.key))
        .client_ca_root(Certificate::from_pem(&files.ca))
}

/// Returns the client configuration, which requires a server certificate for `host` signed by the CA.
pub(crate) fn client(files: &MeshTls, host: &str) -> ClientTlsConfig {
    ClientTlsConfig::new()
        .identity(Identity::from_pem(&files.cert, &files.key))
        .ca_certificate(Certificate::from_pem(&files.ca))
        .domain_name(host)
}
