//! Verifies the passwords of stored users, within the limit on guesses.

use crate::{
    Admission,
    credentials::{
        guess_limit::{Allowance, Attempt, Scope},
        stored_passwords::{FastCheck, Login},
    },
    hashing::queue::{Class, Purpose},
};
use rollcall_cluster::PasswordStatus;
use rollcall_contracts::{Account, AuthError, AuthenticationResult, Credential};

impl Admission {
    /// Returns the checks that the attempt may use, or fails if it may use none.
    pub(super) fn admit_attempt(&self, attempt: Attempt<'_>) -> Result<Allowance, AuthError> {
        let admitted = self.passwords.guesses.admit(attempt, || self.passwords.user_tag(attempt.caller.name));

        admitted.map_err(|retry_after_s| self.too_many_failures(retry_after_s))
    }

    /// Counts a failure, and a guess unless the address has tried these credentials before.
    pub(super) fn record_wrong_guess(&self, attempt: Attempt<'_>, scope: Scope) -> AuthError {
        let caller = attempt.caller;
        let guesses = &self.passwords.guesses;
        guesses.record_wrong(caller, guesses.key(attempt, self.passwords.user_tag(caller.name), scope));

        self.record_rejection(caller.source, caller.name)
    }

    /// Verifies a user name and password by the cache, the user's verifier or the slow password hash, in that order.
    /// `class` selects the queue in which the login waits if it needs the slow hash.
    pub(super) async fn verify(&self, login: Login<'_>, class: Class) -> Result<AuthenticationResult, AuthError> {
        let Login { key, username, attempt, allowance } = login;
        if let Some(entry) = self.passwords.cached(&key) {
            // A successful login queues two background jobs, if needed: create the user's verifier, and convert an
            // imported password hash to the native format. A full queue drops a job, so each cache hit offers both
            // again.
            self.passwords.verifiers.offer_if_missing(username, attempt.password, &entry.password_hash);
            self.passwords.upgrades.offer(username, attempt.password, &entry.password_hash);

            return Ok(AuthenticationResult::Accepted(self.passwords.accept_cached(login, entry)));
        }

        // Until this node has caught up with the stored users, it cannot tell whether a password is wrong.
        if !self.users.is_available() {
            self.metrics.auth_unavailable.increment(1);
            return Err(AuthError::Unavailable);
        }

        // Try the user's verifier. If it rejects the password or the user is unknown, a decoy hash is still computed,
        // so that the response time does not reveal which users exist.
        let stored_user = self.passwords.read_user(username);
        let hash_purpose = match stored_user.as_ref().map(|stored_user| self.passwords.check_fast(login, stored_user)) {
            Some(FastCheck::Correct(account)) => return Ok(AuthenticationResult::Accepted(account)),
            Some(FastCheck::NeedsHash) => Purpose::Needed,
            Some(FastCheck::Wrong) | None => Purpose::Decoy,
        };

        if let Allowance::FastChecks { retry_after_s } = allowance {
            return Err(self.too_many_failures(retry_after_s));
        }

        // Boxed, because every CONNECT and HTTP request would otherwise allocate this rarely used state.
        let result = Box::pin(self.logins.verify(login, stored_user, class, hash_purpose)).await;
        if result == AuthenticationResult::Busy {
            // The hash queue is overloaded. If the source address has reached the failure limit during the wait, report
            // that error instead of `Busy`.
            self.reject_if_waiting(self.passwords.failures.hash_retry_after_s(attempt.caller.source, username))?;
            self.metrics.shed_for_hashing.increment(1);
        }
        Ok(result)
    }

    /// Returns `None` unless the account has logged in with a password of a user that exists.
    pub(super) fn password_status(&self, account: &Account) -> Option<PasswordStatus> {
        let Some(Credential::Password(id)) = account.credential else { return None };

        Some(self.passwords.valid_passwords(&account.username)?.status(id))
    }
}
