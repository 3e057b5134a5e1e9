//! Finds the keys that still work after an error that may be due to some records or to the whole target.
//!
//! Each failing key costs a request, or even a timeout, before it is blocked. In the order of the spool, the other keys
//! would wait for all of those.

use super::key_hash::KeyMap;
use std::time::Duration;
use tokio::time::Instant;

/// A success this long after the last failure ends the triage, so that a backlog cannot starve old records.
const QUIET_TIME: Duration = Duration::from_secs(30);
/// After one in this many failures the oldest keys go first, because they may precede the failing ones.
const OLDEST_FIRST_PERIOD: usize = 4;
/// After this many deliveries one probe takes the oldest key, so that a lasting rate limit cannot starve it.
const DELIVERIES_PER_OLDEST_PROBE: usize = 8;
const ACCEPTED_KEYS_MAX: usize = 100_000;

#[derive(Default)]
pub(super) struct Triage {
    /// The last failure, while a triage is active.
    failed_at: Option<Instant>,
    /// Counts the triages.
    number: u64,
    /// The keys with a recent delivery, and `number` at that time.
    accepted: KeyMap<u64>,
    /// Counts failed batches modulo [`OLDEST_FIRST_PERIOD`].
    round: usize,
    /// The deliveries since the oldest key's last turn.
    deliveries: usize,
}

impl Triage {
    pub(super) fn is_active(&self) -> bool {
        self.failed_at.is_some()
    }

    pub(super) fn delivered(&mut self, key: u64) {
        self.deliveries = (self.deliveries + 1) % (DELIVERIES_PER_OLDEST_PROBE + 1);
        if self.accepted.len() >= ACCEPTED_KEYS_MAX {
            self.accepted.clear();
        }
        self.accepted.insert(key, self.number);
    }

    /// Starts or continues a triage. Only a batch starts a new round, not each of its stragglers.
    pub(super) fn failed(&mut self, is_batch: bool, now: Instant) {
        if self.failed_at.replace(now).is_none() {
            self.number += 1;
            self.round = 1;
            self.deliveries = 0;
        } else if is_batch {
            // A failure ends the oldest key's turn too.
            self.deliveries %= DELIVERIES_PER_OLDEST_PROBE;
            self.round = (self.round + 1) % OLDEST_FIRST_PERIOD;
        }
    }

    /// A straggler starts a triage or a round, but does not prolong the triage, because it may yet succeed.
    pub(super) fn straggled(&mut self, now: Instant) {
        self.failed(true, self.failed_at.unwrap_or(now));
    }

    pub(super) fn succeeded(&mut self, is_retry: bool, now: Instant) {
        self.failed_at.take_if(|failed_at| is_retry || now - *failed_at >= QUIET_TIME);
    }

    /// Takes keys, oldest first. Returns those with a delivery during the triage, and the others in the order to try:
    /// newest first, and in every second round those that were accepted earlier before the rest.
    ///
    /// The probe of a rate limit takes a key that appeared last, because busy keys are the likeliest to be at their limits.
    pub(super) fn order<T>(&self, keys: impl Iterator<Item = (u64, T)>, is_probe: bool) -> [Vec<(u64, T)>; 2] {
        if is_probe && self.deliveries == DELIVERIES_PER_OLDEST_PROBE {
            return [Vec::new(), keys.collect()];
        }

        let (working, mut untried): (Vec<_>, Vec<_>) =
            keys.partition(|(key, _)| !is_probe && self.accepted.get(key) == Some(&self.number));
        if self.round != 0 || is_probe {
            untried.reverse();
        }

        if self.round % 2 == 1 {
            untried.sort_by_cached_key(|(key, _)| !self.accepted.contains_key(key));
        }

        [working, untried]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_key_gets_one_probe_after_several_deliveries() {
        let probe = |triage: &Triage| triage.order([(10, 0), (11, 1)].into_iter(), true).concat()[0].1;
        let mut triage = Triage::default();
        let now = Instant::now();
        for _ in 0..DELIVERIES_PER_OLDEST_PROBE {
            triage.failed(true, now);
            assert_eq!(probe(&triage), 1);
            triage.delivered(12);
        }
        assert_eq!(probe(&triage), 0);

        triage.failed(true, now);
        assert_eq!(probe(&triage), 1);
    }
}
