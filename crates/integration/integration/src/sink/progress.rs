//! Tracks the settled records until they leave the spools, and how far a head may advance.
//!
//! A record with a sequence number before the head of the sink's spool is in the retry spool.

use super::key_hash::{KeyMap, NO_KEY};
use rollcall_inbox::{STEP_BYTES_MAX, SpoolPosition};
use rollcall_resources::integration::DeadLetter;
use rollcall_types::EncodedRecord;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The size of the dead letters and deferred records in one proposal, unless it has only one.
const MOVED_BYTES_MAX: usize = 512 << 10;
const REASON_BYTES_MAX: usize = 512;
/// With its reason, a larger record would exceed the limit of a proposal, and could never leave the spool.
pub(super) const MOVED_RECORD_BYTES_MAX: usize = STEP_BYTES_MAX - 2 * REASON_BYTES_MAX;

pub(super) struct DeferredRecord {
    pub(super) sequence: u64,
    pub(super) key: u64,
    pub(super) encoded: Arc<EncodedRecord>,
}

/// What one proposal removes from the head of a spool.
#[derive(Default)]
pub(super) struct Removal {
    pub(super) to: SpoolPosition,
    pub(super) dead: Vec<Arc<EncodedRecord>>,
    pub(super) deferred: Vec<DeferredRecord>,
    /// The sequence numbers of the dead letters and expired records.
    pub(super) discarded: Vec<u64>,
    pub(super) is_full: bool,
    bytes: usize,
}

impl Removal {
    pub(super) fn up_to(to: SpoolPosition) -> Self {
        Removal { to, ..Removal::default() }
    }

    pub(super) fn expired(&self) -> u64 {
        (self.discarded.len() - self.dead.len()) as u64
    }

    /// Returns false if the record must wait for the next proposal.
    pub(super) fn reserve(&mut self, record: &EncodedRecord) -> bool {
        self.is_full = self.bytes > 0 && self.bytes + record.0.len() > MOVED_BYTES_MAX;
        self.bytes += record.0.len();
        !self.is_full
    }

    /// Returns false like [`Self::reserve`].
    fn add(&mut self, record: &Discarded) -> bool {
        let fits = record.letter.as_ref().is_none_or(|letter| self.reserve(letter));
        if fits {
            self.dead.extend(record.letter.clone());
            self.discarded.push(record.start.sequence);
        }
        fits
    }
}

struct Discarded {
    start: SpoolPosition,
    /// `None` if the record has expired.
    letter: Option<Arc<EncodedRecord>>,
}

#[derive(Default)]
struct DeferredKey {
    /// Includes settled records.
    records: u64,
    barrier: Option<u64>,
}

#[derive(Default)]
pub(super) struct Progress {
    pub(super) head: SpoolPosition,
    /// The runs of settled records from the head on: the first sequence number and the end. No two are adjacent.
    runs: BTreeMap<u64, SpoolPosition>,
    /// The number of settled records in the sink's spool, and in the retry spool.
    pub(super) settled: u64,
    pub(super) settled_deferred: u64,
    /// The records from the head on that an earlier machine has delivered. Those that were read stay here too: a successor
    /// that skipped only the unread ones would repeat only the older records of a key.
    pub(super) delivered_earlier: BTreeSet<u64>,
    discarded: BTreeMap<u64, Discarded>,
    pub(super) letter_bytes: usize,
    deferred: KeyMap<DeferredKey>,
    /// Delivered records that stay in the sink's spool while the retry spool has older ones of their keys. Otherwise the
    /// next leader would repeat only the older ones, and the target would end with an outdated value.
    barriers: BTreeMap<u64, SpoolPosition>,
}

impl Progress {
    pub(super) fn settle(&mut self, start: SpoolPosition, stored: &EncodedRecord) {
        if start.sequence < self.head.sequence {
            self.settled_deferred += 1;
            return;
        }

        let end = self.runs.remove(&(start.sequence + 1)).unwrap_or(start.after(stored));
        match self.runs.range_mut(..=start.sequence).next_back() {
            Some((_, previous)) if previous.sequence > start.sequence => return,
            Some((_, previous)) if previous.sequence == start.sequence => *previous = end,
            _ => _ = self.runs.insert(start.sequence, end),
        }

        self.settled += 1;
    }

    pub(super) fn expire(&mut self, start: SpoolPosition, stored: &EncodedRecord) {
        self.settle(start, stored);
        self.discarded.insert(start.sequence, Discarded { start, letter: None });
    }

    pub(super) fn reject(&mut self, start: SpoolPosition, mut record: EncodedRecord, mut reason: String, unix_ms: u64) {
        self.settle(start, &record);
        if record.0.len() > MOVED_RECORD_BYTES_MAX {
            reason = format!("the record of {} bytes is too large to keep: {reason}", record.0.len());
            record.0.clear();
        }

        reason.truncate(reason.floor_char_boundary(REASON_BYTES_MAX));
        let letter = DeadLetter { failed_at_ms: unix_ms, reason, record }.encode();
        self.letter_bytes += letter.0.len();
        self.discarded.insert(start.sequence, Discarded { start, letter: Some(Arc::new(letter)) });
    }

    /// Takes a delivered record whose key has no older pending one.
    pub(super) fn add_barrier_if_deferred(&mut self, key: u64, start: SpoolPosition) {
        if start.sequence >= self.head.sequence
            && let Some(deferred) = self.deferred.get_mut(&key).filter(|one| one.barrier.is_none())
        {
            deferred.barrier = Some(start.sequence);
            self.barriers.insert(start.sequence, start);
        }
    }

    /// Returns the position that the head must not pass.
    pub(super) fn barrier(&self) -> Option<SpoolPosition> {
        self.barriers.range(self.head.sequence..).next().map(|(_, start)| *start)
    }

    /// Of the deferred records, this knows only the discarded ones. The others are settled unless their key has them.
    pub(super) fn is_settled(&self, sequence: u64) -> bool {
        self.discarded.contains_key(&sequence)
            || self.runs.range(..=sequence).next_back().is_some_and(|(_, end)| sequence < end.sequence)
    }

    /// Returns the sequence number of the first pending record in the sink's spool.
    pub(super) fn first_pending(&self) -> u64 {
        self.runs.get(&self.head.sequence).unwrap_or(&self.head).sequence
    }

    /// Returns the sequence number after the newest settled record.
    pub(super) fn settled_end(&self) -> u64 {
        self.runs.values().next_back().unwrap_or(&self.head).sequence
    }

    pub(super) fn has_discarded(&self) -> bool {
        !self.discarded.is_empty()
    }

    /// Counts the delivered records that are still in either spool.
    pub(super) fn delivered_count(&self) -> u64 {
        (self.settled + self.settled_deferred).saturating_sub(self.discarded.len() as u64)
    }

    /// Returns the delivered records in the sink's spool that the next machine may skip. It sends the settled records of
    /// the retry spool and the discarded ones again, so it must repeat those after them to keep their order.
    pub(super) fn delivered_ahead(&self) -> impl Iterator<Item = u64> {
        let settled = self.runs.iter().flat_map(|(first, end)| *first..end.sequence);
        settled.take_while(|at| self.settled_deferred == 0 && !self.discarded.contains_key(at))
    }

    /// Extends a removal from the sink's spool over the settled records that follow it.
    pub(super) fn extend(&self, removal: &mut Removal) {
        let from = removal.to.sequence;
        let Some(&end) = self.runs.get(&from) else { return };
        removal.to = self.barrier().filter(|barrier| barrier.sequence < end.sequence).unwrap_or(end);

        for (_, record) in self.discarded.range(from..removal.to.sequence) {
            if !removal.add(record) {
                removal.to = record.start;
                break;
            }
        }
    }

    pub(super) fn advance(&mut self, head: SpoolPosition) {
        while let Some((&sequence, _)) = self.discarded.range(self.head.sequence..head.sequence).next() {
            self.forget_discarded(sequence);
        }

        while let Some(run) = self.runs.first_entry().filter(|run| *run.key() < head.sequence) {
            let (first, end) = run.remove_entry();
            self.settled -= end.sequence.min(head.sequence) - first;
            if end.sequence > head.sequence {
                self.runs.insert(head.sequence, end);
            }
        }

        self.delivered_earlier = self.delivered_earlier.split_off(&head.sequence);
        self.head = head;
    }

    fn forget_discarded(&mut self, sequence: u64) {
        self.letter_bytes -= self.discarded.remove(&sequence).and_then(|one| one.letter).map_or(0, |one| one.0.len());
    }

    pub(super) fn has_deferred(&self) -> bool {
        !self.deferred.is_empty()
    }

    pub(super) fn is_deferred(&self, key: u64) -> bool {
        self.deferred.contains_key(&key)
    }

    /// Returns the keys in the retry spool, unless a record has none: other settings could give it any key.
    pub(super) fn deferred_keys(&self) -> Option<impl ExactSizeIterator<Item = u64>> {
        (!self.is_deferred(NO_KEY)).then_some(self.deferred.keys().copied())
    }

    pub(super) fn add_deferred(&mut self, key: u64) {
        self.deferred.entry(key).or_default().records += 1;
    }

    /// Hands a settled record of the retry spool over to the removal. Returns false if that is full.
    pub(super) fn remove_deferred(&mut self, key: u64, sequence: u64, removal: &mut Removal) -> bool {
        if self.discarded.get(&sequence).is_some_and(|record| !removal.add(record)) {
            return false;
        }

        self.forget_discarded(sequence);
        self.settled_deferred = self.settled_deferred.saturating_sub(1);

        if let Some(deferred) = self.deferred.get_mut(&key).filter(|one| one.records > 1) {
            deferred.records -= 1;
        } else if let Some(barrier) = self.deferred.remove(&key).and_then(|one| one.barrier) {
            self.barriers.remove(&barrier);
        }

        if self.deferred.is_empty() {
            // A record that was delivered before an older one of its key may have been loaded and counted again.
            self.settled_deferred = 0;
        }

        true
    }
}
