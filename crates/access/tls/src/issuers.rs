//! Finds the CAs above a certificate, whose revocation lists apply to it. This grants no trust. Unlike path validation,
//! it continues past a trusted CA, because a root can revoke an intermediate that a listener trusts directly.

use crate::{
    names::{NameId, name_id},
    version_1::is_signed,
};
use rollcall_cluster::{IssuedSerial, IssuerId, SERIAL_BYTES, Serial};
use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer};
use sha2::{Digest, Sha256};
use x509_parser::{parse_x509_certificate, prelude::AlgorithmIdentifier};

/// Bounds the work for a client that sends many CAs of one name. webpki has the same limit.
const SIGNATURE_CHECKS_MAX: usize = 100;

/// A CA certificate, trusted or not.
pub(crate) struct KnownIssuer {
    pub(crate) id: IssuerId,
    pub(crate) subject: Vec<u8>,
    pub(crate) name: NameId,
    pub(crate) may_sign_lists: bool,
    pub(crate) der: Vec<u8>,
    key: SubjectPublicKeyInfoDer<'static>,
}

impl KnownIssuer {
    pub(crate) fn parse(der: &[u8]) -> Option<KnownIssuer> {
        let (_, parsed) = parse_x509_certificate(der).ok()?;
        let subject = parsed.subject().as_raw();
        let key = parsed.public_key().raw;
        Some(KnownIssuer {
            id: Sha256::digest([subject, key].concat()).into(),
            subject: subject.to_vec(),
            name: name_id(parsed.subject()),
            may_sign_lists: parsed.key_usage().is_ok_and(|usage| usage.is_none_or(|usage| usage.value.crl_sign())),
            der: der.to_vec(),
            key: key.to_vec().into(),
        })
    }

    /// Identifies the keys of one CA: those with its name that `parent` holds or has certified.
    ///
    /// RFC 5280, 6.3.3 accepts any namesake below the same root. This asks for the same parent, so that the tenants of
    /// one root cannot revoke each other's certificates.
    pub(crate) fn family(&self, parent: &KnownIssuer) -> IssuerId {
        Sha256::new().chain_update(b"family").chain_update(self.name).chain_update(&parent.key).finalize().into()
    }

    pub(crate) fn has_signed(&self, algorithm: &AlgorithmIdentifier<'_>, message: &[u8], signature: &[u8]) -> bool {
        is_signed(&self.key, &implementations(algorithm), message, signature)
    }
}

/// Returns the supported algorithms that have this OID.
pub(crate) fn implementations(algorithm: &AlgorithmIdentifier<'_>) -> Vec<&'static dyn SignatureVerificationAlgorithm> {
    let oid = algorithm.algorithm.as_bytes();
    let mut supported = crate::crypto_provider().signature_verification_algorithms.all.to_vec();
    // The identifier starts with the tag and the length of its OID.
    supported.retain(|one| one.signature_alg_id().get(2..).is_some_and(|id| id.starts_with(oid)));
    supported
}

/// Returns the id of a CA certificate (DER), or `None` if it is invalid.
#[must_use]
pub fn issuer_id(authority: &[u8]) -> Option<IssuerId> {
    KnownIssuer::parse(authority).map(|issuer| issuer.id)
}

/// Pads a serial number. One that is longer than RFC 5280 allows is hashed.
pub(crate) fn fixed_serial(raw: &[u8]) -> Serial {
    let digits = &raw[raw.iter().take_while(|byte| **byte == 0).count()..];
    let mut serial = [0; SERIAL_BYTES];
    match SERIAL_BYTES.checked_sub(digits.len()) {
        Some(padding) => serial[padding..].copy_from_slice(digits),
        None => serial.copy_from_slice(&Sha256::digest(digits)[..SERIAL_BYTES]),
    }
    serial
}

/// States that `issuer` has signed a certificate with this serial.
struct Signature<'a> {
    issuer: &'a KnownIssuer,
    serial: Serial,
    /// The signed CA, or `None` for a client's certificate.
    subject: Option<IssuerId>,
}

/// Returns the chain of a client certificate that has passed path validation: its serial, then that of every CA above
/// it on any path, each under the id and the families of its issuer. Returns `None` if that takes too many checks.
pub(crate) fn chain_of_client(
    end_entity: &[u8],
    intermediates: &[CertificateDer<'_>],
    trusted: &[KnownIssuer],
) -> Option<Vec<IssuedSerial>> {
    let sent: Vec<KnownIssuer> = intermediates.iter().filter_map(|der| KnownIssuer::parse(der)).collect();
    let known: Vec<&KnownIssuer> = trusted.iter().chain(&sent).collect();

    Some(links(&signatures(end_entity, None, &known)?))
}

/// Like [`chain_of_client`], for a CA certificate that need not be valid.
pub(crate) fn chain_of_authority(authority: &KnownIssuer, known: &[&KnownIssuer]) -> Vec<IssuedSerial> {
    links(&signatures(&authority.der, Some(authority), known).unwrap_or_default())
}

pub(crate) fn families_of_authority(authority: &KnownIssuer, known: &[&KnownIssuer]) -> Vec<IssuerId> {
    families(authority, &signatures(&authority.der, Some(authority), known).unwrap_or_default())
}

fn families(authority: &KnownIssuer, signatures: &[Signature<'_>]) -> Vec<IssuerId> {
    let parents = signatures.iter().filter(|one| one.subject == Some(authority.id)).map(|one| one.issuer);

    parents.chain([authority]).map(|parent| authority.family(parent)).collect()
}

fn links(signatures: &[Signature<'_>]) -> Vec<IssuedSerial> {
    let mut links = Vec::new();

    for signature in signatures {
        for issuer in std::iter::once(signature.issuer.id).chain(families(signature.issuer, signatures)) {
            let link = IssuedSerial { issuer, serial: signature.serial };
            if !links.contains(&link) {
                links.push(link);
            }
        }
    }

    // A connection keeps its chain.
    links.shrink_to_fit();
    links
}

/// Finds the signatures on a certificate and on every CA above it. Without `authority`, it is a client's certificate,
/// which one of `known` has certainly signed.
fn signatures<'a>(
    der: &'a [u8],
    authority: Option<&'a KnownIssuer>,
    known: &[&'a KnownIssuer],
) -> Option<Vec<Signature<'a>>> {
    let mut found = vec![(der, authority)];
    let mut signatures: Vec<Signature<'a>> = Vec::new();
    let mut next = 0_usize;
    let mut checks_left = SIGNATURE_CHECKS_MAX;

    while let Some(&(der, own)) = found.get(next) {
        let (_, certificate) = parse_x509_certificate(der).ok()?;
        let signed: &[u8] = certificate.tbs_certificate.as_ref();
        let serial = fixed_serial(certificate.raw_serial());
        let subject = own.map(|own| own.id);
        let issuer_name = name_id(certificate.issuer());

        // A root's list does not apply to the root, whose serial it may have given to a device too.
        let is_itself = |one: &KnownIssuer| own.is_some_and(|own| own.name == one.name && own.key == one.key);
        let named: Vec<&KnownIssuer> =
            known.iter().copied().filter(|one| one.name == issuer_name && !is_itself(one)).collect();
        // This spares the usual handshake a signature check.
        let is_certain = own.is_none() && named.iter().all(|one| one.id == named[0].id);

        for issuer in named {
            if !signatures.iter().any(|one| (one.issuer.id, one.serial, one.subject) == (issuer.id, serial, subject)) {
                checks_left = checks_left.checked_sub(1)?;
                if !is_certain
                    && !issuer.has_signed(&certificate.signature_algorithm, signed, &certificate.signature_value.data)
                {
                    continue;
                }

                signatures.push(Signature { issuer, serial, subject });
            }

            if !found.iter().any(|(der, own)| own.is_some() && *der == issuer.der) {
                found.push((&issuer.der, Some(issuer)));
            }
        }

        next += 1;
    }

    Some(signatures)
}
