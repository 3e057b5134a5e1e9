//! [`Admission`] combines authentication, authorization and rate limiting.
//!
//! A rate limit applies to the whole cluster, and each node is granted a share of it. Passwords are checked against the
//! credential cache first, then against the user's *verifier* (a keyed digest that is cheap to check) if there is one,
//! and only then against the slow password hash.
//!
//! The *conformance* mode exists for external MQTT test suites. It accepts any credentials and ignores policies.

pub(crate) mod access;
pub(crate) mod chain;
mod passwords;

use crate::{
    accounts::{UserSource, contract_role},
    config::AdmissionConfig,
    credentials::{
        basic::Credentials,
        external_hashes::ExternalHashes,
        guess_limit::{Attempt, Caller, Scope},
        secret_proof,
        stored_passwords::{Login, StoredPasswords},
        stored_tokens::StoredTokens,
        upgrade::UpgradeQueue,
        verification::LoginQueue,
    },
    gate::{
        access::{BLOCK_RULE, access_request},
        chain::ChainEntry,
    },
    hashing::{pool::HashPool, queue::Class},
    metrics::AdmissionMetrics,
    rate::{Share, ShareLimiter},
    verifiers::Verifiers,
};
use async_trait::async_trait;
use rollcall_cluster::{ClusterChange, PasswordStatus};
use rollcall_contracts::{
    Account, AccountOrigin, AuthError, AuthenticationResult, AuthenticatorUnavailable, ClientCertificate,
    ClientIdRules, ConnectPermission, Credential, Explanation, LeaseGate, OverlapLogin, PasswordHashing,
    PermissionRequest, PresentedCredentials, QuotaRefusal, RateLimitedPacket, ReloadedLogin, Role, SavedLogin,
    SourceAddress,
};
use rollcall_types::ClusterTime;
use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};
use tokio::sync::Semaphore;

/// The logins from blocked addresses that may wait for the database. The connect rate does not limit them.
const BLOCKED_DATABASE_LOGINS_MAX: usize = 64;
/// Further rejections are sent at once, so that they leave the pending CONNECTs to valid logins.
const DELAYED_REJECTIONS_MAX: usize = 1024;
/// The name under which failures are counted when the request has no user name.
const NO_NAME: &str = "";

/// Checks credentials, permissions and quotas on one node.
pub struct Admission {
    pub(crate) config: AdmissionConfig,
    pub(crate) users: Arc<dyn UserSource>,
    pub(crate) passwords: Arc<StoredPasswords>,
    tokens: StoredTokens,
    pool: Arc<HashPool>,
    logins: LoginQueue,
    /// The rate limiter for messages and queries.
    messages: ShareLimiter,
    /// If set, this node may use its share of the message rate limit only while its lease is valid.
    lease: Option<Arc<dyn LeaseGate>>,
    /// One rate limiter per packet kind, in the order of [`RateLimitedPacket::ALL`].
    packets: [ShareLimiter; 4],
    pub(crate) metrics: AdmissionMetrics,
    /// The authenticators, in the order in which they are tried (`chain.rs`).
    pub(crate) chain: Vec<ChainEntry>,
    /// Counts the calls of `invalidate_cached_logins`. It is part of `authentication_version`.
    login_invalidations: AtomicU64,
    /// Limits the concurrent database logins from addresses that have reached the failure limit.
    blocked_database_logins: Semaphore,
    /// Limits the rejections that are being delayed so that their timing does not reveal whether a user exists.
    delayed_rejections: Semaphore,
    anonymous: Arc<Account>,
    /// A local caller that proves knowledge of one of these secrets acts as an admin.
    cluster_secrets: Vec<String>,
}

impl Admission {
    /// Creates the admission checks for the given users and policies. The metrics recorder must already be installed.
    #[must_use]
    pub fn new(config: AdmissionConfig, users: Arc<dyn UserSource>) -> Self {
        let passwords = Arc::new(StoredPasswords::new(&config, Arc::clone(&users)));
        let pool = Arc::new(HashPool::new());
        Admission {
            logins: LoginQueue::new(Arc::clone(&passwords), Arc::clone(&pool)),
            passwords,
            tokens: StoredTokens::default(),
            pool,
            lease: None,
            messages: ShareLimiter::new(Share::from_limit(config.messages_per_second), config.burst_percent),
            packets: RateLimitedPacket::ALL.map(|packet| {
                ShareLimiter::new(Share::from_limit(config.packets_per_second(packet)), config.burst_percent)
            }),
            metrics: AdmissionMetrics::new(),
            chain: vec![ChainEntry::users()],
            login_invalidations: AtomicU64::new(0),
            blocked_database_logins: Semaphore::new(BLOCKED_DATABASE_LOGINS_MAX),
            delayed_rejections: Semaphore::new(DELAYED_REJECTIONS_MAX),
            anonymous: Arc::new(Account::anonymous()),
            cluster_secrets: Vec::new(),
            config,
            users,
        }
    }

    /// Grants admin access to local callers that prove knowledge of a cluster secret.
    #[must_use]
    pub fn with_cluster_secrets(self, cluster_secrets: Vec<String>) -> Self {
        Admission { cluster_secrets, ..self }
    }

    /// Sets the burst of all rate limits. Each takes it over when its share is next set.
    pub fn set_burst_percent(&self, burst_percent: u32) {
        for limiter in self.packets.iter().chain([&self.messages]) {
            limiter.set_burst_percent(burst_percent);
        }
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

    /// Returns true if this process is paused or has just resumed, so that requests from the pause may arrive at once.
    fn has_backlog(&self) -> bool {
        self.lease.as_ref().is_some_and(|lease| lease.has_backlog_at(lease.now()))
    }

    /// Returns true if a message rate limit applies and this node has no valid lease. Its share of the limit may then
    /// have been given to other nodes.
    fn is_message_share_invalid(&self) -> bool {
        self.lease.as_ref().is_some_and(|lease| self.messages.is_limited() && lease.serving().is_none())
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
        self.passwords.hashes()
    }

    /// Returns the queue of users that logged in with a foreign password hash.
    #[must_use]
    pub fn hash_upgrades(&self) -> &UpgradeQueue {
        &self.passwords.upgrades
    }

    /// Waits for a batch of hash upgrades, and returns the change that stores it.
    pub async fn next_hash_upgrades(&self) -> ClusterChange {
        self.passwords.upgrades.next_batch(&self.pool).await
    }

    #[must_use]
    pub fn verifiers(&self) -> &Verifiers {
        &self.passwords.verifiers
    }

    /// Hashes a new password on the threads that logins use. Returns `None` if too many are queued.
    pub async fn run_hashing<T: Send + 'static>(&self, hash: impl FnOnce() -> T + Send + 'static) -> Option<T> {
        self.pool.run(Class::NewPassword, hash).await
    }

    /// Returns whether this is the user's password, for an administrator's request. It does not count as a login.
    /// Returns `None` if too many hashes are queued.
    pub async fn password_matches(&self, user: rollcall_cluster::User, password: String) -> Option<bool> {
        let verifiers = Arc::clone(&self.passwords.verifiers);
        if verifiers.matches(&user, password.as_bytes()) == Some(true) {
            return Some(true);
        }

        let verify = move || {
            let matches = crate::credentials::password::verify(password.as_bytes(), &user.password_hash);
            if matches {
                // Queue the creation of a verifier, so that the next check of this password needs no slow hash.
                verifiers.offer(&user, password.as_bytes());
            }
            matches
        };

        self.run_hashing(verify).await
    }

    /// Lets an authenticator verify passwords on the threads that stored users use.
    #[must_use]
    pub fn password_hashing(&self) -> Arc<dyn PasswordHashing> {
        Arc::new(ExternalHashes::new(Arc::clone(&self.passwords), Arc::clone(&self.pool)))
    }

    /// Returns the number of entries in the credential cache.
    #[must_use]
    pub fn cached_credentials(&self) -> usize {
        self.passwords.cache.len()
    }

    /// Fails if authentication as the user `name` is blocked for this address, after too many failed attempts.
    pub(crate) fn check_failure_limit(&self, source: SourceAddress, name: &str) -> Result<(), AuthError> {
        self.reject_if_waiting(self.passwords.failures.retry_after_s(source, name))
    }

    pub(crate) fn reject_if_waiting(&self, retry_after_s: Option<u32>) -> Result<(), AuthError> {
        retry_after_s.map_or(Ok(()), |retry_after_s| Err(self.too_many_failures(retry_after_s)))
    }

    fn too_many_failures(&self, retry_after_s: u32) -> AuthError {
        self.metrics.limited_auth_failures.increment(1);
        AuthError::TooManyFailures { retry_after_s }
    }

    /// Counts a failed authentication toward the failure limit, and returns the error for the caller.
    pub(crate) fn record_rejection(&self, source: SourceAddress, name: &str) -> AuthError {
        self.metrics.auth_rejected.increment(1);
        self.passwords.failures.record_failure(source, name);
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
        self.passwords.failures.record_success(source, name);
    }

    fn authenticate_token(&self, authorization: &[u8]) -> Option<Arc<Account>> {
        self.tokens.authenticate(&*self.users, authorization).inspect(|_| self.metrics.auth_ok.increment(1))
    }

    /// Returns the anonymous user if anonymous access is allowed. A rejection does not count toward the failure limit.
    pub(crate) fn authenticate_anonymous(&self) -> Result<Arc<Account>, AuthError> {
        if self.config.anonymous || self.config.conformance {
            Ok(Arc::clone(&self.anonymous))
        } else {
            Err(AuthError::Rejected)
        }
    }
}

#[async_trait]
impl rollcall_contracts::Admission for Admission {
    fn cached_basic(&self, authorization: &[u8]) -> Option<Arc<Account>> {
        self.passwords.cached_current(&self.passwords.cache.header_key(authorization))
    }

    async fn authenticate_basic(
        &self,
        authorization: Option<&[u8]>,
        source: SourceAddress,
    ) -> Result<Arc<Account>, AuthError> {
        // A request without credentials is anonymous. `restrict_anonymous` limits anonymous access to MQTT.
        let Some(header) = authorization else {
            return if self.config.restrict_anonymous {
                Err(AuthError::Rejected)
            } else {
                self.authenticate_anonymous()
            };
        };

        let credentials = Credentials::parse(header);

        // The conformance mode accepts any header, even a malformed one.
        if self.config.conformance {
            let username = credentials.as_ref().map(Credentials::username).unwrap_or_default();
            return Ok(Arc::new(Account::new(username, Role::Client)));
        }

        // A malformed header counts as a failed authentication.
        let Some(credentials) = credentials else {
            self.check_failure_limit(source, NO_NAME)?;
            return Err(self.record_rejection(source, NO_NAME));
        };

        let username = credentials.username();
        let caller = Caller { source, name: username, client_id: None };
        let attempt = Attempt { caller, password: credentials.password(), certificate: None };
        let allowance = self.admit_attempt(attempt)?;

        let login = Login { key: self.passwords.cache.header_key(header), username, attempt, allowance };
        match self.verify(login, Class::Http).await? {
            AuthenticationResult::Accepted(account) => Ok(account),
            AuthenticationResult::Expired => Err(self.record_expiry()),
            AuthenticationResult::Busy => Err(AuthError::Busy),
            AuthenticationResult::Refused | AuthenticationResult::NotApplicable => {
                Err(self.record_wrong_guess(attempt, Scope::AnyClient))
            }
        }
    }

    async fn authenticate_mqtt(&self, presented: &PresentedCredentials<'_>) -> Result<Arc<Account>, AuthError> {
        if !self.config.conformance {
            // Try the configured authenticators in order, until one of them accepts or rejects the client.
            return self.run_chain(presented).await;
        }

        // The conformance mode accepts any credentials.
        if presented.username.is_none() && presented.password.is_none() {
            return self.authenticate_anonymous();
        }
        Ok(Arc::new(Account::new(presented.username.unwrap_or_default(), Role::Client)))
    }

    fn can_reload_logins(&self) -> bool {
        self.chain.iter().any(ChainEntry::can_reload)
    }

    fn invalidate_cached_logins(&self) {
        self.login_invalidations.fetch_add(1, Ordering::SeqCst);
    }

    fn authentication_version(&self) -> u64 {
        self.users.version().wrapping_add(self.login_invalidations.load(Ordering::SeqCst))
    }

    async fn reload_login(&self, login: &SavedLogin) -> Result<ReloadedLogin, AuthenticatorUnavailable> {
        self.authenticator(login.authenticator).ok_or(AuthenticatorUnavailable)?.reload(login).await
    }

    fn authenticate_bearer(&self, authorization: &[u8], source: SourceAddress) -> Result<Arc<Account>, AuthError> {
        // A token is too long to be guessed, so a valid one is accepted even from a blocked address.
        if let Some(account) = self.authenticate_token(authorization) {
            return Ok(account);
        }

        self.check_failure_limit(source, NO_NAME)?;

        // A caller on this machine may instead prove that it knows a cluster secret, and then acts as an admin.
        let is_proven_by_header = |secret: &String| secret_proof::is_valid_proof(authorization, secret);
        if source.to_canonical().is_loopback() && self.cluster_secrets.iter().any(is_proven_by_header) {
            return Ok(Arc::new(Account::secret_holder()));
        }

        // Until this node has caught up with the stored tokens, an unknown token may still be valid.
        if !self.users.is_available() {
            self.metrics.auth_unavailable.increment(1);
            return Err(AuthError::Unavailable);
        }

        Err(self.record_rejection(source, NO_NAME))
    }

    fn may_connect(&self, account: &Account, client_id: Option<&str>, source: SourceAddress) -> ConnectPermission {
        self.authorize_with(account, &PermissionRequest::connect(client_id, source), |allowed, decided_by, _rule| {
            if allowed {
                ConnectPermission::Allowed
            } else if decided_by == BLOCK_RULE {
                ConnectPermission::Blocked
            } else {
                ConnectPermission::Denied
            }
        })
    }

    fn is_action_allowed(&self, account: &Account, request: &PermissionRequest<'_>) -> bool {
        self.authorize_with(account, request, |allowed, _, _| allowed)
    }

    fn has_own_topics(&self, account: &Account, source: SourceAddress) -> bool {
        let request = access_request(account, &PermissionRequest::connect(None, source));
        !self.config.conformance && self.users.policies().has_own_topics(&request)
    }

    fn ignores_publish_topics(&self) -> bool {
        self.users.policies().ignores_publish_topics()
    }

    fn with_policies(&self, policies: &[rollcall_cluster::Policy]) -> rollcall_contracts::PermissionCheck<'_> {
        self.permission_check(policies)
    }

    fn explain(&self, account: &Account, request: &PermissionRequest<'_>) -> Explanation {
        let to_explanation = |allowed, decided_by, rule: Option<&str>| Explanation {
            allowed,
            decided_by,
            rule: rule.map(str::to_owned),
        };
        self.authorize_with(account, request, to_explanation)
    }

    /// Returns true if an account that logged in earlier is still valid. This checks more than existence: the result is
    /// false if the user was deleted, and also if its certificate was revoked or deactivated.
    fn account_exists(&self, account: &Account) -> bool {
        // While this node has not caught up with the stored users, it assumes that the account is valid.
        if self.config.conformance || !self.users.is_available() {
            return true;
        }

        // The account logged in with a certificate that is registered in the cluster.
        if let Some(fingerprint) = account.registered_certificate.as_ref()
            && !self.users.is_certificate_valid(fingerprint)
        {
            return false;
        }

        // The connection presented a certificate, possibly in addition to a password.
        if let Some(certificate) = account.revocable_certificate.as_deref()
            && self.is_certificate_blocked(certificate)
        {
            return false;
        }

        if account.origin == AccountOrigin::StoredUser && self.users.user(&account.username).is_none() {
            return false;
        }

        // The user may have been deleted since the login, and then created again under the same name.
        !self.is_deleted(account)
    }

    fn has_user(&self, username: &str) -> bool {
        self.users.user(username).is_some()
    }

    fn is_credential_replaced(&self, account: &Account) -> bool {
        match account.credential {
            Some(Credential::Password(_)) => self.password_status(account) == Some(PasswordStatus::Replaced),
            Some(Credential::SigningKey(tag)) => self.chain.iter().any(|entry| entry.is_key_withdrawn(tag)),
            // Only its partition knows the keys of a device, so the broker checks them.
            Some(Credential::DeviceKey(_)) | None => false,
        }
    }

    fn is_demoted(&self, account: &Account) -> bool {
        let is_lower = |user: rollcall_cluster::User| contract_role(user.role) < account.role;

        account.origin == AccountOrigin::StoredUser && self.users.user(&account.username).is_some_and(is_lower)
    }

    fn has_previous_password(&self, account: &Account) -> bool {
        self.password_status(account) == Some(PasswordStatus::Previous)
    }

    fn overlap_logins(&self, username: &str) -> Vec<OverlapLogin> {
        let previous = self.passwords.valid_passwords(username).and_then(|passwords| passwords.with_previous());

        previous.map(|(_, id)| self.passwords.overlap_logins.of(username, id.number)).unwrap_or_default()
    }

    fn is_certificate_blocked(&self, certificate: &ClientCertificate) -> bool {
        !self.config.conformance && self.users.is_certificate_blocked(certificate)
    }

    fn last_deletion(&self, username: &str) -> Option<ClusterTime> {
        self.users.last_deletion(username)
    }

    fn access_version(&self) -> u64 {
        self.users.version()
    }

    /// Counts `n` messages or queries against this node's share of the rate limit. Fails if they exceed the share, or
    /// if a limit applies and the node has no valid lease, because its share may then belong to other nodes.
    fn charge(&self, n: u32) -> Result<(), QuotaRefusal> {
        if self.is_message_share_invalid() {
            self.metrics.limited_messages.increment(1);
            return Err(QuotaRefusal::NoGrant);
        }

        self.messages.charge(n).inspect_err(|_| self.metrics.limited_messages.increment(1))
    }

    fn charge_low_priority(&self) -> Result<(), QuotaRefusal> {
        if self.is_message_share_invalid() {
            return Err(QuotaRefusal::NoGrant);
        }
        self.messages.charge_low_priority()
    }

    fn max_single_charge(&self) -> u32 {
        self.messages.max_charge()
    }

    /// Charges `n` operations that cannot be rejected any more, even if that overdraws this node's share of the limit.
    fn charge_with_debt(&self, n: u32) {
        // After a pause of this process, the messages from the pause arrive at once. They use no quota: none was used
        // during the pause, and an overdrawn share would cause later messages to be rejected. They are only counted as
        // demand, which is the figure by which the leader divides the limit among the nodes.
        if self.messages.is_limited() && self.has_backlog() {
            self.messages.record_demand(n);
            return;
        }

        self.messages.force_charge(n);
    }

    /// Returns how many operations the caller may run now and charge afterwards with `charge_with_debt`.
    fn credit(&self) -> u32 {
        // Without a rate limit, the credit is unlimited.
        let Some(credit) = self.messages.credit() else { return u32::MAX };

        // Without a lease, this node's share of the limit may have been given to other nodes.
        let is_usable = credit > 0 && self.lease.as_ref().is_none_or(|lease| lease.serving().is_some());
        if is_usable { credit } else { 0 }
    }

    fn is_blocked(&self, source: SourceAddress, name: &str) -> bool {
        let has_failed_too_often = self.passwords.failures.retry_after_s(source, name).is_some();

        !self.config.conformance && (has_failed_too_often || self.is_guessed(source, name))
    }

    fn is_guessed(&self, source: SourceAddress, name: &str) -> bool {
        self.passwords.failures.guess_retry_after_s(source, name).is_some()
    }

    fn is_exchange_blocked(&self, source: SourceAddress, name: &str, client_id: &str) -> bool {
        let caller = Caller { source, name, client_id: Some(client_id) };

        !self.config.conformance && self.passwords.guesses.exchange_retry_after_s(caller).is_some()
    }

    fn record_failure(&self, source: SourceAddress) {
        self.record_rejection(source, NO_NAME);
    }

    /// Counts one packet against the rate limit of its kind. Fails if the packet exceeds that limit.
    fn admit(&self, packet: RateLimitedPacket) -> Result<(), QuotaRefusal> {
        let index = packet as usize;
        let Err(refusal) = self.packets[index].charge(1) else { return Ok(()) };

        // After this node was paused, the SUBSCRIBE and UNSUBSCRIBE packets that have waited arrive at once, so they
        // may exceed the rate. This does not apply to CONNECT.
        let may_exceed_after_pause = matches!(packet, RateLimitedPacket::Subscribes | RateLimitedPacket::Unsubscribes);
        if may_exceed_after_pause && self.has_backlog() {
            return Ok(());
        }

        self.metrics.limited_packets[index].increment(1);
        Err(refusal)
    }

    fn client_id_rules(&self) -> ClientIdRules {
        ClientIdRules {
            bind_account: self.config.bind_account && !self.config.conformance,
            identities_reserve: self.config.identities_reserve_client_ids,
        }
    }
}
