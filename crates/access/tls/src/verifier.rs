//! Verifies client certificates during the handshake, where rustls does not expose the requested server name. The
//! settings of all server certificates are therefore combined: a client certificate is requested if any of them uses
//! client authentication, required if all of them require it, and may be signed by a client CA of any of them. After
//! the handshake, [`crate::Certificates::admit`] applies the settings of the requested server name.

use crate::{
    authorities::Authorities, entry::CertificateEntry, issuers::KnownIssuer, list_scope::ListScopes,
    version_1::Version1,
};
use arc_swap::ArcSwap;
use rollcall_contracts::FINGERPRINT_BYTES;
use rustls::{
    DigitallySignedStruct, DistinguishedName, Error, SignatureScheme,
    client::danger::HandshakeSignatureValid,
    crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature, verify_tls13_signature_with_raw_key},
    pki_types::{CertificateDer, UnixTime},
    server::danger::{ClientCertVerified, ClientCertVerifier},
};
use std::{fmt, sync::Arc};

/// All loaded server certificates, and the verifiers for client certificates.
pub(crate) struct LoadedCertificates {
    pub(crate) entries: Vec<CertificateEntry>,
    /// A verifier that trusts the client CAs of all server certificates. `None` if there is no client CA.
    pub(crate) combined_verifier: Option<Arc<Authorities>>,
    /// The fingerprint and a separate verifier for each registered CA.
    pub(crate) registered: Vec<([u8; FINGERPRINT_BYTES], Arc<Authorities>)>,
    /// The client CAs of all files, and the registered ones, even if inactive.
    pub(crate) issuers: Vec<KnownIssuer>,
    pub(crate) list_scopes: ListScopes,
}

/// Delegates each handshake to the currently loaded certificates.
pub(crate) struct CurrentVerifier {
    pub(crate) loaded: Arc<ArcSwap<LoadedCertificates>>,
    pub(crate) provider: Arc<CryptoProvider>,
}

impl fmt::Debug for CurrentVerifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CurrentVerifier(..)")
    }
}

impl ClientCertVerifier for CurrentVerifier {
    fn offer_client_auth(&self) -> bool {
        self.loaded.load().entries.iter().any(|entry| entry.client_auth.is_some())
    }

    fn client_auth_mandatory(&self) -> bool {
        self.loaded
            .load()
            .entries
            .iter()
            .all(|entry| entry.client_auth.as_ref().is_some_and(|demand| !demand.is_optional))
    }

    /// Sends no CA hints, because the CAs can change on reload.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let loaded = self.loaded.load();
        let accepts_v1 =
            loaded.entries.iter().any(|entry| entry.client_auth.as_ref().is_some_and(|demand| demand.accepts_v1));
        match &loaded.combined_verifier {
            Some(verifier) => {
                verifier.verify(end_entity, intermediates, now, accepts_v1).map(|()| ClientCertVerified::assertion())
            }
            None => Err(Error::General("no CA for client certificates is configured or registered".into())),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        match Version1::parse(cert) {
            Some(certificate) => certificate.verify_tls12_signature(message, dss, algorithms),
            None => verify_tls12_signature(message, cert, dss, algorithms),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        match Version1::parse(cert) {
            Some(certificate) => verify_tls13_signature_with_raw_key(message, &certificate.key(), dss, algorithms),
            None => verify_tls13_signature(message, cert, dss, algorithms),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}
