//! The records between a spool's head and the read position: which to send next, and how far the head may advance.
//!
//! A record that fails blocks its key, which here includes the topic. The key's later records wait in memory while other
//! keys continue. A delivered record takes no memory, and is sent again only by the next leader.
//!
//! Waiting records can be deferred: moved to the retry spool, so that the head passes them. Every record here with a
//! sequence number before the head is a deferred one. Of those, only the first of each blocked key must stay in memory.

use super::{
    deferred_keys::DeferredKeys,
    refusals::{RefusalPolicy, Refusals},
    render::Renderer,
    triage::Triage,
};
use rollcall_contracts::integration::{DeadLetter, RecordOutcome, SinkRecord};
use rollcall_inbox::{Deferred, STEP_BYTES_MAX, Spool, SpoolPosition};
use rollcall_types::EncodedRecord;
use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque},
    hash::{BuildHasher as _, RandomState},
    mem,
    sync::Arc,
};
use tokio::time::Instant;

/// Limits the memory of the records and dead letters that wait behind the first pending record.
const HELD_BYTES_MAX: usize = 8 << 20;
/// Limits what the next leader sends again.
const READ_AHEAD_RECORDS_MAX: u64 = 500_000;
/// Nothing more is deferred while deferred records take this much memory, and nothing is loaded at twice as much.
const DEFERRED_BYTES_MAX: usize = 32 << 20;
/// Deferred records are dropped from memory whenever they have grown by this much.
const UNLOAD_INTERVAL_BYTES: usize = 4 << 20;
/// If no more keys than this fill the window, their failure is not taken for an outage.
const FEW_KEYS_MAX: usize = 32;
/// Stands for the key of records that cannot be rendered.
const NO_KEY: u64 = 0;
const INHERITED_REASON: &str = "retrying records that failed earlier";
/// The size of the dead letters and deferred records in one proposal, unless it has only one.
pub(super) const MOVED_BYTES_MAX: usize = 256 << 10;
const REASON_BYTES_MAX: usize = 512;
/// With its reason, a larger record would exceed the limit of a proposal, and could never leave the spool.
const DEAD_RECORD_BYTES_MAX: usize = STEP_BYTES_MAX - 2 * REASON_BYTES_MAX;

/// What one proposal removes from the head of a spool.
#[derive(Default)]
pub(super) struct Removal {
    pub(super) to: SpoolPosition,
    pub(super) dead: Vec<Arc<EncodedRecord>>,
    /// The records for the retry spool, with their sequence numbers.
    pub(super) deferred: Vec<(u64, Arc<EncodedRecord>)>,
    pub(super) expired: u64,
    pub(super) is_full: bool,
    bytes: usize,
}

impl Removal {
    pub(super) fn up_to(to: SpoolPosition) -> Self {
        Removal { to, ..Removal::default() }
    }

    /// Returns false if the record must wait for the next proposal.
    pub(super) fn reserve(&mut self, record: &EncodedRecord) -> bool {
        self.is_full = self.bytes > 0 && self.bytes + record.0.len() > MOVED_BYTES_MAX;
        self.bytes += record.0.len();
        !self.is_full
    }
}

/// Which waiting records a removal defers.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Defer {
    Nothing,
    /// Those before a delivered record. An outage has none.
    Overtaken,
    /// Also later ones, if they keep the window from reaching another key.
    FailingKeys,
}

struct Pending {
    /// The offset has no meaning once the record is deferred.
    start: SpoolPosition,
    stored: EncodedRecord,
    record: SinkRecord,
    /// A hash of the topic and the key. Keys that collide only wait for each other.
    key: u64,
    size: usize,
}

impl Pending {
    fn held_bytes(&self) -> usize {
        self.stored.0.len() + self.size
    }
}

#[derive(Default)]
struct BlockedKey {
    /// Sequence numbers. Only the first record is retried.
    waiting: BTreeSet<u64>,
    reason: String,
    refusals: Refusals,
}

#[derive(Clone, Copy)]
pub(super) struct BatchLimit {
    pub(super) records: usize,
    pub(super) bytes: usize,
    /// Keys that have not failed may overtake each other.
    pub(super) may_reorder: bool,
}

#[derive(Default)]
pub(super) struct Window {
    head: SpoolPosition,
    read_position: SpoolPosition,
    /// By sequence number. Each is in `ready`, or waits in `blocked` or `deferred`.
    pending: BTreeMap<u64, Pending>,
    ready: BTreeSet<u64>,
    blocked: HashMap<u64, BlockedKey>,
    /// The blocked keys that have not failed: their first attempt is still in flight.
    straggling: HashSet<u64>,
    /// The blocked keys that are not in flight, in the order of their next retry.
    retries: VecDeque<u64>,
    /// The dead letters that are not committed, with the start of their records.
    dead: BTreeMap<u64, (SpoolPosition, Arc<EncodedRecord>)>,
    /// The sequence numbers of the expired records that are not committed.
    expired: BTreeSet<u64>,
    /// The blocked keys for which the target has asked for a delay, by its end and the sequence number.
    paused: BTreeMap<(Instant, u64), u64>,
    /// The memory of the records from the head on, and of those before it.
    held_bytes: usize,
    deferred_bytes: usize,
    /// The lowest value of `deferred_bytes` since records were last unloaded.
    deferred_bytes_low: usize,
    deferred: DeferredKeys,
    /// False if all keys with unloaded records are known to be blocked.
    may_load: bool,
    settled_deferred: u64,
    /// The highest delivered sequence number.
    newest_delivered: Option<u64>,
    /// The records from the read position up to this one belong to blocked keys.
    searched: SpoolPosition,
    /// The record at `searched` does not.
    has_found_key: bool,
    policy: RefusalPolicy,
    pub(super) triage: Option<Triage>,
    hasher: RandomState,
}

impl Window {
    pub(super) fn read_position(&self) -> SpoolPosition {
        self.read_position
    }

    /// Forgets what is before the spool's head. Returns true if that includes a pending record, which an operator skipped.
    pub(super) fn follow(&mut self, spool: &Spool) -> bool {
        let passed = self.pending.range(self.head.sequence..spool.head.sequence);
        let skipped: Vec<_> = passed.map(|(at, one)| (*at, one.key)).collect();
        for (sequence, key) in &skipped {
            if self.is_first_blocked(*key, *sequence) {
                self.unblock(*key);
                self.retries.retain(|other| other != key);
                self.paused.retain(|_, other| *other != *key);
            }
            self.queue_of(*key, *sequence).remove(sequence);
            self.remove(*sequence);
        }
        self.advance(spool.head);
        !skipped.is_empty()
    }

    /// Moves the head. The pending records that it passes must be in the retry spool.
    pub(super) fn advance(&mut self, to: SpoolPosition) {
        let passed = self.head.sequence..to.sequence;
        while let Some(&sequence) = self.expired.range(passed.clone()).next() {
            self.expired.remove(&sequence);
        }
        while let Some((&sequence, (_, letter))) = self.dead.range(passed.clone()).next() {
            self.held_bytes -= letter.0.len();
            self.dead.remove(&sequence);
        }
        self.head = to;
        if self.read_position.sequence < to.sequence {
            self.read_position = to;
        }
        let deferred: Vec<_> = self.pending.range(passed).map(|(at, one)| (*at, one.key, one.held_bytes())).collect();
        for (sequence, key, bytes) in deferred {
            self.held_bytes -= bytes;
            self.deferred_bytes += bytes;
            self.deferred.added(key);
            if self.deferred.awaits_load(key, sequence) {
                self.deferred.unload(key, sequence).waiting.remove(&sequence);
                self.remove(sequence);
            }
        }
        self.deferred_bytes_low = self.deferred_bytes_low.min(self.deferred_bytes);
        if self.deferred_bytes >= self.deferred_bytes_low + UNLOAD_INTERVAL_BYTES {
            self.unload();
        }
    }

    pub(super) fn is_half_full(&self) -> bool {
        self.held_bytes >= HELD_BYTES_MAX / 2
            || self.read_position.sequence - self.head.sequence >= READ_AHEAD_RECORDS_MAX / 2
    }

    /// Returns true if the read-ahead is below `factor` times its limits.
    pub(super) fn has_capacity(&self, factor: usize) -> bool {
        let first = self.pending.range(self.head.sequence..).next().map_or(0, |(_, one)| one.held_bytes());
        self.held_bytes - first < factor * HELD_BYTES_MAX
            && self.read_position.sequence - self.head.sequence < factor as u64 * READ_AHEAD_RECORDS_MAX
    }

    pub(super) fn has_full_batch(&self, limit: BatchLimit) -> bool {
        let sizes = self.ready.iter().filter_map(|sequence| self.pending.get(sequence)).map(|one| one.size);
        self.ready.len() >= limit.records || sizes.sum::<usize>() >= limit.bytes
    }

    pub(super) fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    pub(super) fn has_blocked(&self) -> bool {
        !self.blocked.is_empty()
    }

    pub(super) fn failing_keys(&self) -> usize {
        self.blocked.len() - self.straggling.len()
    }

    /// Returns true if a blocked key is neither in flight nor paused.
    pub(super) fn has_retries(&mut self, now: Instant) -> bool {
        while let Some(entry) = self.paused.first_entry().filter(|entry| entry.key().0 <= now) {
            self.retries.push_back(entry.remove());
        }
        !self.retries.is_empty()
    }

    /// Delays the next retry of these records.
    pub(super) fn pause(&mut self, sequences: &[u64], until: Instant) {
        for sequence in sequences {
            let Some(key) = self.pending.get(sequence).map(|one| one.key) else { continue };
            if let Some(position) = self.retries.iter().position(|other| *other == key) {
                self.retries.remove(position);
                self.paused.insert((until, *sequence), key);
            }
        }
    }

    /// Returns why a deferred record or the first other pending record has failed.
    pub(super) fn blocking_reason(&self) -> Option<&String> {
        let first = self.pending.range(self.head.sequence..).take(1);
        let candidates = self.pending.range(..self.head.sequence).chain(first);
        let mut failing = candidates.filter(|(_, one)| !self.straggling.contains(&one.key));
        failing.find_map(|(_, one)| self.blocked.get(&one.key)).map(|blocked| &blocked.reason)
    }

    pub(super) fn key_of(&self, rendered: &Result<SinkRecord, String>) -> u64 {
        rendered.as_ref().map_or(NO_KEY, |record| self.hasher.hash_one((&record.topic, &record.key)))
    }

    /// Adds the record at the read position, or its dead letter if it could not be rendered.
    pub(super) fn push(&mut self, stored: EncodedRecord, rendered: Result<SinkRecord, String>, unix_ms: u64) {
        let start = self.read_position;
        self.read_position = start.after(&stored);
        self.insert(start, stored, rendered, unix_ms);
    }

    fn insert(
        &mut self,
        start: SpoolPosition,
        stored: EncodedRecord,
        rendered: Result<SinkRecord, String>,
        unix_ms: u64,
    ) {
        let key = self.key_of(&rendered);
        match rendered {
            Ok(record) => {
                let size = record.size();
                let pending = Pending { start, stored, record, key, size };
                *self.bytes_of(start.sequence) += pending.held_bytes();
                self.pending.insert(start.sequence, pending);
                self.enqueue(key, start.sequence);
            }
            Err(reason) => self.add_dead_letter(start, stored, reason, unix_ms),
        }
    }

    /// Takes the first records of blocked keys for a retry, and otherwise records of the other keys. The caller must
    /// pass them to [`Self::settle`].
    pub(super) fn take_batch(&mut self, is_retry: bool, limit: BatchLimit) -> Vec<SinkRecord> {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        let mut preferred = self.triage.as_ref().filter(|_| limit.may_reorder && !is_retry).map(|triage| {
            let ready = self.ready.iter().filter_map(|at| self.pending.get(at).map(|one| (*at, one.key)));
            triage.order(ready).into_iter()
        });
        while batch.len() < limit.records && bytes < limit.bytes {
            let next = match &mut preferred {
                Some(preferred) => preferred.next().and_then(|sequence| self.ready.take(&sequence)),
                None if is_retry => self.next_retry(),
                None => self.ready.pop_first(),
            };
            let Some(pending) = next.and_then(|sequence| self.pending.get(&sequence)) else { break };
            bytes += pending.size;
            batch.push(pending.record.clone());
        }
        batch
    }

    fn next_retry(&mut self) -> Option<u64> {
        self.blocked.get(&self.retries.pop_front()?)?.waiting.first().copied()
    }

    /// Applies the outcomes of a batch. Returns true if a record was settled.
    pub(super) fn settle(
        &mut self,
        batch: &[SinkRecord],
        mut outcomes: Vec<RecordOutcome>,
        now: Instant,
        unix_ms: u64,
    ) -> bool {
        outcomes.resize(batch.len(), RecordOutcome::Unsettled);
        let (before, has_delivered) = (self.pending.len(), outcomes.contains(&RecordOutcome::Delivered));
        let blocked_before = self.blocked.len();
        for (&SinkRecord { sequence, .. }, outcome) in batch.iter().zip(outcomes) {
            let Some(key) = self.pending.get(&sequence).map(|pending| pending.key) else { continue };
            let is_retry = self.is_first_blocked(key, sequence);
            if is_retry && outcome.is_settled() {
                self.unblock(key);
            }
            match outcome {
                RecordOutcome::Delivered => {
                    self.policy.delivered(key);
                    if let Some(triage) = &mut self.triage {
                        triage.delivered(key);
                    }
                    self.delivered(key, sequence);
                }
                RecordOutcome::Expired => {
                    self.expired.insert(sequence);
                    self.settled_deferred += u64::from(sequence < self.head.sequence);
                    self.remove(sequence);
                }
                RecordOutcome::Rejected(reason) => self.reject(sequence, reason, unix_ms),
                // It goes first next time, so that a record that ends each batch early cannot starve it.
                RecordOutcome::Unsettled if is_retry => self.retries.push_front(key),
                RecordOutcome::Unsettled => self.enqueue(key, sequence),
                RecordOutcome::Refused(reason) if is_retry && self.gives_up(key, now) => {
                    self.reject(sequence, format!("kept failing while other records were accepted: {reason}"), unix_ms);
                }
                RecordOutcome::Refused(reason) | RecordOutcome::Unavailable(reason) => {
                    if !is_retry {
                        self.policy.failed(key);
                    }
                    self.block(key, sequence, reason);
                }
            }
        }
        if self.blocked.len() > blocked_before {
            self.hold_back();
        }
        self.policy.finish_batch(has_delivered, now);
        self.pending.len() < before
    }

    /// Blocks the keys of these records, which their batch has returned as unsettled although they are in flight.
    pub(super) fn start_stragglers(&mut self, sequences: &[u64]) {
        if sequences.is_empty() {
            return;
        }
        for sequence in sequences {
            let Some(key) = self.pending.get(sequence).map(|one| one.key) else { continue };
            self.straggling.insert(key);
            self.blocked.entry(key).or_default();
        }
        self.hold_back();
        if let Some(triage) = &mut self.triage {
            triage.next_round();
        }
    }

    /// Unblocks the key of a straggler, which the caller must pass to [`Self::settle`].
    pub(super) fn end_straggler(&mut self, sequence: u64) {
        let Some(key) = self.pending.get(&sequence).map(|one| one.key) else { return };
        self.unblock(key);
        self.ready.remove(&sequence);
    }

    /// Returns true if the key's first record becomes a dead letter. The next one is then retried in its place.
    fn gives_up(&mut self, key: u64, now: Instant) -> bool {
        let Some(blocked) = self.blocked.get_mut(&key) else { return false };
        if !self.policy.gives_up(key, &mut blocked.refusals, now) {
            return false;
        }
        blocked.waiting.pop_first();
        blocked.refusals = Refusals::default();
        if blocked.waiting.is_empty() {
            self.unblock(key);
        } else {
            self.retries.push_back(key);
        }
        true
    }

    /// Moves the records of blocked keys out of `ready`.
    fn hold_back(&mut self) {
        self.ready.retain(|sequence| {
            let blocked = self.pending.get(sequence).and_then(|pending| self.blocked.get_mut(&pending.key));
            let Some(blocked) = blocked else { return true };
            blocked.waiting.insert(*sequence);
            false
        });
    }

    fn delivered(&mut self, key: u64, sequence: u64) {
        let Some(pending) = self.remove(sequence) else { return };
        self.newest_delivered = self.newest_delivered.max(Some(sequence));
        if sequence < self.head.sequence {
            self.settled_deferred += 1;
        } else if !self.blocked.contains_key(&key) {
            self.deferred.delivered(key, pending.start);
        }
    }

    fn is_first_blocked(&self, key: u64, sequence: u64) -> bool {
        self.blocked.get(&key).is_some_and(|blocked| blocked.waiting.first() == Some(&sequence))
    }

    fn bytes_of(&mut self, sequence: u64) -> &mut usize {
        if sequence < self.head.sequence { &mut self.deferred_bytes } else { &mut self.held_bytes }
    }

    fn queue_of(&mut self, key: u64, sequence: u64) -> &mut BTreeSet<u64> {
        match self.deferred.unloaded.get_mut(&key).filter(|unloaded| unloaded.from <= sequence) {
            Some(unloaded) => &mut unloaded.waiting,
            None => self.blocked.get_mut(&key).map_or(&mut self.ready, |blocked| &mut blocked.waiting),
        }
    }

    fn enqueue(&mut self, key: u64, sequence: u64) {
        self.queue_of(key, sequence).insert(sequence);
    }

    fn block(&mut self, key: u64, sequence: u64, reason: String) {
        if let Some(triage) = &mut self.triage
            && !self.blocked.contains_key(&key)
        {
            triage.key_failed();
        }
        let blocked = self.blocked.entry(key).or_default();
        if blocked.waiting.first().is_none_or(|first| *first == sequence) {
            blocked.reason = reason;
            // A first failure often passes, so it does not wait for the keys that have failed for long.
            if blocked.waiting.is_empty() && !self.deferred.is_empty() && !self.deferred.contains(key) {
                self.retries.push_front(key);
            } else {
                self.retries.push_back(key);
            }
        }
        blocked.waiting.insert(sequence);
    }

    fn unblock(&mut self, key: u64) {
        self.straggling.remove(&key);
        (self.searched, self.has_found_key) = (self.read_position, false);
        self.may_load |= self.deferred.unloaded.contains_key(&key);
        self.ready.extend(self.blocked.remove(&key).into_iter().flat_map(|blocked| blocked.waiting));
    }

    fn remove(&mut self, sequence: u64) -> Option<Pending> {
        let pending = self.pending.remove(&sequence)?;
        self.ready.remove(&sequence);
        *self.bytes_of(sequence) -= pending.held_bytes();
        Some(pending)
    }

    fn reject(&mut self, sequence: u64, reason: String, unix_ms: u64) {
        if let Some(Pending { start, stored, .. }) = self.remove(sequence) {
            self.add_dead_letter(start, stored, reason, unix_ms);
        }
    }

    fn add_dead_letter(&mut self, start: SpoolPosition, mut record: EncodedRecord, mut reason: String, unix_ms: u64) {
        if record.0.len() > DEAD_RECORD_BYTES_MAX {
            reason = format!("the record of {} bytes is too large to keep: {reason}", record.0.len());
            record.0.clear();
        }
        reason.truncate(reason.floor_char_boundary(REASON_BYTES_MAX));
        let letter = DeadLetter { failed_at_ms: unix_ms, reason, record }.encode();
        self.settled_deferred += u64::from(start.sequence < self.head.sequence);
        *self.bytes_of(start.sequence) += letter.0.len();
        self.dead.insert(start.sequence, (start, Arc::new(letter)));
    }

    /// Returns how far one proposal can advance the head.
    pub(super) fn removal(&self, defer: Defer) -> Removal {
        let mut removal = Removal::up_to(self.deferred.barrier(self.head).unwrap_or(self.read_position));
        let range = self.head.sequence..removal.to.sequence;
        let (mut pending, mut dead) = (self.pending.range(range.clone()).peekable(), self.dead.range(range).peekable());
        removal.to = loop {
            let sequence = pending.peek().map_or(u64::MAX, |(at, _)| **at);
            if let Some((_, (start, letter))) = dead.next_if(|(at, _)| **at < sequence) {
                if !removal.reserve(letter) {
                    break *start;
                }
                removal.dead.push(letter.clone());
                continue;
            }
            let Some((_, one)) = pending.next() else { break removal.to };
            if !self.may_defer(one, defer) || !removal.reserve(&one.stored) {
                break one.start;
            }
            removal.deferred.push((sequence, Arc::new(Deferred { sequence, record: one.stored.clone() }.encode())));
        };
        removal.expired = self.expired.range(self.head.sequence..removal.to.sequence).count() as u64;
        removal
    }
}

/// The deferred records.
impl Window {
    fn may_defer(&self, one: &Pending, defer: Defer) -> bool {
        let (key, sequence) = (one.key, one.start.sequence);
        let has_room = self.deferred_bytes < DEFERRED_BYTES_MAX || self.deferred.contains(key);
        if defer == Defer::Nothing
            || !has_room
            || self.ready.contains(&sequence)
            || one.stored.0.len() > DEAD_RECORD_BYTES_MAX
        {
            return false;
        }
        let is_overtaken = self.newest_delivered.is_some_and(|newest| sequence < newest);
        if self.straggling.contains(&key) {
            return is_overtaken && defer == Defer::FailingKeys;
        }
        let do_few_fail = self.blocked.len() <= FEW_KEYS_MAX && self.ready.is_empty();
        let delays_other_key = defer == Defer::FailingKeys && self.search_position().is_none();
        is_overtaken || (delays_other_key && (do_few_fail || self.deferred.contains(key)))
    }

    /// Returns where the search for an unread record of a key that is not blocked continues, or `None` if it has one.
    pub(super) fn search_position(&self) -> Option<SpoolPosition> {
        if self.searched.sequence < self.read_position.sequence {
            return Some(self.read_position);
        }
        (!self.has_found_key).then_some(self.searched)
    }

    /// Examines the next records from [`Self::search_position`], without keeping them.
    pub(super) fn search(&mut self, records: &[EncodedRecord], renderer: &Renderer) {
        for stored in records {
            let Some(start) = self.search_position() else { break };
            let key = self.key_of(&renderer.render(start.sequence, stored));
            self.has_found_key = key != NO_KEY && !self.blocked.contains_key(&key);
            self.searched = if self.has_found_key { start } else { start.after(stored) };
        }
    }

    /// Drops the deferred records of blocked keys from memory, except for the first of each.
    fn unload(&mut self) {
        let (head, mut later) = (self.head.sequence, Vec::new());
        for (key, blocked) in &mut self.blocked {
            if let Some(second) = blocked.waiting.iter().nth(1).copied().filter(|second| *second < head) {
                later.extend(blocked.waiting.split_off(&second).into_iter().map(|sequence| (*key, sequence)));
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
    }

    /// Notes a record that an earlier leader has deferred. All of them must precede the first [`Self::push`].
    pub(super) fn inherit(&mut self, key: u64, sequence: u64) {
        self.deferred.added(key);
        self.deferred.unload(key, sequence).is_inherited = true;
        self.may_load = true;
    }

    fn has_ready_deferred(&self) -> bool {
        self.ready.first().is_some_and(|first| *first < self.head.sequence)
    }

    pub(super) fn is_catching_up(&mut self) -> bool {
        self.has_ready_deferred() || self.next_to_load().is_some()
    }

    /// Returns the sequence number from which deferred records are needed now.
    pub(super) fn next_to_load(&mut self) -> Option<u64> {
        if !self.may_load || self.has_ready_deferred() || self.deferred_bytes >= 2 * DEFERRED_BYTES_MAX {
            return None;
        }
        let wanted = self.deferred.unloaded.iter().filter(|(key, _)| !self.blocked.contains_key(*key));
        let from = wanted.map(|(_, unloaded)| unloaded.from).min();
        self.may_load = from.is_some();
        from
    }

    /// Takes a record from the retry spool if its key needs it. Returns the size that it adds to a batch.
    pub(super) fn load(
        &mut self,
        sequence: u64,
        stored: EncodedRecord,
        rendered: Result<SinkRecord, String>,
        unix_ms: u64,
    ) -> usize {
        let key = self.key_of(&rendered);
        if self.blocked.contains_key(&key) || self.is_discarded(sequence) {
            return 0;
        }
        let Some(unloaded) = self.deferred.unloaded.get_mut(&key).filter(|one| one.from <= sequence) else { return 0 };
        unloaded.from = sequence + 1;
        if mem::take(&mut unloaded.is_inherited) && rendered.is_ok() {
            self.blocked.insert(key, BlockedKey { reason: INHERITED_REASON.to_owned(), ..BlockedKey::default() });
            self.retries.push_back(key);
        }
        let size = rendered.as_ref().map_or(0, SinkRecord::size);
        self.insert(SpoolPosition { sequence, offset: 0 }, stored, rendered, unix_ms);
        size
    }

    /// Notes that [`Self::load`] has seen all records from [`Self::next_to_load`] up to this sequence number.
    pub(super) fn loaded_before(&mut self, end: u64) {
        self.deferred.unloaded.retain(|key, unloaded| {
            let blocked = self.blocked.get_mut(key);
            if blocked.is_none() {
                unloaded.from = unloaded.from.max(end);
            }
            let has_more = unloaded.from <= unloaded.last;
            if !has_more {
                blocked.map_or(&mut self.ready, |blocked| &mut blocked.waiting).extend(&unloaded.waiting);
            }
            has_more
        });
    }

    /// Returns the number of deferred records that were settled since the last call.
    pub(super) fn take_settled_deferred(&mut self) -> u64 {
        mem::take(&mut self.settled_deferred)
    }

    /// Returns true if the head waits for the removal of settled records from the retry spool.
    pub(super) fn has_barrier(&self) -> bool {
        self.deferred.barrier(self.head).is_some()
    }

    pub(super) fn is_at_barrier(&self) -> bool {
        self.deferred.barrier(self.head) == Some(self.head)
    }

    pub(super) fn is_pending(&self, key: u64, sequence: u64) -> bool {
        self.pending.contains_key(&sequence) || self.deferred.awaits_load(key, sequence)
    }

    pub(super) fn is_discarded(&self, sequence: u64) -> bool {
        self.dead.contains_key(&sequence) || self.expired.contains(&sequence)
    }

    /// Hands a settled record of the retry spool over to the removal. Returns false if that is full.
    pub(super) fn remove_deferred(&mut self, key: u64, sequence: u64, removal: &mut Removal) -> bool {
        if self.dead.get(&sequence).is_some_and(|(_, letter)| !removal.reserve(letter)) {
            return false;
        }
        if let Some((_, letter)) = self.dead.remove(&sequence) {
            self.deferred_bytes -= letter.0.len();
            removal.dead.push(letter);
        }
        removal.expired += u64::from(self.expired.remove(&sequence));
        self.deferred.removed(key);
        true
    }
}
