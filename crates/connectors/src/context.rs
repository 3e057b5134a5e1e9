//! What a sink or source needs from its node: its identity, secrets and TLS configuration.

use parking_lot::Mutex;
use rollcall_resources::integration::{ConnectorError, Secret, TlsSettings};
use rustls::{
    ClientConfig, RootCertStore,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
};
use std::{path::PathBuf, sync::Arc};

#[derive(Clone, Debug)]
pub struct Context {
    pub cluster_id: Arc<str>,
    /// The name of the sink or source.
    pub name: Arc<str>,
    /// Distinguishes the connections of one sink, which has one per inbox group. 0 for a source.
    pub instance: u16,
    pub secrets_dir: PathBuf,
    /// The addresses that the last connection discovered, for when the configured ones are down.
    pub discovered: Arc<Mutex<Vec<String>>>,
}

impl Context {
    /// Returns the value of a secret. A file is read on each call, so that a reconnect picks up a rotated secret.
    pub fn reveal(&self, secret: &Secret) -> Result<String, ConnectorError> {
        let Some(name) = secret.file_name() else { return Ok(secret.0.clone()) };
        let path = self.secrets_dir.join(name);
        let failed = |error| ConnectorError::new(format!("cannot read the secret file {}: {error}", path.display()));
        let text = std::fs::read_to_string(&path).map_err(failed)?;
        Ok(text.trim_start_matches('\u{FEFF}').trim_end_matches(['\r', '\n']).to_owned())
    }

    pub fn tls_config(&self, settings: &TlsSettings) -> Result<ClientConfig, ConnectorError> {
        let mut roots = RootCertStore::empty();
        match &settings.ca {
            None => roots.extend(webpki_roots::TLS_SERVER_ROOTS.iter().cloned()),
            Some(ca) => {
                for certificate in self.certificates("tls.ca", ca)? {
                    roots.add(certificate).map_err(|error| invalid("tls.ca", error))?;
                }
            }
        }
        let builder = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
        let builder = builder.with_safe_default_protocol_versions().map_err(|error| invalid("tls", error))?;
        let builder = builder.with_root_certificates(roots);
        let Some((chain, key)) = settings.certificate.as_ref().zip(settings.key.as_ref()) else {
            return Ok(builder.with_no_client_auth());
        };
        // The parser's error may quote the text, which is secret.
        let key = PrivateKeyDer::from_pem_slice(self.reveal(key)?.as_bytes())
            .map_err(|_| invalid("tls.key", "expected an unencrypted private key in PEM"))?;
        let chain = self.certificates("tls.certificate", chain)?;
        builder.with_client_auth_cert(chain, key).map_err(|error| invalid("tls.key", error))
    }

    fn certificates(&self, field: &str, pem: &Secret) -> Result<Vec<CertificateDer<'static>>, ConnectorError> {
        let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(self.reveal(pem)?.as_bytes()).collect();
        all.ok().filter(|all| !all.is_empty()).ok_or_else(|| invalid(field, "expected certificates in PEM"))
    }
}

fn invalid(field: &str, problem: impl std::fmt::Display) -> ConnectorError {
    ConnectorError::new(format!("{field} is invalid: {problem}"))
}
