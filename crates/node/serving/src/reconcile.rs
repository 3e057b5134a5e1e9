//! Periodically compares this node's sockets with its claims. A socket whose epoch is not current is closed, and its
//! client id is not claimed again for it. A claim of this incarnation that has no socket is released. Claims are read
//! linearizably, so a lagging replica never disconnects a healthy client.
//!
//! The feeds and the releases normally keep both sides equal, so a round checks only a fixed number of sockets and
//! records, and the mismatches of the previous round. It checks everything while a feed cannot be read, and after a gap
//! in a feed, a release that could not be queued, or a repair. Scans run outside the async runtime's threads and lock a
//! partition briefly. A round skips the partitions that it cannot read.

use futures_util::future::join_all;
use parking_lot::Mutex;
use rollcall_broker::{Broker, ReconcileReport, Reconciler};
use rollcall_contracts::{PresenceStore as _, mutants::Mutant};
use rollcall_raft::{Replication, run_blocking};
use rollcall_types::{ClientId, Epoch, Owner, PartitionId};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::{sync::Notify, time::Instant};

/// How many times per lease duration the node compares its sockets with its claims.
const ROUNDS_PER_LEASE: u32 = 2;
/// The maximum number of status queries in flight.
const QUERY_CONCURRENCY: usize = 256;
/// The number of records read per lock. This bounds the delay for applying a new log entry.
const SCAN_BATCH: usize = 1_000;
/// Even an idle feed completes a read every second.
const FEED_STALL_TIMEOUT: Duration = Duration::from_secs(5);

/// Shows whether the feeds may have failed to report the end of a claim.
#[derive(Default)]
pub(crate) struct FeedHealth {
    gap: Notify,
    last_gap: Mutex<Option<Instant>>,
    last_reads: Mutex<BTreeMap<PartitionId, Instant>>,
}

impl FeedHealth {
    pub(crate) fn record_gap(&self) {
        *self.last_gap.lock() = Some(Instant::now());
        self.gap.notify_one();
    }

    pub(crate) fn has_gap_within(&self, period: Duration) -> bool {
        self.last_gap.lock().is_some_and(|at| at.elapsed() <= period)
    }

    pub(crate) fn record_read(&self, partition: PartitionId) {
        self.last_reads.lock().insert(partition, Instant::now());
    }

    fn is_stalled(&self, partitions: u16, now: Instant) -> bool {
        let last_reads = self.last_reads.lock();
        last_reads.len() < usize::from(partitions) || last_reads.values().any(|at| *at + FEED_STALL_TIMEOUT <= now)
    }
}

/// The work that one round may do, in addition to the mismatches of the previous round.
#[derive(Clone, Copy)]
struct Budget {
    sockets: usize,
    /// Sockets whose partition has no local replica. Each costs a status query to another node.
    remote_sockets: usize,
    /// Records of each local replica.
    records: usize,
}

impl Budget {
    const PERIODIC: Budget = Budget { sockets: 10_000, remote_sockets: 32, records: 10_000 };
    const FULL: Budget = Budget { sockets: usize::MAX, remote_sockets: usize::MAX, records: usize::MAX };
}

/// Compares this node's sockets with its claims and repairs differences, until the future is dropped.
pub(crate) async fn run(
    replication: Arc<Replication>,
    broker: Arc<Broker>,
    owner: Owner,
    lease: Duration,
    feeds: Arc<FeedHealth>,
) {
    let reconciler = Arc::clone(&broker.reconciler);
    let mut sweep = Sweep {
        replication,
        reconciler,
        owner,
        unchecked: Vec::new(),
        cursors: BTreeMap::new(),
        unavailable: BTreeSet::new(),
        deferred: BTreeSet::new(),
    };

    let mut is_full = false;
    loop {
        tokio::select! {
            biased;
            () = feeds.gap.notified() => is_full = true,
            () = tokio::time::sleep(lease / ROUNDS_PER_LEASE) => {}
        }

        is_full |= sweep.replication.presence().retry_releases();
        is_full |= feeds.is_stalled(sweep.replication.groups().topology().partitions, Instant::now());

        if is_full {
            sweep.unchecked.clear();
            sweep.cursors.clear();
        }

        let Some(found) = sweep.round(if is_full { Budget::FULL } else { Budget::PERIODIC }).await else { continue };
        if found.mismatched > 0 {
            tracing::debug!(?found, "sockets and claims differ");
        }

        // A full round that skipped a partition is repeated.
        is_full = found.released + found.closed > 0 || (is_full && !sweep.unavailable.is_empty());
    }
}

/// A pass over all sockets and local records, spread over as many rounds as it needs.
struct Sweep {
    replication: Arc<Replication>,
    reconciler: Arc<Reconciler>,
    owner: Owner,
    /// The clients that this pass has not reached yet.
    unchecked: Vec<ClientId>,
    /// The last record scanned in each partition.
    cursors: BTreeMap<PartitionId, ClientId>,
    /// The partitions that the latest round could not read.
    unavailable: BTreeSet<PartitionId>,
    /// The unsettled clients of those partitions. The reconciler forgets the clients that a round does not check.
    deferred: BTreeSet<ClientId>,
}

impl Sweep {
    /// Returns `None` if a blocking task did not complete.
    async fn round(&mut self, budget: Budget) -> Option<ReconcileReport> {
        if self.unchecked.is_empty() {
            let reconciler = Arc::clone(&self.reconciler);
            self.unchecked = run_blocking(move || reconciler.client_ids()).await.ok()?;
        }

        let groups = Arc::clone(self.replication.groups());
        let partitions = (0..groups.topology().partitions).map(PartitionId);
        let local: BTreeSet<PartitionId> = partitions.filter(|p| groups.readable_replica_of(*p).is_some()).collect();
        let is_remote = |id: &ClientId| !local.contains(&groups.partition_of(id));
        let mut checked = take_sample(&mut self.unchecked, budget, is_remote);

        self.deferred.extend(self.reconciler.unsettled());
        checked.extend(self.deferred.iter().cloned());

        let mut by_partition = BTreeMap::<PartitionId, Vec<ClientId>>::new();
        for id in &checked {
            by_partition.entry(groups.partition_of(id)).or_default().push(id.clone());
        }

        let mut claims = Vec::new();
        self.unavailable.clear();

        for partition in local {
            let clients = by_partition.remove(&partition).unwrap_or_default();
            if let Some(found) = self.local_claims(partition, clients, budget.records).await {
                claims.extend(found);
            } else {
                self.unavailable.insert(partition);
            }
        }

        let remote: Vec<ClientId> = by_partition.into_values().flatten().collect();
        claims.extend(self.remote_claims(&remote).await);

        if Mutant::ReconciliationNeedsAllPartitions.is_on() && !self.unavailable.is_empty() {
            return None;
        }

        // A socket whose claim could not be read is not a mismatch.
        checked.retain(|id| !self.unavailable.contains(&groups.partition_of(id)));
        self.deferred.retain(|id| self.unavailable.contains(&groups.partition_of(id)));

        let reconciler = Arc::clone(&self.reconciler);
        run_blocking(move || reconciler.reconcile(checked, claims)).await.ok()
    }

    /// Returns this incarnation's claims among `clients` and the partition's next `records` records.
    async fn local_claims(
        &mut self,
        partition: PartitionId,
        clients: Vec<ClientId>,
        records: usize,
    ) -> Option<Vec<(ClientId, Epoch)>> {
        let hosted = self.replication.groups().readable_replica_of(partition)?;
        if !self.replication.catch_up(partition).await {
            return None;
        }

        let owner = self.owner;
        let mut after = self.cursors.remove(&partition);
        let scan = run_blocking(move || {
            let mut claims = Vec::new();
            for batch in clients.chunks(SCAN_BATCH) {
                let applied = hosted.replica().read();
                claims.extend(batch.iter().filter_map(|id| {
                    let record = applied.state.presence.record(id.as_str())?;
                    (record.owner() == owner && record.online()).then(|| (id.clone(), record.epoch()))
                }));
            }

            for _ in 0..records / SCAN_BATCH {
                let (found, last) =
                    hosted.replica().read().state.presence.claims_after(owner, after.as_ref(), SCAN_BATCH);
                claims.extend(found);
                after = last;

                if after.is_none() {
                    break;
                }
            }

            (claims, after)
        });

        let (claims, after) = scan.await.ok()?;
        self.cursors.extend(after.map(|last| (partition, last)));
        Some(claims)
    }

    /// Sends a status query for each client that has a socket, and returns the claims that match their socket. A
    /// failed query marks its partition as unavailable, so that later batches do not wait for it again.
    async fn remote_claims(&mut self, clients: &[ClientId]) -> Vec<(ClientId, Epoch)> {
        let groups = Arc::clone(self.replication.groups());
        let name = groups.name_of(self.owner.node);
        let mut claims = Vec::new();
        for batch in clients.chunks(QUERY_CONCURRENCY) {
            let held: Vec<_> = batch
                .iter()
                .filter(|id| !self.unavailable.contains(&groups.partition_of(id)))
                .filter_map(|id| Some((id.clone(), self.reconciler.epoch_of(id)?)))
                .collect();

            let statuses = join_all(held.iter().map(|(id, _)| self.replication.presence().status(id.clone()))).await;
            for ((client_id, epoch), status) in held.into_iter().zip(statuses) {
                let Ok(status) = status else {
                    self.unavailable.insert(groups.partition_of(&client_id));
                    continue;
                };

                if status.online && status.epoch == Some(epoch) && status.node == name {
                    claims.push((client_id, epoch));
                }
            }
        }

        claims
    }
}

/// Removes and returns as many clients as the budget allows.
fn take_sample(unchecked: &mut Vec<ClientId>, budget: Budget, is_remote: impl Fn(&ClientId) -> bool) -> Vec<ClientId> {
    let mut sample = Vec::new();
    let mut remote = 0;
    while sample.len() < budget.sockets
        && remote < budget.remote_sockets
        && let Some(client_id) = unchecked.pop()
    {
        remote += usize::from(is_remote(&client_id));
        sample.push(client_id);
    }

    sample
}

#[cfg(test)]
mod tests {
    use super::*;

    fn clients(count: usize) -> Vec<ClientId> {
        (0..count).map(|n| ClientId::new(&n.to_string()).unwrap()).collect()
    }

    #[test]
    fn the_feeds_are_stalled_unless_every_partition_was_read_recently() {
        let feeds = FeedHealth::default();
        let start = Instant::now();
        feeds.record_read(PartitionId(0));
        assert!(feeds.is_stalled(2, start));
        feeds.record_read(PartitionId(1));
        assert!(!feeds.is_stalled(2, start));
        assert!(feeds.is_stalled(2, Instant::now() + FEED_STALL_TIMEOUT));
    }

    #[test]
    fn periodic_rounds_send_a_fixed_number_of_queries_and_reach_every_client() {
        let is_remote = |id: &ClientId| !id.as_str().ends_with('0');
        let mut unchecked = clients(1_000);
        let mut reached = BTreeSet::new();
        while !unchecked.is_empty() {
            let sample = take_sample(&mut unchecked, Budget::PERIODIC, is_remote);
            assert!(sample.iter().filter(|id| is_remote(id)).count() <= Budget::PERIODIC.remote_sockets);
            reached.extend(sample);
        }
        assert_eq!(reached.len(), 1_000);
    }

    #[test]
    fn only_a_full_round_checks_all_sockets_of_a_busy_node() {
        let count = Budget::PERIODIC.sockets + 1;
        assert_eq!(take_sample(&mut clients(count), Budget::PERIODIC, |_| false).len(), count - 1);
        assert_eq!(take_sample(&mut clients(count), Budget::FULL, |_| true).len(), count);
    }
}
