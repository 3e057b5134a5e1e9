//! Accounts, permissions, and the access rules that the management API changes.

use crate::fakes::{AT_ONCE_MAX, Call, Fake, GOOD};
use async_trait::async_trait;
use rollcall_cluster::{
    Actor, BootstrapMember, ClusterBootstrap, ClusterChange, ClusterCommand, ClusterOutcome, ClusterState, DirectoryId,
    ManagedRequest, NodeAddresses, ScramKeys, User,
};
use rollcall_contracts::{
    AccessChangeRequest, AccessControl, Account, AccountOrigin, Admission, AuthError, AuthenticationResult,
    Authenticator, AuthenticatorHealth, AuthenticatorUnavailable, ChangeUnavailable, ClientIdRules, ConnectPermission,
    Explanation, HashedPassword, IssuedToken, PermissionRequest, PresentedCredentials, QuotaRefusal, RateLimitedPacket,
    SourceAddress,
};
use rollcall_types::{ClusterTime, LogIndex, NodeId, NodeName, PartitionId};
use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

#[async_trait]
impl Admission for Fake {
    fn cached_basic(&self, authorization: &[u8]) -> Option<Arc<Account>> {
        self.0.note(Call::CachedBasic);
        (*self.0.known.lock().unwrap() && GOOD.contains(std::str::from_utf8(authorization).ok()?)).then(|| self.user0())
    }

    async fn authenticate_basic(
        &self,
        authorization: Option<&[u8]>,
        source: SourceAddress,
    ) -> Result<Arc<Account>, AuthError> {
        self.0.note(Call::Authenticate);
        drop(self.0.held_logins.read().await);
        assert!(source.is_loopback());

        // Needs the runtime that was handed over: the gateway's own threads do not run this one.
        tokio::task::spawn_blocking(|| ()).await.unwrap();

        if let Some(error) = *self.0.auth_error.lock().unwrap() {
            return Err(error);
        }

        let right = authorization.is_some_and(|value| GOOD.as_bytes()[15..].strip_suffix(b"\r\n") == Some(value));
        *self.0.known.lock().unwrap() |= right;
        right.then(|| self.user0()).ok_or(AuthError::Rejected)
    }

    /// Whoever shows a certificate is whom it names.
    async fn authenticate_mqtt(&self, presented: &PresentedCredentials<'_>) -> Result<Arc<Account>, AuthError> {
        self.0.note(Call::Device(presented.client_id.to_owned()));
        tokio::task::spawn_blocking(|| ()).await.unwrap();
        assert_eq!((presented.username, presented.password), (None, None));

        if let Some(error) = *self.0.auth_error.lock().unwrap() {
            return Err(error);
        }

        let certificate = presented.certificate.ok_or(AuthError::Rejected)?;
        let name = certificate.fields.common_name.as_deref().unwrap();
        let expires_at_ms = Some(certificate.not_after_s * 1000);
        let account = Account::new(name, *self.0.role.lock().unwrap());
        Ok(Arc::new(Account { expires_at_ms, certificate: Some(Arc::clone(&certificate.fields)), ..account }))
    }

    fn may_connect(&self, account: &Account, client_id: Option<&str>, source: SourceAddress) -> ConnectPermission {
        assert!(["user0", "device-1", "token:t"].contains(&&*account.username));
        assert!(source.is_loopback());
        self.0.note(Call::MayConnect(client_id.map(str::to_owned)));
        match client_id {
            Some(_) if client_id == *self.0.forbidden_id.lock().unwrap() => ConnectPermission::Denied,
            _ => *self.0.permission.lock().unwrap(),
        }
    }

    fn authenticate_bearer(&self, authorization: &[u8], source: SourceAddress) -> Result<Arc<Account>, AuthError> {
        assert!(source.is_loopback());
        let bearer = self.0.bearer.lock().unwrap();
        let right = bearer.as_ref().filter(|(token, _)| authorization == format!("Bearer {token}").as_bytes());
        let (_, role) = right.ok_or(AuthError::Rejected)?;
        let restriction = self.0.restriction.lock().unwrap().clone();
        Ok(Arc::new(Account { origin: AccountOrigin::ApiToken, restriction, ..Account::new("token:t", *role) }))
    }

    fn is_action_allowed(&self, _: &Account, asked: &PermissionRequest<'_>) -> bool {
        assert_eq!(asked.action, rollcall_cluster::Action::Sub);
        assert!(asked.client_id.is_some_and(|id| !id.is_empty()), "a policy may ask for it");

        match asked.resource {
            "$events/#" | "$rollcall-alerts/#" => *self.0.reads_events.lock().unwrap(),
            _ => *self.0.reads_payloads.lock().unwrap(),
        }
    }

    fn explain(&self, account: &Account, asked: &PermissionRequest<'_>) -> Explanation {
        let rule = Some(format!("{} as {:?} {}", account.username, asked.client_id, asked.resource));
        let decided_by = if *self.0.blocked.lock().unwrap() { "block_rule" } else { "policy" };
        Explanation { allowed: asked.retain, decided_by, rule }
    }

    fn account_exists(&self, _: &Account) -> bool {
        true
    }

    fn access_version(&self) -> u64 {
        self.0.access_version.load(Ordering::SeqCst)
    }

    fn charge(&self, n: u32) -> Result<(), QuotaRefusal> {
        self.0.note(Call::Charge(n));
        self.0.refusal.lock().unwrap().map_or(Ok(()), Err)
    }

    fn max_single_charge(&self) -> u32 {
        AT_ONCE_MAX
    }

    fn charge_with_debt(&self, n: u32) {
        let _taken = self.charge(n);
    }

    fn admit(&self, _: RateLimitedPacket) -> Result<(), QuotaRefusal> {
        Ok(())
    }

    fn client_id_rules(&self) -> ClientIdRules {
        ClientIdRules { bind_account: true, identities_reserve: false }
    }
}

/// An authenticator whose keys cannot be fetched any more.
pub(crate) struct Unreached;

#[async_trait]
impl Authenticator for Unreached {
    fn name(&self) -> &'static str {
        "jwks"
    }

    async fn authenticate(
        &self,
        _: &PresentedCredentials<'_>,
    ) -> Result<AuthenticationResult, AuthenticatorUnavailable> {
        Err(AuthenticatorUnavailable)
    }

    fn health(&self) -> AuthenticatorHealth {
        let last_error = Some(("the server answered 500".to_owned(), Duration::from_secs(3)));
        AuthenticatorHealth { waiting_for_keys: false, keys_age: Some(Duration::from_millis(70_900)), last_error }
    }
}

#[async_trait]
impl AccessControl for Fake {
    fn inspect_state(&self, look: &mut dyn FnMut(&ClusterState)) -> bool {
        let state = self.0.cluster.lock().unwrap();
        let is_formed = state.settings().is_some();
        if is_formed {
            look(&state);
        }
        is_formed
    }

    async fn catch_up(&self) -> Result<(), ChangeUnavailable> {
        Ok(())
    }

    fn now(&self) -> ClusterTime {
        self.0.cluster.lock().unwrap().time()
    }

    /// The rules themselves decide.
    async fn change(&self, asked: AccessChangeRequest) -> Result<ClusterOutcome, ChangeUnavailable> {
        tokio::task::spawn_blocking(|| ()).await.unwrap();
        if *self.0.cut_off.lock().unwrap() {
            return Err(ChangeUnavailable);
        }

        let mut state = self.0.cluster.lock().unwrap();
        let by = Actor { name: asked.requested_by, source: asked.source, node: "n1".into() };
        let request = state.applied().0;
        let managed = ManagedRequest { by, request, only_if: asked.only_if, change: asked.change };
        let command = ClusterCommand { at: state.time(), change: ClusterChange::Manage(Box::new(managed)) };
        Ok(state.apply(LogIndex(request + 1), command))
    }

    async fn hash_password(&self, password: String) -> Result<HashedPassword, ChangeUnavailable> {
        tokio::task::spawn_blocking(|| ()).await.unwrap();
        let keys = ScramKeys { salt: vec![1], iterations: 1, stored_key: [2; 32], server_key: [3; 32] };
        let scram_keys = password.starts_with("keyed").then_some(keys);
        Ok(HashedPassword { hash: format!("$hash of {}", password.len()), scram_keys })
    }

    async fn has_password(&self, user: User, password: String) -> Result<bool, ChangeUnavailable> {
        Ok(self.hash_password(password).await?.hash == user.password_hash)
    }

    fn issue_token(&self) -> IssuedToken {
        IssuedToken { id: "t1".into(), plaintext: "rct_t1_secret".into(), secret_hash: [7; 32] }
    }
}

/// A cluster with `user0` and an administrator.
pub(crate) fn cluster() -> ClusterState {
    let user = |username: &str, role| User { username: username.into(), password_hash: "$hash".into(), role };
    let founding = ClusterBootstrap {
        cluster_id: "0123456789abcdef0123456789abcdef".into(),
        name: "main".into(),
        partitions: 1,
        replicas: 1,
        lease_ms: 4000,
        members: vec![BootstrapMember {
            id: NodeId(1),
            name: NodeName("n1".into()),
            directory: DirectoryId([1; 16]),
            addresses: NodeAddresses::default(),
        }],
        placement: BTreeMap::from([(PartitionId(0), vec![NodeId(1)])]),
        users: vec![user("root", rollcall_cluster::Role::Admin), user("user0", rollcall_cluster::Role::Client)],
        policies: Vec::new(),
        offline_record_keep_s: 60,
    };

    let mut state = ClusterState::default();
    let change = ClusterChange::Form(Box::new(founding));
    assert_eq!(state.apply(LogIndex(1), ClusterCommand { at: ClusterTime(1_000_000), change }), ClusterOutcome::Formed);

    state
}
