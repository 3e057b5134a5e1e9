//! Parses and verifies each kind of credential.

pub(crate) mod api_token;
pub(crate) mod basic;
pub(crate) mod external_hashes;
pub(crate) mod guess_limit;
pub(crate) mod login_cache;
pub(crate) mod password;
pub(crate) mod secret_proof;
pub(crate) mod stored_passwords;
pub(crate) mod stored_tokens;
pub(crate) mod upgrade;
pub(crate) mod verification;
mod wrong_passwords;
