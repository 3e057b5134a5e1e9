//! Measures how long a connection's messages wait, without a timestamp per message: it times the current backlog until
//! the client has consumed it, and then the next one.

use rollcall_types::BootTime;

/// A delay is reported for this long after it ended, so that a client with rare messages is found too.
const PEAK_RETENTION_MS: u64 = 60_000;

#[derive(Clone, Debug, Default)]
pub(crate) struct DelayProbe {
    started_at: u64,
    peak_at: u64,
    peak_ms: u32,
    /// The unconsumed messages of the timed backlog; 0 if none is timed.
    remaining: u32,
    /// The messages in flight at the last update, plus those sent since.
    unconfirmed: u32,
}

impl DelayProbe {
    pub(crate) fn count_sent(&mut self) {
        self.unconfirmed = self.unconfirmed.saturating_add(1);
    }

    /// `has_unread` means that the backlog continues in the session's inbox.
    pub(crate) fn update(&mut self, queued: usize, in_flight: usize, has_unread: bool, now: BootTime) {
        let [outstanding, in_flight] = [queued + in_flight, in_flight].map(|n| u32::try_from(n).unwrap_or(u32::MAX));
        let consumed = std::mem::replace(&mut self.unconfirmed, in_flight).saturating_sub(in_flight);
        if self.remaining > 0 {
            self.remaining =
                if has_unread { u32::MAX } else { self.remaining.saturating_sub(consumed).min(outstanding) };
            if self.remaining > 0 {
                return;
            }
            let elapsed = now.0.saturating_sub(self.started_at);
            if elapsed >= self.recent_peak_ms(now) {
                (self.peak_ms, self.peak_at) = (u32::try_from(elapsed).unwrap_or(u32::MAX), now.0);
            }
        }
        (self.remaining, self.started_at) = (outstanding, now.0);
    }

    pub(crate) fn delay_ms(&self, now: BootTime) -> u64 {
        let current = if self.remaining > 0 { now.0.saturating_sub(self.started_at) } else { 0 };
        current.max(self.recent_peak_ms(now))
    }

    fn recent_peak_ms(&self, now: BootTime) -> u64 {
        if now.0.saturating_sub(self.peak_at) < PEAK_RETENTION_MS { u64::from(self.peak_ms) } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Consumes one message per millisecond for ten seconds, while ten are queued and five are in flight.
    fn busy(has_unread: bool) -> u64 {
        let mut probe = DelayProbe::default();
        for now in 0..10_000 {
            probe.count_sent();
            probe.update(10, 5, has_unread, BootTime(now));
        }
        probe.delay_ms(BootTime(10_000))
    }

    #[test]
    fn a_queue_that_is_never_empty_is_not_slow_if_it_moves() {
        assert_eq!(busy(false), 15);
    }

    #[test]
    fn a_backlog_in_the_inbox_counts_until_it_is_read() {
        assert_eq!(busy(true), 10_000);
    }

    #[test]
    fn a_late_acknowledgement_is_reported_while_it_is_missing_and_for_a_minute_afterwards() {
        let mut probe = DelayProbe::default();
        probe.update(0, 0, false, BootTime(0));
        assert_eq!(probe.delay_ms(BootTime(1_000)), 0);
        probe.count_sent();
        probe.update(0, 1, false, BootTime(1_000));
        assert_eq!(probe.delay_ms(BootTime(3_000)), 2_000);
        probe.update(0, 0, false, BootTime(4_000));
        assert_eq!([63_999, 64_000].map(|now| probe.delay_ms(BootTime(now))), [3_000, 0]);
    }
}
