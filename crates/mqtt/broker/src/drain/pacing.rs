//! Decides how many clients to disconnect. The caller passes in the time.

use std::{collections::VecDeque, time::Duration};
use tokio::time::Instant;

/// Clients that may be reconnecting before any has succeeded. Two cores hash this many passwords before a CONNECT
/// times out.
const WINDOW_MIN: usize = 256;
/// How long clients may queue at the other nodes before the window stops growing.
const QUEUE_DELAY_TARGET: Duration = Duration::from_secs(2);

/// Limits the clients that are reconnecting at one time, like a congestion window. The limit is the measured rate of
/// reconnects times the acceptable delay, so it grows until the other nodes are saturated.
#[derive(Default)]
pub(super) struct Window {
    recent_reconnects: VecDeque<Instant>,
    /// The fastest reconnect, which estimates the clients' own backoff.
    delay_min: Option<Duration>,
}

impl Window {
    pub(super) fn record_reconnect(&mut self, disconnected_at: Instant, now: Instant) {
        self.delay_min = Some(self.delay_min.unwrap_or(Duration::MAX).min(now - disconnected_at));
        self.recent_reconnects.push_back(now);
    }

    pub(super) fn size(&mut self, now: Instant) -> usize {
        let period = self.delay_min.unwrap_or_default() + QUEUE_DELAY_TARGET;
        let expired = self.recent_reconnects.partition_point(|at| now - *at >= period);
        self.recent_reconnects.drain(..expired);
        WINDOW_MIN + self.recent_reconnects.len()
    }
}

/// The slowest constant rate that disconnects all clients by a deadline.
pub(super) struct Schedule {
    clients: usize,
    duration: Duration,
    deadline: Instant,
}

impl Schedule {
    pub(super) fn new(clients: usize, now: Instant, duration: Duration) -> Self {
        Schedule { clients, duration, deadline: now + duration }
    }

    /// Spreads the remaining clients over `duration`, if that ends before the current deadline.
    pub(super) fn shorten(&mut self, remaining: usize, now: Instant, duration: Duration) {
        if now + duration < self.deadline {
            *self = Schedule::new(remaining, now, duration);
        }
    }

    /// Returns how many of the remaining clients should already be disconnected.
    pub(super) fn overdue(&self, remaining: usize, now: Instant) -> usize {
        let time_left = self.deadline.saturating_duration_since(now);
        let allowed = (self.clients as u128 * time_left.as_millis()).div_ceil(self.duration.as_millis().max(1));
        remaining.saturating_sub(usize::try_from(allowed).unwrap_or(usize::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Moves clients to nodes that accept `rate` per second. Returns the total time and the longest time offline.
    fn simulate(mut remaining: usize, rate: usize, backoff: Duration) -> (Duration, Duration) {
        let start = Instant::now();
        let mut window = Window::default();

        let mut offline = VecDeque::new();
        let mut now = start;
        let mut longest = Duration::ZERO;
        while remaining + offline.len() > 0 {
            let count = window.size(now).saturating_sub(offline.len()).min(remaining);
            offline.extend(std::iter::repeat_n(now, count));
            remaining -= count;
            now += SECOND / 5;

            let accepted = offline.partition_point(|since| now - *since >= backoff).min(rate / 5);
            for since in offline.drain(..accepted) {
                window.record_reconnect(since, now);
                longest = longest.max(now - since);
            }
        }

        (now - start, longest)
    }

    #[test]
    fn slow_nodes_stay_busy_and_no_client_waits_long() {
        let (total, longest) = simulate(5000, 50, SECOND);
        assert!(total < 102 * SECOND && longest < 9 * SECOND, "{total:?} {longest:?}");
    }

    #[test]
    fn the_rate_grows_while_the_other_nodes_keep_up() {
        assert!(simulate(30_000, 5000, SECOND).0 < 12 * SECOND);
        assert!(simulate(30_000, 5000, 5 * SECOND).0 < 50 * SECOND);
    }

    #[test]
    fn the_schedule_is_even_and_its_deadline_only_moves_earlier() {
        let start = Instant::now();
        let at = |seconds| start + SECOND * seconds;
        let mut schedule = Schedule::new(1000, start, 100 * SECOND);
        schedule.shorten(1000, at(10), 100 * SECOND);
        assert_eq!([schedule.overdue(1000, at(10)), schedule.overdue(500, at(10))], [100, 0]);

        schedule.shorten(900, at(10), 9 * SECOND);
        assert_eq!([10, 11, 19, 99].map(|seconds| schedule.overdue(900, at(seconds))), [0, 100, 900, 900]);
        assert_eq!(Schedule::new(7, start, Duration::ZERO).overdue(7, start), 7);
    }
}
