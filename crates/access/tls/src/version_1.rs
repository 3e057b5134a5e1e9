//! Verifies X.509 version 1 client certificates, which webpki does not parse. x509-parser reads them and checks their
//! dates, and webpki verifies the signatures with the same algorithms as for version 3. No path is built: a trusted CA
//! must have signed the certificate directly.

use rustls::{
    CertificateError, DigitallySignedStruct, Error, OtherError,
    client::danger::HandshakeSignatureValid,
    crypto::WebPkiSupportedAlgorithms,
    pki_types::{CertificateDer, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, UnixTime},
};
use std::sync::Arc;
use webpki::RawPublicKeyEntity;
use x509_parser::{
    parse_x509_certificate,
    prelude::{ASN1Time, X509Certificate, X509Version},
};

const SEQUENCE: u8 = 0x30;
const BIT_STRING: u8 = 0x03;

#[derive(Debug, thiserror::Error)]
#[error(
    "no trusted CA without name constraints signed the client's version 1 certificate directly; add its issuer to \
     client_ca_file, or register it"
)]
pub(crate) struct NoDirectIssuer;

/// A trusted CA that may sign version 1 certificates.
#[derive(Debug)]
pub(crate) struct Issuer {
    subject: Vec<u8>,
    key: SubjectPublicKeyInfoDer<'static>,
}

impl Issuer {
    /// Returns `None` for a CA with name constraints, because this module cannot enforce them.
    pub(crate) fn parse(der: &CertificateDer<'_>) -> Option<Issuer> {
        let (_, authority) = parse_x509_certificate(der.as_ref()).ok()?;
        let is_unconstrained = matches!(authority.name_constraints(), Ok(None));
        let subject = authority.subject().as_raw().to_vec();
        let key = authority.public_key().raw.to_vec();
        is_unconstrained.then_some(Issuer { subject, key: key.into() })
    }
}

pub(crate) struct Version1<'a> {
    der: &'a [u8],
    parsed: X509Certificate<'a>,
}

impl<'a> Version1<'a> {
    /// Returns `None` unless the bytes are a version 1 certificate.
    pub(crate) fn parse(der: &'a [u8]) -> Option<Self> {
        let (_, parsed) = parse_x509_certificate(der).ok()?;
        (parsed.version() == X509Version::V1 && parsed.extensions().is_empty()).then_some(Version1 { der, parsed })
    }

    pub(crate) fn key(&self) -> SubjectPublicKeyInfoDer<'_> {
        self.parsed.public_key().raw.into()
    }

    /// Checks the issuer, its signature and the validity period.
    pub(crate) fn verify(
        &self,
        issuers: &[Issuer],
        now: UnixTime,
        supported: &WebPkiSupportedAlgorithms,
    ) -> Result<(), CertificateError> {
        let body = &self.parsed.tbs_certificate;
        if body.signature != self.parsed.signature_algorithm {
            return Err(CertificateError::BadEncoding);
        }

        let signed: &[u8] = body.as_ref();
        let signature: &[u8] = &self.parsed.signature_value.data;

        // The parser tolerates other encodings of the unsigned parts, which would give a revoked certificate a new
        // fingerprint. Comparing with the canonical encoding rules them out, and also identifies the algorithm.
        let bits = encode(BIT_STRING, &[&[0], signature]);
        let mut algorithms = supported.all.to_vec();
        algorithms.retain(|algorithm| {
            let id = algorithm.signature_alg_id();
            let id = encode(SEQUENCE, &[&id[..]]);
            encode(SEQUENCE, &[signed, id.as_slice(), bits.as_slice()]) == self.der
        });

        if algorithms.is_empty() {
            return Err(CertificateError::UnsupportedSignatureAlgorithmContext {
                signature_algorithm_id: body.signature.algorithm.as_bytes().to_vec(),
                supported_algorithms: supported.all.iter().map(|algorithm| algorithm.signature_alg_id()).collect(),
            });
        }

        let named: Vec<&Issuer> = issuers.iter().filter(|issuer| issuer.subject == body.issuer.as_raw()).collect();
        if named.is_empty() {
            return Err(CertificateError::Other(OtherError(Arc::new(NoDirectIssuer))));
        }

        if !named.iter().any(|issuer| is_signed(&issuer.key, &algorithms, signed, signature)) {
            return Err(CertificateError::BadSignature);
        }

        match ASN1Time::from_timestamp(i64::try_from(now.as_secs()).unwrap_or(i64::MAX)) {
            Ok(now) if body.validity.is_valid_at(now) => Ok(()),
            Ok(now) if now < body.validity.not_before => Err(CertificateError::NotValidYet),
            _ => Err(CertificateError::Expired),
        }
    }

    /// Verifies that the client holds the private key. rustls does this with a bare key only for TLS 1.3.
    pub(crate) fn verify_tls12_signature(
        &self,
        message: &[u8],
        signed: &DigitallySignedStruct,
        supported: &WebPkiSupportedAlgorithms,
    ) -> Result<HandshakeSignatureValid, Error> {
        let is_valid = supported.mapping.iter().any(|(scheme, algorithms)| {
            *scheme == signed.scheme && is_signed(&self.key(), algorithms, message, signed.signature())
        });
        if is_valid { Ok(HandshakeSignatureValid::assertion()) } else { Err(CertificateError::BadSignature.into()) }
    }
}

pub(crate) fn is_signed(
    key: &SubjectPublicKeyInfoDer<'_>,
    algorithms: &[&'static dyn SignatureVerificationAlgorithm],
    message: &[u8],
    signature: &[u8],
) -> bool {
    let Ok(key) = RawPublicKeyEntity::try_from(key) else { return false };
    algorithms.iter().any(|algorithm| key.verify_signature(*algorithm, message, signature).is_ok())
}

/// Encodes one DER value whose content is the concatenation of the parts.
fn encode(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let mut length: Vec<u8> = content.len().to_be_bytes().into_iter().skip_while(|byte| *byte == 0).collect();
    if content.len() >= 0x80 {
        length.insert(0, 0x80 | length.len() as u8);
    }
    [vec![tag], length, content].concat()
}

#[cfg(test)]
mod tests {
    use crate::{authorities::verifier, client::parse_certificate, explain::explain_handshake_error};
    use rustls::pki_types::{CertificateDer, UnixTime, pem::PemObject};
    use std::time::Duration;

    /// A CA, the same CA with name constraints, a CA of the same name with another key, a version 1 certificate from
    /// the first, and one signed with SHA-1.
    fn fixtures() -> [CertificateDer<'static>; 5] {
        let all = CertificateDer::pem_slice_iter(include_bytes!("../tests/version_1.crt"));
        all.map(Result::unwrap).collect::<Vec<_>>().try_into().unwrap()
    }

    fn verify(ca: &CertificateDer<'static>, device: &[u8], at_s: u64, accepts_v1: bool) -> Result<(), String> {
        let trusted = verifier(std::slice::from_ref(ca), &crate::crypto_provider()).unwrap().unwrap();
        let now = UnixTime::since_unix_epoch(Duration::from_secs(at_s));
        trusted.verify(&device.into(), &[], now, accepts_v1).map_err(|error| explain_handshake_error(&error))
    }

    #[test]
    fn the_setting_issuer_signature_and_dates_are_checked() {
        let [ca, constrained, namesake, device, sha1] = fixtures();
        let fields = parse_certificate(&device).unwrap();
        let start = fields.not_before_s;
        let end = fields.not_after_s;
        assert_eq!(verify(&ca, &device, start, true), Ok(()));

        for (result, cause) in [
            (verify(&ca, &device, start, false), "client_certificate_v1"),
            (verify(&ca, &device, start - 1, true), "not valid yet"),
            (verify(&ca, &device, end + 1, true), "has expired"),
            (verify(&namesake, &device, start, true), "signature is invalid"),
            (verify(&constrained, &device, start, true), "name constraints"),
            (verify(&ca, &sha1, start, true), "SHA-1"),
        ] {
            assert!(result.as_ref().is_err_and(|text| text.contains(cause)), "{cause}: {result:?}");
        }
    }

    #[test]
    fn any_changed_or_added_byte_invalidates_the_certificate() {
        let [ca, _, _, device, _] = fixtures();
        let start = parse_certificate(&device).unwrap().not_before_s;
        let device = device.to_vec();
        for index in 0..=device.len() {
            let mut changed = device.clone();
            changed.resize(device.len().max(index + 1), 0);
            changed[index] ^= 1;
            assert!(verify(&ca, &changed, start, true).is_err(), "byte {index}");
        }
    }
}
