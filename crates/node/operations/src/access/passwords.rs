//! Replicates what logins produce, verifiers and upgraded hashes, and keeps the verifier key wrapped under the
//! cluster secret.

use crate::access::{settings::verifier_secrets, verifier_fetch::fetch_verifiers, verifier_file::VerifierFile};
use rollcall_admission::{Admission, VerifierKeyPlan, VerifierSecrets};
use rollcall_cluster::{
    ClusterChange, ClusterOutcome, ClusterRefusal, VerifierChange, VerifierKeyId, WrappedVerifierKey,
};
use rollcall_config::{Authenticator, Config};
use rollcall_raft::Replication;
use std::{sync::Arc, time::Duration};
use tokio::{task::spawn_blocking, time::sleep};

const VERIFIERS: &str = "rollcall_password_verifiers";
const KEY_CURRENT: &str = "rollcall_password_verifier_key_current";

/// Outlasts elections and short outages. Users of a batch that is lost anyway are queued again at their next login.
const BATCH_COMMIT_TIMEOUT: Duration = Duration::from_secs(120);
/// The pause after a batch of verifiers, in which the next one fills.
const BATCH_INTERVAL: Duration = Duration::from_millis(250);
const KEY_COMMIT_TIMEOUT: Duration = Duration::from_secs(5);
const KEY_RETRY_DELAY: Duration = Duration::from_secs(1);
/// The changes of the key by one process. Nodes with contradictory settings would otherwise undo each other's forever.
const KEY_WRITES_MAX: u32 = 3;

pub struct PasswordReplicator {
    admission: Arc<Admission>,
    replication: Arc<Replication>,
    secrets: Option<VerifierSecrets>,
    file: VerifierFile,
}

impl PasswordReplicator {
    pub fn new(config: &Config, admission: Arc<Admission>, replication: Arc<Replication>) -> Self {
        metrics::describe_gauge!(VERIFIERS, "users with a password verifier, whose logins need no password hash");
        metrics::describe_gauge!(KEY_CURRENT, "1 once the verifier key is stored under this node's cluster secrets");
        let secrets = verifier_secrets(config);
        let uses_file = secrets.is_some() && config.auth.authenticators.contains(&Authenticator::Postgres);
        let file = VerifierFile::new(&config.node.data_dir, Arc::clone(&admission), uses_file);
        PasswordReplicator { admission, replication, secrets, file }
    }

    /// Runs until the task is aborted.
    pub async fn run(self) {
        tokio::join!(self.maintain_key(), self.store_verifiers(), self.store_upgrades(), self.maintain_external());
    }

    async fn maintain_external(&self) {
        if self.file.load().await {
            tokio::join!(self.file.run(), fetch_verifiers(self.replication.groups(), self.admission.verifiers()));
        }
    }

    async fn store_verifiers(&self) {
        loop {
            let batch = self.admission.verifiers().next_batch().await;
            self.commit(ClusterChange::Verifiers(batch), BATCH_COMMIT_TIMEOUT).await;
            sleep(BATCH_INTERVAL).await;
        }
    }

    async fn store_upgrades(&self) {
        loop {
            self.commit(self.admission.next_hash_upgrades().await, BATCH_COMMIT_TIMEOUT).await;
        }
    }

    /// A process wraps each key under its secrets once, so the node that started last decides. The next one to start
    /// shares a secret with that node, or it could not join.
    async fn maintain_key(&self) {
        let replica = self.replication.groups().cluster().replica();
        let mut watch = replica.watch();
        let count = metrics::gauge!(VERIFIERS);
        let key_current = metrics::gauge!(KEY_CURRENT);
        let mut settled: Option<VerifierKeyId> = None;

        let mut loaded = None;
        let mut change = None;
        let mut writes = 0;
        loop {
            let (stored, is_restoring) = {
                let state = &replica.read().state;
                count.set(state.verifiers().count() as f64);
                (state.verifiers().key().cloned(), state.is_restoring())
            };
            let id = stored.as_ref().map(|key| key.id);
            settled = settled.filter(|settled| Some(*settled) == id);

            if settled.is_none() && loaded.as_ref() != Some(&stored) {
                change = self.load_key(stored.clone()).await;
                key_current.set(0.0);
                loaded = Some(stored);
                continue;
            }

            if settled != id && change.is_none() {
                // After a restart, this replica may still show an older state of the key.
                if self.replication.state_reads().catch_up_with_cluster().await.is_err() {
                    sleep(KEY_RETRY_DELAY).await;
                } else if replica.read().state.verifiers().key() == stored.as_ref() {
                    settled = id;
                    key_current.set(1.0);
                }

                continue;
            }

            let can_write = !is_restoring && self.replication.groups().has_serving_format();
            match change.take_if(|_| can_write) {
                Some(_) if writes >= KEY_WRITES_MAX => tracing::warn!(
                    "the nodes disagree about the verifier key; give all the same auth.password_verifiers and cluster secrets"
                ),
                Some(proposal) => {
                    match self.commit(ClusterChange::Verifiers(proposal.clone()), KEY_COMMIT_TIMEOUT).await {
                        Some(ClusterOutcome::Done) => {
                            writes += 1;
                            log_discarded_key(&proposal);
                        }
                        None | Some(ClusterOutcome::Refused(ClusterRefusal::Restoring)) => {
                            change = Some(proposal);
                            sleep(KEY_RETRY_DELAY).await;
                        }
                        // Another node has changed the key first.
                        Some(_) => {}
                    }
                }
                None if watch.changed().await.is_err() => return,
                None => {}
            }
        }
    }

    /// Unwraps the stored key for logins. Returns the change that this node's settings require, if any.
    async fn load_key(&self, stored: Option<WrappedVerifierKey>) -> Option<VerifierChange> {
        let expected = stored.clone();
        let VerifierKeyPlan { unwrapped, desired } = match self.secrets.clone() {
            Some(secrets) => spawn_blocking(move || secrets.plan(stored.as_ref())).await.ok()??,
            None => VerifierKeyPlan::default(),
        };
        self.admission.verifiers().set_key(unwrapped);
        (desired != expected).then_some(VerifierChange::SetKey { expected, new: desired })
    }

    /// Returns `None` if the outcome is unknown.
    async fn commit(&self, change: ClusterChange, timeout: Duration) -> Option<ClusterOutcome> {
        let outcome = self.replication.cluster().propose_change(&change, timeout).await;
        tracing::debug!(%change, ?outcome, "proposed a change of password data");
        outcome.ok()
    }
}

fn log_discarded_key(change: &VerifierChange) {
    if let VerifierChange::SetKey { expected: Some(old), new } = change
        && new.as_ref().is_none_or(|new| new.id != old.id)
    {
        let cause = if new.is_some() { "they belong to another cluster secret" } else { "they are off on this node" };
        tracing::warn!(cause, "deleted the password verifiers; each user's next login costs a password hash");
    }
}
