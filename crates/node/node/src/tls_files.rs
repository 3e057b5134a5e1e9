//! Loads the certificates and keys of the listeners.

use rollcall_config::{Config, ListenerTls};
use rollcall_operations::errors::StartError;
use rollcall_tls::{CertificateFiles, Certificates};
use std::sync::Arc;

/// Loads the certificates of the TLS listeners. Returns `None` if no listener uses TLS.
pub(crate) fn certificates(config: &Config) -> Result<Option<Arc<Certificates>>, StartError> {
    let listeners = &config.listeners;
    if [listeners.mqtts, listeners.wss, listeners.quic, listeners.https].iter().all(Option::is_none)
        && !listeners.admin_tls
    {
        return Ok(None);
    }

    let files = |tls: &ListenerTls| CertificateFiles {
        cert_file: tls.cert_file.clone(),
        key_file: tls.key_file.clone(),
        server_names: tls.server_names.clone(),
        client_ca_file: tls.client_ca_file.clone(),
        client_ca_registered: tls.client_ca_registered,
        client_certificate_optional: tls.client_certificate_optional,
        client_certificate_v1: tls.client_certificate_v1,
    };

    let loaded = Certificates::load(listeners.tls.iter().map(files).collect())?;
    Ok(Some(Arc::new(loaded)))
}
