//! Replaces the foreign password hashes of users that have logged in with native hashes.

use rollcall_admission::{Admission, PendingUpgrade};
use rollcall_cluster::{ClusterChange, ClusterOutcome, HashUpgrade};
use rollcall_raft::Replication;
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};

/// The maximum number of upgrades in one log entry.
const BATCH_MAX: usize = 32;
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs until the task is aborted. A batch that is not committed is dropped; its users are queued again at their next
/// login.
pub(crate) async fn upgrade_hashes(admission: Arc<Admission>, replication: Arc<Replication>, with_scram: bool) {
    let queue = admission.hash_upgrades();
    loop {
        let first = queue.next().await;
        let mut upgrades = Vec::new();
        for pending in std::iter::once(first).chain(std::iter::from_fn(|| queue.try_next())).take(BATCH_MAX) {
            upgrades.extend(compute_paced(pending, with_scram).await);
        }
        let users = upgrades.len();
        match replication.cluster().propose_change(&ClusterChange::UpgradeHashes(upgrades), COMMIT_TIMEOUT).await {
            Ok(ClusterOutcome::Refused(refusal)) => tracing::debug!(users, %refusal, "password hashes not upgraded"),
            Err(error) => tracing::debug!(users, %error, "password hashes not upgraded"),
            Ok(_) => {}
        }
    }
}

/// Computes one hash and then pauses for as long, so that upgrades use at most half a core while a fleet reconnects.
async fn compute_paced(pending: PendingUpgrade, with_scram: bool) -> Option<HashUpgrade> {
    let started = Instant::now();
    let upgrade = tokio::task::spawn_blocking(move || pending.compute(with_scram)).await;
    sleep(started.elapsed()).await;
    upgrade.ok().flatten()
}
