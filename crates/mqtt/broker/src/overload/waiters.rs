//! Tracks the CONNECTs that wait for a slot, and decides whether another one would get its turn in time.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};
use tokio::time::Instant;

/// New CONNECTs are rejected before authentication while one has waited this long.
pub(super) const CONGESTION_DELAY: Duration = Duration::from_secs(3);
/// A lasting queue holds only as many CONNECTs as have left it for a slot within this period.
const THROUGHPUT_WINDOW: Duration = Duration::from_secs(2);
/// A queue may always grow to this length, so that it does not run empty after a stall.
const LENGTH_MIN: usize = 64;

#[derive(Default)]
pub(super) struct Waiters {
    /// When each waiting CONNECT arrived, oldest first.
    arrivals: BTreeMap<u64, Instant>,
    /// When the queue was last empty.
    last_empty: Option<Instant>,
    /// When CONNECTs got their slots, within the last [`THROUGHPUT_WINDOW`].
    starts: VecDeque<Instant>,
}

impl Waiters {
    pub(super) fn is_empty(&self) -> bool {
        self.arrivals.is_empty()
    }

    /// Returns the position to pass to [`Self::remove`].
    pub(super) fn add(&mut self, now: Instant) -> u64 {
        if self.is_empty() {
            self.last_empty = Some(now);
        }
        let position = self.arrivals.last_key_value().map_or(0, |(last, _)| last + 1);
        self.arrivals.insert(position, now);
        position
    }

    pub(super) fn remove(&mut self, position: u64) {
        self.arrivals.remove(&position);
    }

    pub(super) fn record_start(&mut self, now: Instant) {
        self.expire_starts(now);
        self.starts.push_back(now);
    }

    /// Returns how long the oldest CONNECT has waited.
    pub(super) fn delay(&self, now: Instant) -> Duration {
        self.arrivals.values().next().map_or(Duration::ZERO, |since| now.duration_since(*since))
    }

    /// Returns true if the oldest CONNECT has waited too long, or if the queue is longer than its recent throughput.
    /// The second test applies only once the queue has lasted for a while, because the throughput of a new burst is not
    /// known yet.
    pub(super) fn is_congested(&mut self, now: Instant) -> bool {
        self.expire_starts(now);
        let is_old = |since: Instant| now.duration_since(since) >= CONGESTION_DELAY;
        let is_long = self.arrivals.len() >= self.starts.len().max(LENGTH_MIN);
        self.delay(now) >= CONGESTION_DELAY || (is_long && self.last_empty.is_some_and(is_old))
    }

    fn expire_starts(&mut self, now: Instant) {
        while self.starts.front().is_some_and(|start| now.duration_since(*start) > THROUGHPUT_WINDOW) {
            self.starts.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lasting_queue_is_limited_by_its_throughput() {
        let mut waiters = Waiters::default();
        let start = Instant::now();
        let first = waiters.add(start);
        let now = start + CONGESTION_DELAY;
        for _ in 0..100 {
            waiters.add(now);
            waiters.record_start(now);
        }

        waiters.remove(first);
        assert!(waiters.is_congested(now));

        waiters.record_start(now);
        assert!(!waiters.is_congested(now));
        assert!(waiters.is_congested(now + THROUGHPUT_WINDOW + Duration::from_millis(1)));
    }

    #[test]
    fn a_burst_is_limited_only_by_its_delay() {
        let mut waiters = Waiters::default();
        let start = Instant::now();
        for _ in 0..10 * LENGTH_MIN {
            waiters.add(start);
        }
        assert!(!waiters.is_congested(start + THROUGHPUT_WINDOW));
        assert!(waiters.is_congested(start + CONGESTION_DELAY));
    }
}
