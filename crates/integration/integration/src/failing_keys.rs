//! Tells this node's exporter which keys fill a sink's spool: with dead letters, or while the sink still delivers others.

use crate::{Integration, group_spools::GroupSpools, shared::CHECK_INTERVAL};
use futures_util::future::join_all;
use rollcall_export::{SinkKey, SinkProgress};
use rollcall_inbox::{Health, SpoolId};
use rollcall_raft::{SpoolPage, read_spool};
use rollcall_resources::integration::{CompiledSink, DeadLetter, decode_deliverable, decode_record};
use rollcall_types::InboxGroup;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::time::{Instant, sleep, timeout};

/// Keys are read once failing groups or dead letters hold this fraction of the limit, which is before they are needed.
const PRESSURE_DIVISOR: u64 = 8;
/// A failing sink that delivers nothing for this long has an outage.
const OUTAGE_TIME: Duration = Duration::from_secs(60);
const READ_BYTES: usize = 256 << 10;
const READ_TIMEOUT: Duration = Duration::from_secs(2);
const GROUP_KEYS_MAX: usize = 16_384;

pub(crate) async fn run(node: &Integration) {
    let mut watches: BTreeMap<Arc<str>, SinkWatch> = BTreeMap::new();
    loop {
        let sinks = node.sinks.load_full();
        watches.retain(|name, _| sinks.contains_key(name));
        for (name, sink) in sinks.iter() {
            watches.entry(name.clone()).or_default().update(node, name, sink).await;
        }

        node.broker
            .exporter
            .set_failing_keys(watches.iter().map(|(name, watch)| (name.clone(), watch.keys.clone())).collect());
        sleep(CHECK_INTERVAL).await;
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Sampled {
    Pending,
    DeadLetters,
}

#[derive(Default)]
struct SinkWatch {
    previous: SinkProgress,
    /// The last delivery since the sink began to fail.
    delivered_at: Option<Instant>,
    groups: BTreeMap<(InboxGroup, Sampled), GroupKeys>,
    /// The keys of all groups.
    keys: Arc<BTreeSet<SinkKey>>,
}

impl SinkWatch {
    /// Returns true if failing keys take much space while others are delivered.
    fn observe(&mut self, progress: SinkProgress, limit: u64, now: Instant) -> bool {
        if self.previous.failing_bytes == 0 {
            self.delivered_at = None;
        } else if progress.delivered > self.previous.delivered {
            self.delivered_at = Some(now);
        }
        self.previous = progress;
        progress.failing_bytes > limit / PRESSURE_DIVISOR && self.delivered_at.is_some_and(|at| now - at < OUTAGE_TIME)
    }

    async fn update(&mut self, node: &Integration, name: &str, sink: &CompiledSink) {
        let exporter = &node.broker.exporter;
        let progress = exporter.progress(name);
        let limit = exporter.spool_limit(name, sink);
        let wanted = [
            self.observe(progress, limit, Instant::now()).then_some(Sampled::Pending),
            (progress.dead_bytes > limit / PRESSURE_DIVISOR).then_some(Sampled::DeadLetters),
        ];

        let before = self.groups.len();
        self.groups.retain(|(_, sampled), _| wanted.contains(&Some(*sampled)));

        let has_shrunk = self.groups.len() < before;
        for group in node.replication.groups().inbox_groups() {
            for sampled in wanted.into_iter().flatten() {
                self.groups.entry((group, sampled)).or_default();
            }
        }

        let mut reads = Vec::new();
        for ((group, sampled), keys) in &mut self.groups {
            reads.push(timeout(READ_TIMEOUT, keys.update(node, *group, *sampled, name, sink)));
        }

        if join_all(reads).await.contains(&Ok(true)) || has_shrunk {
            self.keys = Arc::new(self.groups.values().flat_map(|group| &group.keys).copied().collect());
        }
    }
}

#[derive(Default)]
struct GroupKeys {
    /// The number and the head of the spool that was read. The head moves when keys recover, so they are read again.
    origin: Option<(u64, u64)>,
    /// The spool's tail at the last read.
    tail: u64,
    keys: BTreeSet<SinkKey>,
}

impl GroupKeys {
    /// Samples what the retry spool or the dead letters have gained. Returns true if the keys may have changed.
    async fn update(
        &mut self,
        node: &Integration,
        group: InboxGroup,
        sampled: Sampled,
        name: &str,
        sink: &CompiledSink,
    ) -> bool {
        let Ok(spools) = GroupSpools::of(node, group).await else { return false };
        let main = SpoolId::Sink(name.into());
        let retries = SpoolId::Retries(name.into());

        // A failing key that no other key has passed is still at the head of the main spool.
        let (id, bytes_max) = match sampled {
            Sampled::Pending if spools.get(&retries).pending_records() == 0 => (main.clone(), 0),
            Sampled::Pending => (retries, READ_BYTES),
            Sampled::DeadLetters => (SpoolId::DeadLetters(name.into()), READ_BYTES),
        };

        let mut read = spools.pending(&id, bytes_max);
        let has_recovered = sampled == Sampled::Pending && !matches!(spools.get(&main).health, Health::Failing(_));
        if read.offsets.is_empty() || has_recovered {
            return std::mem::take(self).origin.is_some();
        }

        let origin = Some((read.number, read.offsets.start));
        if self.origin == origin {
            read.offsets.start = self.tail;
            if id == main || read.offsets.is_empty() {
                return false;
            }
        }

        let Ok(SpoolPage::Records(records)) = read_spool(node.replication.groups(), &read).await else { return false };
        if self.origin != origin {
            self.keys.clear();
        }

        self.origin = origin;
        self.tail = read.offsets.end;

        let free = GROUP_KEYS_MAX - self.keys.len();
        let records = records.into_iter().filter_map(|stored| match sampled {
            Sampled::Pending => decode_record(&id.original_record(stored)),
            // This leaves out the failures of rules, which have their own limit.
            Sampled::DeadLetters => decode_deliverable(&DeadLetter::decode(&stored)?.record).ok(),
        });

        let by_publisher = sampled == Sampled::DeadLetters && sink.is_republish();
        let key_of = |record| {
            let publisher = by_publisher.then(|| SinkKey::of_publisher(&record));
            // A record whose templates fail is recognized on arrival, so its publisher's valid ones can still pass.
            SinkKey::of(sink, record).map(|key| publisher.unwrap_or(key))
        };
        self.keys.extend(records.filter_map(key_of).take(free));
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each sample is the second, the failing bytes and the delivered records.
    fn observe<const N: usize>(samples: [(u64, u64, u64); N]) -> [bool; N] {
        let mut watch = SinkWatch::default();
        let start = Instant::now();
        samples.map(|(second, failing_bytes, delivered)| {
            watch.observe(
                SinkProgress { failing_bytes, delivered, dead_bytes: 0 },
                100,
                start + Duration::from_secs(second),
            )
        })
    }

    #[test]
    fn keys_are_limited_only_under_pressure_and_while_others_are_delivered() {
        assert_eq!(observe([(0, 1, 0), (1, 1, 5), (2, 80, 5), (61, 80, 5)]), [false, false, true, false]);
    }

    #[test]
    fn deliveries_before_an_outage_do_not_count() {
        assert_eq!(observe([(0, 1, 0), (1, 0, 5), (2, 80, 9), (3, 90, 9)]), [false; 4]);
    }
}
