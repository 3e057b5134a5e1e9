//! Recognizes wrong passwords for the hashes in a backend, so that outdated devices do not occupy the hashing threads.

use crate::credentials::login_cache::{CacheKey, LoginCache};

/// HMAC shortens a longer password, and bcrypt truncates one of 72 bytes. Both pad with zero bytes.
const DISTINCT_BYTES_MAX: usize = 64;

#[derive(Clone, Copy)]
pub(super) struct Attempt {
    /// Covers the stored hash and the password.
    pub(super) key: CacheKey,
    /// Covers only the stored hash. `None` if a scheme could treat another password as equal to this one.
    hash_key: Option<CacheKey>,
}

impl Attempt {
    pub(super) fn new(keys: &LoginCache<()>, stored: &str, password: &[u8]) -> Self {
        let is_distinct = password.len() <= DISTINCT_BYTES_MAX && !password.contains(&0);
        let hash_key = is_distinct.then(|| keys.credentials_key(stored, b""));
        Attempt { key: keys.credentials_key(stored, password), hash_key }
    }
}

#[derive(Default)]
pub(super) struct WrongPasswords {
    mismatches: LoginCache<()>,
    /// The attempt that has matched each stored hash, which rules out the others.
    matched: LoginCache<CacheKey>,
}

impl WrongPasswords {
    pub(super) fn contains(&self, Attempt { key, hash_key }: Attempt) -> bool {
        let matched = hash_key.and_then(|hash_key| self.matched.get(&hash_key, |matched| *matched));
        matched.is_some_and(|matched| matched != key) || self.mismatches.contains(&key)
    }

    pub(super) fn record_match(&self, attempt: Attempt) {
        let Some(hash_key) = attempt.hash_key else { return };
        self.matched.insert(hash_key, attempt.key);
    }

    pub(super) fn record_mismatch(&self, attempt: Attempt) {
        self.mismatches.insert(attempt.key, ());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_passwords_that_cannot_match_are_ruled_out() {
        let keys = LoginCache::default();
        let wrong = WrongPasswords::default();
        let long = "x".repeat(72);
        let attempt = |stored: &str, password: &str| Attempt::new(&keys, stored, password.as_bytes());
        let ruled_out =
            |stored| ["old", "guess", "new", "new\0", &long].map(|one| wrong.contains(attempt(stored, one)));

        wrong.record_mismatch(attempt("$a", "old"));
        wrong.record_match(attempt("$a", "new\0"));
        assert_eq!(ruled_out("$a"), [true, false, false, false, false]);

        wrong.record_match(attempt("$a", "new"));
        assert_eq!(ruled_out("$a"), [true, true, false, false, false]);
        assert_eq!(ruled_out("$b"), [false; 5]);
    }
}
