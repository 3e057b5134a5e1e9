//! One server certificate with its key, server names and client authentication settings.

use crate::authorities::{Authorities, verifier};
use rustls::{
    CipherSuite, NamedGroup, SignatureScheme, crypto::CryptoProvider, pki_types::CertificateDer, server::ClientHello,
    sign::CertifiedKey,
};
use std::{path::PathBuf, sync::Arc};

const TLS13_SUITES: [CipherSuite; 3] = [
    CipherSuite::TLS13_AES_128_GCM_SHA256,
    CipherSuite::TLS13_AES_256_GCM_SHA384,
    CipherSuite::TLS13_CHACHA20_POLY1305_SHA256,
];

/// The files and settings of one server certificate.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct CertificateFiles {
    /// PEM file with the certificate chain, leaf first.
    pub cert_file: PathBuf,
    /// PEM file with its private key.
    pub key_file: PathBuf,
    /// The server names (SNI) that select this certificate. `*.example.com` matches one label. An empty list makes this
    /// the default certificate.
    pub server_names: Vec<String>,
    /// PEM file with the client CAs. Clients that use these server names must present a certificate signed by one of
    /// them.
    pub client_ca_file: Option<PathBuf>,
    /// If true, client certificates may also be signed by the CAs that are registered at runtime.
    pub client_ca_registered: bool,
    /// If true, clients that request one of this certificate's server names may connect without a client certificate.
    pub client_certificate_optional: bool,
    /// If true, client certificates may use X.509 version 1.
    pub client_certificate_v1: bool,
}

/// An error that prevents certificates from being loaded.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// A file is unreadable or invalid, or the key does not match the certificate.
    #[error("{0}")]
    Unusable(String),
    #[error("no certificate is configured")]
    None,
}

/// A loaded server certificate and its client authentication settings.
#[derive(Clone, Debug)]
pub(crate) struct CertificateEntry {
    pub(crate) key: Arc<CertifiedKey>,
    pub(crate) server_names: Vec<String>,
    pub(crate) authorities: Vec<CertificateDer<'static>>,
    /// The requirements for client certificates, or `None` if clients that request this certificate's server names need
    /// none.
    pub(crate) client_auth: Option<ClientAuth>,
}

/// The requirements for client certificates.
#[derive(Clone, Debug)]
pub(crate) struct ClientAuth {
    pub(crate) is_optional: bool,
    pub(crate) accepts_v1: bool,
    /// True if CAs registered at runtime are also trusted.
    pub(crate) trusts_registered: bool,
    /// Verifies client certificates against the trusted CAs. `None` while there is no trusted CA.
    pub(crate) verifier: Option<Arc<Authorities>>,
}

impl CertificateEntry {
    /// The result trusts no client until [`Self::with_registered`] has built its verifier.
    pub(crate) fn new(
        files: &CertificateFiles,
        key: Arc<CertifiedKey>,
        authorities: Vec<CertificateDer<'static>>,
    ) -> Self {
        let has_client_auth = files.client_ca_file.is_some() || files.client_ca_registered;
        let client_auth = has_client_auth.then_some(ClientAuth {
            is_optional: files.client_certificate_optional,
            accepts_v1: files.client_certificate_v1,
            trusts_registered: files.client_ca_registered,
            verifier: None,
        });

        let server_names = files.server_names.iter().map(|name| name.to_ascii_lowercase()).collect();
        CertificateEntry { key, server_names, authorities, client_auth }
    }

    /// Returns a copy of this server certificate and its settings, with the runtime-registered client CAs replaced by
    /// the given ones.
    pub(crate) fn with_registered(
        &self,
        registered: &[CertificateDer<'static>],
        provider: &Arc<CryptoProvider>,
    ) -> Result<CertificateEntry, String> {
        let client_auth = match &self.client_auth {
            None => None,
            Some(client_auth) => {
                let all = trusted_authorities(&self.authorities, client_auth.trusts_registered, registered);
                Some(ClientAuth { verifier: verifier(&all, provider)?, ..client_auth.clone() })
            }
        };

        let key = self.key.clone();
        let server_names = self.server_names.clone();
        Ok(CertificateEntry { key, server_names, authorities: self.authorities.clone(), client_auth })
    }

    /// Returns true if the client can verify signatures of this certificate's key.
    pub(crate) fn is_supported_by(&self, hello: &ClientHello<'_>) -> bool {
        // rustls has already removed the schemes that no shared cipher suite can use.
        let Some(signer) = self.key.key.choose_scheme(hello.signature_schemes()) else { return false };
        let curve = match signer.scheme() {
            SignatureScheme::ECDSA_NISTP256_SHA256 => NamedGroup::secp256r1,
            SignatureScheme::ECDSA_NISTP384_SHA384 => NamedGroup::secp384r1,
            _ => return true,
        };

        // In TLS 1.2, a scheme does not imply a curve (RFC 8422, 5.1).
        hello.cipher_suites().iter().any(|suite| TLS13_SUITES.contains(suite))
            || hello.named_groups().is_none_or(|groups| groups.contains(&curve))
    }

    /// Returns true if a server name matches exactly, ignoring wildcards.
    pub(crate) fn has_name(&self, name: &str) -> bool {
        self.server_names.iter().any(|own| own == name)
    }

    pub(crate) fn has_wildcard_for(&self, name: &str) -> bool {
        let Some((_, parent)) = name.split_once('.') else { return false };
        self.server_names.iter().any(|own| own.strip_prefix("*.") == Some(parent))
    }
}

fn trusted_authorities(
    own: &[CertificateDer<'static>],
    with_registered: bool,
    registered: &[CertificateDer<'static>],
) -> Vec<CertificateDer<'static>> {
    let registered = if with_registered { registered } else { &[] };
    own.iter().chain(registered).cloned().collect()
}
