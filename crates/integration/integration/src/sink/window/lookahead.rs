//! Lets other keys pass a busy one when the sink itself is the bottleneck. Deferring that backlog would cost throughput,
//! so a second cursor runs ahead of the read position, and takes only the records of the other keys.

use super::{NO_KEY, Window};
use crate::sink::render::Renderer;
use rollcall_inbox::SpoolPosition;
use rollcall_resources::integration::SinkRecord;
use rollcall_types::EncodedRecord;
use std::collections::{BTreeSet, HashMap, HashSet};
use tokio::time::{Duration, Instant};

/// Records keep the order of the spool until they are this old.
const LAG_MIN: Duration = Duration::from_millis(200);
/// A key is busy if it has this fraction of the ready records or of a page, and at least this much memory.
const BUSY_DIVISOR: usize = 8;
const BUSY_READY_BYTES_MIN: usize = 64 << 10;
const BUSY_PAGE_BYTES_MIN: usize = 512 << 10;
const READY_SAMPLE_RECORDS: usize = 1_024;
/// Records beyond the read position cannot be deferred, so they must leave memory for the others.
const HELD_BYTES_MAX: usize = 2 << 20;
/// Limits what the next leader sends again.
const TAKEN_RECORDS_MAX: usize = 100_000;

#[derive(Default)]
pub(super) struct Lookahead {
    position: SpoolPosition,
    /// The keys that are passed, each with its last known sequence number. No later record may be taken before that one.
    busy: HashMap<u64, u64>,
    /// The records from the read position on that are in the window or settled.
    pub(super) taken: BTreeSet<u64>,
}

impl Lookahead {
    fn mark_busy(&mut self, key: u64, sequence: u64) {
        let last = self.busy.entry(key).or_default();
        *last = sequence.max(*last);
    }

    /// Takes the key, sequence number and size of ascending records.
    fn find_busy(&mut self, records: impl Iterator<Item = (u64, u64, usize)>, bytes_min: usize) {
        let (mut keys, mut total) = (HashMap::<u64, (u64, usize)>::new(), 0);
        for (key, sequence, bytes) in records {
            let seen = keys.entry(key).or_default();
            (*seen, total) = ((sequence, seen.1 + bytes), total + bytes);
        }
        for (key, (last, bytes)) in keys {
            if bytes >= bytes_min.max(total / BUSY_DIVISOR) {
                self.mark_busy(key, last);
            }
        }
    }
}

impl Window {
    pub(in crate::sink) fn update_busy_keys(&mut self, now: Instant) {
        let end = self.read_position.sequence;
        let mut ready = self.ready.range(..end).filter_map(|at| self.pending.get(at)).peekable();
        let first = ready.peek().map_or(end, |one| one.start.sequence);
        self.lookahead.busy.retain(|_, last| *last >= first);
        if ready.peek().is_some_and(|one| now.into_std() >= one.record.received_at + LAG_MIN) {
            self.lookahead.find_busy(
                ready.take(READY_SAMPLE_RECORDS).map(|one| (one.key, one.start.sequence, one.held_bytes())),
                BUSY_READY_BYTES_MIN,
            );
        }
    }

    fn bytes_ahead(&self) -> usize {
        let from = self.read_position.sequence;
        let dead = self.dead.range(from..).map(|(_, (_, letter))| letter.0.len());
        self.pending.range(from..).map(|(_, one)| one.held_bytes()).chain(dead).sum()
    }

    /// Returns where to look for the records of other keys, if a key is busy and there is space for them.
    pub(in crate::sink) fn lookahead_position(&self) -> Option<SpoolPosition> {
        let Lookahead { position, busy, taken } = &self.lookahead;
        (!busy.is_empty() && taken.len() < TAKEN_RECORDS_MAX && self.bytes_ahead() < HELD_BYTES_MAX / 2)
            .then_some(if position.sequence > self.read_position.sequence { *position } else { self.read_position })
    }

    /// Examines a page that was read from [`Self::lookahead_position`].
    pub(in crate::sink) fn look_ahead(
        &mut self,
        from: SpoolPosition,
        page: Vec<EncodedRecord>,
        renderer: &Renderer,
        unix_ms: u64,
    ) {
        let examine = |(stored, sequence): (&EncodedRecord, u64)| {
            let rendered = renderer.render(sequence, stored);
            (self.key_of(&rendered), sequence, stored.0.len() + rendered.as_ref().map_or(0, SinkRecord::size))
        };
        let (mut held, seen) = (self.bytes_ahead(), Vec::from_iter(page.iter().zip(from.sequence..).map(examine)));
        self.lookahead.find_busy(seen.iter().copied(), BUSY_PAGE_BYTES_MIN);
        self.lookahead.position = from;
        for (stored, (key, _, bytes)) in page.into_iter().zip(seen) {
            let start = self.lookahead.position;
            self.lookahead.position = start.after(&stored);
            if self.lookahead.busy.contains_key(&key)
                || self.blocked.contains_key(&key)
                || self.lanes.queue_of(key).is_some()
                || key == NO_KEY
                || bytes > HELD_BYTES_MAX
            {
                self.lookahead.mark_busy(key, start.sequence);
            } else if self.lookahead.taken.insert(start.sequence) {
                let rendered = renderer.render(start.sequence, &stored);
                self.insert(start, stored, rendered, unix_ms);
                held += bytes;
                if held >= HELD_BYTES_MAX {
                    break;
                }
            }
        }
    }

    /// Returns the ready records with up to `count` of keys that are not busy first, or `None` if none can pass.
    pub(super) fn order_past_busy_keys(&self, mut count: usize) -> Option<Vec<u64>> {
        let busy = Some(&self.lookahead.busy).filter(|busy| !busy.is_empty())?;
        let mut keys = self.pending.values().map(|one| one.key);
        let first_key = keys.next()?;
        keys.find(|key| *key != first_key)?;
        // A key that has become busy must not keep the memory of the lookahead.
        let ahead: HashSet<u64> = self.pending.range(self.read_position.sequence..).map(|(_, one)| one.key).collect();
        let (mut first, rest): (Vec<u64>, Vec<u64>) = self.ready.iter().partition(|at| {
            let passes = count > 0
                && self.pending.get(at).is_some_and(|one| !busy.contains_key(&one.key) || ahead.contains(&one.key));
            count -= usize::from(passes);
            passes
        });
        first.extend(rest);
        Some(first)
    }

    /// Returns the delivered records beyond the read position, which no removal can reach.
    pub(in crate::sink) fn delivered_ahead(&self) -> BTreeSet<u64> {
        let taken = self.lookahead.taken.range(self.read_position.sequence..).copied();
        taken.filter(|at| !self.pending.contains_key(at) && !self.is_discarded(*at)).collect()
    }

    /// Gives a new window the [`Self::delivered_ahead`] of its predecessor.
    pub(in crate::sink) fn skip_delivered(&mut self, sequences: BTreeSet<u64>) {
        self.newest_delivered = sequences.last().copied();
        self.lookahead.taken = sequences;
    }
}
