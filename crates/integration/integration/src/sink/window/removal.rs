//! Decides how far the head advances, and which waiting records are deferred for that.

use super::{DEAD_RECORD_BYTES_MAX, DEFERRED_BYTES_MAX, NO_KEY, Pending, Window};
use crate::sink::render::Renderer;
use rollcall_inbox::{Deferred, SpoolPosition};
use rollcall_types::EncodedRecord;
use std::sync::Arc;

/// The size of the dead letters and deferred records in one proposal, unless it has only one.
pub(in crate::sink) const MOVED_BYTES_MAX: usize = 256 << 10;
/// What a proposal may add to that while receivers are congested, because deferring must keep up with a burst.
const CONGESTED_EXTRA_BYTES: usize = 512 << 10;

/// What one proposal removes from the head of a spool.
#[derive(Default)]
pub(in crate::sink) struct Removal {
    pub(in crate::sink) to: SpoolPosition,
    pub(in crate::sink) dead: Vec<Arc<EncodedRecord>>,
    /// The records for the retry spool, with their sequence numbers.
    pub(in crate::sink) deferred: Vec<(u64, Arc<EncodedRecord>)>,
    pub(in crate::sink) expired: u64,
    /// The sequence numbers of the dead letters and expired records.
    pub(in crate::sink) discarded: Vec<u64>,
    pub(in crate::sink) is_full: bool,
    bytes: usize,
    extra_bytes: usize,
}

impl Removal {
    pub(in crate::sink) fn up_to(to: SpoolPosition) -> Self {
        Removal { to, ..Removal::default() }
    }

    /// Returns false if the record must wait for the next proposal.
    pub(in crate::sink) fn reserve(&mut self, record: &EncodedRecord) -> bool {
        self.is_full = self.bytes > 0 && self.bytes + record.0.len() > MOVED_BYTES_MAX + self.extra_bytes;
        self.bytes += record.0.len();
        !self.is_full
    }
}

/// Which waiting records a removal defers.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::sink) enum Defer {
    Nothing,
    /// Those before a delivered record. An outage has none.
    Overtaken,
    /// The same, even if they are ready to be sent.
    AllOvertaken,
    /// Also later ones, if they keep the window from reaching another key. Behind a congested receiver, one may
    /// arrive at any time.
    FailingKeys,
}

impl Window {
    /// Counts the delivered records that are still in either spool.
    pub(in crate::sink) fn delivered_and_stored(&self) -> u64 {
        let (head, end) = (self.head.sequence, self.read_position.sequence);
        let discarded = self.dead.range(head..end).count() + self.expired.range(head..end).count();
        let undelivered = (self.pending.range(head..end).count() + discarded) as u64;
        end - head - undelivered + self.delivered_deferred
    }

    /// Returns true if a dead letter or an expired record waits for the head to pass it.
    pub(in crate::sink) fn has_discarded(&self) -> bool {
        let head = self.head.sequence;
        self.dead.range(head..).next().is_some() || self.expired.range(head..).next().is_some()
    }

    /// Returns how far one proposal can advance the head.
    pub(in crate::sink) fn removal(&self, defer: Defer) -> Removal {
        let barrier = self.deferred.barrier(self.head).filter(|at| at.sequence < self.read_position.sequence);
        let mut removal = Removal::up_to(barrier.unwrap_or(self.read_position));
        removal.extra_bytes = if self.lanes.is_empty() { 0 } else { CONGESTED_EXTRA_BYTES };
        let range = self.head.sequence..removal.to.sequence;
        let (mut pending, mut dead) = (self.pending.range(range.clone()).peekable(), self.dead.range(range).peekable());
        removal.to = loop {
            let sequence = pending.peek().map_or(u64::MAX, |(at, _)| **at);
            if let Some((at, (start, letter))) = dead.next_if(|(at, _)| **at < sequence) {
                if !removal.reserve(letter) {
                    break *start;
                }
                removal.dead.push(letter.clone());
                removal.discarded.push(*at);
                continue;
            }
            let Some((_, one)) = pending.next() else { break removal.to };
            if !self.may_defer(one, defer) || !removal.reserve(&one.stored) {
                break one.start;
            }
            removal.deferred.push((sequence, Arc::new(Deferred { sequence, record: one.stored.clone() }.encode())));
        };
        removal.discarded.extend(self.expired.range(self.head.sequence..removal.to.sequence));
        removal.expired = self.expired.range(self.head.sequence..removal.to.sequence).count() as u64;
        removal
    }

    fn may_defer(&self, one: &Pending, defer: Defer) -> bool {
        let (key, sequence) = (one.key, one.start.sequence);
        let has_room = self.deferred_bytes < DEFERRED_BYTES_MAX || self.deferred.contains(key);
        if defer == Defer::Nothing
            || !has_room
            || (defer != Defer::AllOvertaken && self.ready.contains(&sequence))
            || one.stored.0.len() > DEAD_RECORD_BYTES_MAX
        {
            return false;
        }
        let is_overtaken = self.newest_delivered.is_some_and(|newest| sequence < newest);
        if defer == Defer::FailingKeys {
            is_overtaken || !self.lanes.is_empty() || self.search_position().is_none()
        } else {
            is_overtaken && !self.straggling.contains(&key)
        }
    }

    /// Returns where the search for an unread record of a key that is not blocked continues, or `None` if it has one.
    pub(in crate::sink) fn search_position(&self) -> Option<SpoolPosition> {
        if self.searched.sequence < self.read_position.sequence {
            return Some(self.read_position);
        }
        (!self.has_found_key).then_some(self.searched)
    }

    /// Examines the next records from [`Self::search_position`], without keeping them.
    pub(in crate::sink) fn search(&mut self, records: &[EncodedRecord], renderer: &Renderer) {
        for stored in records {
            let Some(start) = self.search_position() else { break };
            let key = self.key_of(&renderer.render(start.sequence, stored));
            self.has_found_key = key != NO_KEY && !self.blocked.contains_key(&key);
            self.searched = if self.has_found_key { start } else { start.after(stored) };
        }
    }
}
