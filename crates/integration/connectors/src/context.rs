//! What a sink or source needs from its node: its identity, secrets and TLS configuration.

use parking_lot::Mutex;
use rollcall_outbound_tls::{ClientTls, TlsError, Verification, repair_stored_pem};
use rollcall_resources::integration::{ConnectorError, Secret, TlsSettings};
use rollcall_text_files::SecretFile;
use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

/// The user property that marks the records of a resync.
pub const RESYNC_PROPERTY: &str = "rollcall-resync";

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
        let file = SecretFile::open(&path).map_err(|error| unreadable(&path, &error))?;
        // A target may have an empty password.
        Ok(file.secret().unwrap_or_default())
    }

    pub(crate) fn tls(&self, settings: &TlsSettings) -> Result<ClientTls, ConnectorError> {
        self.tls_with_verification(settings, Verification::ChainAndName)
    }

    pub(crate) fn tls_with_verification(
        &self,
        settings: &TlsSettings,
        verification: Verification,
    ) -> Result<ClientTls, ConnectorError> {
        let read = |secret: Option<&Secret>| secret.map(|secret| self.pem(secret)).transpose();
        let ca = read(settings.ca.as_ref())?;
        let (chain, key) = (read(settings.certificate.as_ref())?, read(settings.key.as_ref())?);
        let identity = chain.as_deref().zip(key.as_deref());
        ClientTls::with_verification(ca.as_deref(), identity, verification).map_err(|error| {
            let field = match error {
                TlsError::Authorities(_) => "tls.ca",
                TlsError::Certificate(_) => "tls.certificate",
                TlsError::Key(_) => "tls.key",
                TlsError::Provider(_) => "tls",
            };
            ConnectorError::new(format!("{field} is invalid: {error}"))
        })
    }

    /// Reads a file as bytes, because the PEM parser detects its encoding.
    fn pem(&self, secret: &Secret) -> Result<Vec<u8>, ConnectorError> {
        let bytes = match secret.file_name().map(|name| self.secrets_dir.join(name)) {
            Some(path) => std::fs::read(&path).map_err(|error| unreadable(&path, &error))?,
            None => secret.0.clone().into_bytes(),
        };
        Ok(repair_stored_pem(bytes))
    }
}

fn unreadable(path: &Path, error: &dyn std::fmt::Display) -> ConnectorError {
    ConnectorError::new(format!("cannot read the secret file {}: {error}", path.display()))
}
