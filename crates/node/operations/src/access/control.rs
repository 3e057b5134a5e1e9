//! Lets the management API read and change users, policies, block rules, tokens and resources in the cluster group.

use crate::{
    access::{accounts::ReplicatedAccounts, sso::withdrawn_sessions},
    resources::ResourceCompiler,
};
use async_trait::async_trait;
use futures_util::future::join_all;
use rand::RngExt as _;
use rollcall_admission::{Admission, HashError, derive_scram_keys, derive_scram_keys_like, hash_password, issue_token};
use rollcall_broker::Broker;
use rollcall_cluster::{
    Actor, BlockRule, ClusterChange, ClusterOutcome, ClusterRefusal, ClusterState, Condition, ManagedChange,
    ManagedRequest, Policy, ScramKeys, User, foreign_hash,
};
use rollcall_contracts::{
    AccessChangeRequest, AccessControl, ChangeUnavailable, HashedPassword, IssuedToken, ListenerTrust,
};
use rollcall_raft::Replication;
use rollcall_tls::Certificates;
use rollcall_types::ClusterTime;
use std::{sync::Arc, time::Duration};
use tokio::time::{sleep, timeout};

/// Timeout for the cluster group to commit a change.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long to wait for the local replica to apply a committed change. The change succeeds even if this expires.
const LOCAL_APPLY_TIMEOUT: Duration = Duration::from_secs(2);
/// How long to wait until this node has rechecked its connections. The change succeeds even if this expires.
const ENFORCEMENT_TIMEOUT: Duration = Duration::from_secs(1);
const CATCH_UP_RETRY_DELAY: Duration = Duration::from_millis(50);
/// A certificate changes only a few times in its life.
const CERTIFICATE_CONFLICTS_MAX: usize = 8;
const CONCURRENT_DELETIONS_MAX: usize = 64;

/// Implements [`AccessControl`] on the local replica of the cluster group.
pub struct ReplicatedAccess {
    node_name: String,
    /// Whether SCRAM-SHA-256 keys are derived from new passwords.
    with_scram: bool,
    replication: Arc<Replication>,
    resources: Arc<ResourceCompiler>,
    admission: Arc<Admission>,
    accounts: Arc<ReplicatedAccounts>,
    broker: Arc<Broker>,
    certificates: Option<Arc<Certificates>>,
    has_proxy_logins: bool,
}

impl ReplicatedAccess {
    pub fn new(
        replication: Arc<Replication>,
        resources: Arc<ResourceCompiler>,
        admission: Arc<Admission>,
        accounts: Arc<ReplicatedAccounts>,
        broker: Arc<Broker>,
        node_name: String,
        with_scram: bool,
    ) -> Self {
        ReplicatedAccess {
            node_name,
            with_scram,
            replication,
            resources,
            admission,
            accounts,
            broker,
            certificates: None,
            has_proxy_logins: false,
        }
    }

    #[must_use]
    pub fn with_listeners(self, certificates: Option<Arc<Certificates>>, has_proxy_logins: bool) -> Self {
        ReplicatedAccess { certificates, has_proxy_logins, ..self }
    }

    /// Makes a committed change apply to the next message on this node.
    async fn enforce(&self, recheck: Recheck) {
        self.accounts.refresh();
        match recheck {
            Recheck::Nothing => {}
            Recheck::Blocked(rule) => self.broker.access.recheck_blocked(&rule).await,
            Recheck::All => self.accounts.until_enforced().await,
        }
    }

    /// The deletion applies only to the version that was checked, so it is repeated after a concurrent change.
    async fn delete_certificate(&self, asked: AccessChangeRequest) -> Result<ClusterOutcome, ChangeUnavailable> {
        for _ in 0..CERTIFICATE_CONFLICTS_MAX {
            self.catch_up().await?;

            let replica = self.replication.groups().cluster().replica();
            let condition = replica.read().state.precondition_for(asked.only_if.clone(), &asked.change);
            let only_if = match condition {
                Ok(only_if) => only_if,
                Err(refusal) => return Ok(ClusterOutcome::Refused(refusal)),
            };

            let is_implicit = only_if != asked.only_if;
            let attempt = AccessChangeRequest { only_if, ..asked.clone() };
            match commit_managed_change(&self.replication, &self.node_name, attempt, COMMIT_TIMEOUT).await? {
                ClusterOutcome::Refused(ClusterRefusal::ConditionFailed) if is_implicit => {}
                outcome => return Ok(outcome),
            }
        }

        Err(ChangeUnavailable)
    }

    /// Every node already rejects these sessions. Deleting them keeps a restored rule from reviving them.
    async fn delete_withdrawn_sessions(&self, requested_by: &str, source: &str) {
        let ids = withdrawn_sessions(&self.replication.groups().cluster().replica().read().state);
        for batch in ids.chunks(CONCURRENT_DELETIONS_MAX) {
            let mut deletions = Vec::new();
            for id in batch {
                let request = AccessChangeRequest {
                    requested_by: requested_by.to_owned(),
                    source: source.to_owned(),
                    only_if: Condition::Always,
                    change: ManagedChange::DeleteToken { id: id.clone() },
                };
                deletions.push(commit_managed_change(&self.replication, &self.node_name, request, COMMIT_TIMEOUT));
            }

            join_all(deletions).await;
        }
    }
}

/// Commits an audited management change and waits until the local replica has applied it.
pub(crate) async fn commit_managed_change(
    replication: &Arc<Replication>,
    node: &str,
    asked: AccessChangeRequest,
    within: Duration,
) -> Result<ClusterOutcome, ChangeUnavailable> {
    let request = rand::rng().random();
    let by = Actor { name: asked.requested_by, source: asked.source, node: node.to_owned() };
    let managed = ManagedRequest { by, request, only_if: asked.only_if, change: asked.change };
    let change = ClusterChange::Manage(Box::new(managed));
    let outcome = replication.cluster().propose_change(&change, within).await.map_err(|_| ChangeUnavailable)?;
    if outcome == ClusterOutcome::Done {
        let replica = replication.groups().cluster().replica();
        let mut watch = replica.watch();
        let is_known = || replica.read().state.access().audit().iter().rev().any(|record| record.request == request);
        let known = async { while !is_known() && watch.changed().await.is_ok() {} };
        let _known = timeout(LOCAL_APPLY_TIMEOUT, known).await;
    }

    Ok(outcome)
}

/// Appends the placeholder policy that marks the end of the policy list, if it is missing. Call this before deleting a
/// policy: older clusters have no placeholder, so deleting their last policy would allow everything.
async fn ensure_policy_end_marker(replication: &Arc<Replication>) -> Result<(), ChangeUnavailable> {
    let has_end = {
        let applied = replication.groups().cluster().replica().read();
        applied.state.stored_policies().len() > applied.state.policies().len()
    };

    if !has_end {
        let change = ClusterChange::PutPolicy(Box::new(Policy::end_of_list()));
        replication.cluster().propose_change(&change, COMMIT_TIMEOUT).await.map_err(|_| ChangeUnavailable)?;
    }

    Ok(())
}

/// The connections that are rechecked before a change of the rules is confirmed.
enum Recheck {
    Nothing,
    Blocked(Box<BlockRule>),
    All,
}

/// Returns `None` for a change of users, because a fleet is provisioned with thousands of them in a row.
fn recheck_for(change: &ManagedChange) -> Option<Recheck> {
    match change {
        ManagedChange::DeleteBlockRule { .. } => Some(Recheck::Nothing),
        ManagedChange::PutBlockRule(rule) => Some(Recheck::Blocked(rule.clone())),
        ManagedChange::PutPolicy(_)
        | ManagedChange::DeletePolicy { .. }
        | ManagedChange::MovePolicy { .. }
        | ManagedChange::ImportPolicies(_)
        | ManagedChange::SetPolicies(_)
        | ManagedChange::PutRevocationList(_)
        | ManagedChange::EndPasswordOverlap { .. }
        | ManagedChange::ReplacePolicies(_) => Some(Recheck::All),
        _ => None,
    }
}

/// Returns the users for which the change stores a password that this node has hashed.
fn users_with_new_password(change: &ManagedChange) -> Vec<String> {
    match change {
        ManagedChange::PutUser(user) => vec![user.username.clone()],
        ManagedChange::SetUserPassword { username, .. } => vec![username.clone()],
        ManagedChange::RotatePassword(rotation) => vec![rotation.username.clone()],
        ManagedChange::ImportUsers(import) => {
            let native = import.users.iter().filter(|user| foreign_hash(&user.password_hash.0).is_none());
            native.map(|user| user.username.clone()).collect()
        }
        ManagedChange::ChangeUsers(batch) => batch.puts().map(|user| user.username.clone()).collect(),
        _ => Vec::new(),
    }
}

/// Hashes a password for storage. This takes tens of milliseconds, so do not call it on an async thread.
pub(crate) fn hash_for_storage(password: &str, with_scram: bool) -> Result<HashedPassword, HashError> {
    let hash = hash_password(password.as_bytes())?;
    Ok(HashedPassword { hash, scram_keys: with_scram.then(|| derive_scram_keys(password)) })
}

#[async_trait]
impl AccessControl for ReplicatedAccess {
    fn inspect_state(&self, look: &mut dyn FnMut(&ClusterState)) -> bool {
        let applied = self.replication.groups().cluster().replica().read();
        let is_formed = applied.state.settings().is_some();
        if is_formed {
            look(&applied.state);
        }
        is_formed
    }

    async fn catch_up(&self) -> Result<(), ChangeUnavailable> {
        // One attempt has the deadline of a status query, but a change must outlast an election.
        let caught_up = async {
            while self.replication.state_reads().catch_up_with_cluster().await.is_err() {
                sleep(CATCH_UP_RETRY_DELAY).await;
            }
        };
        timeout(COMMIT_TIMEOUT, caught_up).await.map_err(|_| ChangeUnavailable)
    }

    fn now(&self) -> ClusterTime {
        self.replication.groups().cluster().replica().now()
    }

    async fn change(&self, asked: AccessChangeRequest) -> Result<ClusterOutcome, ChangeUnavailable> {
        let replication = &self.replication;
        if let ManagedChange::DeleteCertificate { .. } = asked.change {
            return self.delete_certificate(asked).await;
        }

        if let ManagedChange::DeletePolicy { .. } = asked.change {
            ensure_policy_end_marker(replication).await?;
        }

        let changes_resources = asked.change.changes_resources();
        let requested_by = asked.requested_by.clone();
        let source = asked.source.clone();
        let recheck = recheck_for(&asked.change);
        let usernames = users_with_new_password(&asked.change);
        let outcome = commit_managed_change(replication, &self.node_name, asked, COMMIT_TIMEOUT).await?;

        for username in usernames {
            self.admission.verifiers().password_stored(&username);
        }

        if let Some(recheck) = recheck
            && outcome == ClusterOutcome::Done
        {
            let _enforced = timeout(ENFORCEMENT_TIMEOUT, self.enforce(recheck)).await;
        }

        // Also after `Unchanged`: another node may have made the same change, and this replica may not have it yet.
        if changes_resources && !matches!(outcome, ClusterOutcome::Refused(_)) {
            self.resources.catch_up().await?;
            let _deleted = timeout(COMMIT_TIMEOUT, self.delete_withdrawn_sessions(&requested_by, &source)).await;
        }

        Ok(outcome)
    }

    async fn hash_password(&self, password: String) -> Result<HashedPassword, ChangeUnavailable> {
        let with_scram = self.with_scram;
        let copy = password.clone();
        let hashed = self.admission.run_hashing(move || hash_for_storage(&copy, with_scram)).await;
        let hashed = hashed.and_then(Result::ok).ok_or(ChangeUnavailable)?;
        self.admission.verifiers().password_hashed(password.as_bytes(), &hashed.hash);
        Ok(hashed)
    }

    async fn scram_keys_like(&self, password: String, like: ScramKeys) -> Result<Option<ScramKeys>, ChangeUnavailable> {
        if !self.with_scram {
            return Ok(None);
        }

        let keys = self.admission.run_hashing(move || derive_scram_keys_like(&password, &like)).await;
        keys.map(Some).ok_or(ChangeUnavailable)
    }

    async fn has_password(&self, user: User, password: String) -> Result<bool, ChangeUnavailable> {
        self.admission.password_matches(user, password).await.ok_or(ChangeUnavailable)
    }

    fn listener_trust(&self) -> ListenerTrust {
        let authorities = self.certificates.as_deref().map(Certificates::client_authorities).unwrap_or_default();
        ListenerTrust { authorities, has_proxy_logins: self.has_proxy_logins }
    }

    fn issue_token(&self) -> IssuedToken {
        issue_token()
    }
}
