//! An upper bound of a peer's clock, with which the peer can tell how long a batch was in flight at least.
//!
//! The clocks are not synchronized. The peer reads its clock for an acknowledgement after the batch was sent, so that
//! reading plus the time since the sending is an upper bound.

use std::time::Duration;
use tokio::time::Instant;

/// The peer's clock gains at most this fraction, because NTP adjusts each clock's rate by up to 500 ppm.
const DRIFT_DIVISOR: u64 = 1000;

/// A local time, and the most that the peer's clock showed at that time.
#[derive(Default)]
pub(super) struct PeerClock(Option<(Instant, u64)>);

impl PeerClock {
    /// `at` must not precede the sending of an acknowledged batch.
    pub(super) fn upper_bound_us(&self, at: Instant) -> Option<u64> {
        let (known_at, clock_us) = self.0?;
        let elapsed_us = micros(at - known_at);
        Some(clock_us.saturating_add(elapsed_us).saturating_add(elapsed_us / DRIFT_DIVISOR))
    }

    /// Records the peer's clock reading from an acknowledgement. The reading replaces the stored bound if it gives a
    /// tighter one, or if it exceeds what the stored bound allows, as it does after a pause of this node's clock.
    pub(super) fn record(&mut self, sent_at: Instant, clock_us: u64, acknowledged_at: Instant) {
        let bounds = self.upper_bound_us(sent_at).zip(self.upper_bound_us(acknowledged_at));
        if bounds.is_none_or(|(at_send, at_ack)| !(at_send..=at_ack).contains(&clock_us)) {
            self.0 = Some((sent_at, clock_us));
        }
    }
}

pub(super) fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tightest_bound_is_kept_until_a_reading_disproves_it() {
        let mut clock = PeerClock::default();
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        assert_eq!(clock.upper_bound_us(at(0)), None);

        clock.record(at(0), 5_000, at(10));
        clock.record(at(100), 900_000, at(1000));
        assert_eq!(clock.upper_bound_us(at(1000)), Some(1_006_000), "a slow batch changes nothing");

        clock.record(at(1000), 1_001_000, at(1002));
        assert_eq!(clock.upper_bound_us(at(1002)), Some(1_003_002), "a fast batch tightens the bound");

        clock.record(at(2000), 9_000_000, at(2002));
        assert_eq!(clock.upper_bound_us(at(2002)), Some(9_002_002), "the local clock was paused");
    }
}
