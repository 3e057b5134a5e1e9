//! Measures how long a connection's messages wait, without a timestamp per message: it times the current backlog until
//! the client has consumed it, and then the next one.

use rollcall_types::BootTime;

/// A delay is reported for this long after it ended, so that a client with rare messages is found too.
const PEAK_RETENTION_MS: u64 = 60_000;
/// A client that has needed this long for each message of a backlog is slow, and not collecting a batch.
const SLOW_MESSAGE_MS: u32 = 500;

#[derive(Clone, Debug, Default)]
pub(crate) struct DelayProbe {
    started_at: u64,
    peak_at: u64,
    peak_ms: u32,
    /// The unconsumed messages of the timed backlog; 0 if none is timed.
    remaining: u32,
    /// The messages in flight at the last update, plus those sent since.
    unconfirmed: u32,
    updated_at: u64,
    /// The messages consumed since `started_at`.
    consumed: u32,
    /// The duration and the consumed messages of the backlog that was timed before.
    previous_ms: u32,
    previous_consumed: u32,
}

impl DelayProbe {
    pub(crate) fn count_sent(&mut self) {
        self.unconfirmed = self.unconfirmed.saturating_add(1);
    }

    /// `has_unread` means that the backlog continues in the session's inbox.
    #[inline]
    pub(crate) fn update(&mut self, queued: usize, in_flight: usize, has_unread: bool, now: BootTime) {
        let [outstanding, in_flight] = [queued + in_flight, in_flight].map(|n| u32::try_from(n).unwrap_or(u32::MAX));
        let consumed = std::mem::replace(&mut self.unconfirmed, in_flight).saturating_sub(in_flight);
        self.updated_at = now.0;

        if self.remaining > 0 {
            self.consumed = self.consumed.saturating_add(consumed);
            self.remaining =
                if has_unread { u32::MAX } else { self.remaining.saturating_sub(consumed).min(outstanding) };

            if self.remaining > 0 {
                return;
            }

            let elapsed = now.0.saturating_sub(self.started_at);
            self.previous_ms = u32::try_from(elapsed).unwrap_or(u32::MAX);
            self.previous_consumed = std::mem::take(&mut self.consumed);

            if elapsed >= self.recent_peak_ms(now) {
                self.peak_ms = u32::try_from(elapsed).unwrap_or(u32::MAX);
                self.peak_at = now.0;
            }
        }

        self.remaining = outstanding;
        self.started_at = now.0;
    }

    pub(crate) fn delay_ms(&self, now: BootTime) -> u64 {
        let current = if self.remaining > 0 { now.0.saturating_sub(self.started_at) } else { 0 };
        current.max(self.recent_peak_ms(now))
    }

    pub(crate) fn updated_at(&self) -> BootTime {
        BootTime(self.updated_at)
    }

    /// Estimates how long the client needs for this many messages, from its pace in the last two backlogs.
    pub(crate) fn time_for_ms(&self, messages: u64) -> u64 {
        let elapsed_ms = self.updated_at.saturating_sub(self.started_at) + u64::from(self.previous_ms);
        let consumed = u64::from(self.consumed) + u64::from(self.previous_consumed);
        messages.saturating_mul(elapsed_ms) / consumed.max(1)
    }

    /// Returns true if the client has consumed nothing of its backlog, and was not slow with the previous one.
    pub(crate) fn is_silent_but_fast(&self) -> bool {
        self.consumed == 0 && self.previous_ms / self.previous_consumed.max(1) < SLOW_MESSAGE_MS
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
    fn the_time_for_a_backlog_follows_the_clients_pace() {
        let mut probe = DelayProbe::default();
        probe.update(100, 0, false, BootTime(0));
        for sent in 1..=30 {
            probe.count_sent();
            probe.update(100 - sent, 0, false, BootTime(20 * sent as u64));
        }
        assert_eq!(probe.time_for_ms(70), 1400);

        probe.update(70, 0, false, BootTime(6000));
        assert_eq!(probe.time_for_ms(70), 14_000, "the client has stopped");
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
