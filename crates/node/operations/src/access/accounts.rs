//! Serves users and policies from this node's replica of the cluster state. Policies are compiled once per change.

use crate::access::{blocked_certificates::BlockedCertificates, devices};
use arc_swap::ArcSwap;
use parking_lot::Mutex;
use rollcall_admission::UserSource;
use rollcall_authenticators::FetchedKeys;
use rollcall_broker::Broker;
use rollcall_cluster::{
    ApiToken, CompiledBlockRules, CompiledPolicies, Effect, MOSQUITTO_VARIABLE_HINT, PasswordVerifier, ResourceKey,
    Role, ScramKeys, User, UserPasswords, VerifierKeyId,
};
use rollcall_contracts::{ClientCertificate, certificate_id};
use rollcall_raft::Replication;
use rollcall_resources::{AccessKeyKind, ResourceKind as _, sso::SsoProviderKind};
use rollcall_tls::Certificates;
use rollcall_types::ClusterTime;
use std::{
    collections::BTreeSet,
    future::pending,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::{
    sync::{Notify, watch},
    time::sleep,
};
use tokio_util::sync::CancellationToken;

/// Cluster time advances during a suspend, while a timer may not.
const DEADLINE_SLEEP_MAX: Duration = Duration::from_secs(30);

/// Implements [`UserSource`] on the local replica of the cluster group. It is unavailable until the cluster is
/// bootstrapped.
pub struct ReplicatedAccounts {
    replication: Arc<Replication>,
    default_effect: Effect,
    compiled_policies: ArcSwap<CompiledPolicies>,
    /// The users whose role was not `client` at the last compilation.
    staff: ArcSwap<BTreeSet<String>>,
    block_rules: ArcSwap<CompiledBlockRules>,
    blocked: BlockedCertificates,
    /// The revision of the access settings from which the policies were last compiled, or 0 before the first
    /// compilation.
    revision: AtomicU64,
    /// The revision against which this node's connections and sessions were last checked.
    enforced: watch::Sender<Option<u64>>,
    /// Identifies the policies for which a warning about the Mosquitto variables `%u` and `%c` was logged. The set
    /// stays bounded, because the API rejects new policies that use them.
    warned_policies: Mutex<BTreeSet<u64>>,
}

impl ReplicatedAccounts {
    pub fn new(replication: Arc<Replication>, allow_by_default: bool, certificates: Option<Arc<Certificates>>) -> Self {
        let default_effect = if allow_by_default { Effect::Allow } else { Effect::Deny };
        let accounts = ReplicatedAccounts {
            replication,
            default_effect,
            compiled_policies: ArcSwap::from_pointee(CompiledPolicies::new(&[], default_effect)),
            staff: ArcSwap::default(),
            block_rules: ArcSwap::default(),
            blocked: BlockedCertificates::new(certificates),
            revision: AtomicU64::new(0),
            enforced: watch::Sender::default(),
            warned_policies: Mutex::default(),
        };

        accounts.refresh();
        accounts
    }

    /// Recompiles the policies and the rules that block clients if the access settings have a new revision. Call it
    /// after each change of the cluster state.
    pub(super) fn refresh(&self) {
        // The lock is held to the end, so concurrent callers compile the same revision.
        let applied = self.replication.groups().cluster().replica().read();

        // The revision of a bootstrapped cluster is never 0.
        let revision = if applied.state.settings().is_some() { applied.state.permissions_revision() } else { 0 };
        if revision == self.revision.load(Ordering::SeqCst) {
            return;
        }

        let rules = applied.state.access().block_rules().values();
        let rules = CompiledBlockRules::with_deadlines(rules, |rule| applied.state.deadline(rule.end()));
        self.block_rules.store(Arc::new(rules));

        let compiled = applied.state.compile_policies(self.default_effect);
        for (name, error) in compiled.compile_errors() {
            tracing::error!(policy = %name, %error, "invalid stored policy; it denies the requests that it names");
        }

        for policy in applied.state.policies() {
            if let Some(pattern) = policy.pattern_with_mosquitto_variable()
                && self.warned_policies.lock().insert(policy.tag())
            {
                tracing::warn!(policy = %policy.name, pattern, "{MOSQUITTO_VARIABLE_HINT}");
            }
        }

        let staff = applied.state.users().values().filter(|user| user.role != Role::Client);
        self.staff.store(Arc::new(staff.map(|user| user.username.clone()).collect()));
        self.compiled_policies.store(Arc::new(compiled));
        self.revision.store(revision, Ordering::SeqCst);
    }

    /// Waits until this node's connections have been checked against the compiled rules.
    pub(super) async fn until_enforced(&self) {
        let revision = Some(self.version());
        drop(self.enforced.subscribe().wait_for(|enforced| *enforced >= revision).await);
    }

    /// Returns true if every access change that was acknowledged before this call is in effect on this node.
    async fn catch_up(&self) -> bool {
        let caught_up = self.replication.state_reads().catch_up_with_cluster().await.is_ok();
        let applied = self.replication.groups().cluster().replica().read();
        // Return false during a restore, because the backup's sessions are loaded before its users take effect.
        caught_up && !applied.state.is_restoring() && applied.state.permissions_revision() == self.version()
    }
}

impl UserSource for ReplicatedAccounts {
    fn user(&self, username: &str) -> Option<User> {
        self.replication.groups().cluster().replica().read().state.user(username).cloned()
    }

    fn current_role(&self, username: &str, at_login: Role) -> Role {
        // Spares the messages of devices the lock of the replica.
        if at_login == Role::Client && !self.staff.load().contains(username) {
            return at_login;
        }

        let applied = self.replication.groups().cluster().replica().read();
        applied.state.user(username).map_or(at_login, |user| user.role)
    }

    fn passwords(&self, username: &str) -> Option<UserPasswords> {
        self.replication.groups().cluster().replica().read().state.passwords(username)
    }

    fn last_deletion(&self, username: &str) -> Option<ClusterTime> {
        self.replication.groups().cluster().replica().read().state.deleted_users().last_deletion(username)
    }

    fn version(&self) -> u64 {
        self.revision.load(Ordering::SeqCst)
    }

    fn policies(&self) -> Arc<CompiledPolicies> {
        self.compiled_policies.load_full()
    }

    fn sync_policies(&self) {
        self.refresh();
    }

    fn blocks(&self) -> Arc<CompiledBlockRules> {
        self.block_rules.load_full()
    }

    fn scram_keys(&self, username: &str) -> Option<ScramKeys> {
        let keys = self.replication.groups().cluster().replica().read().state.access().scram_keys(username).cloned();
        // A SCRAM login does not pass through password verification, which would do this.
        self.sync_policies();
        keys
    }

    fn verifier(&self, key: &VerifierKeyId, user: &User) -> Option<PasswordVerifier> {
        self.replication.groups().cluster().replica().read().state.verifier_of(key, user)
    }

    fn cluster_id(&self) -> String {
        let applied = self.replication.groups().cluster().replica().read();
        applied.state.settings().map(|facts| facts.cluster_id.clone()).unwrap_or_default()
    }

    fn is_certificate_valid(&self, fingerprint: &[u8]) -> bool {
        let id = certificate_id(fingerprint);
        self.replication.groups().cluster().replica().read().state.access().is_certificate_trusted(&id)
    }

    fn is_certificate_blocked(&self, certificate: &ClientCertificate) -> bool {
        self.blocked.contains(&self.replication.groups().cluster().replica().read().state, certificate)
    }

    fn token(&self, id: &str) -> Option<(ApiToken, Option<ClusterTime>)> {
        let state = &self.replication.groups().cluster().replica().read().state;
        state.access().tokens().get(id).map(|token| (token.clone(), state.deadline(token.end())))
    }

    fn has_access_key(&self, secret_id: &str) -> bool {
        let key = ResourceKey::new(AccessKeyKind::PATH, secret_id);
        self.replication.groups().cluster().replica().read().state.resources().get(&key).is_some()
    }

    fn has_identity_provider(&self) -> bool {
        self.replication.groups().cluster().replica().read().state.resources().count(SsoProviderKind::PATH) > 0
    }

    fn now(&self) -> ClusterTime {
        self.replication.groups().cluster().replica().now()
    }

    fn is_available(&self) -> bool {
        // The readiness check may see the bootstrap before `watch_access_changes` does.
        if self.version() == 0 {
            self.refresh();
        }
        self.version() != 0
    }
}

/// Recompiles the policies whenever the cluster state changes, and enforces them on connected clients.
pub async fn watch_access_changes(
    replication: Arc<Replication>,
    accounts: Arc<ReplicatedAccounts>,
    broker: Arc<Broker>,
    certificates: Option<Arc<Certificates>>,
    stop: CancellationToken,
) {
    let ca_changed = Arc::new(Notify::new());
    if let Some(certificates) = &certificates {
        let ca_changed = ca_changed.clone();
        certificates.withdrawals().listen(move || ca_changed.notify_one());
    }

    let replica = replication.groups().cluster().replica();
    let mut watch = replica.watch();
    let mut overlap_deadline = None;
    loop {
        // A login may have compiled the new revision already, so compare revisions.
        accounts.refresh();

        let revision = accounts.version();
        if *accounts.enforced.borrow() != Some(revision) {
            if let Some(certificates) = &certificates {
                certificates.set_registered_authorities(devices::registered_authorities(&replication));
            }

            overlap_deadline = replica.read().state.next_overlap_deadline(ClusterTime(0));

            broker.access.recheck_all().await;
            accounts.enforced.send_replace(Some(revision));
        }

        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            () = ca_changed.notified() => broker.access.close_untrusted_connections().await,
            now = until_deadline(&accounts, overlap_deadline) => {
                overlap_deadline = replica.read().state.next_overlap_deadline(now);
                broker.access.close_untrusted_connections().await;
            }
            changed = watch.changed() => if changed.is_err() { return },
        }
    }
}

/// Returns the cluster time once it has reached the deadline. No log entry marks that moment in an idle cluster.
async fn until_deadline(accounts: &ReplicatedAccounts, deadline: Option<ClusterTime>) -> ClusterTime {
    let Some(deadline) = deadline else { return pending().await };

    loop {
        let now = accounts.now();
        if now >= deadline {
            return now;
        }
        sleep(Duration::from_millis(deadline.0 - now.0).min(DEADLINE_SLEEP_MAX)).await;
    }
}

/// Closes the connections whose token was signed with a key that has left the set.
pub async fn watch_key_set(keys: Arc<FetchedKeys>, broker: Arc<Broker>, stop: CancellationToken) {
    while stop.run_until_cancelled(keys.until_key_withdrawn()).await.is_some() {
        broker.access.close_untrusted_connections().await;
    }
}

/// Enforces the policies on offline sessions.
pub async fn watch_offline_sessions(accounts: Arc<ReplicatedAccounts>, broker: Arc<Broker>, stop: CancellationToken) {
    stop.run_until_cancelled(broker.access.watch_offline_sessions(|| accounts.catch_up())).await;
}
