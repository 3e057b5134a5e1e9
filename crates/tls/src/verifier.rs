//! Client certificates at the handshake, where rustls does not reveal which server name the client asked for: a
//! certificate is asked for when any entry wants one, demanded when all do, and must be signed by an authority of one.
//! Which entry it was is checked after the handshake ([`crate::Certificates::admit`]).

use crate::entry::Entry;
use arc_swap::ArcSwap;
use rollcall_contracts::FINGERPRINT_BYTES;
use rustls::{
    DigitallySignedStruct, DistinguishedName, Error, SignatureScheme,
    client::danger::HandshakeSignatureValid,
    crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, UnixTime},
    server::danger::{ClientCertVerified, ClientCertVerifier},
};
use std::{fmt, sync::Arc};

/// All entries together.
pub(crate) struct Loaded {
    pub(crate) entries: Vec<Entry>,
    /// Accepts a client of any entry's authorities; `None` when no entry has any.
    pub(crate) any_verifier: Option<Arc<dyn ClientCertVerifier>>,
    /// Each registered authority by itself, by its fingerprint.
    pub(crate) registered: Vec<([u8; FINGERPRINT_BYTES], Arc<dyn ClientCertVerifier>)>,
}

/// Asks what is loaded at the moment of each handshake.
pub(crate) struct CurrentVerifier {
    pub(crate) loaded: Arc<ArcSwap<Loaded>>,
    pub(crate) provider: Arc<CryptoProvider>,
}

impl fmt::Debug for CurrentVerifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CurrentVerifier(..)")
    }
}

impl ClientCertVerifier for CurrentVerifier {
    fn offer_client_auth(&self) -> bool {
        self.loaded.load().entries.iter().any(|entry| entry.demand.is_some())
    }

    fn client_auth_mandatory(&self) -> bool {
        self.loaded.load().entries.iter().all(|entry| entry.demand.as_ref().is_some_and(|demand| !demand.is_optional))
    }

    /// None are named: they may change with the files.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        match &self.loaded.load().any_verifier {
            Some(verifier) => verifier.verify_client_cert(end_entity, intermediates, now),
            None => Err(Error::General("there is no authority of clients".into())),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, cert, dss, &self.provider.signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, cert, dss, &self.provider.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}
