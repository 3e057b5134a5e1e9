//! Queues the logins that need a password hash. Logins with the same credentials share one hash, and the result is
//! cached even if all of them have given up.

use crate::{
    credentials::{
        guess_limit::{Allowance, Attempt, Caller, Scope},
        login_cache::CacheKey,
        stored_passwords::{Login, StoredPasswords, UserSnapshot},
    },
    hashing::{
        pool::HashPool,
        queue::{Class, Disposition, Purpose},
    },
};
use parking_lot::Mutex;
use rollcall_contracts::{AuthenticationResult, FINGERPRINT_BYTES, SourceAddress};
use std::{collections::HashMap, sync::Arc, time::Duration};
use tokio::{
    sync::{Semaphore, watch},
    time::{sleep, timeout},
};

/// The maximum number of waiting logins per protocol. The rest of the broker's pending CONNECTs is left to known devices.
const WAITERS_MAX: usize = 4096;
/// Shorter than the 10 s that devices typically wait, so that they receive the reason.
const RESULT_TIMEOUT: Duration = Duration::from_secs(8);
/// A name with this many different credentials in the queue is probably being guessed.
const ATTEMPTS_PER_NAME_MAX: usize = 4;

/// A result, and how long the caller delays it.
type Outcome = (AuthenticationResult, Duration);
/// The credentials, with the version and hash of the user. A login never shares a result from before a change.
type AttemptKey = (CacheKey, Option<(u64, String)>);
/// The queued and running hashes, by user name.
type InFlight = Mutex<HashMap<String, HashMap<AttemptKey, watch::Sender<Outcome>>>>;

pub(crate) struct LoginQueue {
    passwords: Arc<StoredPasswords>,
    pool: Arc<HashPool>,
    in_flight: Arc<InFlight>,
    http_waiters: Semaphore,
    mqtt_waiters: Semaphore,
}

struct HashJob {
    passwords: Arc<StoredPasswords>,
    in_flight: Arc<InFlight>,
    key: AttemptKey,
    username: String,
    password: Vec<u8>,
    source: SourceAddress,
    client_id: Option<String>,
    certificate: Option<[u8; FINGERPRINT_BYTES]>,
    allowance: Allowance,
    outcome: watch::Sender<Outcome>,
}

impl LoginQueue {
    pub(crate) fn new(passwords: Arc<StoredPasswords>, pool: Arc<HashPool>) -> Self {
        let [http_waiters, mqtt_waiters] = [WAITERS_MAX; 2].map(Semaphore::new);
        LoginQueue { passwords, pool, in_flight: Arc::default(), http_waiters, mqtt_waiters }
    }

    /// Waits for the login's hash. Returns `Busy` if it cannot be computed in time.
    pub(crate) async fn verify(
        &self,
        login: Login<'_>,
        stored: Option<UserSnapshot>,
        class: Class,
        purpose: Purpose,
    ) -> AuthenticationResult {
        let result = async {
            let waiters = if class == Class::Http { &self.http_waiters } else { &self.mqtt_waiters };
            let _waiting = waiters.try_acquire().ok()?;
            let key = (login.key, stored.map(|stored| (stored.version, stored.passwords.user.password_hash)));

            let mut outcome = self.join_or_submit(login, key, class, purpose)?;
            outcome.changed().await.ok()?;
            let (result, delay) = outcome.borrow().clone();

            // A skipped decoy hash is replaced by a delay, so that the rejection takes the usual time.
            if !delay.is_zero() {
                sleep(delay).await;
            }
            Some(result)
        };

        timeout(RESULT_TIMEOUT, result).await.ok().flatten().unwrap_or(AuthenticationResult::Busy)
    }

    /// Returns a receiver for the result of the hash. A login with the same credentials may already have queued it.
    /// Returns `None` if the queue is full.
    fn join_or_submit(
        &self,
        login: Login<'_>,
        key: AttemptKey,
        class: Class,
        purpose: Purpose,
    ) -> Option<watch::Receiver<Outcome>> {
        let Attempt { caller, password, certificate } = login.attempt;
        let has_failed = self.passwords.failures.has_failed_recently(caller.source, login.username);
        let mut in_flight = self.in_flight.lock();
        let attempts = in_flight.get(login.username);
        if let Some(outcome) = attempts.and_then(|attempts| attempts.get(&key)) {
            return Some(outcome.subscribe());
        }

        // A login that looks like guessing is queued in a class of its own.
        let is_suspect = has_failed || attempts.is_some_and(|attempts| attempts.len() >= ATTEMPTS_PER_NAME_MAX);
        let (outcome, receiver) = watch::channel((AuthenticationResult::Busy, Duration::ZERO));
        let job = HashJob {
            passwords: Arc::clone(&self.passwords),
            in_flight: Arc::clone(&self.in_flight),
            key: key.clone(),
            username: login.username.to_owned(),
            password: password.to_vec(),
            source: caller.source,
            client_id: caller.client_id.map(str::to_owned),
            certificate: certificate.copied(),
            allowance: login.allowance,
            outcome: outcome.clone(),
        };

        let class = if is_suspect { Class::Suspect } else { class };
        if !self.pool.submit(class, purpose, Box::new(move |disposition| job.run(disposition))) {
            return None;
        }

        in_flight.entry(login.username.to_owned()).or_default().insert(key, outcome);
        Some(receiver)
    }
}

impl HashJob {
    /// Returns true if it computed a hash.
    fn run(self, disposition: Disposition) -> bool {
        let caller = Caller { source: self.source, name: &self.username, client_id: self.client_id.as_deref() };
        let attempt = Attempt { caller, password: &self.password, certificate: self.certificate.as_ref() };
        let login = Login { key: self.key.0, username: &self.username, attempt, allowance: self.allowance };

        let shortcut = self.outcome_without_hash(login, disposition);
        let needs_hash = shortcut.is_none();
        let outcome = shortcut.unwrap_or_else(|| (self.passwords.check_hash(login), Duration::ZERO));
        let has_failed = needs_hash && !matches!(outcome.0, AuthenticationResult::Accepted(_));

        self.unregister();
        if self.outcome.send(outcome).is_err() && has_failed {
            // No caller is left to count the failure, and disconnecting early must not evade the limit.
            self.passwords.failures.record_failure(self.source, &self.username);

            let guesses = &self.passwords.guesses;
            guesses.record_wrong(caller, guesses.key(attempt, self.passwords.user_tag(caller.name), Scope::AnyClient));
        }
        needs_hash
    }

    /// Returns the outcome if the hash need not be computed after all.
    fn outcome_without_hash(&self, login: Login<'_>, disposition: Disposition) -> Option<Outcome> {
        if let Some(entry) = self.passwords.cached(&self.key.0) {
            return Some((AuthenticationResult::Accepted(self.passwords.accept_cached(login, entry)), Duration::ZERO));
        }

        // The address may have reached its limit during the wait.
        let is_blocked = self.allowance != Allowance::KnownClient
            && self.passwords.failures.hash_retry_after_s(self.source, &self.username).is_some();
        let is_unwanted = is_blocked || self.outcome.is_closed();
        let disposition = if is_unwanted { Disposition::Shed } else { disposition };

        let user_exists = self.key.1.is_some();
        match disposition {
            Disposition::Run => None,
            Disposition::Shed => Some((AuthenticationResult::Busy, Duration::ZERO)),
            Disposition::Skip(delay) if user_exists => Some((AuthenticationResult::Refused, delay)),
            Disposition::Skip(delay) => Some((AuthenticationResult::NotApplicable, delay)),
        }
    }

    fn unregister(&self) {
        let mut in_flight = self.in_flight.lock();
        let Some(attempts) = in_flight.get_mut(&self.username) else { return };
        attempts.remove(&self.key);
        if attempts.is_empty() {
            in_flight.remove(&self.username);
        }
    }
}
