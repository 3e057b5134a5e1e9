//! The text forms of foreign hashes. They are stored, so every release must keep reading them.

use crate::{Digest, ForeignHash, ForeignHashError, SaltPosition, hash::Scheme};
use base64::{
    Engine as _, alphabet,
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig},
};

/// Writes no padding, and reads text with or without it.
const LENIENT: GeneralPurposeConfig = GeneralPurposeConfig::new()
    .with_encode_padding(false)
    .with_decode_padding_mode(DecodePaddingMode::Indifferent)
    .with_decode_allow_trailing_bits(true);
pub(crate) const BASE64: GeneralPurpose = GeneralPurpose::new(&alphabet::STANDARD, LENIENT);
const BCRYPT_BASE64: GeneralPurpose = GeneralPurpose::new(&alphabet::BCRYPT, LENIENT);

const BCRYPT_SALT_CHARACTERS: usize = 22;
/// One more than the longest form has, so that extra fields are detected.
const FIELDS_MAX: usize = 6;

impl ForeignHash {
    /// Parses a hash that Mosquitto, a bcrypt library or [`ForeignHash::encode`] wrote.
    ///
    /// # Errors
    /// Fails if the form is unknown or malformed, or a parameter exceeds its limit.
    pub fn parse(text: &str) -> Result<Self, ForeignHashError> {
        Self::parse_column(text)?.storable()
    }

    /// Parses a hash that stays in the operator's database.
    pub(crate) fn parse_column(text: &str) -> Result<Self, ForeignHashError> {
        let text = text.strip_prefix('$').ok_or(ForeignHashError::UnknownScheme)?;
        let fields: Vec<&str> = text.splitn(FIELDS_MAX, '$').collect();
        let (scheme, salt, hash) = match fields[..] {
            // Mosquitto's `$6$` is a single round of SHA-512, unlike the crypt(3) scheme with the same prefix.
            ["6", salt, hash] => {
                (Scheme::Salted { digest: Digest::Sha512, position: SaltPosition::Suffix }, salt, hash)
            }
            ["7", iterations, salt, hash] => {
                if decode(&BASE64, hash)?.len() != Digest::Sha512.output_bytes() {
                    return Err(ForeignHashError::HashLength);
                }
                (Scheme::Pbkdf2 { digest: Digest::Sha512, iterations: number(iterations)? }, salt, hash)
            }
            ["argon2id", "v=19", costs, salt, hash] => (argon2_scheme(costs)?, salt, hash),
            ["salted", digest, position, salt, hash] => {
                (Scheme::Salted { digest: digest.parse()?, position: position.parse()? }, salt, hash)
            }
            ["pbkdf2", digest, iterations, salt, hash] => {
                (Scheme::Pbkdf2 { digest: digest.parse()?, iterations: number(iterations)? }, salt, hash)
            }
            ["2a" | "2b" | "2y", cost, rest] => {
                let (salt, hash) = rest.split_at_checked(BCRYPT_SALT_CHARACTERS).ok_or(ForeignHashError::Malformed)?;
                (Scheme::Bcrypt { cost: number(cost)? }, salt, hash)
            }
            ["6" | "7" | "argon2id" | "salted" | "pbkdf2" | "2a" | "2b" | "2y", ..] => {
                return Err(ForeignHashError::Malformed);
            }
            _ => return Err(ForeignHashError::UnknownScheme),
        };

        ForeignHash::new(scheme, decode(engine(scheme), salt)?, decode(engine(scheme), hash)?)
    }

    /// Returns the canonical text form. Equal hashes have equal text, whichever form they were parsed from.
    #[must_use]
    pub fn encode(&self) -> String {
        let engine = engine(self.scheme);
        let salt = engine.encode(&self.salt);
        let hash = engine.encode(&self.hash);
        match self.scheme {
            Scheme::Salted { digest, position } => {
                format!("$salted${}${}${salt}${hash}", digest.name(), position.name())
            }
            Scheme::Pbkdf2 { digest, iterations } => format!("$pbkdf2${}${iterations}${salt}${hash}", digest.name()),
            Scheme::Bcrypt { cost } => format!("$2b${cost:02}${salt}{hash}"),
            Scheme::Argon2id { memory_kib, passes, lanes } => {
                format!("$argon2id$v=19$m={memory_kib},t={passes},p={lanes}${salt}${hash}")
            }
        }
    }
}

fn engine(scheme: Scheme) -> &'static GeneralPurpose {
    if matches!(scheme, Scheme::Bcrypt { .. }) { &BCRYPT_BASE64 } else { &BASE64 }
}

/// Parses `m=…,t=…,p=…`.
fn argon2_scheme(costs: &str) -> Result<Scheme, ForeignHashError> {
    let split = || {
        let (memory_kib, rest) = costs.strip_prefix("m=")?.split_once(",t=")?;
        Some((memory_kib, rest.split_once(",p=")?))
    };
    let (memory_kib, (passes, lanes)) = split().ok_or(ForeignHashError::Malformed)?;
    Ok(Scheme::Argon2id { memory_kib: number(memory_kib)?, passes: number(passes)?, lanes: number(lanes)? })
}

pub(crate) fn number(text: &str) -> Result<u32, ForeignHashError> {
    text.parse().map_err(|_| ForeignHashError::Malformed)
}

pub(crate) fn decode(engine: &GeneralPurpose, text: &str) -> Result<Vec<u8>, ForeignHashError> {
    engine.decode(text).map_err(|_| ForeignHashError::Malformed)
}
