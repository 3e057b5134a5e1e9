//! Verifies the password hashes that an authenticator reads from its backend, in the queue of all other logins.

use crate::{
    credentials::{
        login_cache::LoginCache,
        stored_passwords::StoredPasswords,
        wrong_passwords::{Attempt, WrongPasswords},
    },
    hashing::{pool::HashPool, queue::Class},
    verifiers::key::PasswordDigest,
};
use async_trait::async_trait;
use rollcall_contracts::{HashComparison, PasswordHashing, PresentedCredentials, attempted_name};
use std::sync::Arc;

pub(crate) struct ExternalHashes {
    passwords: Arc<StoredPasswords>,
    pool: Arc<HashPool>,
    /// The key includes the stored hash, so an entry never becomes wrong.
    matches: Arc<LoginCache<()>>,
    /// Separate from the matches, so that wrong passwords cannot evict them.
    wrong: Arc<WrongPasswords>,
}

impl ExternalHashes {
    pub(crate) fn new(passwords: Arc<StoredPasswords>, pool: Arc<HashPool>) -> Self {
        ExternalHashes { passwords, pool, matches: Arc::default(), wrong: Arc::default() }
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

        if self.matches.contains(&attempt.key) {
            // The key may have changed since the match.
            self.passwords.verifiers.offer_external(digest);
            return Some(true);
        }

        if self.wrong.contains(attempt) {
            return Some(false);
        }

        let name = attempted_name(presented.username, presented.client_id);
        let has_failed = self.passwords.failures.has_failed_recently(presented.source, name);
        let passwords = Arc::clone(&self.passwords);
        let matches = Arc::clone(&self.matches);
        let wrong = Arc::clone(&self.wrong);

        // The job fills the cache, so that a client that gives up benefits at its next attempt.
        let job = move || {
            if matches.contains(&attempt.key) || passwords.verifiers.matches_external(digest) {
                return true;
            }

            if wrong.contains(attempt) {
                return false;
            }

            passwords.metrics.password_hashes.increment(1);
            let is_match = compare();
            if is_match {
                matches.insert(attempt.key, ());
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
