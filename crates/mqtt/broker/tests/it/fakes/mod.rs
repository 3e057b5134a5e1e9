//! Fake mechanisms: a lease to be ended, accounts, and those of the modules below.

mod inboxes;
mod others;
mod retained;
mod store;

pub(crate) use inboxes::{FakeInboxes, PRESSED};
pub(crate) use others::{FakeBoard, FakeOwners, FakePeers};
pub(crate) use retained::FakeRetained;
pub(crate) use store::FakeStore;

use async_trait::async_trait;
use rollcall_contracts::{
    Account, Admission, AuthError, ClientIdRules, ConnectPermission, Explanation, LeaseGate, LeaseState,
    PermissionRequest, PresentedCredentials, QuotaRefusal, RateLimitedPacket, Role, SourceAddress,
};
use rollcall_types::{BootTime, Incarnation};
use std::{
    collections::BTreeSet,
    sync::{
        Arc, Mutex, OnceLock,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
    time::Instant,
};

/// A lease on a clock that runs, and can be put forward.
pub(crate) struct FakeLease {
    serving: AtomicBool,
    incarnation: AtomicU64,
    started: Instant,
    /// Time then moves only through `pass`.
    pub(crate) is_frozen: AtomicBool,
    ahead_ms: AtomicU64,
    pub(crate) lease_ms: AtomicU64,
}

impl Default for FakeLease {
    fn default() -> Self {
        FakeLease {
            serving: AtomicBool::new(true),
            incarnation: AtomicU64::new(1),
            started: Instant::now(),
            is_frozen: AtomicBool::new(false),
            ahead_ms: AtomicU64::new(1_000_000),
            lease_ms: AtomicU64::new(5_000),
        }
    }
}

impl FakeLease {
    pub(crate) fn lose(&self) {
        self.serving.store(false, Ordering::SeqCst);
    }

    pub(crate) fn begin_next(&self) {
        self.incarnation.fetch_add(1, Ordering::SeqCst);
        self.serving.store(true, Ordering::SeqCst);
    }

    pub(crate) fn pass(&self, ms: u64) {
        self.ahead_ms.fetch_add(ms, Ordering::SeqCst);
    }
}

impl LeaseGate for FakeLease {
    fn state(&self, incarnation: Incarnation) -> LeaseState {
        let is_valid = incarnation == self.latest_incarnation() && self.serving.load(Ordering::SeqCst);
        if is_valid { LeaseState::Valid } else { LeaseState::Ended }
    }

    fn latest_incarnation(&self) -> Incarnation {
        Incarnation(self.incarnation.load(Ordering::SeqCst))
    }

    fn until_resumed(&self, incarnation: Incarnation) -> std::pin::Pin<Box<dyn Future<Output = bool> + Send + '_>> {
        Box::pin(std::future::ready(self.may_serve(incarnation)))
    }

    fn last_paused_at(&self) -> Option<BootTime> {
        None
    }

    fn valid_until(&self) -> Option<BootTime> {
        None
    }

    fn lease_ms(&self) -> u64 {
        self.lease_ms.load(Ordering::SeqCst)
    }

    fn now(&self) -> BootTime {
        let elapsed = u64::try_from(self.started.elapsed().as_millis()).unwrap();
        let elapsed = if self.is_frozen.load(Ordering::SeqCst) { 0 } else { elapsed };
        BootTime(elapsed + self.ahead_ms.load(Ordering::SeqCst))
    }
}

/// Lets everybody in and everything through, unless told otherwise.
#[derive(Default)]
pub(crate) struct FakeAdmission {
    /// There are too many of these.
    pub(crate) over_rate: Mutex<BTreeSet<RateLimitedPacket>>,
    pub(crate) auth_error: Mutex<Option<AuthError>>,
    pub(crate) denied: AtomicBool,
    /// Nobody may use this topic or filter, beside those under `forbidden`.
    forbidden: Mutex<Option<String>>,
    /// Decides on all other topics. Set it before the first client connects.
    pub(crate) policy: OnceLock<fn(&Account, &PermissionRequest<'_>) -> bool>,
    pub(crate) permission_checks: AtomicUsize,
    /// Claims that no policy names a topic, until one is forbidden.
    pub(crate) ignores_topics: AtomicBool,
    /// The account of every client.
    pub(crate) account: OnceLock<Arc<Account>>,
    /// The user of that name is there no more.
    pub(crate) deleted: Mutex<Option<String>>,
    /// If set, accounts are stored users, and every name was last deleted then.
    pub(crate) last_deletion: Mutex<Option<rollcall_types::ClusterTime>>,
    pub(crate) version: AtomicU64,
    pub(crate) over_quota: AtomicBool,
    pub(crate) charged: AtomicUsize,
    /// The number of calls that added to `charged`.
    pub(crate) charges: AtomicUsize,
    /// The limit of `charged`. If there is one, half of the rest is granted as credit.
    pub(crate) quota: OnceLock<usize>,
    pub(crate) authenticated: AtomicUsize,
    /// Failed too often, from anywhere.
    pub(crate) blocked: AtomicBool,
    /// When credentials expire that are accepted from now on.
    pub(crate) expires_at_ms: Mutex<Option<u64>>,
}

impl FakeAdmission {
    /// Replaces the forbidden topic or filter. Like a real policy change, this advances the version.
    pub(crate) fn forbid(&self, topic: Option<&str>) {
        *self.forbidden.lock().unwrap() = topic.map(str::to_owned);
        self.version.fetch_add(1, Ordering::SeqCst);
    }

    fn remaining_quota(&self) -> Option<u32> {
        self.quota.get().map(|quota| u32::try_from(quota.saturating_sub(self.charged.load(Ordering::SeqCst))).unwrap())
    }
}

#[async_trait]
impl Admission for FakeAdmission {
    fn cached_basic(&self, _: &[u8]) -> Option<Arc<Account>> {
        None
    }

    async fn authenticate_basic(&self, _: Option<&[u8]>, _: SourceAddress) -> Result<Arc<Account>, AuthError> {
        Err(AuthError::Rejected)
    }

    async fn authenticate_mqtt(&self, presented: &PresentedCredentials<'_>) -> Result<Arc<Account>, AuthError> {
        self.authenticated.fetch_add(1, Ordering::SeqCst);
        if let Some(account) = self.account.get() {
            return Ok(account.clone());
        }

        let created_after = *self.last_deletion.lock().unwrap();
        match *self.auth_error.lock().unwrap() {
            Some(error) => Err(error),
            None if created_after.is_some() => Ok(Arc::new(Account {
                created_after,
                ..Account::stored_user(presented.username.unwrap_or_default(), Role::Client)
            })),
            None => Ok(Arc::new(Account {
                expires_at_ms: *self.expires_at_ms.lock().unwrap(),
                ..Account::new(presented.username.unwrap_or_default(), Role::Client)
            })),
        }
    }

    fn may_connect(&self, _: &Account, _: Option<&str>, _: SourceAddress) -> ConnectPermission {
        if self.denied.load(Ordering::SeqCst) { ConnectPermission::Denied } else { ConnectPermission::Allowed }
    }

    fn authenticate_bearer(&self, _: &[u8], _: SourceAddress) -> Result<Arc<Account>, AuthError> {
        Err(AuthError::Rejected)
    }

    fn is_action_allowed(&self, account: &Account, asked: &PermissionRequest<'_>) -> bool {
        self.permission_checks.fetch_add(1, Ordering::SeqCst);
        let forbidden = self.forbidden.lock().unwrap();
        !asked.resource.starts_with("forbidden")
            && forbidden.as_ref().is_none_or(|one| *one != asked.resource)
            && self.policy.get().is_none_or(|allows| allows(account, asked))
    }

    fn ignores_publish_topics(&self) -> bool {
        self.ignores_topics.load(Ordering::SeqCst) && self.forbidden.lock().unwrap().is_none()
    }

    fn explain(&self, account: &Account, asked: &PermissionRequest<'_>) -> Explanation {
        Explanation { allowed: self.is_action_allowed(account, asked), decided_by: "fake", rule: None }
    }

    fn account_exists(&self, account: &Account) -> bool {
        self.deleted.lock().unwrap().as_ref().is_none_or(|one| *one != account.username)
    }

    fn last_deletion(&self, _: &str) -> Option<rollcall_types::ClusterTime> {
        *self.last_deletion.lock().unwrap()
    }

    fn access_version(&self) -> u64 {
        self.version.load(Ordering::SeqCst)
    }

    fn charge(&self, n: u32) -> Result<(), QuotaRefusal> {
        if self.over_quota.load(Ordering::SeqCst) || self.remaining_quota().is_some_and(|remaining| remaining < n) {
            return Err(QuotaRefusal::OverQuota { retry_after_ms: 1_000 });
        }
        self.charge_with_debt(n);
        Ok(())
    }

    fn credit(&self) -> u32 {
        self.remaining_quota().unwrap_or(0) / 2
    }

    fn charge_with_debt(&self, n: u32) {
        self.charges.fetch_add(1, Ordering::SeqCst);
        self.charged.fetch_add(usize::try_from(n).unwrap(), Ordering::SeqCst);
    }

    fn is_blocked(&self, _: SourceAddress, _: &str) -> bool {
        self.blocked.load(Ordering::SeqCst)
    }

    fn admit(&self, packet: RateLimitedPacket) -> Result<(), QuotaRefusal> {
        match self.over_rate.lock().unwrap().contains(&packet) {
            true => Err(QuotaRefusal::OverQuota { retry_after_ms: 1_000 }),
            false => Ok(()),
        }
    }

    fn client_id_rules(&self) -> ClientIdRules {
        ClientIdRules { bind_account: true, identities_reserve: false }
    }
}
