//! Decides when the head of the sink's spool advances, and which pending records are deferred for that.

use super::{Machine, Page, RetrySpoolState, TICK};
use crate::sink::{
    key::{Class, Key, State},
    key_hash::key_of,
    progress::{DeferredRecord, MOVED_RECORD_BYTES_MAX, Removal},
    render::Renderer,
};
use rollcall_inbox::Deferred;
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

const COMMIT_INTERVAL: Duration = Duration::from_millis(100);
/// How long a failed record stays at the head before it is deferred. Most failures pass sooner.
const DEFER_DELAY: Duration = Duration::from_secs(30);
/// Records are deferred at once when the read-ahead of one group takes this fraction of the sink's space.
const SPOOL_SHARE_DIVISOR: u64 = 32;
/// Limits the settled records behind a pending one, which the next leader sends again.
const SETTLED_RECORDS_MAX: u64 = 500_000;
/// The same for a republish sink, whose recipients remember a limited number of messages.
const REPUBLISHED_RECORDS_MAX: u64 = 100_000;
const LETTER_BYTES_MAX: usize = 8 << 20;
/// The limits are this many times as large while the retry spool is locked.
const LOCKED_FACTOR: u64 = 8;

pub(super) struct Timers {
    /// The last time at which no key waited.
    pub(super) waiting_since: Instant,
    defer_at: Instant,
    commit_at: Instant,
}

impl Timers {
    pub(super) fn new(now: Instant) -> Self {
        Timers { waiting_since: now, defer_at: now, commit_at: now }
    }
}

impl Machine {
    /// Returns the percentage of their limits that the settled records take.
    pub(super) fn settled_percent(&self) -> u64 {
        let records_max = if self.passes_busy_keys { REPUBLISHED_RECORDS_MAX } else { SETTLED_RECORDS_MAX };
        (100 * self.progress.settled / records_max).max((100 * self.progress.letter_bytes / LETTER_BYTES_MAX) as u64)
    }

    /// Returns true if reading must wait until settled records are removed.
    pub(super) fn is_too_far_ahead(&self) -> bool {
        self.settled_percent() >= 100 * if self.retry_spool == RetrySpoolState::Locked { LOCKED_FACTOR } else { 1 }
    }

    fn is_short_of_space(&self) -> bool {
        let read_ahead = self.read_position.offset - self.progress.head.offset;
        self.settled_percent() >= 50 || read_ahead >= self.settings.spool_bytes_max / SPOOL_SHARE_DIVISOR
    }

    /// Returns true if the settled records of the retry spool are about to stop the reading.
    pub(in crate::sink) fn needs_compaction(&self) -> bool {
        self.progress.letter_bytes >= LETTER_BYTES_MAX
            || (self.progress.barrier() == Some(self.progress.head) && self.is_short_of_space())
    }

    /// Returns true if a ready key has deferred records.
    pub(in crate::sink) fn is_catching_up(&self) -> bool {
        let mut firsts =
            [Class::Current, Class::Backlog].into_iter().filter_map(|class| self.keys.front(&class)?.first());
        firsts.any(|first| first.sequence < self.progress.head.sequence)
    }

    /// Returns the removal of the settled records at the head.
    pub(in crate::sink) fn removal(&self) -> Removal {
        let mut removal = Removal::up_to(self.progress.head);
        self.progress.extend(&mut removal);
        removal
    }

    /// Returns when to propose a removal, or `None` if it is empty.
    pub(in crate::sink) fn removal_due(&self, removal: &Removal, now: Instant) -> Option<Instant> {
        // Operators take the head for the record that has failed, so it advances before a failure is reported.
        let is_urgent = !removal.dead.is_empty()
            || !removal.deferred.is_empty()
            || (self.failure(now).is_some() && !self.progress.has_deferred());
        (removal.to != self.progress.head).then_some(if is_urgent { now } else { self.timers.commit_at })
    }

    /// Only records that others have passed are deferred, so an outage copies nothing. Behind a congested receiver all
    /// are, because the nodes learn from the retry spool which publishers to slow down.
    fn deferrable_end(&self) -> u64 {
        if self.congestions.is_empty() || self.is_closing {
            self.progress.settled_end()
        } else {
            self.read_position.sequence
        }
    }

    /// Returns true if the caller should pass the page after this removal to [`Self::defer`].
    pub(in crate::sink) fn wants_to_defer(&self, removal: &Removal, now: Instant) -> bool {
        let is_prompt = self.progress.has_deferred() || self.progress.has_discarded() || !self.congestions.is_empty();
        let has_waited = now - self.timers.waiting_since >= if is_prompt { TICK } else { DEFER_DELAY };
        let is_due = self.has_waiting_keys() && now >= self.timers.defer_at && (has_waited || self.is_short_of_space());
        (is_due || self.is_closing) && self.retry_spool == RetrySpoolState::Open && self.ends_at_deferrable(removal)
    }

    fn ends_at_deferrable(&self, removal: &Removal) -> bool {
        removal.to.sequence < self.deferrable_end() && !self.progress.is_settled(removal.to.sequence)
    }

    /// Extends a removal over the records of waiting keys, and the settled records between them.
    pub(in crate::sink) fn defer(&mut self, removal: &mut Removal, page: Page, renderer: &Renderer, now: Instant) {
        let has_records = !page.records.is_empty();
        for (start, stored) in page.records {
            let sequence = start.sequence;
            if sequence < removal.to.sequence {
                continue;
            }

            if !self.ends_at_deferrable(removal) || stored.0.len() > MOVED_RECORD_BYTES_MAX {
                break;
            }

            let Ok(record) = renderer.render(sequence, &stored) else { break };
            let id = key_of(&record);
            let owner = self.keys.owner(id, sequence);
            self.is_stale |= owner.is_none();

            if !owner.is_some_and(|key| self.may_defer(id, key)) || !removal.reserve(&stored) {
                break;
            }

            self.retained.deferred(&record);
            removal.to = start.after(&stored);

            let encoded = Arc::new(Deferred { sequence, record: stored }.encode());
            removal.deferred.push(DeferredRecord { sequence, key: id, encoded });
            self.progress.extend(removal);
        }

        let has_more = removal.is_full || (page.end.sequence..self.deferrable_end()).contains(&removal.to.sequence);
        if !has_more || !has_records {
            let is_urgent = self.is_short_of_space() && !removal.deferred.is_empty();
            self.timers.defer_at = now + if is_urgent { COMMIT_INTERVAL } else { TICK };
        }
    }

    fn may_defer(&self, id: u64, key: &Key) -> bool {
        match key.state {
            State::Waiting { .. } | State::InFlight { cause: Some(_), .. } => true,
            State::InFlight { cause: None, .. } => self.is_short_of_space(),
            State::Ready if self.is_closing && !key.is_busy => true,
            // Copying a backlog that is being sent would cost throughput, unless it waits behind the retry spool.
            State::Ready => key.cursor.is_some() && self.progress.is_deferred(id),
        }
    }

    pub(super) fn finish_removal(&mut self, removal: &Removal, now: Instant) {
        self.progress.advance(removal.to);
        for record in &removal.deferred {
            self.progress.add_deferred(record.key);
        }
        self.timers.commit_at = now + COMMIT_INTERVAL;
    }
}
