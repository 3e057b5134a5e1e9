//! This node's estimate of how full the spools are. It lets a publish be rejected before any subscriber has received it.

use crate::shares::DiskLimit;
use rollcall_inbox::{Health, SinkSpools, Spool, SpoolId};
use rollcall_resources::integration::CompiledSink;
use rollcall_types::{InboxGroup, Record};
use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{DefaultHasher, Hash as _, Hasher as _},
    sync::Arc,
};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum SinkKey {
    /// A hash of a record's topic and key in the target. Records for which it is equal wait for each other.
    Target(u64),
    /// A hash of the client id, for the dead letters of a republish sink, whose topics healthy devices may share.
    Publisher(u64),
}

impl SinkKey {
    #[must_use]
    pub fn of_publisher(record: &Record) -> Self {
        let mut hasher = DefaultHasher::new();
        record.client_id.as_str().hash(&mut hasher);
        SinkKey::Publisher(hasher.finish())
    }

    /// Returns `None` if the record cannot be rendered.
    #[must_use]
    pub fn of(sink: &CompiledSink, record: Record) -> Option<Self> {
        let (topic, key, _) = sink.render(record).ok()?;
        let mut hasher = DefaultHasher::new();
        (topic, key).hash(&mut hasher);
        Some(SinkKey::Target(hasher.finish()))
    }
}

/// What the groups last reported about a sink's deliveries.
#[derive(Clone, Copy, Default, Debug)]
pub struct SinkProgress {
    /// The size of the pending records in the groups in which the sink fails.
    pub failing_bytes: u64,
    pub delivered: u64,
    pub dead_bytes: u64,
}

/// Includes a sink's retry spool and dead letters.
#[derive(Default)]
struct SinkBytes {
    by_group: BTreeMap<InboxGroup, GroupBytes>,
    /// The sum over `by_group`, which every record needs.
    total: u64,
}

#[derive(Default)]
struct GroupBytes {
    total: u64,
    /// The part that other nodes cannot know.
    unreported: u64,
}

/// The sizes that the groups last reported, plus what this node had queued then or has exported since.
#[derive(Default)]
pub(super) struct SpoolUsage {
    by_sink: BTreeMap<Arc<str>, SinkBytes>,
    reports: BTreeMap<InboxGroup, BTreeMap<SpoolId, Spool>>,
    pub(super) nodes: u64,
    pub(super) failing_keys: BTreeMap<Arc<str>, Arc<BTreeSet<SinkKey>>>,
    pub(super) disk: DiskLimit,
    /// Caches each sink's share of the space until the next report.
    pub(super) shares: BTreeMap<Arc<str>, u64>,
}

impl SpoolUsage {
    pub(super) fn set(&mut self, group: InboxGroup, spools: &[(SpoolId, Spool)]) {
        self.by_sink.retain(|_, sink| {
            sink.total -= sink.by_group.remove(&group).map_or(0, |bytes| bytes.total);
            !sink.by_group.is_empty()
        });

        for (id, spool) in spools {
            self.count(group, id, GroupBytes { total: spool.pending_bytes(), unreported: 0 });
        }

        self.reports.insert(group, spools.iter().cloned().collect());
        self.shares.clear();
    }

    pub(super) fn add(&mut self, group: InboxGroup, id: &SpoolId, bytes: u64) {
        self.count(group, id, GroupBytes { total: bytes, unreported: bytes });
    }

    fn count(&mut self, group: InboxGroup, id: &SpoolId, added: GroupBytes) {
        let (SpoolId::Sink(name) | SpoolId::Retries(name) | SpoolId::DeadLetters(name)) = id else { return };
        let sink = self.by_sink.entry(name.clone()).or_default();
        sink.total += added.total;
        let bytes = sink.by_group.entry(group).or_default();
        bytes.total += added.total;
        bytes.unreported += added.unreported;
    }

    pub(super) fn unreported(&self, name: &str) -> u64 {
        self.by_sink.get(name).map_or(0, |sink| sink.by_group.values().map(|bytes| bytes.unreported).sum())
    }

    pub(super) fn progress(&self, name: &str) -> SinkProgress {
        let mut progress = SinkProgress::default();
        for spools in self.reports.values().map(|report| SinkSpools::of(report, name)) {
            progress.delivered += spools.delivered();
            progress.dead_bytes += spools.dead.pending_bytes();
            if matches!(spools.main.health, Health::Failing(_)) {
                progress.failing_bytes += spools.main.pending_bytes() + spools.retries.pending_bytes();
            }
        }

        progress
    }

    pub(super) fn of_sink(&self, name: &str) -> u64 {
        self.by_sink.get(name).map_or(0, |sink| sink.total)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_inbox::SpoolPosition;

    #[test]
    fn a_report_replaces_only_the_estimate_for_its_group() {
        let mut usage = SpoolUsage::default();
        let sink = SpoolId::Sink("out".into());
        usage.add(InboxGroup(0), &sink, 1);
        usage.add(InboxGroup(1), &sink, 20);

        let spool = Spool { tail: SpoolPosition { offset: 300, sequence: 1 }, ..Spool::default() };
        usage.set(InboxGroup(0), &[(sink, spool.clone()), (SpoolId::DeadLetters("out".into()), spool)]);
        assert_eq!((usage.of_sink("out"), usage.unreported("out"), usage.of_sink("other")), (620, 20, 0));

        usage.set(InboxGroup(1), &[]);
        assert_eq!((usage.of_sink("out"), usage.unreported("out")), (600, 0));

        usage.set(InboxGroup(0), &[]);
        assert!(usage.by_sink.is_empty());
    }
}
