//! TLS under a connection, with a certificate of the client's own or without.

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use std::net::TcpStream;
use std::sync::{Arc, LazyLock};

/// A stream over TLS.
pub(crate) type Stream = StreamOwned<ClientConnection, TcpStream>;

/// Certificate and private key in PEM.
#[derive(Clone, Debug)]
pub struct Identity {
    /// The certificate, followed by any intermediate CAs.
    pub certificate: String,
    /// Its key.
    pub key: String,
}

/// A server certificate for `localhost`, and the PEM of the CA that signed it.
pub static SERVER_CERTIFICATE: LazyLock<(Identity, String)> = LazyLock::new(|| {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(DnType::CommonName, "test authority");
    params.key_usages = vec![rcgen::KeyUsagePurpose::KeyCertSign];

    let authority =
        CertifiedIssuer::self_signed(params, KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap()).unwrap();
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();

    // Strict clients, such as aioquic, require this extension.
    let mut params = CertificateParams::new(["localhost".to_owned()]).unwrap();
    params.use_authority_key_identifier_extension = true;
    let certificate = params.signed_by(&key, &authority).unwrap();

    (Identity { certificate: certificate.pem(), key: key.serialize_pem() }, authority.pem())
});

/// Speaks TLS to `localhost`, whose certificate this authority signed.
///
/// # Errors
/// A sentence, when the certificates cannot be used.
pub(crate) fn over(tcp: TcpStream, authority: &str, identity: Option<&Identity>) -> Result<Stream, String> {
    let name = ServerName::try_from("localhost").map_err(|error| error.to_string())?;
    let config = Arc::new(client_config(authority, identity)?);
    Ok(StreamOwned::new(ClientConnection::new(config, name).map_err(|error| error.to_string())?, tcp))
}

/// Connections that share the result resume their TLS sessions.
///
/// # Errors
/// Fails if a certificate or key is invalid.
pub fn client_config(authority: &str, identity: Option<&Identity>) -> Result<ClientConfig, String> {
    let mut roots = RootCertStore::empty();
    let authority = CertificateDer::from_pem_slice(authority.as_bytes()).map_err(|error| error.to_string())?;
    roots.add(authority).map_err(|error| error.to_string())?;

    #[expect(deprecated, reason = "TLS uses ring, which has no post-quantum key exchange")]
    let builder = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?
        .with_root_certificates(roots);

    let config = match identity {
        None => builder.with_no_client_auth(),
        Some(identity) => {
            let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(identity.certificate.as_bytes()).collect();
            let key = PrivateKeyDer::from_pem_slice(identity.key.as_bytes());
            let chain = chain.map_err(|error| error.to_string())?;
            let key = key.map_err(|error| error.to_string())?;
            // Unchecked, so that a scenario can present a version 1 certificate or the wrong key.
            let key = rustls::crypto::ring::sign::any_supported_type(&key).map_err(|error| error.to_string())?;
            builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(CertifiedKey::new(chain, key))))
        }
    };

    Ok(config)
}
