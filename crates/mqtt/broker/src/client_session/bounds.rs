//! Decides how far a session's queue in memory may grow.
//!
//! A default queue is bounded by its bytes and by the node's queue memory. Its message count only slows publishers down.
//! Long and stalled queues stop growing first, which leaves memory for the clients that keep up.

use rollcall_session::QueueLimits;
use rollcall_types::BootTime;
use std::sync::atomic::{AtomicU64, Ordering};

/// A client counts as stalled when its messages wait and none has been sent for this long.
const STALL_TIMEOUT_MS: u64 = 1000;
/// The queues of stalled clients may use this many eighths of the node's queue memory.
const STALLED_EIGHTHS_MAX: usize = 6;

/// The limits of one session's queue in memory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct QueueBounds {
    /// Above half of these limits, the queue causes backpressure.
    pub(crate) nominal: QueueLimits,
    /// True if the queue may exceed the nominal message count, because no user has set it.
    pub(crate) is_elastic: bool,
}

impl QueueBounds {
    /// Returns the limits at which the queue is full.
    #[inline]
    pub(crate) fn max(self) -> QueueLimits {
        if self.is_elastic { QueueLimits { messages: usize::MAX, ..self.nominal } } else { self.nominal }
    }
}

/// The used part of the node's queue memory, in whole eighths.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct MemoryLevel(usize);

impl MemoryLevel {
    pub(crate) fn of(used: usize, budget: usize) -> Self {
        MemoryLevel(used.saturating_mul(8).checked_div(budget).unwrap_or(8))
    }

    /// Returns true if every queue may grow.
    #[inline]
    pub(crate) fn is_low(self) -> bool {
        self.allows_growth(true, true)
    }

    /// A long queue has more than its nominal message count.
    #[inline]
    pub(crate) fn allows_growth(self, is_long: bool, is_stalled: bool) -> bool {
        let eighths_max = match (is_stalled, is_long) {
            (true, true) => 4,
            (true, false) => STALLED_EIGHTHS_MAX,
            (false, true) => 7,
            (false, false) => 8,
        };
        self.0 < eighths_max
    }
}

/// Decides which clients count as stalled.
///
/// A burst to thousands of clients can fill the memory in less than [`STALL_TIMEOUT_MS`]. A client that was sent nothing
/// while the last eighth of the stalled clients' share filled up therefore counts as stalled at once.
#[derive(Debug, Default)]
pub(crate) struct StallDetector {
    /// When that eighth began to fill, or 0 while the memory is below it.
    filling_since_ms: AtomicU64,
}

impl StallDetector {
    /// Returns the time before which a client's last progress means that it is stalled.
    #[inline]
    pub(crate) fn stalled_before(&self, level: MemoryLevel, now: BootTime) -> BootTime {
        let timed_out_ms = now.0.saturating_sub(STALL_TIMEOUT_MS - 1);

        let recorded_ms = self.filling_since_ms.load(Ordering::Relaxed);
        let filling_since_ms = match recorded_ms {
            _ if level.0 < STALLED_EIGHTHS_MAX - 1 => 0,
            0 => now.0,
            since_ms => since_ms,
        };
        if filling_since_ms != recorded_ms {
            self.filling_since_ms.store(filling_since_ms, Ordering::Relaxed);
        }

        if level.0 < STALLED_EIGHTHS_MAX {
            return BootTime(timed_out_ms);
        }
        BootTime(timed_out_ms.max(filling_since_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_that_fills_quickly_shortens_the_stall_timeout() {
        let detector = StallDetector::default();
        let stalled_before = |eighths, now_ms| detector.stalled_before(MemoryLevel(eighths), BootTime(now_ms)).0;

        assert_eq!(stalled_before(4, 5000), 4001);
        assert_eq!(stalled_before(5, 5100), 4101);
        assert_eq!(stalled_before(6, 5200), 5100);
        assert_eq!(stalled_before(6, 7000), 6001);

        assert_eq!(stalled_before(4, 8000), 7001);
        assert_eq!(stalled_before(5, 8100), 7101);
        assert_eq!(stalled_before(7, 8200), 8100);
    }

    #[test]
    fn stalled_queues_stop_growing_before_those_that_move() {
        let first_full = |is_long, is_stalled| {
            (0..=800).find(|used| !MemoryLevel::of(*used, 800).allows_growth(is_long, is_stalled))
        };

        assert_eq!([first_full(true, true), first_full(false, true)], [Some(400), Some(600)]);
        assert_eq!([first_full(true, false), first_full(false, false)], [Some(700), Some(800)]);
        assert!(MemoryLevel::of(1 << 40, usize::MAX).is_low());
    }
}
