//! This node's estimate of how full the spools are. It lets a publish be rejected before any subscriber has received it.

use super::shares::DiskLimit;
use rollcall_inbox::{Spool, SpoolId};
use rollcall_types::InboxGroup;
use std::{collections::BTreeMap, sync::Arc};

#[derive(Default)]
struct Bytes {
    /// Includes a sink's retry spool and dead letters.
    by_sink: BTreeMap<Arc<str>, u64>,
}

impl Bytes {
    fn add(&mut self, id: &SpoolId, bytes: u64) {
        if let SpoolId::Sink(name) | SpoolId::Retries(name) | SpoolId::DeadLetters(name) = id {
            *self.by_sink.entry(name.clone()).or_default() += bytes;
        }
    }
}

/// The sizes that the groups last reported, plus what this node had queued then or has exported since.
#[derive(Default)]
pub(super) struct SpoolUsage {
    by_group: BTreeMap<InboxGroup, Bytes>,
    pub(super) disk: DiskLimit,
    /// Caches each sink's share of the space until the next report.
    pub(super) shares: BTreeMap<Arc<str>, u64>,
}

impl SpoolUsage {
    pub(super) fn set(&mut self, group: InboxGroup, spools: &[(SpoolId, Spool)]) {
        let mut bytes = Bytes::default();
        spools.iter().for_each(|(id, spool)| bytes.add(id, spool.pending_bytes()));
        self.by_group.insert(group, bytes);
        self.shares.clear();
    }

    pub(super) fn add(&mut self, group: InboxGroup, id: &SpoolId, bytes: u64) {
        self.by_group.entry(group).or_default().add(id, bytes);
    }

    pub(super) fn of_sink(&self, name: &str) -> u64 {
        self.by_group.values().filter_map(|bytes| bytes.by_sink.get(name)).sum()
    }
}
