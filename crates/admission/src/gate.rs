//! [`Admission`] combines authentication, authorization and rate limiting.

use crate::{
    access::BLOCK_RULE,
    accounts::{UserSource, contract_role},
    chain::ChainEntry,
    config::AdmissionConfig,
    credentials::{
        api_token,
        basic::Credentials,
        secret_proof,
        upgrade::UpgradeQueue,
        verification::PasswordVerifierPool,
        verified_cache::{CacheKey, CacheLookup, VerifiedCache, VerifiedCredential},
    },
    failure_limit::FailureLimit,
    metrics::AdmissionMetrics,
    rate::{Share, ShareLimiter},
};
use async_trait::async_trait;
use rollcall_contracts::{
    Account, AccountOrigin, AuthError, AuthenticationResult, ConnectPermission, Explanation, LeaseGate,
    PermissionRequest, PresentedCredentials, QuotaRefusal, RateLimitedPacket, Role, SourceAddress,
};
use rollcall_types::ClusterTime;
use std::sync::Arc;

/// The user name recorded for changes made by a caller that authenticated with the cluster secret.
const SECRET_HOLDER: &str = "cluster-secret";
/// The name under which failures are counted when the request has no user name.
const NO_NAME: &str = "";

/// Checks credentials, permissions and quotas on one node.
pub struct Admission {
    pub(crate) config: AdmissionConfig,
    pub(crate) users: Arc<dyn UserSource>,
    pub(crate) cache: VerifiedCache,
    password_verifier: PasswordVerifierPool,
    hash_upgrades: UpgradeQueue,
    failures: FailureLimit,
    messages: ShareLimiter,
    /// If set, this node may use its share of the message rate limit only while its lease is valid.
    lease: Option<Arc<dyn LeaseGate>>,
    /// One rate limiter per packet kind, in the order of [`RateLimitedPacket::ALL`].
    packets: [ShareLimiter; 4],
    pub(crate) metrics: AdmissionMetrics,
    pub(crate) chain: Vec<ChainEntry>,
    anonymous: Arc<Account>,
    /// A local caller that proves knowledge of this secret acts as an admin.
    cluster_secret: Option<String>,
}

impl Admission {
    /// Creates the admission checks for the given users and policies. The metrics recorder must already be installed.
    #[must_use]
    pub fn new(config: AdmissionConfig, users: Arc<dyn UserSource>) -> Self {
        Admission {
            cache: VerifiedCache::new(),
            password_verifier: PasswordVerifierPool::new(),
            hash_upgrades: UpgradeQueue::new(Arc::clone(&users)),
            failures: FailureLimit::new(config.auth_failures_per_minute),
            lease: None,
            messages: ShareLimiter::new(Share::from_limit(config.messages_per_second), config.burst_percent),
            packets: RateLimitedPacket::ALL.map(|packet| {
                ShareLimiter::new(Share::from_limit(config.packets_per_second(packet)), config.burst_percent)
            }),
            metrics: AdmissionMetrics::new(),
            chain: vec![ChainEntry::users()],
            anonymous: Arc::new(Account::anonymous()),
            cluster_secret: None,
            config,
            users,
        }
    }

    /// Grants admin access to local callers that prove knowledge of the cluster secret.
    #[must_use]
    pub fn with_cluster_secret(self, cluster_secret: Option<String>) -> Self {
        Admission { cluster_secret, ..self }
    }

    /// Replaces this node's share of the rate limit on messages and queries. Unused tokens carry over up to the new
    /// burst size. Usage beyond the old share still counts in full against the new one.
    pub fn set_message_share(&self, share: Share) {
        self.messages.set(share);
    }

    /// Lets this node use its share of the message rate limit only while its lease is valid. This keeps a process that
    /// was paused from using a share that has since been given to other nodes.
    #[must_use]
    pub fn with_lease(self, lease: Arc<dyn LeaseGate>) -> Self {
        Admission { lease: Some(lease), ..self }
    }

    /// Returns the number of messages and queries requested while a limit applied, including rejected ones.
    #[must_use]
    pub fn messages_requested(&self) -> u64 {
        self.messages.requested()
    }

    /// Returns by how many messages this node has overdrawn its share of the rate limit, because already acknowledged
    /// messages had to be delivered. No new message is admitted until refilled tokens cover them.
    #[must_use]
    pub fn message_debt(&self) -> f64 {
        self.messages.debt()
    }

    /// Returns the number of packets of one kind requested while a limit applied, including rejected ones.
    #[must_use]
    pub fn packets_requested(&self, packet: RateLimitedPacket) -> u64 {
        self.packets[packet as usize].requested()
    }

    /// Replaces this node's share of a packet rate. Unused tokens carry over up to the new burst size.
    pub fn set_packet_share(&self, packet: RateLimitedPacket, share: Share) {
        self.packets[packet as usize].set(share);
    }

    /// Returns the number of password hashes computed so far.
    #[must_use]
    pub fn password_hashes(&self) -> u64 {
        self.password_verifier.hashes()
    }

    /// Returns the queue of users that logged in with a foreign password hash.
    #[must_use]
    pub fn hash_upgrades(&self) -> &UpgradeQueue {
        &self.hash_upgrades
    }

    /// Returns the number of entries in the credential cache.
    #[must_use]
    pub fn cached_credentials(&self) -> usize {
        self.cache.len()
    }

    /// Returns the user for cached credentials. If users or policies have changed since verification, the entry is
    /// renewed only if the user still exists with the same password hash.
    fn lookup_credential_cache(&self, key: &CacheKey) -> Option<Arc<Account>> {
        let version = self.users.version();
        let entry = match self.cache.get(key, version) {
            CacheLookup::Miss => return None,
            CacheLookup::Current(account) => return Some(account),
            CacheLookup::Stale(entry) => entry,
        };
        match self.users.user(&entry.account.username) {
            Some(user) if *user.password_hash == *entry.password_hash => {
                let role = contract_role(user.role);
                let account = match entry.account.role == role {
                    true => entry.account,
                    false => Arc::new(Account { role, ..Account::clone(&entry.account) }),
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

    /// Verifies a user name and password, using the cache entry under `key` if there is one.
    pub(crate) async fn verify(
        &self,
        key: CacheKey,
        username: &str,
        password: &[u8],
        source: SourceAddress,
    ) -> Result<AuthenticationResult, AuthError> {
        if let Some(account) = self.lookup_credential_cache(&key) {
            // The upgrade after the first login may have been dropped.
            if let Some(hash) = self.cache.foreign_hash(&key) {
                self.hash_upgrades.offer(username, password, &hash);
            }
            return Ok(AuthenticationResult::Accepted(account));
        }
        self.check_failure_limit(source, username)?;
        if !self.users.is_available() {
            self.metrics.auth_unavailable.increment(1);
            return Err(AuthError::Unavailable);
        }
        let turn = self
            .password_verifier
            .acquire_permit()
            .await
            .inspect_err(|_| self.metrics.auth_unavailable.increment(1))?;
        // Check the cache and the failure limit again: during the wait, another attempt may have verified the same
        // credentials, or the IP address may have been blocked. In a connect storm of one user, only the first few
        // attempts compute a hash.
        if let Some(account) = self.lookup_credential_cache(&key) {
            return Ok(AuthenticationResult::Accepted(account));
        }
        self.check_failure_limit(source, username)?;

        // Read the version before the user, so that a concurrent change makes the new cache entry stale.
        let version = self.users.version();
        let created_after = self.users.last_deletion(username);
        let user = self.users.user(username);
        let password_hash: Option<Arc<str>> = user.as_ref().map(|user| Arc::from(&*user.password_hash));
        self.metrics.password_hashes.increment(1);
        let verdict = self.password_verifier.verify(turn, password, password_hash.as_ref()).await;
        let (right, _turn) = verdict.inspect_err(|_| self.metrics.auth_unavailable.increment(1))?;
        match (right, user, password_hash) {
            (true, Some(user), Some(password_hash)) => {
                self.record_success(source, username);
                self.users.sync_policies();
                self.hash_upgrades.offer(username, password, &password_hash);
                let account = Arc::new(Account {
                    created_after,
                    ..Account::stored_user(user.username, contract_role(user.role))
                });
                self.cache.insert(key, VerifiedCredential { account: Arc::clone(&account), version, password_hash });
                Ok(AuthenticationResult::Accepted(account))
            }
            (_, Some(_), _) => Ok(AuthenticationResult::Refused),
            // A dummy hash was verified, so the response time does not reveal which users exist.
            (_, None, _) => Ok(AuthenticationResult::NotApplicable),
        }
    }

    pub(crate) fn check_failure_limit(&self, source: SourceAddress, name: &str) -> Result<(), AuthError> {
        match self.failures.retry_after_s(source, name) {
            None => Ok(()),
            Some(retry_after_s) => {
                self.metrics.limited_auth_failures.increment(1);
                Err(AuthError::TooManyFailures { retry_after_s })
            }
        }
    }

    pub(crate) fn record_rejection(&self, source: SourceAddress, name: &str) -> AuthError {
        self.metrics.auth_rejected.increment(1);
        self.failures.record_failure(source, name);
        AuthError::Rejected
    }

    /// Records a rejection for expired credentials. It does not indicate a brute-force attack, so it does not count
    /// toward the limit on failed authentications.
    pub(crate) fn record_expiry(&self) -> AuthError {
        self.metrics.auth_rejected.increment(1);
        AuthError::Expired
    }

    pub(crate) fn record_success(&self, source: SourceAddress, name: &str) {
        self.metrics.auth_ok.increment(1);
        self.failures.record_success(source, name);
    }

    /// Returns the anonymous user if anonymous access is allowed. A rejection does not count toward the failure limit.
    pub(crate) fn authenticate_anonymous(&self) -> Result<Arc<Account>, AuthError> {
        match self.config.anonymous || self.config.conformance {
            true => Ok(Arc::clone(&self.anonymous)),
            false => Err(AuthError::Rejected),
        }
    }
}

#[async_trait]
impl rollcall_contracts::Admission for Admission {
    fn cached_basic(&self, authorization: &[u8]) -> Option<Arc<Account>> {
        self.lookup_credential_cache(&self.cache.header_key(authorization))
    }

    async fn authenticate_basic(
        &self,
        authorization: Option<&[u8]>,
        source: SourceAddress,
    ) -> Result<Arc<Account>, AuthError> {
        let Some(header) = authorization else {
            return if self.config.restrict_anonymous {
                Err(AuthError::Rejected)
            } else {
                self.authenticate_anonymous()
            };
        };
        let credentials = Credentials::parse(header);
        if self.config.conformance {
            let username = credentials.as_ref().map(Credentials::username).unwrap_or_default();
            return Ok(Arc::new(Account::new(username, Role::Client)));
        }
        let Some(credentials) = credentials else {
            self.check_failure_limit(source, NO_NAME)?;
            return Err(self.record_rejection(source, NO_NAME));
        };
        let key = self.cache.header_key(header);
        match self.verify(key, credentials.username(), credentials.password(), source).await? {
            AuthenticationResult::Accepted(account) => Ok(account),
            AuthenticationResult::Expired => Err(self.record_expiry()),
            AuthenticationResult::Refused | AuthenticationResult::NotApplicable => {
                Err(self.record_rejection(source, credentials.username()))
            }
        }
    }

    async fn authenticate_mqtt(&self, presented: &PresentedCredentials<'_>) -> Result<Arc<Account>, AuthError> {
        if self.config.conformance {
            let Some(username) = presented.username.or(presented.password.map(|_| "")) else {
                return self.authenticate_anonymous();
            };
            return Ok(Arc::new(Account::new(username, Role::Client)));
        }
        self.run_chain(presented).await
    }

    fn authenticate_bearer(&self, authorization: &[u8], source: SourceAddress) -> Result<Arc<Account>, AuthError> {
        self.check_failure_limit(source, NO_NAME)?;
        let proves = |secret: &String| secret_proof::is_valid_proof(authorization, secret);
        if source.to_canonical().is_loopback() && self.cluster_secret.as_ref().is_some_and(proves) {
            let origin = AccountOrigin::ApiToken;
            return Ok(Arc::new(Account { origin, ..Account::new(SECRET_HOLDER.to_owned(), Role::Admin) }));
        }
        if !self.users.is_available() {
            self.metrics.auth_unavailable.increment(1);
            return Err(AuthError::Unavailable);
        }
        let Some((id, hash)) = api_token::parse_bearer(authorization) else {
            return Err(self.record_rejection(source, NO_NAME));
        };
        let token = self.users.token(id).filter(|token| api_token::constant_time_eq(&token.secret_hash, &hash));
        match token.filter(|token| !token.is_expired(self.users.now())) {
            Some(token) => {
                self.metrics.auth_ok.increment(1);
                let name = format!("token:{}", token.id);
                let origin = AccountOrigin::ApiToken;
                Ok(Arc::new(Account { origin, ..Account::new(name, contract_role(token.role)) }))
            }
            None => Err(self.record_rejection(source, NO_NAME)),
        }
    }

    fn may_connect(&self, account: &Account, client_id: Option<&str>, source: SourceAddress) -> ConnectPermission {
        self.authorize_with(account, &PermissionRequest::connect(client_id, source), |allowed, by, _| {
            match (allowed, by) {
                (true, _) => ConnectPermission::Allowed,
                (false, BLOCK_RULE) => ConnectPermission::Blocked,
                (false, _) => ConnectPermission::Denied,
            }
        })
    }

    fn is_action_allowed(&self, account: &Account, asked: &PermissionRequest<'_>) -> bool {
        self.authorize_with(account, asked, |allowed, _, _| allowed)
    }

    fn explain(&self, account: &Account, asked: &PermissionRequest<'_>) -> Explanation {
        let explanation =
            |allowed, by, rule: Option<&str>| Explanation { allowed, decided_by: by, rule: rule.map(str::to_owned) };
        self.authorize_with(account, asked, explanation)
    }

    fn account_exists(&self, account: &Account) -> bool {
        if self.config.conformance || !self.users.is_available() {
            return true;
        }
        let certificate = account.registered_certificate.as_ref();
        certificate.is_none_or(|fingerprint| self.users.is_certificate_valid(fingerprint))
            && account.revocable_certificate.is_none_or(|fingerprint| !self.users.is_certificate_blocked(&fingerprint))
            && (account.origin != AccountOrigin::StoredUser || self.users.user(&account.username).is_some())
            && !self.is_deleted(account)
    }

    fn last_deletion(&self, username: &str) -> Option<ClusterTime> {
        self.users.last_deletion(username)
    }

    fn access_version(&self) -> u64 {
        self.users.version()
    }

    fn charge(&self, n: u32) -> Result<(), QuotaRefusal> {
        let lease = self.lease.as_ref();
        if lease.is_some_and(|lease| self.messages.is_limited() && lease.serving().is_none()) {
            self.metrics.limited_messages.increment(1);
            return Err(QuotaRefusal::NoGrant);
        }
        self.messages.charge(n).inspect_err(|_| self.metrics.limited_messages.increment(1))
    }

    fn max_single_charge(&self) -> u32 {
        self.messages.max_charge()
    }

    fn charge_with_debt(&self, n: u32) {
        self.messages.force_charge(n);
    }

    fn is_blocked(&self, source: SourceAddress, name: &str) -> bool {
        !self.config.conformance && self.failures.retry_after_s(source, name).is_some()
    }

    fn record_failure(&self, source: SourceAddress) {
        self.record_rejection(source, NO_NAME);
    }

    fn admit(&self, packet: RateLimitedPacket) -> Result<(), QuotaRefusal> {
        let place = packet as usize;
        self.packets[place].charge(1).inspect_err(|_| self.metrics.limited_packets[place].increment(1))
    }

    fn bind_account(&self) -> bool {
        self.config.bind_account && !self.config.conformance
    }
}
