//! The ways to check a stored user's password, from cheap to costly: the cache, the verifier, the hash.

use crate::{
    AdmissionConfig, UpgradeQueue, UserSource, Verifiers,
    accounts::contract_role,
    credentials::{
        login_cache::{CacheKey, LoginCache},
        password,
    },
    failure_limit::FailureLimit,
    keyed_limit::KeyedLimit,
    metrics::AdmissionMetrics,
};
use governor::Quota;
use rollcall_cluster::User;
use rollcall_contracts::{Account, AuthenticationResult, SourceAddress};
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
    pub(crate) password: &'a [u8],
    pub(crate) source: SourceAddress,
}

/// A user, and the version of the user data that it was read from.
pub(crate) struct UserSnapshot {
    pub(crate) user: User,
    pub(crate) version: u64,
    created_after: Option<ClusterTime>,
}

#[derive(Clone)]
pub(crate) struct VerifiedCredential {
    account: Arc<Account>,
    /// The version of the user data for which this entry is valid.
    version: u64,
    /// The stored hash that the password was verified against.
    pub(crate) password_hash: Arc<str>,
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
    pub(crate) failures: FailureLimit,
    pub(crate) metrics: AdmissionMetrics,
    inline_misses: KeyedLimit<()>,
    hashes: AtomicU64,
    dummy_hash: String,
}

impl StoredPasswords {
    pub(crate) fn new(config: &AdmissionConfig, users: Arc<dyn UserSource>) -> Self {
        let verifiers = Arc::new(Verifiers::new(config.password_verifiers, Arc::clone(&users)));
        StoredPasswords {
            cache: LoginCache::default(),
            upgrades: UpgradeQueue::new(Arc::clone(&users), Arc::clone(&verifiers), config.scram),
            failures: FailureLimit::new(config.auth_failures_per_minute),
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

    /// Returns the user for cached credentials. If users or policies have changed since verification, the entry is
    /// renewed only if the user has the same password hash and was not deleted in between.
    pub(crate) fn cached(&self, key: &CacheKey) -> Option<Arc<Account>> {
        let version = self.users.version();
        let account_if_current =
            |entry: &VerifiedCredential| if entry.version == version { Some(Arc::clone(&entry.account)) } else { None };
        if let Some(account) = self.cache.get(key, account_if_current)? {
            return Some(account);
        }

        // The entry is from an older version. Renew it with the current role, or remove it.
        let entry = self.cache.get(key, VerifiedCredential::clone)?;
        match self.read_user(&entry.account.username) {
            Some(UserSnapshot { user, created_after, .. })
                if *user.password_hash == *entry.password_hash && created_after == entry.account.created_after =>
            {
                let role = contract_role(user.role);
                let account = if entry.account.role == role {
                    entry.account
                } else {
                    Arc::new(Account { role, ..Account::clone(&entry.account) })
                };
                self.cache.insert(*key, VerifiedCredential { account: Arc::clone(&account), version, ..entry });
                Some(account)
            }
            _ => {
                self.cache.remove(key);
                None
            }
        }
    }

    pub(crate) fn read_user(&self, username: &str) -> Option<UserSnapshot> {
        // Read the version before the user, so that a concurrent change makes the new cache entry stale.
        let version = self.users.version();
        let created_after = self.users.last_deletion(username);
        self.users.user(username).map(|user| UserSnapshot { user, version, created_after })
    }

    /// Checks the password against the user's verifier, or against an imported hash that is cheap.
    pub(crate) fn check_fast(&self, login: Login<'_>, stored: &UserSnapshot) -> FastCheck {
        let Login { username, password, source, .. } = login;
        if !self.failures.allows_fast_check(source, username) {
            return FastCheck::NeedsHash;
        }

        let verified = self.verifiers.matches(&stored.user, password);
        if verified == Some(true) {
            self.metrics.verifier_logins.increment(1);
            return FastCheck::Correct(self.accept(login, stored));
        }

        // A cheap imported hash is computed on this thread, unless wrong passwords have used up the budget for that.
        let hash = &stored.user.password_hash;
        let cheap_hash = match password::parse_foreign(hash) {
            Some(foreign)
                if foreign.cost() == HashCost::Negligible && self.inline_misses.retry_after_s(|| ()).is_none() =>
            {
                Some(foreign)
            }
            _ => None,
        };
        if let Some(cheap_hash) = &cheap_hash {
            if cheap_hash.verify(password) {
                self.verifiers.offer(&stored.user, password);
                return FastCheck::Correct(self.accept(login, stored));
            }

            self.inline_misses.charge(());
            self.failures.record_fast_check_miss(source, username);
            return FastCheck::Wrong;
        }

        // Without a verifier, nothing has been checked yet.
        if verified.is_none() {
            return FastCheck::NeedsHash;
        }

        // The verifier has rejected the password. That is final only for a native hash: other schemes, such as bcrypt,
        // accept several passwords, of which the verifier knows only one.
        self.failures.record_fast_check_miss(source, username);
        if password::has_native_parameters(hash) { FastCheck::Wrong } else { FastCheck::NeedsHash }
    }

    /// Computes the hash, which takes tens of milliseconds. An unknown user costs the same.
    pub(crate) fn check_hash(&self, login: Login<'_>) -> AuthenticationResult {
        let stored = self.read_user(login.username);
        let hash = stored.as_ref().map_or(&self.dummy_hash, |stored| &stored.user.password_hash);
        self.hashes.fetch_add(1, Ordering::Relaxed);
        self.metrics.password_hashes.increment(1);

        match (password::verify(login.password, hash), stored) {
            (true, Some(stored)) => {
                self.verifiers.offer(&stored.user, login.password);
                AuthenticationResult::Accepted(self.accept(login, &stored))
            }
            (false, Some(_)) => AuthenticationResult::Refused,
            (_, None) => AuthenticationResult::NotApplicable,
        }
    }

    /// Records a successful login, and caches its credentials.
    fn accept(&self, login: Login<'_>, stored: &UserSnapshot) -> Arc<Account> {
        let UserSnapshot { ref user, version, created_after } = *stored;
        self.metrics.auth_ok.increment(1);
        self.failures.record_success(login.source, login.username);
        self.users.sync_policies();
        self.upgrades.offer(login.username, login.password, &user.password_hash);

        let account =
            Arc::new(Account { created_after, ..Account::stored_user(login.username, contract_role(user.role)) });
        let password_hash = Arc::from(&*user.password_hash);
        self.cache.insert(login.key, VerifiedCredential { account: Arc::clone(&account), version, password_hash });
        account
    }
}
