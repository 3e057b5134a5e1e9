//! Applies the outcomes of a batch: settles its records, or blocks their keys.

use super::{DEAD_RECORD_BYTES_MAX, Pending, REASON_BYTES_MAX, Window};
use crate::sink::{
    refusals::Refusals,
    triage::{Triage, WORKING_KEYS_MAX},
};
use rollcall_inbox::SpoolPosition;
use rollcall_resources::integration::{DeadLetter, RecordOutcome, SinkRecord};
use rollcall_types::EncodedRecord;
use std::sync::Arc;
use tokio::time::Instant;

impl Window {
    /// Takes the number of records that another loop has delivered on the same connection.
    pub(in crate::sink) fn observe_connection(&mut self, delivered: u64, now: Instant) {
        self.policy.observe_connection(delivered, now);
    }

    /// Applies the outcomes of a batch. Returns true if a record was settled.
    pub(in crate::sink) fn settle(
        &mut self,
        batch: &[SinkRecord],
        mut outcomes: Vec<RecordOutcome>,
        now: Instant,
        unix_ms: u64,
    ) -> bool {
        outcomes.resize(batch.len(), RecordOutcome::Unsettled);
        let (before, has_delivered) = (self.pending.len(), outcomes.contains(&RecordOutcome::Delivered));
        let (blocked_before, mut is_congested) = (self.blocked.len(), false);
        for (&SinkRecord { sequence, .. }, outcome) in batch.iter().zip(outcomes) {
            let Some(key) = self.pending.get(&sequence).map(|pending| pending.key) else { continue };
            let is_retry = self.is_first_blocked(key, sequence);
            if is_retry && outcome.is_settled() {
                self.unblock(key);
            }
            if outcome.is_settled() {
                self.lanes.note_progress(key, now);
            }
            match outcome {
                RecordOutcome::Congested(reason) => {
                    if is_retry {
                        self.unblock(key);
                    }
                    if !self.blocked.contains_key(&key) {
                        self.join_lane(key, &reason, now);
                    }
                    self.enqueue(key, sequence);
                    is_congested = true;
                }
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
        if self.blocked.len() > blocked_before || is_congested {
            self.hold_back();
        }
        self.regroup_lanes_if_needed();
        self.policy.finish_batch(has_delivered, now);
        self.pending.len() < before
    }

    /// Blocks the keys of these records, which their batch has returned as unsettled although they are in flight.
    pub(in crate::sink) fn start_stragglers(&mut self, sequences: &[u64], now: Instant) {
        if sequences.is_empty() {
            return;
        }
        for sequence in sequences {
            let Some(key) = self.pending.get(sequence).map(|one| one.key) else { continue };
            self.straggling.insert(key);
            self.blocked.entry(key).or_default().last_in_flight = *sequence;
        }
        self.hold_back();
        self.triage.get_or_insert_with(|| Triage::new(now)).next_round();
    }

    /// Unblocks the key of a straggler, which the caller must pass to [`Self::settle`].
    pub(in crate::sink) fn end_straggler(&mut self, sequence: u64) {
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

    /// Moves the records of blocked and congested keys out of `ready`.
    fn hold_back(&mut self) {
        self.ready.retain(|sequence| {
            let Some(key) = self.pending.get(sequence).map(|pending| pending.key) else { return true };
            let blocked = self.blocked.get_mut(&key).map(|blocked| &mut blocked.waiting);
            let Some(queue) = blocked.or_else(|| self.lanes.queue_of(key)) else { return true };
            queue.insert(*sequence);
            false
        });
    }

    fn delivered(&mut self, key: u64, sequence: u64) {
        let Some(pending) = self.remove(sequence) else { return };
        if self.accepted.len() >= WORKING_KEYS_MAX {
            self.accepted.clear();
        }
        self.accepted.insert(key);
        self.note_retained(&pending.record);
        self.newest_delivered = self.newest_delivered.max(Some(sequence));
        if sequence < self.head.sequence {
            self.settled_deferred += 1;
            self.delivered_deferred += 1;
        } else if !self.blocked.contains_key(&key) {
            self.deferred.delivered(key, pending.start);
        }
    }

    pub(super) fn is_first_blocked(&self, key: u64, sequence: u64) -> bool {
        self.blocked.get(&key).is_some_and(|blocked| blocked.waiting.first() == Some(&sequence))
    }

    fn block(&mut self, key: u64, sequence: u64, reason: String) {
        self.lanes.leave(key);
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

    pub(super) fn unblock(&mut self, key: u64) {
        self.straggling.remove(&key);
        (self.searched, self.has_found_key) = (self.read_position, false);
        self.may_load |= self.deferred.unloaded.contains_key(&key);
        self.ready.extend(self.blocked.remove(&key).into_iter().flat_map(|blocked| blocked.waiting));
    }

    fn reject(&mut self, sequence: u64, reason: String, unix_ms: u64) {
        if let Some(Pending { start, stored, .. }) = self.remove(sequence) {
            self.add_dead_letter(start, stored, reason, unix_ms);
        }
    }

    pub(super) fn add_dead_letter(
        &mut self,
        start: SpoolPosition,
        mut record: EncodedRecord,
        mut reason: String,
        unix_ms: u64,
    ) {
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
}
