//! Client events for this node's subscribers: every partition's feed, read from a cursor of its own for as long as somebody
//! here wants events, so that a leader's change neither leaves an entry out nor delivers one twice.
//!
//! What does not belong here: who follows feeds anyway (`feed_reader.rs`, which also says how far there is something to
//! read), what an event looks like (`contracts`), and the way to a subscriber's queue (`broker`).

use crate::events::progress::EventMarks;
use rollcall_broker::Broker;
use rollcall_contracts::{ClientEvent, EventKind, MissingEvents};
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

/// The cursor of a partition lay before what its feed keeps.
pub(crate) const MISSED: &str = "rollcall_event_feed_gaps_total";
/// How long a node that has just started waits for the followers of all feeds before it serves clients.
const BEGIN_WITHIN: Duration = Duration::from_secs(5);
/// Pause before a feed that nobody could read is tried again.
const RETRY_PAUSE: Duration = Duration::from_millis(15);
/// How long one feed may stand still for slow subscribers, at once and on top of [`WAITING_SHARE`].
const PATIENCE_MAX: Duration = Duration::from_secs(10);
/// The part of all time, one in so many, that it may stand still in the long run.
const WAITING_SHARE: u32 = 2;

/// The feeds of all partitions, as events.
pub(crate) struct EventFeeds {
    broker: Arc<Broker>,
    groups: Arc<Groups>,
    /// How far the follower of each feed has come; `None` before it began.
    followed: BTreeMap<PartitionId, watch::Sender<Option<Followed>>>,
    /// How far events were delivered, for sessions that move.
    pub(crate) marks: Arc<EventMarks>,
}

/// The range that a feed's follower has read.
#[derive(Clone, Copy)]
struct Followed {
    /// What comes behind this place.
    from: FeedPosition,
    /// Up to here.
    reached: FeedPosition,
}

/// How far the follower of one feed has come, for another reader.
#[derive(Clone)]
pub(crate) struct FeedWatch {
    pub(crate) partition: PartitionId,
    /// Where the follower stood when the watch was made, if it had begun.
    start: Option<FeedPosition>,
    followed: watch::Receiver<Option<Followed>>,
}

impl FeedWatch {
    /// Where the follower stood when the watch was made, or else where it begins. `None` when the node stops.
    pub(crate) async fn start(&mut self) -> Option<FeedPosition> {
        let followed = (*self.followed.wait_for(Option::is_some).await.ok()?)?;
        Some(self.start.unwrap_or(followed.from))
    }

    /// Waits until the follower is beyond the cursor. `None` when the node stops.
    pub(crate) async fn passed(&mut self, cursor: FeedPosition) -> Option<()> {
        self.followed.wait_for(|now| now.is_some_and(|now| now.reached > cursor)).await.ok().map(drop)
    }
}

/// How long a feed may still stand still for subscribers that are slow. It fills up again with time, so that one who never
/// keeps up cannot hold up the others for long.
pub(crate) struct Patience {
    left: Duration,
    seen: Instant,
}

impl Patience {
    pub(crate) fn new(now: Instant) -> Self {
        Patience { left: PATIENCE_MAX, seen: now }
    }

    /// What is left now.
    pub(crate) fn at(&mut self, now: Instant) -> Duration {
        let gained = now.saturating_duration_since(self.seen) / WAITING_SHARE;
        self.left = (self.left + gained).min(PATIENCE_MAX);
        self.seen = now;
        self.left
    }

    /// It stood still for so long, until now.
    pub(crate) fn used(&mut self, waited: Duration, now: Instant) {
        self.left = self.left.saturating_sub(waited);
        self.seen = now;
    }
}

impl EventFeeds {
    pub(crate) fn new(broker: Arc<Broker>, groups: Arc<Groups>, marks: Arc<EventMarks>) -> Self {
        metrics::describe_counter!(
            MISSED,
            metrics::Unit::Count,
            "times that events expired before this node read them for its subscribers"
        );
        metrics::counter!(MISSED).increment(0);
        let partitions = (0..groups.topology().partitions).map(PartitionId);
        let followed = partitions.map(|partition| (partition, watch::Sender::new(None))).collect();
        EventFeeds { broker, groups, followed, marks }
    }

    /// The follower of this feed has come so far. Never blocks.
    pub(crate) fn reached(&self, partition: PartitionId, position: FeedPosition) {
        // First, so that nobody can pass over what is not noted.
        self.marks.reached(partition, position);
        let Some(followed) = self.followed.get(&partition) else { return };
        let from = followed.borrow().map(|followed| followed.from);
        if from.is_none() && self.is_wanted() {
            // Nobody could be asked for this feed when the first clients were let in.
            self.broker.events.events_missing(MissingEvents { partition, from: None, to: position });
        }
        followed.send_replace(Some(Followed { from: from.unwrap_or(position), reached: position }));
    }

    pub(crate) fn watch(&self, partition: PartitionId) -> Option<FeedWatch> {
        let followed = self.followed.get(&partition)?.subscribe();
        let start = followed.borrow().map(|followed| followed.reached);
        Some(FeedWatch { partition, start, followed })
    }

    /// Waits until the followers of all feeds have begun: whoever subscribes then gets what is committed afterwards. A feed
    /// that nobody can be asked for is not waited for long, and its subscribers are notified that something is missing.
    pub(crate) async fn began(&self) {
        let all = async {
            for followed in self.followed.values() {
                let _ = followed.subscribe().wait_for(Option::is_some).await;
            }
        };
        if timeout(BEGIN_WITHIN, all).await.is_err() {
            tracing::warn!("clients are served before every feed of events can be read");
        }
    }

    /// Delivers events until stopped. Somebody must own it.
    pub(crate) async fn run(self: Arc<Self>, stop: CancellationToken) {
        let mut partitions = JoinSet::new();
        for (partition, followed) in &self.followed {
            partitions.spawn(Arc::clone(&self).follow(*partition, followed.subscribe()));
        }
        stop.cancelled().await;
        partitions.shutdown().await;
    }

    /// One partition's entries, in the order of its log, each once.
    async fn follow(self: Arc<Self>, partition: PartitionId, mut followed: watch::Receiver<Option<Followed>>) {
        let mut read = None;
        let mut patience = Patience::new(Instant::now());
        loop {
            // Looked at before anybody is asked for: whoever subscribes after this misses nothing that comes after it.
            let latest = *followed.borrow_and_update();
            if let Some(Followed { from, reached }) = latest {
                let mut cursor = read.unwrap_or(from);
                if !self.is_wanted() {
                    // Never back: what was read ahead of that follower was delivered.
                    cursor = cursor.max(reached);
                }
                self.marks.delivered(partition, cursor);
                while cursor < reached {
                    cursor = self.read_on(partition, cursor, &mut patience).await;
                    self.marks.delivered(partition, cursor);
                }
                read = Some(cursor);
            }
            if followed.changed().await.is_err() {
                return;
            }
        }
    }

    fn is_wanted(&self) -> bool {
        [EventKind::Connected, EventKind::Disconnected].iter().any(|kind| self.broker.events.wants_event(kind.topic()))
    }

    /// Delivers the next entries; the cursor behind them.
    async fn read_on(&self, partition: PartitionId, from: FeedPosition, patience: &mut Patience) -> FeedPosition {
        let Some(FeedRead { entries, gap, last }) = read_feed(&self.groups, partition, from).await else {
            tokio::time::sleep(RETRY_PAUSE).await;
            return from;
        };
        if gap {
            metrics::counter!(MISSED).increment(1);
            tracing::warn!(%partition, "events are no longer kept; their subscribers are told so");
            self.broker.events.events_missing(MissingEvents { partition, from: Some(from), to: last });
            return last;
        }
        if let Some(last) = entries.last() {
            self.marks.begun(partition, last.position);
        }
        for entry in entries {
            self.deliver_entry(partition, &entry, patience).await;
        }
        last
    }

    async fn deliver_entry(&self, partition: PartitionId, entry: &FeedEntry, patience: &mut Patience) {
        let node = self.groups.name_of(entry.owner.node);
        let Some(event) = ClientEvent::of(partition, entry, node.as_ref()) else { return };
        let topic = event.kind().topic();
        if !self.broker.events.wants_event(topic) {
            return;
        }
        let Some(eased) = self.broker.events.deliver_event(topic, &entry.client_id, event.to_json()) else { return };
        let began = Instant::now();
        let most = patience.at(began);
        // Whoever is not waited for any more loses what its queue has no room for, and can detect that by prev_epoch.
        if !most.is_zero() {
            let _ = timeout(most, eased).await;
            let now = Instant::now();
            patience.used(now.saturating_duration_since(began), now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_never_keeps_up_is_waited_for_half_of_the_time_in_the_long_run() {
        let start = Instant::now();
        let mut now = start;
        let mut patience = Patience::new(now);
        let mut waited = Duration::ZERO;
        let step = Duration::from_millis(100);
        // It would be waited for all the time.
        for _ in 0..3000 {
            let wait = patience.at(now).min(step);
            now += wait;
            patience.used(wait, now);
            waited += wait;
            now += step - wait;
        }
        let share = waited.as_secs_f64() / now.duration_since(start).as_secs_f64();
        assert!((0.30..0.55).contains(&share), "{share}");
        // And who is slow now and then is waited for at once, and for long.
        now += PATIENCE_MAX * WAITING_SHARE;
        assert_eq!(patience.at(now), PATIENCE_MAX);
    }
}
