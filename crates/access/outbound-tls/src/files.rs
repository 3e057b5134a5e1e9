//! The reloaded files of a client: a password, and its certificates.

use crate::{ClientTls, TlsError, Verification, repair_stored_pem};
use rollcall_reload::{FileReader, Purpose, Source, check_certificate};
use rollcall_text_files::{Pem, SecretFile};
use std::path::{Path, PathBuf};

/// A file with a password or token.
pub struct PasswordFile {
    pub setting: &'static str,
    pub path: PathBuf,
}

impl Source for PasswordFile {
    type Value = String;

    fn setting(&self) -> &'static str {
        self.setting
    }

    fn path(&self) -> &Path {
        &self.path
    }

    fn load(&self, reader: &mut FileReader) -> Result<String, String> {
        let file = reader.parse(&self.path, |bytes| SecretFile::read(bytes))?;

        // A server may have an empty password.
        Ok(file.secret().unwrap_or_default())
    }

    fn check(&self, password: &String, replaced: Option<&String>) -> Result<(), String> {
        // A failed or unfinished write leaves an empty file.
        if password.is_empty() && replaced.is_some_and(|replaced| !replaced.is_empty()) {
            return Err(format!("{}: it is empty", self.path.display()));
        }

        // The new secret was appended to the old one.
        if password.contains('\n') && replaced.is_some_and(|replaced| !replaced.contains('\n')) {
            return Err(format!("{}: it has more than one line", self.path.display()));
        }
        Ok(())
    }
}

/// Where PEM text comes from. It has no `Debug`, because it may hold a key.
#[derive(Clone, PartialEq, Eq)]
pub enum PemInput {
    Text(String),
    File(PathBuf),
}

/// A client's CAs, certificate and key.
#[derive(Clone, PartialEq, Eq)]
pub struct TlsFiles {
    pub setting: &'static str,
    /// The user's names for the three inputs.
    pub fields: [&'static str; 3],
    pub authorities: Option<PemInput>,
    pub certificate: Option<PemInput>,
    pub key: Option<PemInput>,
}

/// The content of [`TlsFiles`].
pub struct TlsPem {
    fields: [&'static str; 3],
    authorities: Option<Vec<u8>>,
    certificate: Option<Vec<u8>>,
    key: Option<Vec<u8>>,
}

impl TlsPem {
    /// An error names the invalid field.
    pub fn client(&self, verification: Verification) -> Result<ClientTls, String> {
        let identity = self.certificate.as_deref().zip(self.key.as_deref());

        ClientTls::with_verification(self.authorities.as_deref(), identity, verification).map_err(|error| {
            let [authorities, certificate, key] = self.fields;
            let field = match error {
                TlsError::Authorities(_) => authorities,
                TlsError::Certificate(_) => certificate,
                TlsError::Key(_) => key,
                TlsError::Provider(_) => "tls",
            };

            format!("{field} is invalid: {error}")
        })
    }

    fn chain(&self) -> Vec<Vec<u8>> {
        let Some(pem) = &self.certificate else { return Vec::new() };
        Pem::parse(pem).and_then(|pem| pem.certificates()).unwrap_or_default()
    }
}

impl TlsFiles {
    /// Returns `None` if no input is a file.
    #[must_use]
    pub fn first_file(&self) -> Option<&Path> {
        [&self.certificate, &self.key, &self.authorities].into_iter().find_map(|input| match input {
            Some(PemInput::File(path)) => Some(path.as_path()),
            _ => None,
        })
    }
}

impl Source for TlsFiles {
    type Value = TlsPem;

    fn setting(&self) -> &'static str {
        self.setting
    }

    fn path(&self) -> &Path {
        self.first_file().unwrap_or(Path::new(""))
    }

    fn load(&self, reader: &mut FileReader) -> Result<TlsPem, String> {
        let mut read = |input: &Option<PemInput>| match input {
            None => Ok(None),
            Some(PemInput::Text(text)) => Ok(Some(repair_stored_pem(text.clone().into_bytes()))),
            Some(PemInput::File(path)) => reader.read(path).map(|bytes| Some(repair_stored_pem(bytes))),
        };
        let pem = TlsPem {
            fields: self.fields,
            authorities: read(&self.authorities)?,
            certificate: read(&self.certificate)?,
            key: read(&self.key)?,
        };

        pem.client(Verification::ChainAndName)?;
        Ok(pem)
    }

    fn check(&self, pem: &TlsPem, _: Option<&TlsPem>) -> Result<(), String> {
        let Some(PemInput::File(path)) = &self.certificate else { return Ok(()) };
        let Some(leaf) = pem.chain().into_iter().next() else { return Ok(()) };

        check_certificate(&leaf, Purpose::Client).map_err(|problem| format!("{}: {problem}", path.display()))
    }

    /// Leaves out the CAs, because a bundle often has expired ones that no server uses.
    fn certificates(&self, pem: &TlsPem) -> Vec<Vec<u8>> {
        pem.chain()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{CertificateParams, KeyPair, date_time_ymd};
    use rollcall_reload::Watched;
    use std::fs;

    #[test]
    fn an_empty_file_replaces_no_password() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let password = Watched::load(PasswordFile { setting: "test", path: file.path().into() }).unwrap();
        assert_eq!(*password.current(), "");

        for (content, expected) in [("old\n", "old"), ("\n", "old"), ("new", "new")] {
            fs::write(&file, content).unwrap();
            assert_eq!(*password.refresh(), expected);
        }
    }

    #[test]
    fn an_expired_client_certificate_replaces_no_valid_one() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let issue = |last_year| {
            let mut params = CertificateParams::default();
            params.not_after = date_time_ymd(last_year, 1, 1);

            let key = KeyPair::generate().unwrap();
            let certificate = params.self_signed(&key).unwrap();
            fs::write(&file, certificate.pem() + &key.serialize_pem()).unwrap();
            vec![certificate.der().to_vec()]
        };

        let first = issue(3000);
        let input = Some(PemInput::File(file.path().into()));
        let files =
            TlsFiles { setting: "test", fields: [""; 3], authorities: None, certificate: input.clone(), key: input };
        let watched = Watched::load(files).unwrap();

        issue(2001);
        assert_eq!(watched.refresh().chain(), first);

        let renewed = issue(3001);
        assert_eq!(watched.refresh().chain(), renewed);
    }
}
