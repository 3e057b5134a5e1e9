//! The reloaded files of the listeners. Each certificate and each CA file is separate, so that an unusable one does not
//! hold back the others.

use crate::{authorities::verifier, authority_check::check_authority, metrics::record_reload, renewal::check_renewal};
use rollcall_reload::{FileReader, Purpose, Source, check_certificate};
use rollcall_text_files::Pem;
use rustls::{
    crypto::CryptoProvider,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    sign::CertifiedKey,
};
use std::{
    path::{Path, PathBuf},
    sync::Arc,
};
use x509_parser::parse_x509_certificate;

const SETTING: &str = "listeners.tls";

/// A server certificate and its key.
pub(crate) struct IdentityFiles {
    pub(crate) cert_file: PathBuf,
    pub(crate) key_file: PathBuf,
    pub(crate) server_names: Vec<String>,
    pub(crate) provider: Arc<CryptoProvider>,
}

impl Source for IdentityFiles {
    type Value = CertifiedKey;

    fn setting(&self) -> &'static str {
        SETTING
    }

    fn path(&self) -> &Path {
        &self.cert_file
    }

    fn load(&self, reader: &mut FileReader) -> Result<CertifiedKey, String> {
        let cert_file = self.cert_file.display();
        let chain = read_certificates(reader, &self.cert_file)?;
        if let Some(problem) = chain.first().and_then(outdated_version_error) {
            return Err(format!("{cert_file}: {problem}"));
        }

        let key_file = self.key_file.display();
        let key = reader.parse(&self.key_file, |bytes| Pem::parse(bytes)?.private_key())?;
        // This parser's error may quote the key.
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes())
            .map_err(|_| format!("{key_file}: expected a PKCS #8, PKCS #1 or SEC 1 private key"))?;

        CertifiedKey::from_der(chain, key, &self.provider).map_err(|error| match error {
            rustls::Error::InconsistentKeys(_) => {
                format!("{key_file}: this is not the key of the certificate in {cert_file}")
            }
            error => format!("{cert_file}: {error}"),
        })
    }

    fn check(&self, value: &CertifiedKey, replaced: Option<&CertifiedKey>) -> Result<(), String> {
        let in_file = |problem: String| format!("{}: {problem}", self.cert_file.display());

        let leaf = value.end_entity_cert().map_err(|error| in_file(error.to_string()))?;
        check_certificate(leaf, Purpose::Server).map_err(in_file)?;

        let Some(replaced) = replaced else { return Ok(()) };
        check_renewal(&value.cert, &replaced.cert, &self.server_names).map_err(in_file)
    }

    fn certificates(&self, value: &CertifiedKey) -> Vec<Vec<u8>> {
        value.cert.iter().map(|certificate| certificate.to_vec()).collect()
    }

    fn record_reload(&self, is_accepted: bool) {
        record_reload(is_accepted);
    }
}

/// The CAs of client certificates.
pub(crate) struct AuthorityFile {
    pub(crate) path: PathBuf,
    pub(crate) provider: Arc<CryptoProvider>,
}

impl Source for AuthorityFile {
    type Value = Vec<CertificateDer<'static>>;

    fn setting(&self) -> &'static str {
        SETTING
    }

    fn path(&self) -> &Path {
        &self.path
    }

    fn load(&self, reader: &mut FileReader) -> Result<Self::Value, String> {
        let authorities = read_certificates(reader, &self.path)?;
        let in_file = |problem: String| format!("{}: {problem}", self.path.display());

        verifier(&authorities, &self.provider).map_err(in_file)?;
        authorities.iter().try_for_each(|authority| check_authority(authority)).map_err(in_file)?;
        Ok(authorities)
    }

    fn certificates(&self, value: &Self::Value) -> Vec<Vec<u8>> {
        value.iter().map(|certificate| certificate.to_vec()).collect()
    }

    fn record_reload(&self, is_accepted: bool) {
        record_reload(is_accepted);
    }
}

fn read_certificates(reader: &mut FileReader, path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let found = reader.parse(path, |bytes| Pem::parse(bytes)?.certificates())?;
    Ok(found.into_iter().map(CertificateDer::from).collect())
}

/// Returns an error message if the certificate is older than X.509 version 3, because the TLS library's own error is
/// unclear.
fn outdated_version_error(certificate: &CertificateDer<'_>) -> Option<String> {
    let (_, read) = parse_x509_certificate(certificate.as_ref()).ok()?;
    let version = read.version().0 + 1;
    (version < 3).then(|| {
        format!(
            "the certificate uses X.509 version {version}, which TLS libraries reject; sign it again with \
             extensions to get version 3: `openssl x509 -req -extfile FILE …`, where FILE contains \
             subjectAltName = DNS:…"
        )
    })
}
