//! Verifies the password hashes that an authenticator reads from its backend, in the queue of all other logins.

use crate::{
    credentials::{
        login_cache::{CacheLookup, LoginCache, VerifiedCredential},
        stored_passwords::StoredPasswords,
        wrong_passwords::{Attempt, WrongPasswords},
    },
    hashing::{pool::HashPool, queue::Class},
    verifiers::key::PasswordDigest,
};
use async_trait::async_trait;
use rollcall_contracts::{Account, HashComparison, PasswordHashing, PresentedCredentials, attempted_name};
use std::sync::Arc;

pub(crate) struct ExternalHashes {
    passwords: Arc<StoredPasswords>,
    pool: Arc<HashPool>,
    /// The key includes the stored hash, so an entry never becomes wrong.
    matches: Arc<LoginCache>,
    /// The value of every entry. Only the keys matter.
    entry: VerifiedCredential,
    wrong: Arc<WrongPasswords>,
}

impl ExternalHashes {
    pub(crate) fn new(passwords: Arc<StoredPasswords>, pool: Arc<HashPool>) -> Self {
        let entry =
            VerifiedCredential { account: Arc::new(Account::anonymous()), version: 0, password_hash: "".into() };
        ExternalHashes { passwords, pool, matches: Arc::new(LoginCache::new()), entry, wrong: Arc::default() }
    }
}

#[async_trait]
impl PasswordHashing for ExternalHashes {
    async fn verify(
        &self,
        presented: &PresentedCredentials<'_>,
        stored: &str,
        compare: HashComparison,
    ) -> Option<bool> {
        let password = presented.password.unwrap_or_default();
        let digest = PasswordDigest::new(password, stored);
        let attempt = Attempt::new(&self.matches, stored, password);
        if self.passwords.verifiers.matches_external(digest) {
            self.wrong.record_match(attempt);
            self.passwords.metrics.verifier_logins.increment(1);
            return Some(true);
        }
        let key = attempt.key;
        let is_cached = move |matches: &LoginCache| matches!(matches.get(&key, 0), CacheLookup::Current(_));
        if is_cached(&self.matches) {
            // The key may have changed since the match.
            self.passwords.verifiers.offer_external(digest);
            return Some(true);
        }
        if self.wrong.contains(attempt) {
            return Some(false);
        }
        let name = attempted_name(presented.username, presented.client_id);
        let has_failed = self.passwords.failures.has_failed_recently(presented.source, name);
        let (passwords, matches, entry) = (Arc::clone(&self.passwords), Arc::clone(&self.matches), self.entry.clone());
        let wrong = Arc::clone(&self.wrong);
        // The job fills the cache, so that a client that gives up benefits at its next attempt.
        let job = move || {
            if is_cached(&matches) || passwords.verifiers.matches_external(digest) {
                return true;
            }
            if wrong.contains(attempt) {
                return false;
            }
            passwords.metrics.password_hashes.increment(1);
            let is_match = compare();
            if is_match {
                matches.insert(key, entry);
                passwords.verifiers.offer_external(digest);
                wrong.record_match(attempt);
            } else {
                wrong.record_mismatch(attempt);
            }
            is_match
        };
        self.pool.run(if has_failed { Class::Suspect } else { Class::Mqtt }, job).await
    }
}
