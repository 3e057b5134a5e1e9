//! Password hashes as the database tables of EMQX, VerneMQ, Django and mosquitto-go-auth store them.

use crate::{
    Digest, ForeignHash, ForeignHashError, SaltPosition,
    hash::{Scheme, decode_hex},
    text::{BASE64, decode, number},
};

/// How a column's values were computed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HashFormat {
    /// A hash that names its scheme, or a hexadecimal digest, which its length identifies.
    Auto,
    Plain(SaltPosition),
    Digest(Digest, SaltPosition),
    /// Hexadecimal, with this number of iterations.
    Pbkdf2(Digest, u32),
}

impl HashFormat {
    /// Parses `auto`, or EMQX 4's notation, such as `salt,sha256` or `pbkdf2,sha256,4096`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.to_ascii_lowercase();
        let (name, position) = match text.split(',').map(str::trim).collect::<Vec<_>>()[..] {
            // The length of the key is that of the stored value.
            ["pbkdf2", digest, iterations] | ["pbkdf2", digest, iterations, _] => {
                let legacy = [Digest::Md4, Digest::Ripemd160].into_iter().find(|legacy| legacy.name() == digest);
                return Some(HashFormat::Pbkdf2(legacy.or(digest.parse().ok())?, iterations.parse().ok()?));
            }
            ["salt", name] => (name, SaltPosition::Prefix),
            [name, "salt"] => (name, SaltPosition::Suffix),
            [name] => (name, SaltPosition::None),
            _ => return None,
        };

        Some(match name {
            "auto" | "bcrypt" | "argon2id" => HashFormat::Auto,
            "plain" => HashFormat::Plain(position),
            digest => HashFormat::Digest(digest.parse().ok()?, position),
        })
    }

    /// Returns the hashes that a stored value can stand for. A password is correct if it matches one of them.
    ///
    /// # Errors
    /// Fails if the value does not have this format, or a parameter exceeds its limit.
    pub fn read(self, stored: &str, salt: &[u8]) -> Result<Vec<ForeignHash>, ForeignHashError> {
        // A `char(n)` column pads its values.
        let hash = stored.trim_end();
        let only = match self {
            HashFormat::Auto => return detect(hash, salt),
            HashFormat::Plain(position) => {
                let digest = Digest::Sha256;
                ForeignHash::new(Scheme::Salted { digest, position }, salt.to_vec(), digest.hash(stored.as_bytes()))
            }
            HashFormat::Digest(digest, position) => ForeignHash::salted_digest(digest, position, salt, hash),
            HashFormat::Pbkdf2(digest, iterations) => {
                ForeignHash::new(Scheme::Pbkdf2 { digest, iterations }, salt.to_vec(), decode_hex(hash)?)
            }
        };

        Ok(vec![only?])
    }
}

fn detect(stored: &str, salt: &[u8]) -> Result<Vec<ForeignHash>, ForeignHashError> {
    match stored.splitn(5, '$').collect::<Vec<_>>()[..] {
        ["PBKDF2", digest, iterations, salt, hash] => go_auth_pbkdf2(digest.parse()?, iterations, salt, hash),
        ["", "pbkdf2-sha512", parameters, salt, hash] => {
            let iterations = parameters.split(',').find_map(|parameter| parameter.strip_prefix("i="));
            go_auth_pbkdf2(Digest::Sha512, iterations.ok_or(ForeignHashError::Malformed)?, salt, hash)
        }
        // Django's salt is always literal text.
        [name @ ("pbkdf2_sha256" | "pbkdf2_sha1"), iterations, salt, hash] => {
            let digest = if name == "pbkdf2_sha1" { Digest::Sha1 } else { Digest::Sha256 };
            let scheme = Scheme::Pbkdf2 { digest, iterations: number(iterations)? };
            Ok(vec![ForeignHash::new(scheme, salt.as_bytes().to_vec(), decode(&BASE64, hash)?)?])
        }
        [hex] => {
            let mut digests = [Digest::Md5, Digest::Sha1, Digest::Sha256, Digest::Sha512].into_iter();
            let digest = digests.find(|digest| digest.output_bytes() * 2 == hex.len());
            let digest = digest.ok_or(ForeignHashError::HashLength)?;
            let positions = [SaltPosition::Suffix, SaltPosition::Prefix, SaltPosition::None];
            positions.into_iter().map(|position| ForeignHash::salted_digest(digest, position, salt, hex)).collect()
        }
        _ => Ok(vec![ForeignHash::parse_column(stored)?]),
    }
}

/// The value does not show whether its salt is Base64, the default, or literal text.
fn go_auth_pbkdf2(
    digest: Digest,
    iterations: &str,
    salt: &str,
    hash: &str,
) -> Result<Vec<ForeignHash>, ForeignHashError> {
    let scheme = Scheme::Pbkdf2 { digest, iterations: number(iterations)? };
    let hash = decode(&BASE64, hash)?;
    let salts = decode(&BASE64, salt).into_iter().chain([salt.as_bytes().to_vec()]);
    salts.map(|salt| ForeignHash::new(scheme, salt, hash.clone())).collect()
}
