//! Queues the records for congested receivers, one lane per receiver, so that they delay no other records.
//!
//! A lane takes the place of `ready` for its keys, and is sent in the order of the spool. Its backlog is deferred, and
//! loaded again for all its keys together. A key is never both blocked and in a lane.

use super::{BatchLimit, Window};
use rollcall_resources::integration::SinkRecord;
use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    sync::Arc,
    time::Duration,
};
use tokio::time::Instant;

/// The delay between the batches of a lane is this fraction of its time without progress, within the limits.
const POLL_DELAY_DIVISOR: u32 = 4;
const POLL_DELAY_MIN: Duration = Duration::from_millis(5);
const POLL_DELAY_MAX: Duration = Duration::from_millis(100);
const BATCH_RECORDS_MAX: usize = 512;
/// The memory that all lanes together keep when deferred records are unloaded.
const LOADED_BYTES_MAX: usize = 4 << 20;
/// A lane that lasts this long is reported as the sink's failure.
const REPORT_DELAY: Duration = Duration::from_secs(3);

struct Lane {
    queue: BTreeSet<u64>,
    /// The lowest sequence number that may be only on disk. Later records wait for it.
    unloaded_from: Option<u64>,
    opened_at: Instant,
    progress_at: Instant,
    due: Instant,
}

impl Lane {
    fn next(&self) -> Option<u64> {
        self.queue.first().copied().filter(|first| self.unloaded_from.is_none_or(|from| *first < from))
    }

    fn needs_load(&self) -> bool {
        self.unloaded_from.is_some() && self.next().is_none()
    }

    fn is_empty(&self) -> bool {
        self.queue.is_empty() && self.unloaded_from.is_none()
    }

    fn note_unloaded(&mut self, from: u64) {
        self.unloaded_from = Some(self.unloaded_from.map_or(from, |other| other.min(from)));
    }
}

#[derive(Default)]
pub(in crate::sink) struct Lanes {
    /// By the reason, which names the receiver.
    all: BTreeMap<Arc<str>, Lane>,
    keys: HashMap<u64, Arc<str>>,
    /// A key has left a lane that may still have its records.
    has_moved_keys: bool,
}

impl Lanes {
    pub(in crate::sink) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Returns when the next batch is due.
    pub(in crate::sink) fn due(&self) -> Option<Instant> {
        self.all.values().filter(|lane| lane.next().is_some()).map(|lane| lane.due).min()
    }

    pub(in crate::sink) fn lasting_reason(&self) -> Option<String> {
        let (reason, lane) = self.all.iter().min_by_key(|(_, lane)| lane.opened_at)?;
        (lane.opened_at.elapsed() >= REPORT_DELAY).then(|| reason.to_string())
    }

    fn lane_of(&mut self, key: u64) -> Option<&mut Lane> {
        self.all.get_mut(self.keys.get(&key)?)
    }

    pub(super) fn queue_of(&mut self, key: u64) -> Option<&mut BTreeSet<u64>> {
        self.lane_of(key).map(|lane| &mut lane.queue)
    }

    pub(super) fn needs_load(&self) -> bool {
        self.all.values().any(Lane::needs_load)
    }

    /// Returns true if the key's lane still has records to send. Loading does not change this before the next regrouping.
    pub(super) fn postpones_load(&self, key: u64) -> bool {
        self.keys.get(&key).and_then(|reason| self.all.get(reason)).is_some_and(|lane| !lane.needs_load())
    }

    pub(super) fn note_progress(&mut self, key: u64, now: Instant) {
        if let Some(lane) = self.lane_of(key) {
            (lane.progress_at, lane.due) = (now, now);
        }
    }

    pub(super) fn leave(&mut self, key: u64) {
        self.has_moved_keys |= self.keys.remove(&key).is_some();
    }
}

impl Window {
    /// The caller must move the key's records out of `ready`.
    pub(super) fn join_lane(&mut self, key: u64, reason: &str, now: Instant) {
        let lanes = &mut self.lanes;
        let reason = lanes.all.get_key_value(reason).map_or_else(|| reason.into(), |(known, _)| known.clone());
        lanes.has_moved_keys |= lanes.keys.insert(key, reason.clone()).is_some_and(|old| old != reason);
        let lane = lanes.all.entry(reason).or_insert_with(|| Lane {
            queue: BTreeSet::new(),
            unloaded_from: None,
            opened_at: now,
            progress_at: now,
            due: now + POLL_DELAY_MIN,
        });
        if let Some(unloaded) = self.deferred.unloaded.get(&key) {
            lane.note_unloaded(unloaded.from);
        }
    }

    /// Takes an equal share from each due lane. The caller must pass the records to [`Self::settle`].
    pub(in crate::sink) fn take_from_lanes(&mut self, limit: BatchLimit, now: Instant) -> Vec<SinkRecord> {
        let mut due: Vec<_> =
            self.lanes.all.values_mut().filter(|one| one.due <= now && one.next().is_some()).collect();
        due.sort_by_key(|lane| lane.due);
        let (records_max, count) = (limit.records.min(BATCH_RECORDS_MAX), due.len());
        let (mut batch, mut bytes) = (Vec::new(), 0);
        for lane in due {
            if batch.len() >= records_max || bytes >= limit.bytes {
                break;
            }
            lane.due = now + ((now - lane.progress_at) / POLL_DELAY_DIVISOR).clamp(POLL_DELAY_MIN, POLL_DELAY_MAX);
            let bytes_end = bytes + limit.bytes.div_ceil(count);
            for _ in 0..(records_max / count).max(1) {
                let next = lane.next().filter(|_| bytes < bytes_end).and_then(|at| lane.queue.take(&at));
                let Some(pending) = next.and_then(|at| self.pending.get(&at)) else { break };
                bytes += pending.size;
                batch.push(pending.record.clone());
            }
        }
        batch
    }

    /// Takes the records beyond each lane's share of the memory, if they begin with a deferred one. Returns their keys
    /// and sequence numbers.
    pub(super) fn take_excess_of_lanes(&mut self) -> Vec<(u64, u64)> {
        let (share, mut excess) = (LOADED_BYTES_MAX / self.lanes.all.len().max(1), Vec::new());
        for lane in self.lanes.all.values_mut() {
            let mut bytes = 0;
            let from = lane.queue.range(..self.head.sequence).copied().find(|at| {
                let is_beyond = bytes > share;
                bytes += self.pending.get(at).map_or(0, |one| one.held_bytes());
                is_beyond
            });
            let later = from.map(|from| lane.queue.split_off(&from)).unwrap_or_default();
            excess.extend(later.into_iter().filter_map(|at| Some((self.pending.get(&at)?.key, at))));
        }
        excess
    }

    /// Regrouping visits all waiting records, so most batches skip it.
    pub(super) fn regroup_lanes_if_needed(&mut self) {
        let has_idle_keys = self.lanes.keys.len() > 2 * (self.pending.len() + self.deferred.unloaded.len());
        if self.lanes.has_moved_keys || has_idle_keys || self.lanes.all.values().any(Lane::is_empty) {
            self.regroup_lanes();
        }
    }

    /// Moves records to the current queues of their keys, and forgets the keys and lanes that have no records.
    pub(super) fn regroup_lanes(&mut self) {
        if self.lanes.is_empty() {
            return;
        }
        let (mut waiting_keys, mut moved) = (HashSet::new(), Vec::new());
        for (reason, lane) in &mut self.lanes.all {
            lane.unloaded_from = None;
            lane.queue.retain(|sequence| {
                let Some(key) = self.pending.get(sequence).map(|one| one.key) else { return false };
                waiting_keys.insert(key);
                let stays = self.lanes.keys.get(&key) == Some(reason);
                moved.extend((!stays).then_some((key, *sequence)));
                stays
            });
        }
        for (key, sequence) in moved {
            self.enqueue(key, sequence);
        }
        self.lanes.keys.retain(|key, reason| {
            match self.deferred.unloaded.get(key).zip(self.lanes.all.get_mut(reason)) {
                Some((unloaded, lane)) => {
                    lane.note_unloaded(unloaded.from);
                    true
                }
                None => waiting_keys.contains(key),
            }
        });
        self.lanes.all.retain(|_, lane| !lane.is_empty());
        self.lanes.has_moved_keys = false;
    }
}
