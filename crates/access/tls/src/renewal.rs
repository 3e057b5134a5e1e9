//! Checks a renewed certificate as the clients or the other nodes will.

use crate::{authorities::verifier, client::parse_certificate};
use rollcall_reload::{Purpose, check_certificate};
use rustls::{
    CertificateError, Error, RootCertStore,
    client::{WebPkiServerVerifier, danger::ServerCertVerifier as _},
    pki_types::{CertificateDer, ServerName, UnixTime},
};
use std::sync::Arc;
use webpki::EndEntityCert;
use x509_parser::parse_x509_certificate;

type Chain<'a> = [CertificateDer<'a>];

/// The node does not know what its clients trust, so it checks that a chain keeps what they relied on in `replaced`.
pub(crate) fn check_renewal(chain: &Chain<'_>, replaced: &Chain<'_>, server_names: &[String]) -> Result<(), String> {
    if let Some(name) = server_names.iter().find(|name| covers(replaced, name) && !covers(chain, name)) {
        return Err(format!("the certificate is not valid for {name:?}, which is in server_names"));
    }

    if is_for_another_host(chain, replaced) {
        return Err("the certificate has none of the previous names; restart the node if that is intended".to_owned());
    }

    if let [leaf] = chain
        && needs_intermediate(leaf, replaced)
    {
        return Err("the file lacks the certificate of the intermediate CA; use the full chain, which ends with the root if there is none".to_owned());
    }
    Ok(())
}

/// A self-signed certificate is often a placeholder, whose names no client has verified.
fn is_for_another_host(chain: &Chain<'_>, replaced: &Chain<'_>) -> bool {
    let previous = alternative_names(replaced);
    if previous.is_empty() || replaced.first().is_some_and(|leaf| is_self_issued(leaf)) {
        return false;
    }

    !previous.iter().any(|name| covers(chain, name))
        && !alternative_names(chain).iter().any(|name| covers(replaced, name))
}

/// Returns the leaf's DNS names and addresses.
fn alternative_names(chain: &Chain<'_>) -> Vec<String> {
    let names = chain.first().and_then(|leaf| parse_certificate(leaf)).map(|leaf| leaf.alternative_names);
    let is_host = |name: &String| ServerName::try_from(name.replace('*', "any-label")).is_ok();

    names.unwrap_or_default().into_iter().filter(is_host).collect()
}

fn is_self_issued(der: &[u8]) -> bool {
    parse_x509_certificate(der).is_ok_and(|(_, parsed)| parsed.subject().as_raw() == parsed.issuer().as_raw())
}

fn covers(chain: &Chain<'_>, name: &str) -> bool {
    let Some(Ok(leaf)) = chain.first().map(EndEntityCert::try_from) else { return false };

    // Only a wildcard in the certificate matches this label.
    let name = name.replace('*', "any-label");
    ServerName::try_from(name).is_ok_and(|name| leaf.verify_is_valid_for_subject_name(&name).is_ok())
}

/// A CA that issues through an intermediate, as all public ones do, may use another one for the renewal. So only a leaf
/// that is self-signed, or comes directly from the previous root, is complete by itself.
fn needs_intermediate(leaf: &[u8], replaced: &Chain<'_>) -> bool {
    let Ok((_, leaf)) = parse_x509_certificate(leaf) else { return false };
    let mut above = replaced.iter().skip(1).filter_map(|der| parse_x509_certificate(der).ok());
    let Some((_, highest)) = above.rfind(|(_, one)| one.subject().as_raw() != one.issuer().as_raw()) else {
        return false;
    };

    ![leaf.subject().as_raw(), highest.issuer().as_raw()].contains(&leaf.issuer().as_raw())
}

/// Verifies a node's chain as a peer with the same CAs does, both when it dials `host` and when this node dials it.
/// All certificates are DER.
pub fn check_node_certificate(chain: &[Vec<u8>], authorities: &[Vec<u8>], host: &str) -> Result<(), String> {
    let chain: Vec<_> = chain.iter().map(|der| CertificateDer::from(der.as_slice())).collect();
    let (leaf, intermediates) = chain.split_first().ok_or("there is no certificate")?;
    check_certificate(leaf, Purpose::Server)?;
    check_certificate(leaf, Purpose::Client)?;

    // The mesh also skips the CAs that it cannot parse.
    let mut roots = RootCertStore::empty();
    let mut authorities: Vec<_> = authorities.iter().cloned().map(CertificateDer::from).collect();
    authorities.retain(|authority| roots.add(authority.clone()).is_ok());

    let provider = crate::crypto_provider();
    let now = UnixTime::now();
    let of_clients = verifier(&authorities, &provider)?.ok_or("ca_file has no usable CA")?;
    of_clients.verify(leaf, intermediates, now, false).map_err(|error| explain(&error, host))?;

    let name = ServerName::try_from(host).map_err(|_| format!("no certificate can be valid for {host:?}"))?;
    let of_servers = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider).build();
    let of_servers = of_servers.map_err(|error| error.to_string())?;
    of_servers.verify_server_cert(leaf, intermediates, &name, &[], now).map_err(|error| explain(&error, host))?;
    Ok(())
}

fn explain(error: &Error, host: &str) -> String {
    use CertificateError::{BadSignature, Expired, ExpiredContext, NotValidForName, NotValidForNameContext};

    match error {
        Error::InvalidCertificate(CertificateError::UnknownIssuer | BadSignature) => {
            "the certificate is not from a CA in ca_file, or lacks an intermediate certificate".to_owned()
        }
        Error::InvalidCertificate(NotValidForName | NotValidForNameContext { .. }) => {
            format!("the certificate is not valid for {host:?}, which is node.advertise_host")
        }
        Error::InvalidCertificate(Expired | ExpiredContext { .. }) => {
            "an intermediate certificate has expired".to_owned()
        }
        error => format!("other nodes would reject the certificate: {error}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair};

    type Authority = CertifiedIssuer<'static, KeyPair>;

    fn authority(name: &str, parent: Option<&Authority>) -> Authority {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, name);

        let key = KeyPair::generate().unwrap();
        match parent {
            Some(parent) => CertifiedIssuer::signed_by(params, key, parent).unwrap(),
            None => CertifiedIssuer::self_signed(params, key).unwrap(),
        }
    }

    fn leaf(name: &str, issuer: &Authority, usages: &[ExtendedKeyUsagePurpose]) -> CertificateDer<'static> {
        let mut params = CertificateParams::new([name.to_owned()]).unwrap();
        params.extended_key_usages = usages.to_vec();
        params.signed_by(&KeyPair::generate().unwrap(), issuer).unwrap().der().clone()
    }

    #[test]
    fn a_renewal_keeps_the_configured_names_and_the_intermediate() {
        let root = authority("root", None);
        let issuer = authority("issuer", Some(&root));
        let chain = |name: &str| [leaf(name, &issuer, &[]), issuer.der().clone()];
        let names = ["*.example.org".to_owned(), "never.covered".to_owned()];
        let check = |renewed: &Chain<'_>| check_renewal(renewed, &chain("*.example.org"), &names);

        assert_eq!(check(&chain("*.example.org")), Ok(()));
        assert_eq!(check(&[leaf("*.example.org", &root, &[])]), Ok(()));
        assert!(check(&chain("a.example.org")).unwrap_err().contains("server_names"));
        assert!(check(&chain("*.example.org")[..1]).unwrap_err().contains("full chain"));

        let next_issuer = authority("next issuer", Some(&root));
        assert!(check(&[leaf("*.example.org", &next_issuer, &[])]).unwrap_err().contains("full chain"));
    }

    #[test]
    fn the_wrong_file_is_no_renewal() {
        let root = authority("root", None);
        let check = |new: &str, old: &str| check_renewal(&[leaf(new, &root, &[])], &[leaf(old, &root, &[])], &[]);

        assert!(check("other.example", "mqtt.example").unwrap_err().contains("none of the previous names"));
        assert_eq!([check("mqtt.example.org", "*.example.org"), check("10.0.0.1", "10.0.0.1")], [Ok(()), Ok(())]);
    }

    #[test]
    fn a_node_certificate_needs_the_ca_the_host_and_both_usages() {
        let trusted = authority("ca", None);
        let check =
            |leaf: CertificateDer<'_>| check_node_certificate(&[leaf.to_vec()], &[trusted.der().to_vec()], "::1");

        assert_eq!(check(leaf("::1", &trusted, &[])), Ok(()));
        for (certificate, cause) in [
            (leaf("::1", &authority("ca", None), &[]), "not from a CA in ca_file"),
            (leaf("other", &trusted, &[]), "node.advertise_host"),
            (leaf("::1", &trusted, &[ExtendedKeyUsagePurpose::ServerAuth]), "clientAuth"),
            (leaf("::1", &trusted, &[ExtendedKeyUsagePurpose::ClientAuth]), "serverAuth"),
        ] {
            assert!(check(certificate).unwrap_err().contains(cause), "{cause}");
        }
    }
}
