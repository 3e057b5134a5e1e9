//! Remembers the QoS 2 wills that this node has queued, so that a second copy is discarded.

use rollcall_types::BootTime;
use std::{collections::BTreeSet, sync::Arc};

/// A delivery is remembered for at least this long.
const GENERATION_MS: u64 = 120_000;
/// Further deliveries in one generation are not recorded.
const GENERATION_ENTRIES_MAX: usize = 65_536;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Recipient {
    Session(u64),
    Shared(Arc<str>),
    /// The client that the topic names.
    PointToPoint,
}

#[derive(Default)]
pub(crate) struct RecentWills {
    young: BTreeSet<(u64, Recipient)>,
    old: BTreeSet<(u64, Recipient)>,
    young_since: Option<BootTime>,
}

impl RecentWills {
    /// Calls `enqueue` unless the recipient already has the will with this id. Returns true if it has the will now.
    pub(crate) fn enqueue_once(
        &mut self,
        key: (u64, Recipient),
        now: BootTime,
        enqueue: impl FnOnce() -> bool,
    ) -> bool {
        if self.young.contains(&key) || self.old.contains(&key) {
            return true;
        }
        if self.young_since.is_none_or(|since| now >= since.plus_ms(GENERATION_MS)) {
            self.old = std::mem::take(&mut self.young);
            self.young_since = Some(now);
        }
        let is_queued = enqueue();
        if is_queued && self.young.len() < GENERATION_ENTRIES_MAX {
            self.young.insert(key);
        }
        is_queued
    }
}
