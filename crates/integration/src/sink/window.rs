//! The records between a spool's head and the read position: which to send next, and how far the head may advance.
//!
//! A record that fails blocks its key, which here includes the topic. The key's later records wait in memory while other
//! keys continue. A delivered record takes no memory, and is sent again only by the next leader.

use super::{
    refusals::{RefusalPolicy, Refusals},
    triage::Triage,
};
use rollcall_contracts::integration::{DeadLetter, RecordOutcome, SinkRecord};
use rollcall_inbox::{STEP_BYTES_MAX, Spool, SpoolPosition};
use rollcall_types::EncodedRecord;
use std::{
    collections::{BTreeMap, BTreeSet, HashMap, VecDeque},
    hash::{BuildHasher as _, RandomState},
    sync::Arc,
};
use tokio::time::Instant;

/// Limits the memory of the records and dead letters that wait behind the first pending record.
const HELD_BYTES_MAX: usize = 8 << 20;
/// Limits what the next leader sends again.
const READ_AHEAD_RECORDS_MAX: u64 = 500_000;
/// The size of the dead letters in one proposal, unless it has only one.
const MOVED_BYTES_MAX: usize = 256 << 10;
const REASON_BYTES_MAX: usize = 512;
/// With its reason, a larger record would exceed the limit of a proposal, and could never leave the spool.
const DEAD_RECORD_BYTES_MAX: usize = STEP_BYTES_MAX - 2 * REASON_BYTES_MAX;

struct Pending {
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
    number: u64,
    head: SpoolPosition,
    read_position: SpoolPosition,
    /// By sequence number. Each is either in `ready` or waits in `blocked`.
    pending: BTreeMap<u64, Pending>,
    ready: BTreeSet<u64>,
    blocked: HashMap<u64, BlockedKey>,
    /// The blocked keys that are not in flight, in the order of their next retry.
    retries: VecDeque<u64>,
    /// The dead letters that are not committed, with the start of their records.
    dead: BTreeMap<u64, (SpoolPosition, Arc<EncodedRecord>)>,
    /// The sequence numbers of the expired records that are not committed.
    expired: BTreeSet<u64>,
    held_bytes: usize,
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
        if spool.number != self.number {
            *self = Window { number: spool.number, ..Window::default() };
        }
        self.head = spool.head;
        self.expired = self.expired.split_off(&spool.head.sequence);
        if self.read_position.sequence < spool.head.sequence {
            self.read_position = spool.head;
        }
        while let Some(entry) = self.dead.first_entry().filter(|entry| *entry.key() < spool.head.sequence) {
            let (_, letter) = entry.remove();
            self.held_bytes -= letter.0.len();
        }
        let skipped: Vec<_> = self.pending.range(..spool.head.sequence).map(|(at, one)| (*at, one.key)).collect();
        for (sequence, key) in &skipped {
            self.unblock(*key);
            self.retries.retain(|other| other != key);
            self.remove(*sequence);
        }
        !skipped.is_empty()
    }

    /// Returns true if the read-ahead is below `factor` times its limits.
    pub(super) fn has_capacity(&self, factor: usize) -> bool {
        let first = self.pending.values().next().map_or(0, Pending::held_bytes);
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

    /// Returns why the first pending record has failed.
    pub(super) fn blocking_reason(&self) -> Option<&String> {
        self.blocked.get(&self.pending.values().next()?.key).map(|blocked| &blocked.reason)
    }

    /// Adds the record at the read position, or its dead letter if it could not be rendered.
    pub(super) fn push(&mut self, stored: EncodedRecord, rendered: Result<SinkRecord, String>, unix_ms: u64) {
        let start = self.read_position;
        self.read_position = start.after(&stored);
        match rendered {
            Ok(record) => {
                let (key, size) = (self.hasher.hash_one((&record.topic, &record.key)), record.size());
                let pending = Pending { start, stored, record, key, size };
                self.held_bytes += pending.held_bytes();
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
            let is_retry = self.blocked.get(&key).is_some_and(|blocked| blocked.waiting.first() == Some(&sequence));
            if is_retry && outcome.is_settled() {
                self.unblock(key);
            }
            match outcome {
                RecordOutcome::Delivered => {
                    self.policy.delivered(key);
                    if let Some(triage) = &mut self.triage {
                        triage.delivered(key);
                    }
                    self.remove(sequence);
                }
                RecordOutcome::Expired => {
                    self.expired.insert(sequence);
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

    /// Returns true if the key's first record becomes a dead letter. The next one is then retried in its place.
    fn gives_up(&mut self, key: u64, now: Instant) -> bool {
        let Some(blocked) = self.blocked.get_mut(&key) else { return false };
        if !self.policy.gives_up(key, &mut blocked.refusals, now) {
            return false;
        }
        blocked.waiting.pop_first();
        blocked.refusals = Refusals::default();
        if blocked.waiting.is_empty() {
            self.blocked.remove(&key);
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

    fn enqueue(&mut self, key: u64, sequence: u64) {
        self.blocked.get_mut(&key).map_or(&mut self.ready, |blocked| &mut blocked.waiting).insert(sequence);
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
            self.retries.push_back(key);
        }
        blocked.waiting.insert(sequence);
    }

    fn unblock(&mut self, key: u64) {
        self.ready.extend(self.blocked.remove(&key).into_iter().flat_map(|blocked| blocked.waiting));
    }

    fn remove(&mut self, sequence: u64) -> Option<Pending> {
        let pending = self.pending.remove(&sequence)?;
        self.ready.remove(&sequence);
        self.held_bytes -= pending.held_bytes();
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
        self.held_bytes += letter.0.len();
        self.dead.insert(start.sequence, (start, Arc::new(letter)));
    }

    pub(super) fn expired_before(&self, position: SpoolPosition) -> u64 {
        self.expired.range(..position.sequence).count() as u64
    }

    /// Returns the position to which one proposal can advance the head, and the dead letters before it.
    pub(super) fn settled_prefix(&self) -> (SpoolPosition, Vec<Arc<EncodedRecord>>) {
        let end = self.pending.values().next().map_or(self.read_position, |first| first.start);
        let (mut moved, mut bytes) = (Vec::new(), 0);
        for (_, (start, letter)) in self.dead.range(..end.sequence) {
            bytes += letter.0.len();
            if bytes > MOVED_BYTES_MAX && !moved.is_empty() {
                return (*start, moved);
            }
            moved.push(letter.clone());
        }
        (end, moved)
    }
}
