//! Verifies client certificates against a set of trusted CAs.

use crate::version_1::{Issuer, Version1};
use rustls::{
    Error, RootCertStore,
    crypto::{CryptoProvider, WebPkiSupportedAlgorithms},
    pki_types::{CertificateDer, UnixTime},
    server::{WebPkiClientVerifier, danger::ClientCertVerifier},
};
use std::sync::Arc;

#[derive(Debug)]
pub(crate) struct Authorities {
    version_3: Arc<dyn ClientCertVerifier>,
    version_1: Vec<Issuer>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Authorities {
    pub(crate) fn verify(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
        accepts_v1: bool,
    ) -> Result<(), Error> {
        if accepts_v1 && let Some(certificate) = Version1::parse(end_entity) {
            return certificate.verify(&self.version_1, now, &self.algorithms).map_err(Error::from);
        }
        self.version_3.verify_client_cert(end_entity, intermediates, now).map(|_| ())
    }
}

/// Builds a verifier that requires a client certificate signed by one of the CAs. Returns `None` if the list is empty.
pub(crate) fn verifier(
    authorities: &[CertificateDer<'static>],
    provider: &Arc<CryptoProvider>,
) -> Result<Option<Arc<Authorities>>, String> {
    if authorities.is_empty() {
        return Ok(None);
    }

    let mut roots = RootCertStore::empty();
    for authority in authorities {
        roots.add(authority.clone()).map_err(|error| error.to_string())?;
    }

    let built = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider.clone()).build();
    Ok(Some(Arc::new(Authorities {
        version_3: built.map_err(|error| error.to_string())?,
        version_1: authorities.iter().filter_map(Issuer::parse).collect(),
        algorithms: provider.signature_verification_algorithms,
    })))
}
