//! The ways to check a stored user's password, from cheap to costly: the cache, the verifier, the hash.

use crate::{
    AdmissionConfig, UpgradeQueue, UserSource, Verifiers,
    accounts::contract_role,
    credentials::{
        guess_limit::{Allowance, Attempt, GuessLimit, Scope},
        login_cache::{CacheKey, LoginCache},
        password,
    },
    failure_limit::FailureLimit,
    keyed_limit::KeyedLimit,
    metrics::AdmissionMetrics,
    overlap_logins::OverlapLogins,
};
use governor::Quota;
use rollcall_cluster::{PasswordId, PasswordStatus, User, UserPasswords};
use rollcall_contracts::{Account, AuthenticationResult, Credential};
use rollcall_passwords::HashCost;
use rollcall_types::ClusterTime;
use std::num::NonZeroU32;
use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

/// Wrong passwords may take a tenth of a core from the async threads. Beyond that, cheap hashes are queued too.
const INLINE_MISSES_PER_SECOND: u32 = 100;

#[derive(Clone, Copy)]
pub(crate) struct Login<'a> {
    pub(crate) key: CacheKey,
    pub(crate) username: &'a str,
    pub(crate) attempt: Attempt<'a>,
    pub(crate) allowance: Allowance,
}

/// A user with its valid passwords, and the version of the user data that it was read from.
pub(crate) struct UserSnapshot {
    pub(crate) passwords: UserPasswords,
    pub(crate) version: u64,
    created_after: Option<ClusterTime>,
}

impl UserSnapshot {
    /// Returns the user once for each valid password, the current one first.
    fn candidates(&self) -> impl Iterator<Item = (User, PasswordId)> {
        let current = (self.passwords.user.clone(), self.passwords.current_id());

        std::iter::once(current).chain(self.passwords.with_previous())
    }

    /// Returns the end of the overlap if `id` is the previous password.
    fn deadline_of(&self, id: PasswordId) -> Option<ClusterTime> {
        let (_, deadline) = self.passwords.previous.as_ref()?;

        (self.passwords.status(id) == PasswordStatus::Previous).then_some(*deadline)
    }
}

#[derive(Clone)]
pub(crate) struct VerifiedCredential {
    pub(crate) account: Arc<Account>,
    /// The version of the user data for which this entry is valid.
    version: u64,
    id: PasswordId,
    /// The stored hash that the password was verified against.
    pub(crate) password_hash: Arc<str>,
    /// Set for a previous password.
    pub(crate) valid_until: Option<ClusterTime>,
}

/// The result of the checks that take microseconds.
pub(crate) enum FastCheck {
    Correct(Arc<Account>),
    Wrong,
    NeedsHash,
}

/// The state that callers share with the hashing threads.
pub(crate) struct StoredPasswords {
    users: Arc<dyn UserSource>,
    pub(crate) cache: LoginCache<VerifiedCredential>,
    pub(crate) verifiers: Arc<Verifiers>,
    pub(crate) upgrades: UpgradeQueue,
    pub(crate) failures: Arc<FailureLimit>,
    pub(crate) guesses: GuessLimit,
    pub(crate) overlap_logins: OverlapLogins,
    /// By user name, the password that was cached last. While it is valid, a cache miss reveals a wrong password.
    cached_passwords: LoginCache<(PasswordId, CacheKey)>,
    pub(crate) metrics: AdmissionMetrics,
    inline_misses: KeyedLimit<()>,
    hashes: AtomicU64,
    dummy_hash: String,
}

impl StoredPasswords {
    pub(crate) fn new(config: &AdmissionConfig, users: Arc<dyn UserSource>) -> Self {
        let verifiers = Arc::new(Verifiers::new(config.password_verifiers, Arc::clone(&users)));
        let failures = Arc::new(FailureLimit::new(config.auth_failures_per_minute));

        StoredPasswords {
            cache: LoginCache::default(),
            upgrades: UpgradeQueue::new(Arc::clone(&users), Arc::clone(&verifiers), config.scram),
            guesses: GuessLimit::new(Arc::clone(&failures)),
            failures,
            overlap_logins: OverlapLogins::default(),
            cached_passwords: LoginCache::default(),
            metrics: AdmissionMetrics::new(),
            inline_misses: KeyedLimit::new(NonZeroU32::new(INLINE_MISSES_PER_SECOND).map(Quota::per_second)),
            hashes: AtomicU64::new(0),
            dummy_hash: password::dummy_hash(),
            verifiers,
            users,
        }
    }

    pub(crate) fn hashes(&self) -> u64 {
        self.hashes.load(Ordering::Relaxed)
    }

    /// Returns the user for a cached current password. This is the path of most HTTP requests.
    pub(crate) fn cached_current(&self, key: &CacheKey) -> Option<Arc<Account>> {
        let version = self.users.version();
        let if_current = |entry: &VerifiedCredential| {
            (entry.version == version && entry.valid_until.is_none()).then(|| Arc::clone(&entry.account))
        };

        let renewed = || self.cached(key).filter(|entry| entry.valid_until.is_none()).map(|entry| entry.account);
        self.cache.get(key, if_current)?.or_else(renewed)
    }

    /// Returns the entry for cached credentials. If users or policies have changed since verification, the entry is
    /// renewed only if its hash is still valid and the user was not deleted in between.
    pub(crate) fn cached(&self, key: &CacheKey) -> Option<VerifiedCredential> {
        let version = self.users.version();
        let entry = self.cache.get(key, VerifiedCredential::clone)?;
        if entry.version == version && entry.valid_until.is_none_or(|at| self.users.now() < at) {
            return Some(entry);
        }

        let is_valid = |stored: &UserSnapshot| {
            let is_this =
                |(user, id): (User, PasswordId)| id == entry.id && *user.password_hash == *entry.password_hash;
            stored.created_after == entry.account.created_after && stored.candidates().any(is_this)
        };
        let Some(stored) = self.read_user(&entry.account.username).filter(is_valid) else {
            self.cache.remove(key);
            return None;
        };

        let role = contract_role(stored.passwords.user.role);
        let account = if entry.account.role == role {
            Arc::clone(&entry.account)
        } else {
            Arc::new(Account { role, ..Account::clone(&entry.account) })
        };

        let renewed = VerifiedCredential { account, version, valid_until: stored.deadline_of(entry.id), ..entry };
        self.cache.insert(*key, renewed.clone());
        Some(renewed)
    }

    /// Returns the user for a cached login, and records the use of a previous password.
    pub(crate) fn accept_cached(&self, login: Login<'_>, entry: VerifiedCredential) -> Arc<Account> {
        if entry.valid_until.is_some() {
            self.record_overlap_login(login, entry.id);
        }
        entry.account
    }

    pub(crate) fn valid_passwords(&self, username: &str) -> Option<UserPasswords> {
        Some(self.users.passwords(username)?.valid_at(|| self.users.now()))
    }

    pub(crate) fn read_user(&self, username: &str) -> Option<UserSnapshot> {
        // Read the version before the user, so that a concurrent change makes the new cache entry stale.
        let version = self.users.version();
        let created_after = self.users.last_deletion(username);
        self.valid_passwords(username).map(|passwords| UserSnapshot { passwords, version, created_after })
    }

    pub(crate) fn user_tag(&self, name: &str) -> Option<u64> {
        self.users.user(name).as_ref().map(User::tag)
    }

    /// Checks the password against the user's verifiers, or against imported hashes that are cheap. A miss that the
    /// caller can observe counts as a guess.
    pub(crate) fn check_fast(&self, login: Login<'_>, stored: &UserSnapshot) -> FastCheck {
        let password = login.attempt.password;
        let mut has_missed = false;
        let mut needs_hash = false;

        for (user, id) in stored.candidates() {
            let verified = self.verifiers.matches(&user, password);
            if verified == Some(true) {
                self.metrics.verifier_logins.increment(1);
                return FastCheck::Correct(self.accept(login, stored, &user, id));
            }

            let hashed = self.check_cheap_hash(&user, password);
            if hashed == Some(true) {
                self.verifiers.offer(&user, password);
                return FastCheck::Correct(self.accept(login, stored, &user, id));
            }

            // A verifier's rejection is final only for a native hash: other schemes, such as bcrypt, accept several
            // passwords, of which the verifier knows only one.
            let is_final =
                hashed.is_some() || (verified.is_some() && password::has_native_parameters(&user.password_hash));
            has_missed |= hashed.is_some() || verified.is_some();
            needs_hash |= !is_final;
        }

        let guess = self.guesses.key(login.attempt, Some(stored.passwords.user.tag()), Scope::AnyClient);
        if !needs_hash {
            self.guesses.record_wrong(login.attempt.caller, guess);
            return FastCheck::Wrong;
        }

        if has_missed || self.has_cached_other_password(login, stored) {
            self.guesses.record_miss(login.attempt.caller, guess);
        }
        FastCheck::NeedsHash
    }

    /// Computes a cheap imported hash on this thread, unless wrong passwords have used up the budget for that.
    fn check_cheap_hash(&self, user: &User, password: &[u8]) -> Option<bool> {
        let hash = password::parse_foreign(&user.password_hash)?;
        if hash.cost() != HashCost::Negligible || self.inline_misses.retry_after_s(|| ()).is_some() {
            return None;
        }

        let matches = hash.verify(password);
        if !matches {
            self.inline_misses.charge(());
        }
        Some(matches)
    }

    fn has_cached_other_password(&self, login: Login<'_>, stored: &UserSnapshot) -> bool {
        let name = self.cached_passwords.key_of(login.username);
        let Some((id, cached)) = self.cached_passwords.get(&name, |entry| *entry) else { return false };

        stored.passwords.status(id) != PasswordStatus::Replaced
            && cached != self.cache.credentials_key(login.username, login.attempt.password)
    }

    /// Computes the hash of each valid password, which takes tens of milliseconds. An unknown user costs one hash.
    pub(crate) fn check_hash(&self, login: Login<'_>) -> AuthenticationResult {
        let password = login.attempt.password;
        let matches = |hash: &str| {
            self.hashes.fetch_add(1, Ordering::Relaxed);
            self.metrics.password_hashes.increment(1);
            password::verify(password, hash)
        };

        let Some(stored) = self.read_user(login.username) else {
            std::hint::black_box(matches(&self.dummy_hash));
            return AuthenticationResult::NotApplicable;
        };
        let Some((user, id)) = stored.candidates().find(|(user, _)| matches(&user.password_hash)) else {
            return AuthenticationResult::Refused;
        };

        self.verifiers.offer(&user, password);
        AuthenticationResult::Accepted(self.accept(login, &stored, &user, id))
    }

    /// Records a successful login with the password that `user` has, and caches its credentials.
    fn accept(&self, login: Login<'_>, stored: &UserSnapshot, user: &User, id: PasswordId) -> Arc<Account> {
        let Attempt { caller, password, .. } = login.attempt;
        self.metrics.auth_ok.increment(1);
        self.failures.record_success(caller.source, login.username);
        self.users.sync_policies();
        self.upgrades.offer(login.username, password, &user.password_hash);

        let valid_until = stored.deadline_of(id);
        if valid_until.is_some() {
            self.record_overlap_login(login, id);
        }

        let account = Arc::new(Account {
            created_after: stored.created_after,
            credential: Some(Credential::Password(id)),
            ..Account::stored_user(login.username, contract_role(user.role))
        });

        let name = self.cached_passwords.key_of(login.username);
        self.cached_passwords.insert(name, (id, self.cache.credentials_key(login.username, password)));

        let password_hash = Arc::from(&*user.password_hash);
        let entry = VerifiedCredential {
            account: Arc::clone(&account),
            version: stored.version,
            id,
            password_hash,
            valid_until,
        };
        self.cache.insert(login.key, entry);
        account
    }

    fn record_overlap_login(&self, login: Login<'_>, id: PasswordId) {
        let caller = login.attempt.caller;

        self.overlap_logins.record(login.username, id.number, caller.client_id, caller.source);
    }
}
