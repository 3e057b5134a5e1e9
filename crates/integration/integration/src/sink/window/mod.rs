//! The records between a spool's head and the read position: which to send next, and how far the head may advance.
//!
//! A record that fails blocks its key, which here includes the topic. The key's later records wait in memory while other
//! keys continue. A delivered record takes no memory, and is sent again only by the next leader.
//!
//! Waiting records can be deferred: moved to the retry spool, so that the head passes them. Every record here with a
//! sequence number before the head is a deferred one. Of those, only the first of each blocked key stays in memory,
//! unless the key is evicted.

mod batches;
mod deferred;
mod eviction;
mod lanes;
mod lookahead;
mod outcomes;
mod removal;
mod retained;

pub(super) use removal::{Defer, MOVED_BYTES_MAX, Removal};

use super::{
    deferred_keys::DeferredKeys,
    refusals::{RefusalPolicy, Refusals},
    triage::Triage,
};
use rollcall_inbox::{STEP_BYTES_MAX, Spool, SpoolPosition};
use rollcall_resources::integration::{PrefixMappings, SinkRecord};
use rollcall_types::EncodedRecord;
use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque},
    sync::Arc,
};
use tokio::time::Instant;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// Limits the memory of the records and dead letters that wait behind the first pending record.
const HELD_BYTES_MAX: usize = 8 << 20;
/// Limits what the next leader sends again.
const READ_AHEAD_RECORDS_MAX: u64 = 500_000;
/// Nothing more is deferred while deferred records take this much memory, and nothing is loaded at twice as much.
const DEFERRED_BYTES_MAX: usize = 32 << 20;
/// Deferred records are dropped from memory whenever they have grown by this much.
const UNLOAD_INTERVAL_BYTES: usize = 4 << 20;
/// Stands for the key of records that cannot be rendered.
const NO_KEY: u64 = 0;
const REASON_BYTES_MAX: usize = 512;
/// With its reason, a larger record would exceed the limit of a proposal, and could never leave the spool.
const DEAD_RECORD_BYTES_MAX: usize = STEP_BYTES_MAX - 2 * REASON_BYTES_MAX;

/// Checkpoints store the result since format 8, so it must not change.
fn key_hash(topic: &str, key: &str) -> u64 {
    xxh3_64_with_seed(key.as_bytes(), xxh3_64(topic.as_bytes()))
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
    /// Sequence numbers. Only the first record is retried. Empty while the key is evicted.
    waiting: BTreeSet<u64>,
    reason: String,
    refusals: Refusals,
    /// The last of its records in a straggler. They stay in memory, so that the outcome applies to all of them.
    last_in_flight: u64,
}

#[derive(Clone, Copy)]
pub(super) struct BatchLimit {
    pub(super) records: usize,
    pub(super) bytes: usize,
    /// Keys that have not failed may overtake each other.
    pub(super) may_reorder: bool,
    /// The batch tests whether a rate limit applies to other keys.
    pub(super) is_probe: bool,
}

#[derive(Default)]
pub(super) struct Window {
    head: SpoolPosition,
    read_position: SpoolPosition,
    /// By sequence number. Each is in `ready`, or waits in `blocked`, `lanes`, `deferred` or `unscanned`. They are boxed,
    /// because each removal shifts its neighbours.
    pending: BTreeMap<u64, Box<Pending>>,
    ready: BTreeSet<u64>,
    blocked: HashMap<u64, BlockedKey>,
    pub(super) lanes: lanes::Lanes,
    lookahead: lookahead::Lookahead,
    /// The blocked keys that have not failed: their first attempt is still in flight.
    straggling: HashSet<u64>,
    /// The blocked keys that are not in flight, in the order of their next retry.
    retries: VecDeque<u64>,
    /// The evicted keys whose first record is being loaded for a retry.
    reloading: HashMap<u64, BlockedKey>,
    /// Keys with a recent delivery.
    accepted: HashSet<u64>,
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
    /// The delivered records that are still in the retry spool.
    delivered_deferred: u64,
    /// The highest delivered sequence number.
    newest_delivered: Option<u64>,
    /// The records from the read position up to this one belong to blocked keys.
    searched: SpoolPosition,
    /// The record at `searched` does not.
    has_found_key: bool,
    policy: RefusalPolicy,
    pub(super) triage: Option<Triage>,
    /// Set while the retry spool is scanned in the background.
    unscanned: Option<deferred::Unscanned>,
    orders_retained: bool,
    /// The MQTT connector applies them to a record's topic, so they can merge topics.
    pub(super) prefixes: PrefixMappings,
    /// By the hash of the topic, the newest retained record that was delivered while an older record waited.
    newest_retained: HashMap<u64, u64>,
    /// Such deliveries that the journal may still need.
    unstored_retained: BTreeMap<u64, u64>,
    /// The topics of the retained records in the retry spool since it was last empty.
    deferred_topics: HashSet<u64>,
}

impl Window {
    pub(super) fn new(orders_retained: bool) -> Self {
        Window { orders_retained, ..Window::default() }
    }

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
        if !skipped.is_empty() {
            self.regroup_lanes();
        }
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
        self.evict();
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

    pub(super) fn has_blocked(&self) -> bool {
        !self.blocked.is_empty()
    }

    pub(super) fn has_stragglers(&self) -> bool {
        !self.straggling.is_empty()
    }

    pub(super) fn failing_keys(&self) -> usize {
        self.blocked.len() - self.straggling.len()
    }

    /// Returns why a deferred record or the first other pending record has failed.
    pub(super) fn blocking_reason(&self) -> Option<&String> {
        if self.blocked.is_empty() {
            return None;
        }
        let first = self.pending.range(self.head.sequence..).take(1);
        let candidates = self.pending.range(..self.head.sequence).chain(first);
        let mut failing = candidates.filter(|(_, one)| !self.straggling.contains(&one.key));
        failing.find_map(|(_, one)| self.blocked.get(&one.key)).map(|blocked| &blocked.reason)
    }

    pub(super) fn key_of(&self, rendered: &Result<SinkRecord, String>) -> u64 {
        let Ok(record) = rendered else { return NO_KEY };
        key_hash(&record.topic, &record.key)
    }

    /// Adds the record at the read position, or its dead letter if it could not be rendered.
    pub(super) fn push(&mut self, stored: EncodedRecord, rendered: Result<SinkRecord, String>, unix_ms: u64) {
        let start = self.read_position;
        self.read_position = start.after(&stored);
        if !self.lookahead.taken.remove(&start.sequence) {
            self.insert(start, stored, rendered, unix_ms);
        }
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
                self.pending.insert(start.sequence, Box::new(pending));
                self.enqueue(key, start.sequence);
            }
            Err(reason) => self.add_dead_letter(start, stored, reason, unix_ms),
        }
    }

    fn bytes_of(&mut self, sequence: u64) -> &mut usize {
        if sequence < self.head.sequence { &mut self.deferred_bytes } else { &mut self.held_bytes }
    }

    fn queue_of(&mut self, key: u64, sequence: u64) -> &mut BTreeSet<u64> {
        if let Some(unscanned) = self.unscanned.as_mut().filter(|unscanned| unscanned.keys.contains(&key)) {
            return &mut unscanned.waiting;
        }
        match self.deferred.unloaded.get_mut(&key).filter(|unloaded| unloaded.from <= sequence) {
            Some(unloaded) => &mut unloaded.waiting,
            None => match self.blocked.get_mut(&key) {
                Some(blocked) => &mut blocked.waiting,
                None => self.lanes.queue_of(key).unwrap_or(&mut self.ready),
            },
        }
    }

    fn enqueue(&mut self, key: u64, sequence: u64) {
        self.queue_of(key, sequence).insert(sequence);
    }

    fn remove(&mut self, sequence: u64) -> Option<Pending> {
        let pending = self.pending.remove(&sequence)?;
        self.ready.remove(&sequence);
        *self.bytes_of(sequence) -= pending.held_bytes();
        Some(*pending)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_hash_of_a_key_is_stable() {
        assert_eq!(key_hash("topic", "key"), 3_890_486_602_159_940_573);
    }
}
