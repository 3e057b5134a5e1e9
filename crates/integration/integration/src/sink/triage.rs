//! Finds the keys that still work after an error that may be due to some records or to the whole target.
//!
//! Each failing key costs a request, or even a timeout, before it is blocked. In the order of the spool, the other keys
//! would wait for all of those.

use std::{
    collections::{HashMap, HashSet},
    time::Duration,
};
use tokio::time::Instant;

/// A success this long after the last failure ends the triage, so that a backlog cannot starve old records.
const QUIET_TIME: Duration = Duration::from_secs(30);
/// After one in this many failures the oldest keys go first, because they may precede the failing ones.
const OLDEST_FIRST_PERIOD: usize = 4;
/// After this many deliveries one probe takes the oldest key, so that a lasting rate limit cannot starve it.
const DELIVERIES_PER_OLDEST_PROBE: usize = 8;
pub(super) const WORKING_KEYS_MAX: usize = 100_000;

pub(super) struct Triage {
    /// The keys with a delivery during the triage.
    working: HashSet<u64>,
    /// Counts failed batches modulo [`OLDEST_FIRST_PERIOD`].
    round: usize,
    /// The deliveries since the oldest key's last turn.
    deliveries: usize,
    failed_at: Instant,
}

impl Triage {
    pub(super) fn new(now: Instant) -> Self {
        Triage { working: HashSet::new(), round: 0, deliveries: 0, failed_at: now }
    }

    pub(super) fn delivered(&mut self, key: u64) {
        self.deliveries = (self.deliveries + 1) % (DELIVERIES_PER_OLDEST_PROBE + 1);
        if self.working.len() < WORKING_KEYS_MAX {
            self.working.insert(key);
        }
    }

    pub(super) fn next_round(&mut self) {
        // A failure ends the oldest key's turn too.
        self.deliveries %= DELIVERIES_PER_OLDEST_PROBE;
        self.round = (self.round + 1) % OLDEST_FIRST_PERIOD;
    }

    pub(super) fn request_failed(&mut self, now: Instant) {
        self.failed_at = now;
    }

    pub(super) fn is_quiet(&self, now: Instant) -> bool {
        now - self.failed_at >= QUIET_TIME
    }

    /// Takes ascending sequence numbers with their keys. Returns those of working keys, and then those of the keys that
    /// appeared last. Every second round prefers the keys that were `accepted` earlier. Each key keeps its order.
    ///
    /// The probe of a rate limit takes a key that appeared last, because busy keys are the likeliest to be at their limits.
    pub(super) fn order(
        &self,
        records: impl Iterator<Item = (u64, u64)>,
        accepted: &HashSet<u64>,
        is_probe: bool,
    ) -> Vec<u64> {
        if is_probe && self.deliveries == DELIVERIES_PER_OLDEST_PROBE {
            return records.map(|(sequence, _)| sequence).collect();
        }
        let (mut ordered, mut untried) = (Vec::new(), Vec::new());
        let mut keys: HashMap<u64, (u64, usize)> = HashMap::new();
        for (sequence, key) in records {
            if !is_probe && self.working.contains(&key) {
                ordered.push(sequence);
                continue;
            }
            let (first, count) = keys.entry(key).or_insert((sequence, 0));
            let rank = if self.round == 0 && !is_probe { *first } else { u64::MAX - *first };
            let goes_last = self.round % 2 == 1 && !accepted.contains(&key);
            // Untried keys take turns, so that a batch tries as many as possible.
            untried.push((*count, goes_last, rank, sequence));
            *count += 1;
        }
        untried.sort_unstable();
        ordered.extend(untried.into_iter().map(|(.., sequence)| sequence));
        ordered
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_key_gets_one_probe_after_several_deliveries() {
        let probe = |triage: &Triage| triage.order([(0, 10), (1, 11)].into_iter(), &HashSet::new(), true)[0];
        let mut triage = Triage::new(Instant::now());
        for _ in 0..DELIVERIES_PER_OLDEST_PROBE {
            triage.next_round();
            assert_eq!(probe(&triage), 1);
            triage.delivered(12);
        }
        assert_eq!(probe(&triage), 0);
        triage.next_round();
        assert_eq!(probe(&triage), 1);
    }
}
