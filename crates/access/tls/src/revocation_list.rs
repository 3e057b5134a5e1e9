//! Reads a certificate revocation list (RFC 5280, 5). x509-parser parses it, because webpki rejects version 1 lists,
//! and webpki verifies the signature.

use crate::{
    client::distinguished_name,
    issuers::{KnownIssuer, chain_of_authority, fixed_serial, implementations},
    names::name_id,
};
use rollcall_cluster::{IssuerId, RevocationList, SerialSet};
use rollcall_contracts::certificate_id;
use rollcall_text_files::{Pem, PemError};
use sha2::{Digest, Sha256};
use x509_parser::{
    oid_registry::{
        OID_NIST_HASH_SHA256, OID_NIST_HASH_SHA384, OID_NIST_HASH_SHA512, OID_PKCS1_RSASSAPSS,
        OID_X509_EXT_DELTA_CRL_INDICATOR, OID_X509_EXT_ISSUER, OID_X509_EXT_ISSUER_DISTRIBUTION_POINT,
    },
    parse_x509_crl,
    prelude::{ASN1Time, AlgorithmIdentifier, CertificateRevocationList, ParsedExtension, ReasonCode, X509Extension},
    signature_algorithm::SignatureAlgorithm,
};

/// Keeps the log entry of a list within 3 MB, which is less than the largest import of policies.
const SERIALS_MAX: usize = 150_000;
const ID_BYTES: usize = 8;

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RevocationListError {
    #[error(transparent)]
    Pem(#[from] PemError),
    #[error("the file contains {0} revocation lists; send one per request, or use `rollcall revocation-lists set`")]
    Several(usize),
    #[error("the file is truncated, or is not an X.509 revocation list")]
    Malformed,
    #[error("the list has {0} serials, and the limit is {max}", max = SERIALS_MAX)]
    TooLarge(usize),
    #[error("delta lists are not supported; import the CA's complete list")]
    Delta,
    #[error("indirect lists and lists of attribute certificates are not supported; import each CA's own list")]
    Indirect,
    #[error("the list's extension {0} is not supported")]
    Extension(String),
    #[error("the signature algorithm {0} is not supported; sign the list with SHA-256")]
    Algorithm(String),
    #[error(
        "RSA-PSS is supported only with SHA-256, SHA-384 or SHA-512, the same hash for MGF1, and a salt as long as \
         the hash; with OpenSSL, sign the list with `-sigopt rsa_pss_saltlen:digest`"
    )]
    PssParameters,
    #[error(
        "the issuer is neither registered nor in a client_ca_file; for an intermediate CA, append its certificate to \
         the list in PEM, or use --issuer. The issuer is {0:?}"
    )]
    UnknownIssuer(String),
    #[error("the signature does not match the key of the CA {0:?}")]
    Signature(String),
    #[error("the key usage cRLSign is missing from the CA {0:?}")]
    KeyUsage(String),
}

/// Reads a list in PEM or DER, and verifies that one of the CAs (DER) has signed it. An intermediate CA below them
/// may have signed it too, if the PEM includes the certificates in between. A large list blocks the thread.
pub fn verify_revocation_list(file: &[u8], authorities: &[Vec<u8>]) -> Result<RevocationList, RevocationListError> {
    let pem = Pem::parse_revocation_list(file)?;
    let lists = pem.revocation_lists()?;
    let &[der] = lists.as_slice() else { return Err(RevocationListError::Several(lists.len())) };

    let (rest, list) = parse_x509_crl(der).map_err(|_| RevocationListError::Malformed)?;
    if !rest.trim_ascii().is_empty() {
        return Err(RevocationListError::Malformed);
    }

    list.extensions().iter().try_for_each(check_extension)?;

    let issuer = find_issuer(&list, authorities, &pem.certificates().unwrap_or_default())?;
    let partition = list.tbs_cert_list.find_extension(&OID_X509_EXT_ISSUER_DISTRIBUTION_POINT);
    let id = Sha256::digest([issuer.as_slice(), partition.map(|one| one.value).unwrap_or_default()].concat());
    let seconds = |time: ASN1Time| u64::try_from(time.timestamp()).unwrap_or(0);
    Ok(RevocationList {
        id: certificate_id(&id[..ID_BYTES]),
        issuer,
        issuer_name: distinguished_name(list.issuer()),
        tag: Sha256::digest(&list.tbs_cert_list).iter().fold(0_u64, |tag, byte| (tag << 8) | u64::from(*byte)),
        number: list.crl_number().map(ToString::to_string),
        this_update_s: seconds(list.last_update()),
        next_update_s: list.next_update().map(seconds),
        serials: serials(&list)?,
    })
}

fn serials(list: &CertificateRevocationList<'_>) -> Result<SerialSet, RevocationListError> {
    let entries = &list.tbs_cert_list.revoked_certificates;
    if entries.len() > SERIALS_MAX {
        return Err(RevocationListError::TooLarge(entries.len()));
    }

    let mut serials = Vec::with_capacity(entries.len());
    for entry in entries {
        entry.extensions().iter().try_for_each(check_extension)?;
        if entry.reason_code().is_none_or(|(_, reason)| reason != ReasonCode::RemoveFromCRL) {
            serials.push(fixed_serial(entry.raw_serial()));
        }
    }

    Ok(SerialSet::new(serials))
}

/// Rejects an extension that could change what a listed serial means.
fn check_extension(extension: &X509Extension<'_>) -> Result<(), RevocationListError> {
    match extension.parsed_extension() {
        _ if extension.oid == OID_X509_EXT_DELTA_CRL_INDICATOR => Err(RevocationListError::Delta),
        _ if extension.oid == OID_X509_EXT_ISSUER => Err(RevocationListError::Indirect),
        ParsedExtension::IssuingDistributionPoint(point)
            if point.indirect_crl || point.only_contains_attribute_certs =>
        {
            Err(RevocationListError::Indirect)
        }
        ParsedExtension::IssuingDistributionPoint(_)
        | ParsedExtension::AuthorityKeyIdentifier(_)
        | ParsedExtension::CRLNumber(_)
        | ParsedExtension::ReasonCode(_) => Ok(()),
        _ if extension.critical => Err(RevocationListError::Extension(extension.oid.to_string())),
        _ => Ok(()),
    }
}

fn find_issuer(
    list: &CertificateRevocationList<'_>,
    trusted: &[Vec<u8>],
    attached: &[Vec<u8>],
) -> Result<IssuerId, RevocationListError> {
    let parse = |all: &[Vec<u8>]| all.iter().filter_map(|der| KnownIssuer::parse(der)).collect::<Vec<_>>();
    let trusted = parse(trusted);
    let attached = parse(attached);
    let known: Vec<&KnownIssuer> = trusted.iter().chain(&attached).collect();
    let is_trusted = |id: IssuerId| trusted.iter().any(|one| one.id == id);
    let is_below_trusted =
        |one: &KnownIssuer| chain_of_authority(one, &known).iter().any(|link| is_trusted(link.issuer));

    let name = distinguished_name(list.issuer());
    let algorithm = &list.signature_algorithm;
    if implementations(algorithm).is_empty() {
        return Err(RevocationListError::Algorithm(algorithm.algorithm.to_string()));
    }

    if algorithm.algorithm == OID_PKCS1_RSASSAPSS && !is_supported_pss(algorithm) {
        return Err(RevocationListError::PssParameters);
    }

    let issuer_name = name_id(list.issuer());
    let mut candidates = known.clone();
    candidates.retain(|one| one.name == issuer_name && (is_trusted(one.id) || is_below_trusted(one)));
    // The list's id depends on the CA's encoding, so an exact match comes first.
    candidates.sort_by_key(|one| one.subject != list.issuer().as_raw());
    if candidates.is_empty() {
        return Err(RevocationListError::UnknownIssuer(name));
    }
    candidates.retain(|one| one.has_signed(algorithm, list.tbs_cert_list.as_ref(), &list.signature_value.data));
    if candidates.is_empty() {
        return Err(RevocationListError::Signature(name));
    }
    candidates.iter().find(|one| one.may_sign_lists).map(|one| one.id).ok_or(RevocationListError::KeyUsage(name))
}

/// ring verifies no other parameters, and OpenSSL's default salt can be longer.
fn is_supported_pss(algorithm: &AlgorithmIdentifier<'_>) -> bool {
    let Ok(SignatureAlgorithm::RSASSA_PSS(pss)) = SignatureAlgorithm::try_from(algorithm) else { return false };
    let expected = match pss.salt_length() {
        32 => OID_NIST_HASH_SHA256,
        48 => OID_NIST_HASH_SHA384,
        64 => OID_NIST_HASH_SHA512,
        _ => return false,
    };
    let has_same_mask = pss.mask_gen_algorithm().is_ok_and(|mask| mask.hash.as_bytes() == expected.as_bytes());
    has_same_mask && pss.hash_algorithm_oid().as_bytes() == expected.as_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::issuers::chain_of_client;

    /// Returns the PEM block that follows `# name`.
    fn pem(name: &str) -> &'static str {
        let mut blocks = include_str!("../tests/revocation_lists.txt").split("# ");
        blocks.find_map(|block| block.strip_prefix(name)?.strip_prefix('\n')).unwrap()
    }

    fn certificate(name: &str) -> Vec<u8> {
        Pem::parse(pem(name).as_bytes()).unwrap().certificates().unwrap().remove(0)
    }

    fn verify(names: &str, authority: &str) -> Result<RevocationList, RevocationListError> {
        verify_revocation_list(names.split(' ').map(pem).collect::<String>().as_bytes(), &[certificate(authority)])
    }

    #[test]
    fn empty_unnumbered_and_partitioned_lists_are_read() {
        let [empty, full, part] = ["empty", "full", "partition"].map(|name| verify(name, "root").unwrap());
        assert_eq!((empty.serials.count(), empty.number.as_deref()), (0, None));
        assert_eq!((full.serials.count(), full.number.as_deref()), (2, Some("16")));
        assert!(empty.id == full.id && part.id != full.id && part.issuer == full.issuer);
    }

    #[test]
    fn any_encoding_is_read_and_a_truncated_file_is_rejected() {
        let trusted = [certificate("root")];
        let parsed = Pem::parse(pem("full").as_bytes()).unwrap();
        let der = parsed.revocation_lists().unwrap()[0];
        let saved = format!("\u{feff}{}", pem("full").replace('\n', "\r\n"));
        for file in [der, saved.as_bytes()] {
            assert_eq!(verify_revocation_list(file, &trusted).unwrap(), verify("full", "root").unwrap());
        }
        assert!((0..der.len()).all(|length| verify_revocation_list(&der[..length], &trusted).is_err()));
    }

    #[test]
    fn a_rejection_names_its_cause() {
        for (names, authority, cause) in [
            ("root", "root", "no revocation list, only CERTIFICATE"),
            ("empty full", "root", "2 revocation lists"),
            ("delta", "root", "delta"),
            ("indirect", "root", "indirect"),
            ("critical", "root", "1.2.3.4"),
            ("pss-max", "root", "rsa_pss_saltlen:digest"),
            ("pss-digest", "root", "neither registered"),
            ("sha1", "root", "SHA-256"),
            ("full root", "namesake", "does not match"),
            ("full", "restricted", "cRLSign"),
            ("lower", "root", "--issuer"),
            ("lower intermediate", "namesake", "neither registered"),
        ] {
            let error = verify(names, authority).unwrap_err().to_string();
            assert!(error.contains(cause), "{names}: {error}");
        }
    }

    #[test]
    fn a_list_applies_below_its_issuer_whether_the_intermediate_is_sent_or_trusted() {
        let chain = |device: &str, sent: &[&str], trusted: &[&str]| {
            let sent: Vec<_> = sent.iter().map(|name| certificate(name).into()).collect();
            let trusted: Vec<_> = trusted.iter().map(|name| KnownIssuer::parse(&certificate(name)).unwrap()).collect();
            chain_of_client(&certificate(device), sent.as_slice(), &trusted).unwrap()
        };

        for list in ["full", "lower intermediate"].map(|names| verify(names, "root").unwrap()) {
            assert!(list.revokes(&chain("below", &["intermediate"], &["namesake", "root"])));
            assert!(list.revokes(&chain("below", &[], &["intermediate", "root"])));
            assert!(!list.revokes(&chain("valid", &["intermediate"], &["root"])));
            assert!(!list.revokes(&chain("foreign", &[], &["root", "namesake"])));
        }
    }
}
