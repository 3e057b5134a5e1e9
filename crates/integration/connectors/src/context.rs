//! What a sink or source needs from its node: its identity, secrets and TLS configuration.

use crate::secrets::{LoadedSecrets, SETTING};
use parking_lot::Mutex;
use rollcall_outbound_proxy::Proxies;
use rollcall_outbound_tls::{ClientTls, PemInput, TlsFiles, Verification};
use rollcall_resources::integration::{ConnectorError, Secret, TlsSettings};
use std::{path::PathBuf, sync::Arc};

#[derive(Clone, Debug)]
pub struct Context {
    pub cluster_id: Arc<str>,
    /// The name of the sink or source.
    pub name: Arc<str>,
    /// Distinguishes the connections of one sink, which has one per inbox group. 0 for a source.
    pub instance: u16,
    pub secrets_dir: PathBuf,
    pub secrets: Arc<LoadedSecrets>,
    /// Only HTTP sinks use them.
    pub proxies: Arc<Proxies>,
    /// The addresses that the last connection discovered, for when the configured ones are down.
    pub discovered: Arc<Mutex<Vec<String>>>,
}

impl Context {
    /// Returns the value of a secret. A file is read on each call, so that a reconnect picks up a rotated secret.
    pub fn reveal(&self, secret: &Secret) -> Result<String, ConnectorError> {
        let Some(name) = secret.file_name() else { return Ok(secret.0.clone()) };

        let password = self.secrets.password(self.secrets_dir.join(name)).map_err(ConnectorError::new)?;
        Ok(Arc::unwrap_or_clone(password))
    }

    pub(crate) fn tls(&self, settings: &TlsSettings) -> Result<ClientTls, ConnectorError> {
        self.tls_with_verification(settings, Verification::ChainAndName)
    }

    pub(crate) fn tls_with_verification(
        &self,
        settings: &TlsSettings,
        verification: Verification,
    ) -> Result<ClientTls, ConnectorError> {
        let input = |secret: &Secret| match secret.file_name() {
            Some(name) => PemInput::File(self.secrets_dir.join(name)),
            None => PemInput::Text(secret.0.clone()),
        };
        let files = TlsFiles {
            setting: SETTING,
            fields: ["tls.ca", "tls.certificate", "tls.key"],
            authorities: settings.ca.as_ref().map(input),
            certificate: settings.certificate.as_ref().map(input),
            key: settings.key.as_ref().map(input),
        };

        self.secrets.tls(files).and_then(|pem| pem.client(verification)).map_err(ConnectorError::new)
    }
}
