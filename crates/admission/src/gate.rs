//! [`Admission`] combines authentication, authorization and rate limiting.

use crate::{
    access::BLOCK_RULE,
    accounts::{UserSource, contract_role},
    chain::Link,
    config::AdmissionConfig,
    credentials::{
        api_token,
        basic::Credentials,
        secret_proof,
        verification::Verification,
        verified_cache::{CacheKey, Remembered, Verified, VerifiedCache},
    },
    failure_limit::FailureLimit,
    metrics::AdmissionMetrics,
    rate::{Rate, Share},
};
use async_trait::async_trait;
use rollcall_contracts::{
    Account, AccountOrigin, Asked, AuthError, ConnectPermission, Explanation, LeaseGate, Presented, QueryRefusal,
    Rated, Role, SourceAddress, Verdict,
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
    verification: Verification,
    failures: FailureLimit,
    messages: Rate,
    /// If set, this node's share of the message rate is valid only while the lease is.
    lease: Option<Arc<dyn LeaseGate>>,
    /// In the order of [`Rated::ALL`].
    packets: [Rate; 4],
    pub(crate) metrics: AdmissionMetrics,
    pub(crate) chain: Vec<Link>,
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
            verification: Verification::new(),
            failures: FailureLimit::new(config.auth_failures_per_minute),
            lease: None,
            messages: Rate::new(Share::of_limit(config.messages_per_second), config.burst_percent),
            packets: Rated::ALL
                .map(|packet| Rate::new(Share::of_limit(config.packets_per_second(packet)), config.burst_percent)),
            metrics: AdmissionMetrics::new(),
            chain: vec![Link::users()],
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

    /// Replaces this node's share of the rate of messages and queries. Unused tokens carry over up to the new burst
    /// size, and debt carries over in full.
    pub fn set_message_share(&self, share: Share) {
        self.messages.set(share);
    }

    /// Makes the message share valid only while the lease is valid. This keeps a process that was paused from using a
    /// share that has since been given to other nodes.
    #[must_use]
    pub fn with_lease(self, lease: Arc<dyn LeaseGate>) -> Self {
        Admission { lease: Some(lease), ..self }
    }

    /// Returns the number of messages and queries requested while a limit applied, including rejected ones.
    #[must_use]
    pub fn messages_asked(&self) -> u64 {
        self.messages.asked()
    }

    /// Returns the outstanding debt: messages delivered beyond the share because they were already acknowledged. No new
    /// message is admitted until the debt is repaid.
    #[must_use]
    pub fn messages_owed(&self) -> f64 {
        self.messages.owed()
    }

    /// Returns the number of packets of one kind requested while a limit applied, including rejected ones.
    #[must_use]
    pub fn packets_asked(&self, packet: Rated) -> u64 {
        self.packets[packet as usize].asked()
    }

    /// Replaces this node's share of a packet rate. Unused tokens carry over up to the new burst size.
    pub fn set_packet_share(&self, packet: Rated, share: Share) {
        self.packets[packet as usize].set(share);
    }

    /// Returns the number of password hashes computed so far.
    #[must_use]
    pub fn password_hashes(&self) -> u64 {
        self.verification.hashes()
    }

    /// Returns the number of entries in the credential cache.
    #[must_use]
    pub fn remembered_credentials(&self) -> usize {
        self.cache.len()
    }

    /// Returns the user for cached credentials. If users or policies have changed since verification, the entry is
    /// renewed only if the user still exists with the same password hash.
    fn remembered(&self, key: &CacheKey) -> Option<Arc<Account>> {
        let version = self.users.version();
        let entry = match self.cache.get(key, version) {
            Remembered::Nothing => return None,
            Remembered::Current(account) => return Some(account),
            Remembered::Old(entry) => entry,
        };
        match self.users.user(&entry.account.username) {
            Some(user) if *user.password_hash == *entry.password_hash => {
                let role = contract_role(user.role);
                let account = match entry.account.role == role {
                    true => entry.account,
                    false => Arc::new(Account { role, ..Account::clone(&entry.account) }),
                };
                self.cache.insert(*key, Verified { account: Arc::clone(&account), version, ..entry });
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
    ) -> Result<Verdict, AuthError> {
        if let Some(account) = self.remembered(&key) {
            return Ok(Verdict::Accepted(account));
        }
        self.not_blocked(source, username)?;
        if !self.users.is_available() {
            self.metrics.auth_unavailable.increment(1);
            return Err(AuthError::Unavailable);
        }
        let turn = self.verification.turn().await.inspect_err(|_| self.metrics.auth_unavailable.increment(1))?;
        // Check again, because another attempt may have verified the same credentials or the source may have been
        // blocked during the wait. In a connect storm of one user, only the first few attempts compute a hash.
        if let Some(account) = self.remembered(&key) {
            return Ok(Verdict::Accepted(account));
        }
        self.not_blocked(source, username)?;

        // Read the version before the user, so that a concurrent change makes the new cache entry stale.
        let version = self.users.version();
        let created_after = self.users.last_deletion(username);
        let user = self.users.user(username);
        let password_hash: Option<Arc<str>> = user.as_ref().map(|user| Arc::from(&*user.password_hash));
        self.metrics.password_hashes.increment(1);
        let verdict = self.verification.is_right(turn, password, password_hash.as_ref()).await;
        let (right, _turn) = verdict.inspect_err(|_| self.metrics.auth_unavailable.increment(1))?;
        match (right, user, password_hash) {
            (true, Some(user), Some(password_hash)) => {
                self.accepted(source, username);
                let account =
                    Arc::new(Account { created_after, ..Account::of_user(user.username, contract_role(user.role)) });
                self.cache.insert(key, Verified { account: Arc::clone(&account), version, password_hash });
                Ok(Verdict::Accepted(account))
            }
            (_, Some(_), _) => Ok(Verdict::Refused),
            // A dummy hash was verified, so the response time does not reveal which users exist.
            (_, None, _) => Ok(Verdict::NotMine),
        }
    }

    pub(crate) fn not_blocked(&self, source: SourceAddress, name: &str) -> Result<(), AuthError> {
        match self.failures.wait_s(source, name) {
            None => Ok(()),
            Some(retry_after_s) => {
                self.metrics.limited_auth_failures.increment(1);
                Err(AuthError::TooManyFailures { retry_after_s })
            }
        }
    }

    pub(crate) fn rejected(&self, source: SourceAddress, name: &str) -> AuthError {
        self.metrics.auth_rejected.increment(1);
        self.failures.failed(source, name);
        AuthError::Rejected
    }

    /// Records expired credentials. They are not a guess, so they do not count toward the failure limit.
    pub(crate) fn expired(&self) -> AuthError {
        self.metrics.auth_rejected.increment(1);
        AuthError::Expired
    }

    pub(crate) fn accepted(&self, source: SourceAddress, name: &str) {
        self.metrics.auth_ok.increment(1);
        self.failures.succeeded(source, name);
    }

    /// Returns the anonymous user if anonymous access is allowed. A rejection does not count toward the failure limit.
    pub(crate) fn without_credentials(&self) -> Result<Arc<Account>, AuthError> {
        match self.config.anonymous || self.config.conformance {
            true => Ok(Arc::clone(&self.anonymous)),
            false => Err(AuthError::Rejected),
        }
    }
}

#[async_trait]
impl rollcall_contracts::Admission for Admission {
    fn cached_basic(&self, authorization: &[u8]) -> Option<Arc<Account>> {
        self.remembered(&self.cache.header_key(authorization))
    }

    async fn authenticate_basic(
        &self,
        authorization: Option<&[u8]>,
        source: SourceAddress,
    ) -> Result<Arc<Account>, AuthError> {
        let Some(header) = authorization else { return self.without_credentials() };
        let credentials = Credentials::parse(header);
        if self.config.conformance {
            let username = credentials.as_ref().map(Credentials::username).unwrap_or_default();
            return Ok(Arc::new(Account::new(username, Role::Client)));
        }
        let Some(credentials) = credentials else {
            self.not_blocked(source, NO_NAME)?;
            return Err(self.rejected(source, NO_NAME));
        };
        let key = self.cache.header_key(header);
        match self.verify(key, credentials.username(), credentials.password(), source).await? {
            Verdict::Accepted(account) => Ok(account),
            Verdict::Expired => Err(self.expired()),
            Verdict::Refused | Verdict::NotMine => Err(self.rejected(source, credentials.username())),
        }
    }

    async fn authenticate_mqtt(&self, presented: &Presented<'_>) -> Result<Arc<Account>, AuthError> {
        if self.config.conformance {
            let Some(username) = presented.username.or(presented.password.map(|_| "")) else {
                return self.without_credentials();
            };
            return Ok(Arc::new(Account::new(username, Role::Client)));
        }
        self.ask_in_order(presented).await
    }

    fn authenticate_bearer(&self, authorization: &[u8], source: SourceAddress) -> Result<Arc<Account>, AuthError> {
        self.not_blocked(source, NO_NAME)?;
        let proves = |secret: &String| secret_proof::is_proved(authorization, secret);
        if source.to_canonical().is_loopback() && self.cluster_secret.as_ref().is_some_and(proves) {
            let origin = AccountOrigin::ApiToken;
            return Ok(Arc::new(Account { origin, ..Account::new(SECRET_HOLDER.to_owned(), Role::Admin) }));
        }
        if !self.users.is_available() {
            self.metrics.auth_unavailable.increment(1);
            return Err(AuthError::Unavailable);
        }
        let Some((id, hash)) = api_token::presented(authorization) else { return Err(self.rejected(source, NO_NAME)) };
        let token = self.users.token(id).filter(|token| api_token::is_same(&token.secret_hash, &hash));
        match token.filter(|token| !token.is_expired(self.users.now())) {
            Some(token) => {
                self.metrics.auth_ok.increment(1);
                let name = format!("token:{}", token.id);
                let origin = AccountOrigin::ApiToken;
                Ok(Arc::new(Account { origin, ..Account::new(name, contract_role(token.role)) }))
            }
            None => Err(self.rejected(source, NO_NAME)),
        }
    }

    fn may_connect(&self, account: &Account, client_id: Option<&str>, source: SourceAddress) -> ConnectPermission {
        self.judged(account, &Asked::connect(client_id, source), |allowed, by, _| match (allowed, by) {
            (true, _) => ConnectPermission::Allowed,
            (false, BLOCK_RULE) => ConnectPermission::Blocked,
            (false, _) => ConnectPermission::Denied,
        })
    }

    fn may(&self, account: &Account, asked: &Asked<'_>) -> bool {
        self.judged(account, asked, |allowed, _, _| allowed)
    }

    fn explain(&self, account: &Account, asked: &Asked<'_>) -> Explanation {
        let explanation = |allowed, by, rule: Option<&str>| Explanation { allowed, by, rule: rule.map(str::to_owned) };
        self.judged(account, asked, explanation)
    }

    fn is_known(&self, account: &Account) -> bool {
        if self.config.conformance || !self.users.is_available() {
            return true;
        }
        let certificate = account.registered_certificate.as_ref();
        certificate.is_none_or(|fingerprint| self.users.certificate_counts(fingerprint))
            && (account.origin != AccountOrigin::StoredUser || self.users.user(&account.username).is_some())
            && !self.is_deleted(account)
    }

    fn last_deletion(&self, username: &str) -> Option<ClusterTime> {
        self.users.last_deletion(username)
    }

    fn access_version(&self) -> u64 {
        self.users.version()
    }

    fn charge(&self, n: u32) -> Result<(), QueryRefusal> {
        let lease = self.lease.as_ref();
        if lease.is_some_and(|lease| self.messages.is_limited() && lease.serving().is_none()) {
            self.metrics.limited_messages.increment(1);
            return Err(QueryRefusal::NoGrant);
        }
        self.messages.charge(n).inspect_err(|_| self.metrics.limited_messages.increment(1))
    }

    fn charged_at_once_max(&self) -> u32 {
        self.messages.at_once_max()
    }

    fn owe(&self, n: u32) {
        self.messages.owe(n);
    }

    fn is_blocked(&self, source: SourceAddress, name: &str) -> bool {
        !self.config.conformance && self.failures.wait_s(source, name).is_some()
    }

    fn admit(&self, packet: Rated) -> Result<(), QueryRefusal> {
        let place = packet as usize;
        self.packets[place].charge(1).inspect_err(|_| self.metrics.limited_packets[place].increment(1))
    }

    fn bind_account(&self) -> bool {
        self.config.bind_account && !self.config.conformance
    }
}
