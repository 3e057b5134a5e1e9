//! Selects the records of the next batch or retry.

use super::{BatchLimit, Window};
use rollcall_resources::integration::SinkRecord;
use std::collections::HashSet;
use tokio::time::Instant;

impl Window {
    pub(in crate::sink) fn has_full_batch(&self, limit: BatchLimit) -> bool {
        let ready = self.ready.range(..self.read_position.sequence);
        let sizes = ready.clone().filter_map(|sequence| self.pending.get(sequence)).map(|one| one.size);
        ready.take(limit.records).count() == limit.records || sizes.sum::<usize>() >= limit.bytes
    }

    pub(in crate::sink) fn ready_records(&self) -> usize {
        self.ready.len()
    }

    pub(in crate::sink) fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    /// Returns true if a blocked key is neither in flight nor paused.
    pub(in crate::sink) fn has_retries(&mut self, now: Instant) -> bool {
        while let Some(entry) = self.paused.first_entry().filter(|entry| entry.key().0 <= now) {
            self.retries.push_back(entry.remove());
        }
        self.peek_retry().is_some()
    }

    /// Delays the next retry of these records.
    pub(in crate::sink) fn pause(&mut self, sequences: &[u64], until: Instant) {
        for sequence in sequences {
            let Some(key) = self.pending.get(sequence).map(|one| one.key) else { continue };
            if let Some(position) = self.retries.iter().position(|other| *other == key) {
                self.retries.remove(position);
                self.paused.insert((until, *sequence), key);
            }
        }
    }

    /// Takes the first records of blocked keys for a retry, and otherwise records of the other keys. The caller must
    /// pass them to [`Self::settle`].
    pub(in crate::sink) fn take_batch(&mut self, is_retry: bool, limit: BatchLimit) -> Vec<SinkRecord> {
        let (mut batch, mut bytes, mut retained_topics) = (Vec::new(), 0, HashSet::new());
        let mut preferred = self.triage.as_ref().filter(|_| limit.may_reorder && !is_retry).map(|triage| {
            let ready = self.ready.iter().filter_map(|at| self.pending.get(at).map(|one| (*at, one.key)));
            triage.order(ready, &self.accepted, limit.is_probe).into_iter()
        });
        if preferred.is_none() && !is_retry {
            preferred = self.order_past_busy_keys(limit.records.div_ceil(2)).map(Vec::into_iter);
        }
        while batch.len() < limit.records && bytes < limit.bytes {
            let next = match &mut preferred {
                Some(preferred) => preferred.next().and_then(|sequence| self.ready.take(&sequence)),
                None if is_retry => self.next_retry(),
                None => self.ready.pop_first(),
            };
            let Some(pending) = next.and_then(|sequence| self.pending.get(&sequence)) else { break };
            let record = self.outgoing(&pending.record);
            // Retries are not in the order of the spool, so the second one depends on the outcome of the first.
            if is_retry && self.retained_topic(&record).is_some_and(|topic| !retained_topics.insert(topic)) {
                self.retries.push_front(pending.key);
                break;
            }
            bytes += pending.size;
            batch.push(record);
        }
        batch
    }

    fn next_retry(&mut self) -> Option<u64> {
        let sequence = self.peek_retry()?;
        self.retries.pop_front();
        Some(sequence)
    }
}
