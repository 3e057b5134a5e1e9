//! Reads a file that contains a single password or key.

use std::{fs::File, io::Read, path::Path};

const SECRET_FILE_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// Returns the file's text without its final line ending.
///
/// # Errors
/// Fails if the file cannot be read, is empty, is too long or is not text.
pub fn read_secret_file(path: &Path) -> Result<String, String> {
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|file| file.take(SECRET_FILE_BYTES_MAX + 1).read_to_end(&mut bytes))
        .map_err(|error| error.to_string())?;
    if bytes.len() as u64 > SECRET_FILE_BYTES_MAX {
        return Err(format!("it is longer than {SECRET_FILE_BYTES_MAX} bytes"));
    }
    let text = crate::decode_text(&bytes).map_err(|error| error.to_string())?;
    let secret = text.strip_suffix('\n').map_or(&*text, |line| line.strip_suffix('\r').unwrap_or(line));
    if secret.is_empty() {
        return Err("it is empty".to_owned());
    }
    Ok(secret.to_owned())
}
