//! Sets up TLS for the connections of authenticators, connectors and commands.
//!
//! Start with [`ClientTls`]. A library that does not accept its rustls configuration gets the validated parts instead.

#![forbid(unsafe_code)]

pub mod certificate_error;
mod files;
mod provider;
mod verifier;
mod version_one;

pub use files::{PasswordFile, PemInput, TlsFiles, TlsPem};
pub use provider::crypto_provider;

use rollcall_text_files::{Pem, PemError, encode_pem};
use rustls::{
    ClientConfig, RootCertStore,
    client::{WebPkiServerVerifier, danger::ServerCertVerifier},
    pki_types::{
        CertificateDer, PrivateKeyDer,
        pem::{PemObject as _, SectionKind},
    },
};
use std::{fs::File, io::Read as _, path::Path, sync::Arc};
use verifier::Verifier;
use version_one::VersionOne;

const CA_FILE_BYTES_MAX: u64 = 4 << 20;
const VERSION_ONE_CLIENT: &str =
    "the certificate is X.509 version 1; issue it again with an extension, such as basicConstraints=CA:FALSE";

/// The input that is invalid, and why. The text never quotes a key.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("{0}")]
    Authorities(String),
    #[error("{0}")]
    Certificate(String),
    #[error("{0}")]
    Key(String),
    #[error("{0}")]
    Provider(String),
}

/// The same certificates in two encodings.
pub struct Certificates {
    pub der: Vec<CertificateDer<'static>>,
    /// In the canonical form that every library accepts.
    pub pem: String,
}

impl Certificates {
    fn parse(bytes: &[u8]) -> Result<Self, PemError> {
        let pem = Pem::parse(bytes)?;
        let der = pem.certificates()?.into_iter().map(CertificateDer::from).collect();
        Ok(Certificates { der, pem: pem.certificates_pem()? })
    }
}

/// A client certificate in canonical PEM. It has no `Debug`, because it holds a secret.
pub struct ClientIdentity {
    pub chain: String,
    pub key: String,
}

/// What a client verifies about the server's certificate.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verification {
    ChainAndName,
    Chain,
    Nothing,
}

impl Verification {
    #[must_use]
    pub fn new(verifies_chain: bool, verifies_name: bool) -> Self {
        match (verifies_chain, verifies_name) {
            (_, true) => Verification::ChainAndName,
            (true, false) => Verification::Chain,
            (false, false) => Verification::Nothing,
        }
    }
}

/// The validated TLS settings of a client.
pub struct ClientTls {
    pub config: ClientConfig,
    pub verifier: Arc<dyn ServerCertVerifier>,
    /// `None` if the public certificate authorities are trusted.
    pub authorities: Option<Certificates>,
    pub identity: Option<ClientIdentity>,
}

impl ClientTls {
    /// `authorities` replace the public ones. `identity` is a certificate chain and its key. All are PEM.
    pub fn new(authorities: Option<&[u8]>, identity: Option<(&[u8], &[u8])>) -> Result<Self, TlsError> {
        Self::with_verification(authorities, identity, Verification::ChainAndName)
    }

    /// [`Verification::Chain`] needs `authorities`, because anyone can get a certificate from a public one.
    pub fn with_verification(
        authorities: Option<&[u8]>,
        identity: Option<(&[u8], &[u8])>,
        verification: Verification,
    ) -> Result<Self, TlsError> {
        if verification == Verification::Chain && authorities.is_none() {
            return Err(TlsError::Authorities("an authority is required if the host name is not verified".to_owned()));
        }

        let authorities = authorities.map(Certificates::parse).transpose();
        let authorities = authorities.map_err(|error| TlsError::Authorities(error.to_string()))?;
        let roots = root_store(authorities.as_ref()).map_err(|error| TlsError::Authorities(error.to_string()))?;
        let provider = crypto_provider();

        let roots = Arc::new(roots);
        let standard = WebPkiServerVerifier::builder_with_provider(roots.clone(), provider.clone()).build();
        let verifier: Arc<dyn ServerCertVerifier> = Arc::new(Verifier {
            standard: standard.map_err(|error| TlsError::Authorities(error.to_string()))?,
            authorities: authorities.as_ref().map(|given| given.der.clone()).unwrap_or_default(),
            roots,
            algorithms: provider.signature_verification_algorithms,
            verification,
        });

        let builder = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(|error| TlsError::Provider(error.to_string()))?
            .dangerous()
            .with_custom_certificate_verifier(verifier.clone());
        let Some((chain, key)) = identity else {
            return Ok(ClientTls { config: builder.with_no_client_auth(), verifier, authorities, identity: None });
        };

        let key =
            Pem::parse(key).and_then(|pem| pem.private_key()).map_err(|error| TlsError::Key(error.to_string()))?;

        // This parser's error may quote the key.
        let key_der = PrivateKeyDer::from_pem_slice(key.as_bytes())
            .map_err(|_| TlsError::Key("expected a PKCS #8, PKCS #1 or SEC 1 private key".to_owned()))?;
        let chain = Certificates::parse(chain).map_err(|error| TlsError::Certificate(error.to_string()))?;
        if chain.der.first().is_some_and(|own| VersionOne::parse(own).is_some()) {
            return Err(TlsError::Certificate(VERSION_ONE_CLIENT.to_owned()));
        }

        let config =
            builder.with_client_auth_cert(chain.der, key_der).map_err(|error| TlsError::Key(error.to_string()))?;
        Ok(ClientTls { config, verifier, authorities, identity: Some(ClientIdentity { chain: chain.pem, key }) })
    }

    /// Trusts the authorities in `file`, or else the public ones. An error names the file and its `option`.
    pub fn from_ca_file(option: &str, file: Option<&Path>) -> Result<Self, String> {
        let Some(file) = file else { return ClientTls::new(None, None).map_err(|error| error.to_string()) };
        let failed = |why: String| format!("cannot use {option} {}: {why}", file.display());
        let mut pem = Vec::new();
        let read = File::open(file).and_then(|file| file.take(CA_FILE_BYTES_MAX + 1).read_to_end(&mut pem));
        if read.map_err(|error| failed(error.to_string()))? as u64 > CA_FILE_BYTES_MAX {
            return Err(failed(format!("it is longer than {CA_FILE_BYTES_MAX} bytes")));
        }

        ClientTls::new(Some(pem.as_slice()), None).map_err(|error| failed(error.to_string()))
    }
}

fn root_store(authorities: Option<&Certificates>) -> Result<RootCertStore, rustls::Error> {
    let Some(authorities) = authorities else {
        return Ok(RootCertStore { roots: webpki_roots::TLS_SERVER_ROOTS.to_vec() });
    };

    let mut roots = RootCertStore::empty();
    for certificate in &authorities.der {
        roots.add(certificate.clone())?;
    }

    Ok(roots)
}

/// Removes damage that rustls ignores but [`Pem`] rejects, such as a stray END line. Stored sinks and sources may have
/// such text, and must keep connecting. Any other input is returned unchanged.
#[must_use]
pub fn repair_stored_pem(pem: Vec<u8>) -> Vec<u8> {
    if Pem::parse(&pem).is_ok() {
        return pem;
    }

    let encode = |(kind, der): (SectionKind, Vec<u8>)| {
        let label = match kind {
            SectionKind::Certificate => "CERTIFICATE",
            SectionKind::PrivateKey => "PRIVATE KEY",
            SectionKind::RsaPrivateKey => "RSA PRIVATE KEY",
            SectionKind::EcPrivateKey => "EC PRIVATE KEY",
            _ => return None,
        };

        Some(encode_pem(label, &der))
    };

    let text = pem.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&pem);
    let sections: Result<Vec<_>, _> = <(SectionKind, Vec<u8>)>::pem_slice_iter(text).collect();
    let repaired: String = sections.unwrap_or_default().into_iter().filter_map(encode).collect();
    if repaired.is_empty() { pem } else { repaired.into_bytes() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn certificate_and_key() -> (String, String) {
        let generated = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
        (generated.cert.pem(), generated.signing_key.serialize_pem())
    }

    fn build(ca: &str, chain: &str, key: &str) -> Result<ClientTls, TlsError> {
        ClientTls::new(Some(ca.as_bytes()), Some((chain.as_bytes(), key.as_bytes())))
    }

    #[test]
    fn a_private_ca_replaces_the_public_ones() {
        let (certificate, key) = certificate_and_key();
        assert!(root_store(None).unwrap().len() > 1);
        let tls = build(&certificate, &certificate, &key).unwrap();
        assert_eq!(root_store(tls.authorities.as_ref()).unwrap().len(), 1);
    }

    #[test]
    fn indented_pem_with_a_byte_order_mark_becomes_canonical() {
        let (certificate, key) = certificate_and_key();
        let edited = |pem: &str| format!("\u{feff}  {}", pem.replace('\n', "\r\n  "));
        let tls = build(&edited(&certificate), &edited(&certificate), &edited(&key)).unwrap();
        let identity = tls.identity.unwrap();
        assert_eq!(tls.authorities.unwrap().pem, certificate);
        assert_eq!((identity.chain, identity.key), (certificate, key));
    }

    #[test]
    fn an_error_identifies_the_invalid_input() {
        let (certificate, key) = certificate_and_key();
        let (_, other_key) = certificate_and_key();
        assert!(matches!(build(&key, &certificate, &key), Err(TlsError::Authorities(_))));
        assert!(matches!(build(&certificate, "", &key), Err(TlsError::Certificate(_))));
        assert!(matches!(build(&certificate, &certificate, &other_key), Err(TlsError::Key(_))));
    }

    #[test]
    fn stored_pem_with_a_stray_end_line_is_repaired() {
        let damaged = format!("{}-----END CERTIFICATE-----\n", certificate_and_key().0).into_bytes();
        assert!(ClientTls::new(Some(damaged.as_slice()), None).is_err());
        assert!(ClientTls::new(Some(repair_stored_pem(damaged).as_slice()), None).is_ok());
    }
}
