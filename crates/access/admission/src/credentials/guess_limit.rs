//! Decides whether a login is checked at all, so that guessing is slow and a device is not locked out by its neighbours.
//!
//! A misconfigured device repeats one wrong password, while a guesser needs different ones. So only the first use of a
//! wrong password counts as a guess. Over the limit on guesses, no password is checked, not even against the cache,
//! except for one attempt of each client that has logged in before. See decision 49.

use crate::{
    credentials::login_cache::{CacheKey, LoginCache},
    failure_limit::{FailureLimit, network},
};
use rollcall_contracts::{FINGERPRINT_BYTES, SourceAddress};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

/// How long a wrong password is rejected without a check. A backend may have learned it since.
const WRONG_PASSWORD_TIMEOUT: Duration = Duration::from_secs(60);

/// Who tries to log in.
#[derive(Clone, Copy)]
pub(crate) struct Caller<'a> {
    pub(crate) source: SourceAddress,
    /// The user name, or the client id if there is none.
    pub(crate) name: &'a str,
    /// `None` over HTTP.
    pub(crate) client_id: Option<&'a str>,
}

#[derive(Clone, Copy)]
pub(crate) struct Attempt<'a> {
    pub(crate) caller: Caller<'a>,
    pub(crate) password: &'a [u8],
    pub(crate) certificate: Option<&'a [u8; FINGERPRINT_BYTES]>,
}

/// The checks that an attempt may use.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Allowance {
    /// All checks, unless a limit is reached while the attempt waits for a hash.
    All,
    /// All checks, because the client has logged in before.
    KnownClient,
    /// No hash and no HTTP service.
    FastChecks { retry_after_s: u32 },
}

/// What a rejection depends on, beside the credentials.
#[derive(Clone, Copy)]
pub(crate) enum Scope {
    AnyClient,
    /// An external authenticator may accept the same credentials with another client id.
    ThisClient,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Guess {
    /// A fast check has missed, and the hash may still match.
    Counted,
    /// With the time of its last check.
    Wrong(Instant),
}

impl Guess {
    fn is_wrong_at(self, now: Instant) -> bool {
        matches!(self, Guess::Wrong(checked_at) if now.duration_since(checked_at) < WRONG_PASSWORD_TIMEOUT)
    }
}

/// Each cache is bounded. An evicted guess counts again, and an evicted client is treated like a new one.
pub(crate) struct GuessLimit {
    failures: Arc<FailureLimit>,
    guesses: LoginCache<Guess>,
    /// The clients that have logged in, by address, name and client id.
    known_clients: LoginCache<()>,
    /// The clients that have failed a SCRAM exchange.
    failed_clients: LoginCache<()>,
}

impl GuessLimit {
    pub(crate) fn new(failures: Arc<FailureLimit>) -> Self {
        let (guesses, known_clients, failed_clients) = Default::default();
        GuessLimit { failures, guesses, known_clients, failed_clients }
    }

    /// Fails with the seconds to wait. `user_tag` returns the version hash of the stored user with the attempt's name.
    pub(crate) fn admit(&self, attempt: Attempt<'_>, user_tag: impl FnOnce() -> Option<u64>) -> Result<Allowance, u32> {
        let Caller { source, name, .. } = attempt.caller;
        let guess_wait = self.failures.guess_retry_after_s(source, name);
        let Some(wait) = guess_wait.or_else(|| self.failures.retry_after_s(source, name)) else {
            return Ok(Allowance::All);
        };

        let user_tag = user_tag();
        let now = Instant::now();
        let is_wrong =
            |scope| self.guesses.get(&self.key(attempt, user_tag, scope), |guess| guess.is_wrong_at(now)) == Some(true);
        if is_wrong(Scope::AnyClient) || is_wrong(Scope::ThisClient) {
            return Err(wait);
        }

        let Some(retry_after_s) = guess_wait.or_else(|| self.failures.hash_retry_after_s(source, name)) else {
            return Ok(Allowance::All);
        };

        // Only a successful login makes the client known again, so its id gives a guesser one attempt.
        if self.client_key(attempt.caller).is_some_and(|client| self.known_clients.remove(&client)) {
            return Ok(Allowance::KnownClient);
        }

        if guess_wait.is_some() { Err(retry_after_s) } else { Ok(Allowance::FastChecks { retry_after_s }) }
    }

    /// Identifies a guess. A change of the stored user makes every password new.
    pub(crate) fn key(&self, attempt: Attempt<'_>, user_tag: Option<u64>, scope: Scope) -> CacheKey {
        let Attempt { caller, password, certificate } = attempt;
        let client_id = caller.client_id.filter(|_| matches!(scope, Scope::ThisClient));

        self.guesses.key_of((network(caller.source), caller.name, client_id, password, certificate, user_tag))
    }

    /// The caller learns of a miss from the delay alone, so it counts before the login ends.
    pub(crate) fn record_miss(&self, caller: Caller<'_>, key: CacheKey) {
        if !self.guesses.contains(&key) {
            self.guesses.insert(key, Guess::Counted);
            self.failures.record_guess(caller.source, caller.name);
        }
    }

    pub(crate) fn record_wrong(&self, caller: Caller<'_>, key: CacheKey) {
        self.record_miss(caller, key);
        self.guesses.insert(key, Guess::Wrong(Instant::now()));
    }

    pub(crate) fn record_login(&self, caller: Caller<'_>) {
        if let Some(client) = self.client_key(caller)
            && !self.known_clients.contains(&client)
        {
            self.known_clients.insert(client, ());
        }
    }

    /// A SCRAM proof differs at each attempt, so a repetition is recognized by its client id instead of its password.
    pub(crate) fn exchange_retry_after_s(&self, caller: Caller<'_>) -> Option<u32> {
        let wait = self.failures.retry_after_s(caller.source, caller.name)?;
        let client = self.client_key(caller)?;

        if self.known_clients.contains(&client) {
            return None;
        }
        if self.failed_clients.contains(&client) {
            return Some(wait);
        }
        self.failures.first_exchange_retry_after_s(caller.source, caller.name)
    }

    pub(crate) fn record_failed_exchange(&self, caller: Caller<'_>) {
        let Some(client) = self.client_key(caller) else { return };
        self.known_clients.remove(&client);

        if !self.failed_clients.contains(&client) {
            self.failed_clients.insert(client, ());
            self.failures.record_first_exchange(caller.source, caller.name);
        }
    }

    fn client_key(&self, caller: Caller<'_>) -> Option<CacheKey> {
        Some(self.known_clients.key_of((network(caller.source), caller.name, caller.client_id?)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_password_is_checked_again_after_a_timeout() {
        let checked_at = Instant::now();

        assert!(Guess::Wrong(checked_at).is_wrong_at(checked_at + WRONG_PASSWORD_TIMEOUT / 2));
        assert!(!Guess::Wrong(checked_at).is_wrong_at(checked_at + WRONG_PASSWORD_TIMEOUT));
        assert!(!Guess::Counted.is_wrong_at(checked_at));
    }
}
