//! The keep-alive of one connection (MQTT 5.0, 3.1.2.10).

use rollcall_types::BootTime;

/// Detects a connection that has sent no packet for 1.5 times its keep-alive (MQTT-3.1.2-22). Bytes of a partly
/// received packet count as activity, which matters on slow links.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct KeepAlive {
    keep_alive_s: u16,
    last_seen: BootTime,
}

impl KeepAlive {
    /// Starts the timer at `now`. A keep-alive of 0 disables it.
    #[must_use]
    pub fn new(keep_alive_s: u16, now: BootTime) -> Self {
        KeepAlive { keep_alive_s, last_seen: now }
    }

    /// Records that a packet, or part of one, arrived at this time.
    pub fn record_activity(&mut self, at: BootTime) {
        self.last_seen = self.last_seen.max(at);
    }

    pub(crate) fn postpone(&mut self, ms: u64) {
        self.last_seen = self.last_seen.plus_ms(ms);
    }

    pub(crate) fn timeout_ms(&self) -> Option<u64> {
        (self.keep_alive_s > 0).then(|| u64::from(self.keep_alive_s) * 1500)
    }

    /// Changes the keep-alive to a nonzero value without timing out a live connection. If the value is shorter, the
    /// deadline becomes 1.5 times the new value from now, but no later than the old deadline.
    pub fn change(&mut self, keep_alive_s: u16, now: BootTime) {
        if let Some(before) = self.deadline()
            && keep_alive_s < self.keep_alive_s
        {
            let until = before.min(now.plus_ms(u64::from(keep_alive_s) * 1500));
            self.last_seen = BootTime(until.0.saturating_sub(u64::from(keep_alive_s) * 1500));
        }
        self.keep_alive_s = keep_alive_s;
    }

    /// Returns when the connection times out unless a packet arrives, or `None` if keep-alive is disabled.
    #[must_use]
    pub fn deadline(&self) -> Option<BootTime> {
        self.timeout_ms().map(|ms| self.last_seen.plus_ms(ms))
    }

    #[must_use]
    pub fn has_expired(&self, now: BootTime) -> bool {
        self.deadline().is_some_and(|deadline| now >= deadline)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_keep_alive_ends_after_one_and_a_half_times_its_seconds() {
        let mut keep_alive = KeepAlive::new(5, BootTime(1000));
        assert_eq!(keep_alive.deadline(), Some(BootTime(8500)));
        assert!(!keep_alive.has_expired(BootTime(8499)));
        assert!(keep_alive.has_expired(BootTime(8500)));
        keep_alive.record_activity(BootTime(8000));
        assert!(!keep_alive.has_expired(BootTime(15_499)));
        assert!(keep_alive.has_expired(BootTime(15_500)));
    }

    #[test]
    fn a_longer_keep_alive_counts_from_the_last_packet() {
        let mut keep_alive = KeepAlive::new(30, BootTime(1000));
        keep_alive.change(60, BootTime(20_000));
        assert_eq!(keep_alive.deadline(), Some(BootTime(91_000)));
    }

    #[test]
    fn a_shorter_keep_alive_leaves_time_for_a_packet_but_none_beyond_the_old_one() {
        let mut keep_alive = KeepAlive::new(1200, BootTime(1000));
        keep_alive.change(30, BootTime(501_000));
        assert_eq!(keep_alive.deadline(), Some(BootTime(546_000)), "45 s from the change");

        keep_alive.record_activity(BootTime(510_000));
        assert_eq!(keep_alive.deadline(), Some(BootTime(555_000)), "and 45 s from each packet");

        let mut keep_alive = KeepAlive::new(1200, BootTime(1000));
        keep_alive.change(600, BootTime(1_800_000));
        assert_eq!(keep_alive.deadline(), Some(BootTime(1_801_000)), "as long as it had");

        let mut keep_alive = KeepAlive::new(60, BootTime(1000));
        keep_alive.change(30, BootTime(1000));
        assert_eq!(keep_alive.deadline(), Some(BootTime(46_000)));
    }

    #[test]
    fn a_keep_alive_of_zero_is_off() {
        let keep_alive = KeepAlive::new(0, BootTime(0));
        assert_eq!(keep_alive.deadline(), None);
        assert!(!keep_alive.has_expired(BootTime(u64::MAX)));
    }
}
