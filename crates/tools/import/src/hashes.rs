//! Recognizes password hashes. A hash that is stored as a password would let every reader of the file log in.

use crate::{Location, Report};
use rollcall_passwords::ForeignHash;

/// Written by the plugin mosquitto-go-auth, which Home Assistant's add-on uses, and by the older mosquitto-auth-plug.
const PLUGIN_PREFIX: &str = "PBKDF2$";
/// mosquitto-auth-plug derives 24 bytes. Whether it decodes the salt depends on how it was compiled.
const OLD_PLUGIN_HASH_CHARS: usize = 32;
/// How plugins, web frameworks, LDAP and PostgreSQL begin a hash, in lower case.
#[rustfmt::skip]
const SCHEME_PREFIXES: &[&str] = &[
    "pbkdf2$", "pbkdf2_sha", "pbkdf2:", "argon2$", "bcrypt$", "bcrypt_sha256$", "scrypt$", "scrypt:", "md5$", "sha1$",
    "sha256$", "sha512$", "scram-sha-256$", "{sha}", "{ssha", "{md5}", "{crypt}", "{bcrypt}", "{pbkdf2",
];
/// No hash is shorter, so a short password with dollar signs is not mistaken for one.
const HASH_CHARS_MIN: usize = 26;
const HEX_DIGEST_CHARS: [usize; 4] = [32, 40, 64, 128];

/// Returns true if the text names a hash scheme, supported or not.
pub(crate) fn has_scheme(text: &str) -> bool {
    let lower = text.to_ascii_lowercase();
    let is_hash_character = |c: char| c.is_ascii_alphanumeric() || "$./+=,-".contains(c);
    let is_crypt = text.starts_with('$') && text.matches('$').count() >= 3 && text.chars().all(is_hash_character);
    text.len() >= HASH_CHARS_MIN && (is_crypt || SCHEME_PREFIXES.iter().any(|prefix| lower.starts_with(prefix)))
}

/// Returns true if the text may be a bare digest. A generated password can look the same.
pub(crate) fn is_hex_digest(text: &str) -> bool {
    HEX_DIGEST_CHARS.contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

pub(crate) fn parse(text: &str) -> Result<ForeignHash, String> {
    let parsed = match text.strip_prefix(PLUGIN_PREFIX) {
        Some(rest) if rest.rsplit_once('$').is_some_and(|(_, hash)| hash.len() == OLD_PLUGIN_HASH_CHARS) => {
            return Err("the hashes of mosquitto-auth-plug are not supported; set the password again".to_owned());
        }
        Some(rest) => ForeignHash::parse(&format!("$pbkdf2${rest}")),
        None => ForeignHash::parse(text),
    };

    parsed.map_err(|error| error.to_string())
}

/// Reports the setting that plugin hashes depend on but do not state, if the file's text has such a hash.
pub(crate) fn report_salt_encoding(text: &str, at: &Location, report: &mut Report) {
    if text.contains(PLUGIN_PREFIX) {
        let reason = "the salts of the plugin's PBKDF2 hashes are read as Base64, which is its default; with another \
                      salt encoding these users cannot log in, so test one login";
        report.differs(at, reason);
    }
}
