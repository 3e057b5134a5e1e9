//! Verifies X.509 version 1 certificates, which rustls rejects. The commands in PostgreSQL's manual create them.
//!
//! They have no `subjectAltName`, so they are only accepted if the host name is not verified.

use rustls::{
    CertificateError, DigitallySignedStruct, Error,
    client::danger::HandshakeSignatureValid,
    crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key},
    pki_types::{CertificateDer, SignatureVerificationAlgorithm},
};
use x509_parser::{certificate::X509Certificate, parse_x509_certificate, x509::X509Version};

pub(crate) struct VersionOne<'a>(pub(crate) X509Certificate<'a>);

impl<'a> VersionOne<'a> {
    pub(crate) fn parse(der: &'a [u8]) -> Option<Self> {
        let (_, parsed) = parse_x509_certificate(der).ok()?;
        (parsed.version() == X509Version::V1).then_some(VersionOne(parsed))
    }

    /// One of the authorities must have signed the certificate directly.
    pub(crate) fn verify_issuer(
        &self,
        authorities: &[CertificateDer<'_>],
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Result<(), CertificateError> {
        let signed = self.0.tbs_certificate.as_ref();
        let signature = &self.0.signature_value.data;
        let mut authorities = authorities.iter().filter_map(|der| parse_x509_certificate(der).ok());
        let is_trusted = authorities
            .any(|(_, one)| one.subject() == self.0.issuer() && has_signed(&one, signed, signature, algorithms.all));
        is_trusted.then_some(()).ok_or(CertificateError::UnknownIssuer)
    }

    pub(crate) fn verify_tls12_signature(
        &self,
        message: &[u8],
        signed: &DigitallySignedStruct,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Result<HandshakeSignatureValid, Error> {
        let mut of_scheme = algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
        let is_valid = of_scheme.any(|(_, algorithms)| has_signed(&self.0, message, signed.signature(), algorithms));
        is_valid.then(HandshakeSignatureValid::assertion).ok_or(CertificateError::BadSignature.into())
    }

    pub(crate) fn verify_tls13_signature(
        &self,
        message: &[u8],
        signed: &DigitallySignedStruct,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature_with_raw_key(message, &self.0.public_key().raw.into(), signed, algorithms)
    }
}

fn has_signed(
    signer: &X509Certificate<'_>,
    message: &[u8],
    signature: &[u8],
    algorithms: &[&dyn SignatureVerificationAlgorithm],
) -> bool {
    let key = &signer.public_key().subject_public_key.data;
    algorithms.iter().any(|algorithm| algorithm.verify_signature(key, message, signature).is_ok())
}

#[cfg(test)]
mod tests {
    use crate::{ClientTls, Verification};
    use rustls::pki_types::{CertificateDer, UnixTime, pem::PemObject as _};
    use std::time::Duration;

    #[test]
    fn a_client_certificate_is_rejected_by_its_version() {
        let key = rcgen::KeyPair::generate().unwrap().serialize_pem();
        let identity = (include_bytes!("version_one_test.pem").as_slice(), key.as_bytes());
        assert!(ClientTls::new(None, Some(identity)).is_err_and(|error| error.to_string().contains("version 1")));
    }

    #[test]
    fn the_issuer_and_the_validity_are_checked() {
        // The server's certificate, its authority, and another one with the same name.
        let pem: Vec<_> = include_str!("version_one_test.pem").split_inclusive("END CERTIFICATE-----").collect();
        let server = CertificateDer::from_pem_slice(pem[0].as_bytes()).unwrap();
        let accepts = |authority: &str, verification, unix_s| {
            let tls = ClientTls::with_verification(Some(authority.as_bytes()), None, verification).unwrap();
            let now = UnixTime::since_unix_epoch(Duration::from_secs(unix_s));
            tls.verifier.verify_server_cert(&server, &[], &"db".try_into().unwrap(), &[], now).is_ok()
        };

        assert!(accepts(pem[1], Verification::Chain, 1 << 31));
        assert!(!accepts(pem[2], Verification::Chain, 1 << 31));
        assert!(!accepts(pem[1], Verification::Chain, 1 << 33));
        assert!(!accepts(pem[1], Verification::ChainAndName, 1 << 31));
        assert!(ClientTls::with_verification(None, None, Verification::Chain).is_err());
    }
}
