//! The rustls configurations of the mesh: mutual TLS 1.3, with the files of `[cluster.tls]` or derived certificates.

mod derived_certificates;

use crate::config::MeshTls;
use rustls::{
    ClientConfig, RootCertStore, ServerConfig,
    client::Resumption,
    crypto::CryptoProvider,
    pki_types::{CertificateDer, InvalidDnsNameError, PrivateKeyDer, ServerName, pem::PemObject as _},
    server::WebPkiClientVerifier,
    version::TLS13,
};
use std::{error::Error, sync::Arc};
use tokio_rustls::{TlsAcceptor, TlsConnector};

/// The ALPN id of HTTP/2.
const ALPN: &[u8] = b"h2";

/// Where this node's certificates come from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum CertificateSource {
    Files,
    Secret,
}

/// The configurations for new connections in both directions.
#[derive(Clone)]
pub(crate) struct TlsContext {
    pub(crate) source: CertificateSource,
    pub(crate) acceptor: TlsAcceptor,
    pub(crate) connector: TlsConnector,
}

impl TlsContext {
    pub(crate) fn from_files(files: &MeshTls) -> Result<Self, String> {
        Self::build(files, CertificateSource::Files).map_err(|error| error.to_string())
    }

    pub(crate) fn from_secrets(secrets: &[&str]) -> Result<Self, String> {
        let certificates = derived_certificates::derive(secrets).map_err(|error| error.to_string())?;
        Self::build(&certificates, CertificateSource::Secret).map_err(|error| error.to_string())
    }

    /// Returns the name that the certificate of the node at `host` must contain.
    pub(crate) fn server_name(&self, host: &str) -> Result<ServerName<'static>, InvalidDnsNameError> {
        match self.source {
            CertificateSource::Files => ServerName::try_from(host.to_owned()),
            CertificateSource::Secret => ServerName::try_from(derived_certificates::SERVER_NAME),
        }
    }

    fn build(pem: &MeshTls, source: CertificateSource) -> Result<Self, Box<dyn Error>> {
        let chain = CertificateDer::pem_slice_iter(&pem.cert).collect::<Result<Vec<_>, _>>()?;
        let key = PrivateKeyDer::from_pem_slice(&pem.key)?;

        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(CertificateDer::pem_slice_iter(&pem.ca).collect::<Result<Vec<_>, _>>()?);
        let roots = Arc::new(roots);

        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), provider()).build()?;
        let mut server = ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&TLS13])?
            .with_client_cert_verifier(verifier)
            .with_single_cert(chain.clone(), key.clone_key())?;
        server.alpn_protocols = vec![ALPN.to_vec()];

        let mut client = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&TLS13])?
            .with_root_certificates(roots)
            .with_client_auth_cert(chain, key)?;
        client.alpn_protocols = vec![ALPN.to_vec()];
        client.enable_sni = source == CertificateSource::Files;

        // A resumed session would skip the check of the certificates.
        server.send_tls13_tickets = 0;
        client.resumption = Resumption::disabled();

        Ok(TlsContext { source, acceptor: Arc::new(server).into(), connector: Arc::new(client).into() })
    }
}

#[expect(deprecated, reason = "rustls prefers aws-lc, but ring needs only a C compiler")]
fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}
