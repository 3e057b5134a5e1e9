//! Stores the retained wills that a partition's previous leader has missed, so that no dead client stays "online".
//!
//! A new leader cannot know which recent wills were stored. It stores one if the topic still has a different message of
//! the same client, which has not connected since. The write fails if the topic changes after that check.
//!
//! The same repair stores the will of a takeover whose node failed, because a QoS 0 will is not reissued.

use futures_util::future::join_all;
use rollcall_broker::Broker;
use rollcall_contracts::{LeaseGate, ListedMessage, RetainError, RetainedStore as _, TopicSelection, WritePosition};
use rollcall_presence::{FeedEntry, PartitionState, Transition};
use rollcall_raft::{Replication, next_tick};
use rollcall_types::{ClusterTime, DisconnectReason, FeedPosition, GroupId, PartitionId, RetainedVersion};
use std::{cmp::Reverse, collections::BTreeSet, sync::Arc, time::Duration};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Wills are checked if they are at most this much older than the previous leader's last log entry.
const LOOKBACK_MS: u64 = 60_000;
/// A message that is this much newer than the will was published over HTTP under the client's id, and stays.
const CLOCK_SKEW_MS: u64 = 2000;
const CONCURRENT_CHECKS_MAX: usize = 64;
/// A repair makes at most this many attempts, if a partition is unavailable.
const ATTEMPTS_MAX: usize = 600;
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The retained store may have truncated a client id of this many bytes or more.
const TRUNCATED_ID_BYTES: usize = 256;

pub(crate) async fn repair_retained_wills(
    replication: Arc<Replication>,
    broker: Arc<Broker>,
    lease: Arc<dyn LeaseGate>,
    stop: CancellationToken,
) {
    let groups = replication.groups();
    if stop.run_until_cancelled(groups.until_serving_format()).await.is_none() {
        return;
    }

    let mut repairs = Vec::new();
    for partition in (0..groups.topology().partitions).map(PartitionId) {
        repairs.push(Repair { replication: replication.clone(), broker: broker.clone(), partition }.run(lease.clone()));
    }

    stop.run_until_cancelled(join_all(repairs)).await;
}

type WillFilter = fn(&PartitionState, &FeedEntry) -> bool;

struct Repair {
    replication: Arc<Replication>,
    broker: Arc<Broker>,
    partition: PartitionId,
}

impl Repair {
    /// A leader also misses wills while it has no incarnation or its queue is full, so both start a repair too.
    async fn run(self, lease: Arc<dyn LeaseGate>) {
        let mut repaired = None;
        let mut since = ClusterTime(0);
        let mut cursor = None;
        let queued = self.broker.wills.queued_for_store();
        loop {
            let checked = cursor;
            cursor = self.inspect(|state| state.feed().last_position()).flatten();

            let time = self.inspect(PartitionState::time);
            let term = self.leading_term();
            let current = term.zip(lease.serving()).map(|serving| (serving, queued.rejected_count()));
            if current != repaired {
                queued.record_incomplete(self.partition);
            }

            if time.is_none() {
                // A suspended replica stores no wills, and may resume in the same term.
                repaired = None;
            } else if term.is_none() || (current.is_some() && current == repaired) {
                if term.is_some() && self.inspect(|state| has_lost_clients(state, checked)) == Some(true) {
                    self.repair(since, precedes_lost_connection).await;
                }
                since = time.unwrap_or(since);
            } else if current.is_some() {
                self.repair(since, is_last_will).await;
                repaired = current;
            }

            match repaired.filter(|_| current == repaired) {
                Some((_, rejected)) if self.leading_term() == term => queued.record_repaired(self.partition, rejected),
                _ => queued.record_incomplete(self.partition),
            }

            // New subscriptions wait for a repair, so it must start at once.
            let handle = self.replication.groups().handle(GroupId::partition(self.partition));
            tokio::select! {
                biased;
                () = next_tick(LEADER_CHECK_INTERVAL) => {}
                () = queued.serving_started.notified() => {}
                Some(()) = async { handle?.until_leading_term_changes(term).await } => {}
            }
        }
    }

    fn leading_term(&self) -> Option<u64> {
        self.replication.groups().handle(GroupId::partition(self.partition))?.leading_term()
    }

    fn inspect<T>(&self, read: impl FnOnce(&PartitionState) -> T) -> Option<T> {
        let hosted = self.replication.groups().readable_replica_of(self.partition)?;
        let applied = hosted.replica().read();
        Some(read(&applied.state.presence))
    }

    async fn repair(&self, since: ClusterTime, filter: WillFilter) {
        let mut wills = self.inspect(|state| recent_wills(state, since, filter)).unwrap_or_default();
        for _ in 0..ATTEMPTS_MAX {
            while !wills.is_empty() {
                let start = wills.len().saturating_sub(CONCURRENT_CHECKS_MAX);
                if self.repair_batch(&wills[start..]).await.is_none() {
                    break;
                }
                wills.truncate(start);
            }

            if wills.is_empty() || self.replication.groups().readable_replica_of(self.partition).is_none() {
                return;
            }

            sleep(RETRY_DELAY).await;
        }

        tracing::warn!(partition = %self.partition, wills = wills.len(), "cannot check whether recent wills are retained");
    }

    /// Returns `None` if the batch must be repeated.
    async fn repair_batch(&self, wills: &[Arc<FeedEntry>]) -> Option<()> {
        // A generation costs a commit in every partition, and usually no will is missing.
        let checks: Vec<_> = wills.iter().map(|entry| self.is_missing(entry)).collect();
        let missing: Option<Vec<bool>> = join_all(checks).await.into_iter().collect();
        if !missing?.contains(&true) {
            return Some(());
        }

        // A claim that the replica lacks after this is newer than the generation, and so are its messages.
        let generation = self.replication.retained().begin_generation().await?;
        self.replication.catch_up(self.partition).await.then_some(())?;

        let stores: Vec<_> = wills.iter().map(|entry| self.store_if_missing(entry, generation)).collect();
        join_all(stores).await.into_iter().collect()
    }

    async fn is_missing(&self, entry: &FeedEntry) -> Option<bool> {
        if !self.inspect(|state| is_last_will(state, entry))? {
            return Some(false);
        }

        let will = &entry.transition.will()?.message;
        let selection = TopicSelection { filter: &will.topic, prefix: "" };
        let listing = self.replication.retained().list(selection, None, 1).await.ok()?;
        let Some(ListedMessage { message, origin: Some(origin) }) = listing.messages.first() else {
            return Some(false);
        };

        let rest = entry.client_id.as_str().strip_prefix(origin.client_id.as_str());
        let is_own = rest.is_some_and(|rest| rest.is_empty() || origin.client_id.len() >= TRUNCATED_ID_BYTES);
        let due_at = self.inspect(|state| state.real_time().to_wall_clock(entry.at))?;

        // A message of the next connection must stay, however soon it followed the will.
        let skew_ms = if self.inspect(|state| is_of_last_connection(state, entry))? { CLOCK_SKEW_MS } else { 0 };
        Some(is_own && origin.at_ms <= due_at.unix_ms() + skew_ms && message.payload != will.payload)
    }

    async fn store_if_missing(&self, entry: &FeedEntry, generation: u64) -> Option<()> {
        if !self.is_missing(entry).await? {
            return Some(());
        }

        let message = self.broker.wills.message_if_authorized(&entry.client_id, entry.transition.will()?);
        let Some(message) = message else { return Some(()) };

        let position = WritePosition::of_will(entry.epoch);
        match self.replication.retained().advance_writer(entry.client_id.as_str(), &message.topic, position).await {
            // A wrong clock made a later connection's message look older than the will.
            Err(RetainError::Outdated) => return Some(()),
            result => result.ok()?,
        }

        let version = RetainedVersion { generation, position: 0 };
        match self.replication.retained().store_delayed(Arc::new(message), entry.client_id.as_str(), version).await {
            Ok(true) | Err(RetainError::LimitReached | RetainError::TooLarge) => Some(()),
            Ok(false) | Err(_) => None,
        }
    }
}

fn is_of_last_connection(state: &PartitionState, entry: &FeedEntry) -> bool {
    state.record(entry.client_id.as_str()).is_some_and(|record| record.epoch() == entry.epoch)
}

/// Returns true if the client's last connection is a later one, which was lost with its node and has no scheduled will.
fn precedes_lost_connection(state: &PartitionState, entry: &FeedEntry) -> bool {
    state.record(entry.client_id.as_str()).is_some_and(|record| {
        record.epoch() != entry.epoch
            && record.will_due().is_none()
            && record.offline().is_some_and(|offline| offline.reason == DisconnectReason::NodeLost)
    })
}

fn is_last_will(state: &PartitionState, entry: &FeedEntry) -> bool {
    is_of_last_connection(state, entry) || precedes_lost_connection(state, entry)
}

fn has_lost_clients(state: &PartitionState, cursor: Option<FeedPosition>) -> bool {
    let Ok(entries) = state.feed().after(cursor, usize::MAX) else { return true };
    entries.iter().any(|entry| matches!(entry.transition, Transition::Disconnected(DisconnectReason::NodeLost)))
}

/// Considers only the latest retained will of each client and topic.
fn recent_wills(state: &PartitionState, since: ClusterTime, filter: WillFilter) -> Vec<Arc<FeedEntry>> {
    let feed = state.feed();
    let all = feed.after(None, usize::MAX).or_else(|gap| feed.after(Some(gap.last_dropped), usize::MAX));
    let mut entries = all.unwrap_or_default();
    entries.retain(|entry| {
        entry.at.plus_ms(LOOKBACK_MS) >= since && entry.transition.will().is_some_and(|will| will.message.retain)
    });
    entries.sort_by_key(|entry| Reverse(entry.epoch));

    let mut seen = BTreeSet::new();
    entries.retain(|entry| {
        let topic = entry.transition.will().map(|will| will.message.topic.clone());
        seen.insert((entry.client_id.clone(), topic)) && filter(state, entry)
    });

    entries
}
