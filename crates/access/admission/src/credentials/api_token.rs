//! Generates and parses management API tokens.
//!
//! A token has the form `rct_<id>_<secret>`. Only a hash of the secret is stored. The secret is long and random, so the
//! hash needs no salt or key stretching.

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use rand::Rng as _;
use rollcall_cluster::TOKEN_HASH_BYTES;
use rollcall_contracts::IssuedToken;
use sha2::{Digest as _, Sha256};

/// Prefix of every token, so that a leaked one can be recognised.
pub const TOKEN_PREFIX: &str = "rct_";

const ID_BYTES: usize = 8;
const SECRET_BYTES: usize = 32;
/// Longer `Authorization` header values are rejected.
const HEADER_BYTES_MAX: usize = 256;

/// Generates a random token.
#[must_use]
pub fn issue_token() -> IssuedToken {
    let mut id = [0_u8; ID_BYTES];
    let mut secret = [0_u8; SECRET_BYTES];
    rand::rng().fill_bytes(&mut id);
    rand::rng().fill_bytes(&mut secret);

    let id = hex::encode(id);
    let secret = URL_SAFE_NO_PAD.encode(secret);
    let plaintext = format!("{TOKEN_PREFIX}{id}_{secret}");
    IssuedToken { secret_hash: hash(secret.as_bytes()), id, plaintext }
}

/// Parses a Bearer `Authorization` header into the token id and the hash of the secret.
pub(crate) fn parse_bearer(authorization: &[u8]) -> Option<(&str, [u8; TOKEN_HASH_BYTES])> {
    if authorization.len() > HEADER_BYTES_MAX {
        return None;
    }

    let (scheme, token) = std::str::from_utf8(authorization).ok()?.split_once(' ')?;
    if !scheme.eq_ignore_ascii_case("Bearer") {
        return None;
    }

    let (id, secret) = token.trim().strip_prefix(TOKEN_PREFIX)?.split_once('_')?;
    Some((id, hash(secret.as_bytes())))
}

/// Compares two hashes in constant time.
pub(crate) fn constant_time_eq(one: &[u8; TOKEN_HASH_BYTES], other: &[u8; TOKEN_HASH_BYTES]) -> bool {
    let differing = one.iter().zip(other).fold(0_u8, |differing, (a, b)| differing | (a ^ b));
    std::hint::black_box(differing) == 0
}

fn hash(secret: &[u8]) -> [u8; TOKEN_HASH_BYTES] {
    Sha256::digest(secret).into()
}
