//! Tracks the records of the retry spool: which are in memory, which to load, and which are settled.

use super::{BlockedKey, DEFERRED_BYTES_MAX, NO_KEY, Removal, Window};
use rollcall_inbox::SpoolPosition;
use rollcall_resources::integration::SinkRecord;
use rollcall_types::EncodedRecord;
use std::{
    collections::{BTreeSet, HashSet},
    mem,
};

const INHERITED_REASON: &str = "retrying records that failed earlier";

/// The keys that may be in the retry spool, and their newer records, which wait for the end of its scan.
pub(super) struct Unscanned {
    pub(super) keys: HashSet<u64>,
    pub(super) waiting: BTreeSet<u64>,
}

impl Window {
    /// Drops the deferred records of blocked keys from memory, except for the first of each and those in flight.
    /// Each lane keeps its share.
    pub(super) fn unload(&mut self) {
        let (head, mut later) = (self.head.sequence, self.take_excess_of_lanes());
        for (key, blocked) in &mut self.blocked {
            let from = blocked.waiting.iter().skip(1).copied().find(|at| *at > blocked.last_in_flight);
            if let Some(from) = from.filter(|from| *from < head) {
                later.extend(blocked.waiting.split_off(&from).into_iter().map(|sequence| (*key, sequence)));
            }
        }
        for (key, sequence) in later {
            if sequence < head {
                self.deferred.unload(key, sequence);
                self.remove(sequence);
            } else {
                self.enqueue(key, sequence);
            }
        }
        self.deferred_bytes_low = self.deferred_bytes;
        self.regroup_lanes();
    }

    /// Returns the keys in the retry spool, unless a record has none: other settings could give it any key.
    pub(in crate::sink) fn deferred_keys(&self) -> Option<impl ExactSizeIterator<Item = u64>> {
        (!self.deferred.contains(NO_KEY)).then_some(self.deferred.keys())
    }

    /// Lets all other keys be sent during the scan. `keys` must include every key in the retry spool.
    pub(in crate::sink) fn start_background_scan(&mut self, keys: HashSet<u64>) {
        self.unscanned = Some(Unscanned { keys, waiting: BTreeSet::new() });
    }

    pub(in crate::sink) fn has_background_scan(&self) -> bool {
        self.unscanned.is_some()
    }

    pub(in crate::sink) fn finish_scan(&mut self) {
        let Some(unscanned) = self.unscanned.take() else { return };
        for sequence in unscanned.waiting {
            let Some(key) = self.pending.get(&sequence).map(|one| one.key) else { continue };
            self.enqueue(key, sequence);
        }
    }

    /// Notes a record that an earlier leader has deferred. Except in a background scan, all of them must precede the
    /// first [`Self::push`].
    pub(in crate::sink) fn inherit(&mut self, key: u64, sequence: u64) {
        self.deferred.added(key);
        self.deferred.unload(key, sequence).is_inherited = true;
        self.may_load = true;
    }

    fn has_ready_deferred(&self) -> bool {
        self.ready.first().is_some_and(|first| *first < self.head.sequence)
    }

    pub(in crate::sink) fn is_catching_up(&mut self) -> bool {
        self.has_ready_deferred() || self.next_to_load().is_some()
    }

    fn wants_load(&self, key: u64) -> bool {
        !self.blocked.contains_key(&key) && !self.lanes.postpones_load(key)
    }

    /// Returns the sequence number from which deferred records are needed now.
    pub(in crate::sink) fn next_to_load(&mut self) -> Option<u64> {
        if !(self.may_load || self.lanes.needs_load())
            || self.has_background_scan()
            || self.has_ready_deferred()
            || self.deferred_bytes >= 2 * DEFERRED_BYTES_MAX
        {
            return None;
        }
        let wanted = self.deferred.unloaded.iter().filter(|(key, _)| self.wants_load(**key));
        let from = wanted.map(|(_, unloaded)| unloaded.from).min();
        self.may_load = from.is_some();
        from
    }

    /// Takes a record from the retry spool if its key needs it. Returns the size that it adds to a batch.
    pub(in crate::sink) fn load(
        &mut self,
        sequence: u64,
        stored: EncodedRecord,
        rendered: Result<SinkRecord, String>,
        unix_ms: u64,
    ) -> usize {
        let key = self.key_of(&rendered);
        if !self.wants_load(key) || self.is_discarded(sequence) {
            return 0;
        }
        let Some(unloaded) = self.deferred.unloaded.get_mut(&key).filter(|one| one.from <= sequence) else { return 0 };
        unloaded.from = sequence + 1;
        if let Some(blocked) = self.reloading.remove(&key) {
            self.blocked.insert(key, blocked);
            self.retries.push_front(key);
        } else if mem::take(&mut unloaded.is_inherited) && rendered.is_ok() {
            self.blocked.insert(key, BlockedKey { reason: INHERITED_REASON.to_owned(), ..BlockedKey::default() });
            self.retries.push_back(key);
        }
        let size = rendered.as_ref().map_or(0, SinkRecord::size);
        self.insert(SpoolPosition { sequence, offset: 0 }, stored, rendered, unix_ms);
        size
    }

    /// Notes that [`Self::load`] has seen all records from [`Self::next_to_load`] up to this sequence number.
    pub(in crate::sink) fn loaded_before(&mut self, end: u64) {
        self.deferred.unloaded.retain(|key, unloaded| {
            let blocked = self.blocked.get_mut(key);
            if blocked.is_none() && !self.lanes.postpones_load(*key) {
                unloaded.from = unloaded.from.max(end);
            }
            let has_more = unloaded.from <= unloaded.last;
            if !has_more {
                let queue = blocked.map(|blocked| &mut blocked.waiting).or_else(|| self.lanes.queue_of(*key));
                queue.unwrap_or(&mut self.ready).extend(&unloaded.waiting);
            }
            has_more
        });
        self.regroup_lanes();
    }

    /// Returns the number of deferred records that were settled since the last call.
    pub(in crate::sink) fn take_settled_deferred(&mut self) -> u64 {
        mem::take(&mut self.settled_deferred)
    }

    /// Returns true if the head waits for the removal of settled records from the retry spool.
    pub(in crate::sink) fn has_barrier(&self) -> bool {
        self.deferred.barrier(self.head).is_some()
    }

    pub(in crate::sink) fn is_at_barrier(&self) -> bool {
        self.deferred.barrier(self.head) == Some(self.head)
    }

    pub(in crate::sink) fn is_pending(&self, key: u64, sequence: u64) -> bool {
        self.pending.contains_key(&sequence) || self.deferred.awaits_load(key, sequence)
    }

    pub(in crate::sink) fn is_discarded(&self, sequence: u64) -> bool {
        self.dead.contains_key(&sequence) || self.expired.contains(&sequence)
    }

    /// Hands a settled record of the retry spool over to the removal. Returns false if that is full.
    pub(in crate::sink) fn remove_deferred(&mut self, key: u64, sequence: u64, removal: &mut Removal) -> bool {
        if self.dead.get(&sequence).is_some_and(|(_, letter)| !removal.reserve(letter)) {
            return false;
        }
        self.delivered_deferred = self.delivered_deferred.saturating_sub(u64::from(!self.is_discarded(sequence)));
        removal.discarded.extend(self.is_discarded(sequence).then_some(sequence));
        if let Some((_, letter)) = self.dead.remove(&sequence) {
            self.deferred_bytes -= letter.0.len();
            removal.dead.push(letter);
        }
        removal.expired += u64::from(self.expired.remove(&sequence));
        self.deferred.removed(key);
        true
    }
}
