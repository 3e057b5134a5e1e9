//! Reads a password or key, so that one file means the same in an option, the configuration, a manifest and a sink.

use std::{fs::File, io::Read, path::Path};

const SECRET_FILE_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// Removes the final line endings and blank lines that editors and `echo` add. Spaces stay, and CR LF becomes LF.
#[must_use]
pub fn parse_secret(text: &str) -> String {
    let content = text.trim_end().len();
    let end = text[content..].find(['\r', '\n']).map_or(text.len(), |spaces| content + spaces);
    text[..end].replace("\r\n", "\n")
}

/// Describes white space at an end of a secret, which no output shows. The phrase follows the secret's name.
#[must_use]
pub fn secret_warning(secret: &str) -> Option<&'static str> {
    match secret.ends_with(['\r', '\n']) {
        true => Some("ends with a line break, which is kept"),
        false => (secret.trim() != secret).then_some("starts or ends with white space, which is kept"),
    }
}

/// The text of a file that holds one secret.
pub struct SecretFile(String);

impl SecretFile {
    /// # Errors
    /// Fails if the file cannot be read, is too long or is not text.
    pub fn open(path: &Path) -> Result<Self, String> {
        Self::read(File::open(path).map_err(|error| error.to_string())?)
    }

    pub fn read(source: impl Read) -> Result<Self, String> {
        let mut bytes = Vec::new();
        source.take(SECRET_FILE_BYTES_MAX + 1).read_to_end(&mut bytes).map_err(|error| error.to_string())?;
        if bytes.len() as u64 > SECRET_FILE_BYTES_MAX {
            return Err(format!("it is longer than {SECRET_FILE_BYTES_MAX} bytes"));
        }
        Ok(SecretFile(crate::decode_text(&bytes).map_err(|error| error.to_string())?.into_owned()))
    }

    /// # Errors
    /// Fails if the secret is empty.
    pub fn secret(&self) -> Result<String, String> {
        non_empty(parse_secret(&self.0))
    }

    /// For configuration and password files, from which all releases must read the same secret.
    pub fn without_last_line_ending(&self) -> Result<String, String> {
        non_empty(self.0.strip_suffix('\n').map_or(&*self.0, |line| line.strip_suffix('\r').unwrap_or(line)).to_owned())
    }
}

fn non_empty(secret: String) -> Result<String, String> {
    if secret.is_empty() { Err("it is empty".to_owned()) } else { Ok(secret) }
}

/// Returns the secret in a file; see [`parse_secret`].
///
/// # Errors
/// Fails if the file cannot be read, is empty, is too long or is not text.
pub fn read_secret_file(path: &Path) -> Result<String, String> {
    SecretFile::open(path)?.secret()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_does_not_depend_on_how_its_file_was_saved() {
        for saved in [&b"x"[..], b"x\n", b"x\r", b"x\n\n", b"x\r\n \r\n", b"\xef\xbb\xbfx\n", b"\xff\xfex\0\n\0"] {
            assert_eq!(SecretFile::read(saved).unwrap().secret().as_deref(), Ok("x"), "{saved:?}");
        }
        assert_eq!(parse_secret(" a\r\nb \n"), " a\nb ");
        assert!(SecretFile::read(&b"\n\n"[..]).unwrap().secret().is_err());
    }

    #[test]
    fn a_shared_key_keeps_a_blank_line_and_gets_a_warning() {
        let key = SecretFile::read(&b"x\n\n"[..]).unwrap().without_last_line_ending().unwrap();
        assert_eq!((key.as_str(), secret_warning(&key).is_some(), secret_warning("x")), ("x\n", true, None));
    }
}
