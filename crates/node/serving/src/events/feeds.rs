//! Delivers connects, disconnects and alerts to this node's subscribers. While any local subscriber wants events,
//! each partition's feed is read with a separate cursor, so a leader change neither skips nor duplicates an entry.
//!
//! Another reader (`feed_reader.rs`) always follows the feeds, and reports how far each can be read.

use crate::events::progress::EventDeliveryProgress;
use rollcall_broker::Broker;
use rollcall_contracts::{EventKind, FeedEvent, MissingEvents};
use rollcall_presence::FeedEntry;
use rollcall_raft::{FeedRead, Groups, read_feed};
use rollcall_types::{FeedPosition, PartitionId};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, timeout},
};
use tokio_util::sync::CancellationToken;

/// Counts reads whose cursor was older than the oldest entry that the feed retains.
pub(crate) const FEED_GAPS: &str = "rollcall_event_feed_gaps_total";
/// How long a starting node waits until it is reading the feeds of all partitions before it serves clients anyway.
const FOLLOWER_START_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay before a failed feed read is retried.
const RETRY_DELAY: Duration = Duration::from_millis(15);
/// The maximum time for which event delivery from one feed may pause for slow subscribers. Pauses use up this budget,
/// and it refills over time; see [`STALL_REFILL_DIVISOR`].
const STALL_BUDGET_MAX: Duration = Duration::from_secs(10);
/// Event delivery earns the elapsed time divided by this value as time that it may pause for slow subscribers. This
/// limits such pauses in the long run.
const STALL_REFILL_DIVISOR: u32 = 2;

/// Turns the feeds of all partitions into client events.
pub(crate) struct EventFeeds {
    broker: Arc<Broker>,
    groups: Arc<Groups>,
    /// For each partition, the range of its feed that this node has read; `None` before reading starts.
    followed: BTreeMap<PartitionId, watch::Sender<Option<FollowedRange>>>,
    /// How far client events have been delivered in each partition. Moving a session to another node waits for this
    /// position to advance.
    pub(crate) progress: Arc<EventDeliveryProgress>,
}

/// The range of a partition's feed that this node has read.
#[derive(Clone, Copy)]
struct FollowedRange {
    /// The start position (exclusive).
    from: FeedPosition,
    /// The last position read (inclusive).
    reached: FeedPosition,
    /// No event up to this position remains to be delivered.
    skip_to: FeedPosition,
}

/// Lets a task observe how far this node has read one partition's feed.
#[derive(Clone)]
pub(crate) struct FeedWatch {
    pub(crate) partition: PartitionId,
    /// How far this node had read the feed when this watch was created; `None` if reading had not started.
    start: Option<FeedPosition>,
    followed: watch::Receiver<Option<FollowedRange>>,
}

impl FeedWatch {
    /// Returns how far this node had read the feed when this watch was created. If reading had not started then, waits
    /// for it and returns its start position. Returns `None` if the node stops.
    pub(crate) async fn start(&mut self) -> Option<FeedPosition> {
        let followed = (*self.followed.wait_for(Option::is_some).await.ok()?)?;
        Some(self.start.unwrap_or(followed.from))
    }

    /// Waits until this node has read the feed past `cursor`. Returns `None` if the node stops.
    pub(crate) async fn wait_until_past(&mut self, cursor: FeedPosition) -> Option<()> {
        self.followed.wait_for(|now| now.is_some_and(|now| now.reached > cursor)).await.ok().map(drop)
    }
}

/// The remaining time for which event delivery from one feed may pause for slow subscribers. This budget refills
/// gradually, so a subscriber that never keeps up cannot delay the others for long.
pub(crate) struct StallBudget {
    remaining: Duration,
    updated_at: Instant,
}

impl StallBudget {
    pub(crate) fn new(now: Instant) -> Self {
        StallBudget { remaining: STALL_BUDGET_MAX, updated_at: now }
    }

    /// Adds the time earned since the last update, and returns how long delivery may still pause for slow subscribers.
    pub(crate) fn remaining_at(&mut self, now: Instant) -> Duration {
        let gained = now.saturating_duration_since(self.updated_at) / STALL_REFILL_DIVISOR;
        self.remaining = (self.remaining + gained).min(STALL_BUDGET_MAX);
        self.updated_at = now;
        self.remaining
    }

    /// Deducts from the budget a pause for slow subscribers that lasted `waited` and ended at `now`.
    pub(crate) fn spend(&mut self, waited: Duration, now: Instant) {
        self.remaining = self.remaining.saturating_sub(waited);
        self.updated_at = now;
    }
}

impl EventFeeds {
    pub(crate) fn new(broker: Arc<Broker>, groups: Arc<Groups>, progress: Arc<EventDeliveryProgress>) -> Self {
        metrics::describe_counter!(
            FEED_GAPS,
            metrics::Unit::Count,
            "times that events expired before this node read them for its subscribers"
        );
        metrics::counter!(FEED_GAPS).increment(0);

        let partitions = (0..groups.topology().partitions).map(PartitionId);
        let followed = partitions.map(|partition| (partition, watch::Sender::new(None))).collect();
        EventFeeds { broker, groups, followed, progress }
    }

    /// Records that this node has read the partition's feed up to `position`. Never blocks.
    pub(crate) fn record_reached(&self, partition: PartitionId, position: FeedPosition) {
        // Record the position first, so that delivery cannot skip past a position that is not recorded yet.
        let Some(followed) = self.followed.get(&partition) else { return };
        let before = *followed.borrow();
        if before.is_none() && self.has_subscribers() {
            // This feed was unavailable when the first clients subscribed, so they may have missed events.
            self.broker.events.report_gap(MissingEvents { partition, from: None, to: position });
        }

        let (from, skip_to) = before.map_or((position, position), |before| (before.from, before.skip_to));
        followed.send_replace(Some(FollowedRange { from, reached: position, skip_to }));
    }

    /// Records that the entries since the last recorded position had no subscribers here when they were committed.
    /// Delivery skips them too, unless it is behind, so that a new subscriber does not receive old events.
    pub(crate) fn record_skipped(&self, partition: PartitionId, through: FeedPosition) {
        let delivered = self.progress.delivered(partition);
        let Some(followed) = self.followed.get(&partition) else { return };
        followed.send_modify(|range| {
            let Some(range) = range else { return };
            if delivered.max(range.skip_to) >= range.reached {
                range.skip_to = through;
            }
            range.reached = through;
        });
    }

    pub(crate) fn watch(&self, partition: PartitionId) -> Option<FeedWatch> {
        let followed = self.followed.get(&partition)?.subscribe();
        let start = followed.borrow().map(|followed| followed.reached);
        Some(FeedWatch { partition, start, followed })
    }

    /// Waits until this node is reading the feeds of all partitions, so that a new subscriber receives every event
    /// committed after it subscribes. Gives up after a timeout; subscribers are then notified later of the events that
    /// they may have missed.
    pub(crate) async fn wait_until_started(&self) {
        let all = async {
            for followed in self.followed.values() {
                let _ = followed.subscribe().wait_for(Option::is_some).await;
            }
        };
        if timeout(FOLLOWER_START_TIMEOUT, all).await.is_err() {
            tracing::warn!("some event feeds are not readable yet; serving clients anyway");
        }
    }

    /// Delivers events until `stop` is cancelled. The caller must run this in a task that it owns.
    pub(crate) async fn run(self: Arc<Self>, stop: CancellationToken) {
        let mut partitions = JoinSet::new();
        for (partition, followed) in &self.followed {
            partitions.spawn(Arc::clone(&self).follow(*partition, followed.subscribe()));
        }
        stop.cancelled().await;
        partitions.shutdown().await;
    }

    /// Delivers one partition's entries in log order, each exactly once.
    async fn follow(self: Arc<Self>, partition: PartitionId, mut followed: watch::Receiver<Option<FollowedRange>>) {
        let mut cursor = FeedPosition::default();
        let mut patience = StallBudget::new(Instant::now());
        loop {
            // Read the position before checking for subscribers, so that a client that subscribes after the check
            // misses no later entry.
            let latest = *followed.borrow_and_update();
            if let Some(FollowedRange { reached, skip_to, .. }) = latest {
                cursor = cursor.max(skip_to);
                if !self.has_subscribers() {
                    // Never move the cursor back: delivery can be ahead of the node's main feed reader, and entries
                    // must not be delivered twice.
                    cursor = cursor.max(reached);
                }

                self.progress.record_delivered(partition, cursor);
                while cursor < reached {
                    cursor = self.deliver_next_batch(partition, cursor, &mut patience).await;
                    self.progress.record_delivered(partition, cursor);
                }
            }

            if followed.changed().await.is_err() {
                return;
            }
        }
    }

    fn has_subscribers(&self) -> bool {
        EventKind::ALL.iter().any(|kind| self.broker.events.has_subscribers(kind.topic()))
    }

    /// Delivers the next batch of entries and returns the new cursor.
    async fn deliver_next_batch(
        &self,
        partition: PartitionId,
        from: FeedPosition,
        patience: &mut StallBudget,
    ) -> FeedPosition {
        let Some(FeedRead { entries, gap, last, .. }) = read_feed(&self.groups, partition, from).await else {
            tokio::time::sleep(RETRY_DELAY).await;
            return from;
        };
        if gap {
            metrics::counter!(FEED_GAPS).increment(1);
            tracing::warn!(%partition, "events expired before they were read; notifying subscribers of the gap");
            self.broker.events.report_gap(MissingEvents { partition, from: Some(from), to: last });
            return last;
        }

        for entry in entries {
            self.deliver_entry(partition, &entry, patience).await;
        }

        last
    }

    async fn deliver_entry(&self, partition: PartitionId, entry: &FeedEntry, patience: &mut StallBudget) {
        let node = self.groups.name_of(entry.owner.node);
        let Some(event) = FeedEvent::from_entry(partition, entry, node.as_ref()) else { return };
        let topic = event.kind().topic();
        if !self.broker.events.has_subscribers(topic) {
            return;
        }

        let json = event.to_json();
        let Some(eased) = self.broker.events.deliver(topic, &entry.client_id, json).await else { return };
        let began = Instant::now();
        let max = patience.remaining_at(began);

        // Once the time allowed for waiting on slow subscribers is used up, a subscriber with a full queue loses
        // events. It can detect the loss from the `prev_epoch` field of later events.
        if !max.is_zero() {
            let _ = timeout(max, eased).await;
            let now = Instant::now();
            patience.spend(now.saturating_duration_since(began), now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_persistently_slow_subscriber_delays_events_half_of_the_time() {
        let start = Instant::now();
        let mut now = start;
        let mut patience = StallBudget::new(now);
        let mut waited = Duration::ZERO;
        let step = Duration::from_millis(100);

        // It would be waited for all the time.
        for _ in 0..3000 {
            let wait = patience.remaining_at(now).min(step);
            now += wait;
            patience.spend(wait, now);
            waited += wait;
            now += step - wait;
        }

        let share = waited.as_secs_f64() / now.duration_since(start).as_secs_f64();
        assert!((0.30..0.55).contains(&share), "{share}");

        // And who is slow now and then is waited for at once, and for long.
        now += STALL_BUDGET_MAX * STALL_REFILL_DIVISOR;
        assert_eq!(patience.remaining_at(now), STALL_BUDGET_MAX);
    }
}
