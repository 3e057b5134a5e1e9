//! Certificates from files: chosen, reloaded, and those of clients.
#![allow(clippy::unwrap_used, missing_docs)]

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rollcall_reload::Reloader;
use rollcall_tls::{
    AdmittedClient, CertificateFiles, Certificates, ClientRefused, LoadError, RegisteredAuthorities, is_signed_by,
    parse_uploaded_certificate,
};
use rustls::{
    ClientConfig, ClientConnection, DigitallySignedStruct, Error, ServerConnection, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime},
};
use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};

type Authority = CertifiedIssuer<'static, KeyPair>;

fn authority(name: &str) -> Authority {
    let mut params = CertificateParams::new(vec![]).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(DnType::CommonName, name);
    CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

/// Writes a certificate for a name; returns it.
fn write(folder: &Path, file: &str, name: &str) -> CertificateDer<'static> {
    let issued = rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
    fs::write(folder.join(format!("{file}.pem")), issued.cert.pem()).unwrap();
    fs::write(folder.join(format!("{file}.key")), issued.signing_key.serialize_pem()).unwrap();
    issued.cert.der().clone()
}

fn files(folder: &Path, file: &str, names: &[&str], client_ca_file: Option<PathBuf>) -> CertificateFiles {
    CertificateFiles {
        cert_file: folder.join(format!("{file}.pem")),
        key_file: folder.join(format!("{file}.key")),
        server_names: names.iter().map(|name| (*name).to_owned()).collect(),
        client_ca_file,
        ..CertificateFiles::default()
    }
}

/// Signed without extensions, as many a guide shows it.
const VERSION_1: &str = "\
-----BEGIN CERTIFICATE-----\n\
MIIBGDCBvwIUZZMlslnX7EQ5WSz6paj2ZI6DHAIwCgYIKoZIzj0EAwIwDjEMMAoG\n\
A1UEAwwDb2xkMCAXDTI2MTIyMjA5MTI0MFoYDzIxMjYxMTI4MDkxMjQwWjAOMQww\n\
CgYDVQQDDANvbGQwWTATBgcqhkjOPQIBBggqhkjOPQMBBwNCAAS6yToU+CrkHkcK\n\
q5Eed+YmVENfh9vIUJsrPl7ueI6bijFrXOhd1u9KESf6rO8agROdXuprHFH+No3z\n\
P30MPZq6MAoGCCqGSM49BAMCA0gAMEUCIQCnZp4DC+FmGEK+vBy76ZiFNWMF6VuB\n\
JU6xv/1PIK80dQIgIOXrABkWcUZZyQpv2qCM07T4EXO842FKuhXFdHQ74/A=\n\
-----END CERTIFICATE-----\n\
";

#[test]
fn a_certificate_that_clients_would_refuse_is_refused_with_the_cause() {
    let folder = tempfile::tempdir().unwrap();
    write(folder.path(), "a", "a.example");
    write(folder.path(), "b", "b.example");

    let refused = |cert: &str, key: &str| {
        let of = |name: &str| folder.path().join(name);
        let files = CertificateFiles { cert_file: of(cert), key_file: of(key), ..CertificateFiles::default() };
        Certificates::load(vec![files]).unwrap_err().to_string()
    };

    fs::write(folder.path().join("old.pem"), VERSION_1).unwrap();
    assert!(refused("old.pem", "a.key").contains("X.509 version 1"));
    assert!(refused("a.pem", "b.key").contains("not the key of the certificate"));
    assert!(refused("a.key", "a.key").contains("contains no certificate, only PRIVATE KEY"));
    assert!(refused("a.pem", "a.pem").contains("contains no private key, only CERTIFICATE"));
}

#[test]
fn ca_certificates_joined_without_a_newline_are_all_loaded() {
    let folder = tempfile::tempdir().unwrap();
    write(folder.path(), "a", "a.example");

    let works = authority("works");
    let depot = authority("depot");
    let both = folder.path().join("both.pem");
    fs::write(&both, format!("{}{}", works.pem().trim_end(), depot.pem())).unwrap();

    let certificates = Certificates::load(vec![files(folder.path(), "a", &[], Some(both))]).unwrap();
    for authority in [&works, &depot] {
        assert!(certificates.admit(None, Some(&[identity(authority, "device-1").0])).is_ok());
    }
}

#[derive(Debug)]
struct TrustAll;

impl ServerCertVerifier for TrustAll {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        rollcall_tls::crypto_provider().signature_verification_algorithms.supported_schemes()
    }
}

type Identity = (CertificateDer<'static>, PrivateKeyDer<'static>);

/// A certificate of a client, signed by an authority.
fn identity(of: &Authority, name: &str) -> Identity {
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new(vec![]).unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    let certificate = params.signed_by(&key, of).unwrap();
    (certificate.der().clone(), PrivateKeyDer::try_from(key.serialize_der()).unwrap())
}

/// A handshake in memory: the certificate shown, and whether the client is admitted; an error when it fails.
fn shake(
    certificates: &Certificates,
    name: &str,
    identity: Option<Identity>,
) -> Result<(CertificateDer<'static>, Result<AdmittedClient, ClientRefused>), Error> {
    let builder = ClientConfig::builder_with_provider(rollcall_tls::crypto_provider())
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(TrustAll));

    let config = match identity {
        Some((certificate, key)) => builder.with_client_auth_cert(vec![certificate], key)?,
        None => builder.with_no_client_auth(),
    };

    let name = ServerName::try_from(name.to_owned()).unwrap();
    let mut client = ClientConnection::new(Arc::new(config), name)?;
    let mut server = ServerConnection::new(certificates.server_config())?;

    let mut bytes = Vec::new();
    for _ in 0..10 {
        bytes.clear();
        client.write_tls(&mut bytes).unwrap();
        server.read_tls(&mut &bytes[..]).unwrap();
        server.process_new_packets()?;
        bytes.clear();

        server.write_tls(&mut bytes).unwrap();
        client.read_tls(&mut &bytes[..]).unwrap();
        client.process_new_packets()?;
    }
    assert!(!server.is_handshaking());

    let shown = client.peer_certificates().unwrap()[0].clone();
    Ok((shown, certificates.admit(server.server_name(), server.peer_certificates())))
}

fn shown(certificates: &Certificates, name: &str) -> CertificateDer<'static> {
    shake(certificates, name, None).unwrap().0
}

#[test]
fn the_certificate_follows_the_server_name() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let certs = ["a", "wild", "rest"].map(|name| write(folder, name, "localhost"));
    let certificates = Certificates::load(vec![
        files(folder, "wild", &["*.b.example"], None),
        files(folder, "a", &["a.example", "x.b.example"], None),
        files(folder, "rest", &[], None),
    ])
    .unwrap();

    for (name, place) in [
        ("a.example", 0),
        ("A.EXAMPLE", 0),
        ("x.b.example", 0),
        ("y.b.example", 1),
        ("z.y.b.example", 2),
        ("b.example", 2),
        ("other", 2),
    ] {
        assert_eq!(shown(&certificates, name), certs[place], "{name}");
    }
}

#[test]
fn changed_files_are_reloaded_unless_invalid() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let first = write(folder, "a", "localhost");
    let certificates = Certificates::load(vec![files(folder, "a", &[], None)]).unwrap();
    let reloader = Reloader::default();
    certificates.watch(&reloader);
    let reloaded = || {
        reloader.refresh();
        (shown(&certificates, "localhost"), reloader.statuses()[0].problem.is_some())
    };
    assert_eq!(reloaded(), (first, false));

    let second = write(folder, "a", "localhost");
    assert_eq!(reloaded(), (second.clone(), false));

    fs::write(folder.join("a.pem"), "no certificate").unwrap();
    assert_eq!(reloaded(), (second.clone(), true));

    let mut expired = CertificateParams::default();
    expired.not_after = rcgen::date_time_ymd(2001, 1, 1);
    let key = KeyPair::generate().unwrap();
    fs::write(folder.join("a.pem"), expired.self_signed(&key).unwrap().pem()).unwrap();
    fs::write(folder.join("a.key"), key.serialize_pem()).unwrap();
    assert_eq!(reloaded(), (second.clone(), true));

    // The certificate and its key change one after the other.
    let third = write(folder, "b", "localhost");
    fs::copy(folder.join("b.pem"), folder.join("a.pem")).unwrap();
    assert_eq!(reloaded(), (second, true));

    fs::copy(folder.join("b.key"), folder.join("a.key")).unwrap();
    assert_eq!(reloaded(), (third, false));
}

#[test]
fn an_unusable_file_does_not_hold_back_the_others() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let ca_file = folder.join("ca.pem");
    fs::write(&ca_file, authority("old").pem()).unwrap();
    write(folder, "a", "a");
    write(folder, "b", "b");

    let entries = vec![files(folder, "a", &["a"], Some(ca_file.clone())), files(folder, "b", &["b"], None)];
    let certificates = Certificates::load(entries).unwrap();
    let reloader = Reloader::default();
    certificates.watch(&reloader);

    let new_authority = authority("new");
    fs::remove_file(folder.join("a.key")).unwrap();
    fs::write(&ca_file, new_authority.pem()).unwrap();
    let renewed = write(folder, "b", "b");
    reloader.refresh();

    assert_eq!(shown(&certificates, "b"), renewed);
    assert_eq!(certificates.client_authorities(), [new_authority.der().to_vec()]);
}

#[test]
fn clients_show_a_certificate_where_one_is_demanded() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let [first, second, stranger] = ["first", "second", "stranger"].map(authority);
    for (name, authority) in [("first", &first), ("second", &second)] {
        fs::write(folder.join(format!("{name}-ca.pem")), authority.pem()).unwrap();
        write(folder, name, "localhost");
    }

    write(folder, "open", "localhost");

    let demands = |name: &str| files(folder, name, &[name], Some(folder.join(format!("{name}-ca.pem"))));
    let mixed =
        Certificates::load(vec![demands("first"), demands("second"), files(folder, "open", &["open"], None)]).unwrap();
    let admitted = |name: &str, identity| {
        let admitted = shake(&mixed, name, identity).unwrap().1;
        admitted.map(|admitted| admitted.certificate.and_then(|shown| shown.fields.common_name.clone()))
    };

    let known = Ok(Some("device-1".into()));
    assert_eq!(admitted("first", Some(identity(&first, "device-1"))), known);
    assert_eq!(admitted("second", Some(identity(&second, "device-1"))), known);
    assert_eq!(admitted("first", Some(identity(&second, "device-1"))), Err(ClientRefused::Untrusted));
    assert_eq!(admitted("first", None), Err(ClientRefused::Missing));
    assert_eq!(admitted("open", None), Ok(None));
    assert_eq!(admitted("open", Some(identity(&first, "device-1"))), Ok(None), "nobody asked");
    assert!(shake(&mixed, "first", Some(identity(&stranger, "device-1"))).is_err());

    let all = Certificates::load(vec![demands("first")]).unwrap();
    assert!(shake(&all, "first", None).is_err(), "refused in the handshake already");
}

#[test]
fn files_that_cannot_be_used_are_named() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    write(folder, "a", "localhost");
    write(folder, "b", "localhost");

    let named = |files: CertificateFiles, wanted: &str| {
        let error = Certificates::load(vec![files]).unwrap_err().to_string();
        assert!(error.contains(wanted), "{error}");
    };

    named(files(folder, "none", &[], None), "none.pem");
    named(CertificateFiles { key_file: folder.join("b.key"), ..files(folder, "a", &[], None) }, "a.pem");
    named(CertificateFiles { key_file: folder.join("a.pem"), ..files(folder, "a", &[], None) }, "a.pem");
    named(files(folder, "a", &[], Some(folder.join("a.key"))), "a.key");
    assert!(matches!(Certificates::load(vec![]), Err(LoadError::None)));
}

#[test]
fn authorities_can_be_added_and_removed_and_client_certificates_can_be_optional() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let [filed, works, stranger] = ["filed", "works", "stranger"].map(authority);
    fs::write(folder.join("filed-ca.pem"), filed.pem()).unwrap();

    for name in ["strict", "lax"] {
        write(folder, name, "localhost");
    }

    let entry = |name: &str, client_ca_file, client_certificate_optional| CertificateFiles {
        client_ca_registered: true,
        client_certificate_optional,
        ..files(folder, name, &[name], client_ca_file)
    };
    let certificates =
        Certificates::load(vec![entry("strict", None, false), entry("lax", Some(folder.join("filed-ca.pem")), true)])
            .unwrap();

    // What the client shows, whom the authority is, or that it is refused, in the handshake or after it.
    let shown = |name: &str, identity| match shake(&certificates, name, identity) {
        Ok((_, Ok(admitted))) => Ok(admitted.certificate.map(|shown| shown.authority)),
        Ok((_, Err(_))) | Err(_) => Err(()),
    };

    let works_id = parse_uploaded_certificate(&works.pem()).unwrap().certificate.fingerprint;
    assert_eq!(shown("strict", Some(identity(&works, "device-1"))), Err(()), "nobody is registered yet");
    assert_eq!(shown("strict", None), Err(()));
    assert_eq!(shown("lax", None), Ok(None));
    assert_eq!(shown("lax", Some(identity(&filed, "device-1"))), Ok(Some(None)));

    certificates.set_registered_authorities(RegisteredAuthorities {
        active: vec![parse_uploaded_certificate(&works.pem()).unwrap().der, b"nonsense".to_vec()],
        inactive: Vec::new(),
    });

    for name in ["strict", "lax"] {
        assert_eq!(shown(name, Some(identity(&works, "device-1"))), Ok(Some(Some(works_id))), "{name}");
        assert_eq!(shown(name, Some(identity(&stranger, "device-1"))), Err(()), "{name}");
    }

    assert_eq!(shown("strict", Some(identity(&filed, "device-1"))), Err(()), "that counts for the other name");
    assert_eq!((shown("lax", None), shown("strict", None)), (Ok(None), Err(())));

    certificates.set_registered_authorities(RegisteredAuthorities {
        active: Vec::new(),
        inactive: vec![parse_uploaded_certificate(&works.pem()).unwrap().der],
    });
    assert_eq!(shown("strict", Some(identity(&works, "device-1"))), Err(()));
    assert_eq!(shown("lax", Some(identity(&filed, "device-1"))), Ok(Some(None)));
}

#[test]
fn a_certificate_is_parsed_from_one_pem_and_matched_to_its_issuer() {
    let [works, other] = ["works", "other"].map(authority);
    let authority = parse_uploaded_certificate(&works.pem()).unwrap();
    assert!(authority.is_authority && authority.certificate.fields.common_name.as_deref() == Some("works"));

    let (device, _) = identity(&works, "device-1");
    assert!(is_signed_by(&device, &authority.der));
    assert!(!is_signed_by(&device, &parse_uploaded_certificate(&other.pem()).unwrap().der));
    assert!(!is_signed_by(b"nonsense", &authority.der) && !is_signed_by(&device, b"nonsense"));

    for wrong in ["", "nonsense", &format!("{}{}", works.pem(), other.pem()), "-----BEGIN CERTIFICATE-----\nAAAA\n"] {
        assert_eq!(parse_uploaded_certificate(wrong), None, "{wrong}");
    }
}
