//! What the window knows about the keys in the retry spool. It has no entry per deferred record.

use rollcall_inbox::SpoolPosition;
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// The records of one key that are only on disk: all with sequence numbers in `from..=last`.
pub(super) struct Unloaded {
    pub(super) from: u64,
    pub(super) last: u64,
    /// The key's later records, which are still in the sink's spool.
    pub(super) waiting: BTreeSet<u64>,
    /// An earlier leader deferred them, so the first one is sent as a retry.
    pub(super) is_inherited: bool,
}

#[derive(Default)]
struct StoredKey {
    /// Includes settled records.
    records: u64,
    barrier: Option<u64>,
}

#[derive(Default)]
pub(super) struct DeferredKeys {
    stored: HashMap<u64, StoredKey>,
    pub(super) unloaded: HashMap<u64, Unloaded>,
    /// Delivered records that stay in the sink's spool while the retry spool has older ones of their keys. Otherwise the
    /// next leader would repeat only the older ones, and the target would end with an outdated value.
    barriers: BTreeMap<u64, SpoolPosition>,
}

impl DeferredKeys {
    pub(super) fn is_empty(&self) -> bool {
        self.stored.is_empty()
    }

    pub(super) fn contains(&self, key: u64) -> bool {
        self.stored.contains_key(&key)
    }

    pub(super) fn keys(&self) -> impl ExactSizeIterator<Item = u64> {
        self.stored.keys().copied()
    }

    pub(super) fn added(&mut self, key: u64) {
        self.stored.entry(key).or_default().records += 1;
    }

    pub(super) fn removed(&mut self, key: u64) {
        let Some(stored) = self.stored.get_mut(&key) else { return };
        stored.records -= 1;
        if stored.records == 0
            && let Some(sequence) = self.stored.remove(&key).and_then(|stored| stored.barrier)
        {
            self.barriers.remove(&sequence);
        }
    }

    pub(super) fn unload(&mut self, key: u64, sequence: u64) -> &mut Unloaded {
        let new = Unloaded { from: sequence, last: sequence, waiting: BTreeSet::new(), is_inherited: false };
        let unloaded = self.unloaded.entry(key).or_insert(new);
        (unloaded.from, unloaded.last) = (unloaded.from.min(sequence), unloaded.last.max(sequence));
        unloaded
    }

    /// Returns true if the record is only on disk, or follows one that is.
    pub(super) fn awaits_load(&self, key: u64, sequence: u64) -> bool {
        self.unloaded.get(&key).is_some_and(|unloaded| unloaded.from <= sequence)
    }

    /// Notes a delivery from the sink's spool.
    pub(super) fn delivered(&mut self, key: u64, start: SpoolPosition) {
        if let Some(stored) = self.stored.get_mut(&key).filter(|stored| stored.barrier.is_none()) {
            stored.barrier = Some(start.sequence);
            self.barriers.insert(start.sequence, start);
        }
    }

    /// Returns the position that the head of the sink's spool must not pass.
    pub(super) fn barrier(&self, head: SpoolPosition) -> Option<SpoolPosition> {
        self.barriers.range(head.sequence..).next().map(|(_, start)| *start)
    }
}
