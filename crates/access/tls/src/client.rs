//! Extracts the fields of a DER client certificate (RFC 5280). A verified certificate that cannot be parsed is
//! rejected.

use crate::{authorities::verifier, issuers::fixed_serial, names::attribute_text};
use rollcall_cluster::{CertificateFields, IssuedSerial, IssuerId};
use rollcall_contracts::{ClientCertificate, FINGERPRINT_BYTES};
use rollcall_text_files::Pem;
use rustls::pki_types::{CertificateDer, UnixTime};
use sha2::{Digest, Sha256};
use std::{
    net::{Ipv4Addr, Ipv6Addr},
    sync::Arc,
    time::Duration,
};
use x509_parser::{
    oid_registry::Oid,
    parse_x509_certificate,
    prelude::{GeneralName, X509Certificate, X509Name},
};

/// The maximum number of subject alternative names that are extracted.
const ALTERNATIVE_NAMES_MAX: usize = 32;
/// The end of the year 9999, which marks a certificate without an expiry (RFC 5280, 4.1.2.5).
const NO_EXPIRY_S: u64 = 253_402_300_799;
/// The OID of the subject's `serialNumber` attribute.
const SERIAL_NUMBER: &[u64] = &[2, 5, 4, 5];
/// The attribute short names defined in RFC 4514, 3.
const SHORT_NAMES: [(&[u64], &str); 9] = [
    (&[2, 5, 4, 3], "CN"),
    (&[2, 5, 4, 7], "L"),
    (&[2, 5, 4, 8], "ST"),
    (&[2, 5, 4, 10], "O"),
    (&[2, 5, 4, 11], "OU"),
    (&[2, 5, 4, 6], "C"),
    (&[2, 5, 4, 9], "STREET"),
    (&[0, 9, 2342, 19200300, 100, 1, 25], "DC"),
    (&[0, 9, 2342, 19200300, 100, 1, 1], "UID"),
];

/// Parses a DER certificate. Returns `None` if it is invalid.
pub(crate) fn parse_certificate(der: &CertificateDer<'_>) -> Option<ClientCertificate> {
    let (_, certificate) = parse_x509_certificate(der.as_ref()).ok()?;
    let validity = certificate.validity();
    Some(ClientCertificate {
        fingerprint: fingerprint(der),
        serial: hex::encode(certificate.raw_serial()),
        chain: Vec::new(),
        fields: Arc::new(subject_fields(certificate.subject())),
        distinguished_name: distinguished_name(certificate.subject()),
        alternative_names: alternative_names(&certificate),
        authority: None,
        not_before_s: u64::try_from(validity.not_before.timestamp()).unwrap_or(0),
        not_after_s: u64::try_from(validity.not_after.timestamp()).unwrap_or(0),
    })
}

/// Parses any DER certificate. Returns `None` if it is invalid.
#[must_use]
pub fn parse_der_certificate(der: &[u8]) -> Option<ClientCertificate> {
    parse_certificate(&CertificateDer::from(der))
}

/// Stands for the unknown CA behind a proxy, so that a dry run can select names with a list. No real CA has this id.
pub(crate) const PROXY_ISSUER: IssuerId = [0; 32];

/// Describes a certificate that a proxy has verified, of which only the common name is known. Its fingerprint differs
/// from that of any real certificate and any other name.
#[must_use]
pub fn certificate_from_proxy(common_name: &str) -> ClientCertificate {
    let fingerprint: [u8; FINGERPRINT_BYTES] = Sha256::digest(format!("proxy:{common_name}")).into();
    ClientCertificate {
        fingerprint,
        serial: String::new(),
        chain: vec![IssuedSerial { issuer: PROXY_ISSUER, serial: fixed_serial(&fingerprint) }],
        fields: Arc::new(CertificateFields::name_only(common_name)),
        distinguished_name: String::new(),
        alternative_names: Vec::new(),
        authority: None,
        not_before_s: 0,
        not_after_s: NO_EXPIRY_S,
    }
}

/// Returns the SHA-256 fingerprint of a certificate.
pub(crate) fn fingerprint(der: &CertificateDer<'_>) -> [u8; FINGERPRINT_BYTES] {
    Sha256::digest(der.as_ref()).into()
}

/// A client or CA certificate that was uploaded to be registered with the cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UploadedCertificate {
    pub der: Vec<u8>,
    /// The fields parsed from the certificate.
    pub certificate: ClientCertificate,
    /// True for a CA certificate.
    pub is_authority: bool,
}

/// Parses PEM text. Returns `None` unless it contains exactly one valid certificate.
#[must_use]
pub fn parse_uploaded_certificate(pem: &str) -> Option<UploadedCertificate> {
    let [der] = <[Vec<u8>; 1]>::try_from(Pem::parse(pem.as_bytes()).ok()?.certificates().ok()?).ok()?;
    let der = CertificateDer::from(der);
    let certificate = parse_certificate(&der)?;
    let is_authority = parse_x509_certificate(der.as_ref()).is_ok_and(|(_, parsed)| parsed.is_ca());
    Some(UploadedCertificate { der: der.to_vec(), certificate, is_authority })
}

/// Returns true if the CA signed the certificate (both DER). The certificate does not have to be valid at the current
/// time, and may use version 1: the listener decides whether to accept it.
#[must_use]
pub fn is_signed_by(certificate: &[u8], authority: &[u8]) -> bool {
    let provider = crate::crypto_provider();
    let authority = CertificateDer::from(authority.to_vec());
    let Ok(Some(verifier)) = verifier(std::slice::from_ref(&authority), &provider) else { return false };

    let certificate = CertificateDer::from(certificate.to_vec());
    let Some(read) = parse_certificate(&certificate) else { return false };

    // Also verify at the start of the validity period, so that a certificate can be registered in advance.
    let moment = UnixTime::since_unix_epoch(Duration::from_secs(read.not_before_s.max(1)));
    let now = UnixTime::now();
    [now, moment].into_iter().any(|at| verifier.verify(&certificate, &[], at, true).is_ok())
}

fn subject_fields(subject: &X509Name<'_>) -> CertificateFields {
    let of = |arcs: &[u64]| -> Option<Box<str>> {
        let oid = Oid::from(arcs).ok()?;

        // If an attribute is repeated, the last value is the most specific.
        subject
            .iter_attributes()
            .filter(|one| *one.attr_type() == oid)
            .filter_map(attribute_text)
            .last()
            .map(Into::into)
    };

    CertificateFields {
        common_name: of(&[2, 5, 4, 3]),
        country: of(&[2, 5, 4, 6]),
        organization: of(&[2, 5, 4, 10]),
        organizational_unit: of(&[2, 5, 4, 11]),
        state: of(&[2, 5, 4, 8]),
        serial_number: of(SERIAL_NUMBER),
    }
}

/// Formats the subject according to RFC 4514, with the most specific part first.
pub(crate) fn distinguished_name(subject: &X509Name<'_>) -> String {
    let parts: Vec<String> = subject
        .iter_rdn()
        .map(|part| {
            let attributes: Vec<String> = part
                .iter()
                .map(|one| {
                    let short =
                        SHORT_NAMES.iter().find(|(arcs, _)| Oid::from(arcs).is_ok_and(|oid| oid == *one.attr_type()));
                    match (short, one.as_str()) {
                        (Some((_, name)), Ok(value)) => format!("{name}={}", escape_value(value)),
                        (None, Ok(value)) => format!("{}={}", one.attr_type(), escape_value(value)),
                        (_, Err(_)) => format!("{}=#{}", one.attr_type(), hex::encode(one.as_slice())),
                    }
                })
                .collect();

            attributes.join("+")
        })
        .collect();

    parts.into_iter().rev().collect::<Vec<_>>().join(",")
}

/// Escapes an attribute value (RFC 4514, 2.4).
fn escape_value(value: &str) -> String {
    let last = value.chars().count().saturating_sub(1);
    let mut text = String::with_capacity(value.len());
    for (place, letter) in value.chars().enumerate() {
        let at_an_end = (place == 0 && matches!(letter, ' ' | '#')) || (place == last && letter == ' ');
        if at_an_end || matches!(letter, '"' | '+' | ',' | ';' | '<' | '>' | '\\') {
            text.push('\\');
        }

        if letter == '\0' {
            text.push_str("\\00");
        } else {
            text.push(letter);
        }
    }

    text
}

fn alternative_names(certificate: &X509Certificate<'_>) -> Vec<String> {
    let Ok(Some(extension)) = certificate.subject_alternative_name() else { return Vec::new() };
    let names = extension.value.general_names.iter().filter_map(|name| match name {
        GeneralName::DNSName(text) | GeneralName::RFC822Name(text) | GeneralName::URI(text) => Some((*text).to_owned()),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(*bytes).map(|bytes| Ipv4Addr::from(bytes).to_string());
            v4.or_else(|_| <[u8; 16]>::try_from(*bytes).map(|bytes| Ipv6Addr::from(bytes).to_string())).ok()
        }
        _ => None,
    });

    names.take(ALTERNATIVE_NAMES_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair, SanType, SerialNumber};

    fn params(name: &str) -> CertificateParams {
        let mut params = CertificateParams::new(vec![]).unwrap();
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CountryName, "DE");
        params.distinguished_name.push(DnType::OrganizationName, "Works, Inc.");
        params.distinguished_name.push(DnType::OrganizationalUnitName, "Line 1");
        params.distinguished_name.push(DnType::CommonName, name);
        params
    }

    fn made(params: CertificateParams) -> CertificateDer<'static> {
        params.self_signed(&KeyPair::generate().unwrap()).unwrap().der().clone()
    }

    #[test]
    fn subject_and_names_are_read() {
        let mut params = params("device-1");
        params.serial_number = Some(SerialNumber::from(vec![0x0a, 0xff]));
        params.subject_alt_names = vec![
            SanType::DnsName("device-1.example".try_into().unwrap()),
            SanType::URI("urn:dev:1".try_into().unwrap()),
            SanType::IpAddress("192.0.2.1".parse().unwrap()),
        ];

        let der = made(params);
        let certificate = parse_certificate(&der).unwrap();
        assert_eq!(certificate.serial, "0aff");
        assert_eq!(certificate.distinguished_name, "CN=device-1,OU=Line 1,O=Works\\, Inc.,C=DE");
        assert_eq!(certificate.alternative_names, ["device-1.example", "urn:dev:1", "192.0.2.1"]);
        assert_eq!(certificate.fields.common_name.as_deref(), Some("device-1"));

        assert_eq!(certificate.fields.organization.as_deref(), Some("Works, Inc."));
        assert_eq!(certificate.fields.organizational_unit.as_deref(), Some("Line 1"));
        assert_eq!((certificate.fields.country.as_deref(), &certificate.fields.state), (Some("DE"), &None));
        assert_eq!(certificate.fingerprint, <[u8; 32]>::from(Sha256::digest(&der)));
        assert!(certificate.not_before_s < certificate.not_after_s);
    }

    #[test]
    fn the_common_name_is_read_whatever_its_letters() {
        for name in ["device-1", "Gerät 7", &"n".repeat(200)] {
            assert_eq!(parse_certificate(&made(params(name))).unwrap().fields.common_name.as_deref(), Some(name));
        }
        assert_eq!(escape_value(" a+b\\ #\0 "), "\\ a\\+b\\\\ #\\00\\ ");
    }

    #[test]
    fn a_truncated_certificate_is_rejected_without_a_panic() {
        let whole = made(params("device-1"));
        for len in 0..whole.len() {
            assert_eq!(parse_certificate(&CertificateDer::from(whole[..len].to_vec())), None, "{len}");
        }
        assert_eq!(parse_certificate(&CertificateDer::from(vec![0x30, 0x84, 0xFF, 0xFF, 0xFF, 0xFF])), None);
    }
}
