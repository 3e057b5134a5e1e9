//! Fits a source's polls to the speed of the link.
//!
//! The invisible time runs while a response is in transit. If it ends first, the messages cannot be acknowledged, and
//! RocketMQ delivers them again until it moves them to its dead-letter queue.

use std::time::{Duration, Instant};

/// The broker's maximum.
const MESSAGES_MAX: usize = 32;
/// The proxy's default minimum.
const INVISIBLE_TIME_MIN: Duration = Duration::from_secs(10);
const INVISIBLE_TIME_MAX: Duration = Duration::from_secs(20 * 60);
/// The invisible time is this multiple of the longest recent transfer.
const INVISIBLE_FACTOR: u32 = 4;
/// A longer invisible time must still apply when the message that needed it is delivered again.
const EXTENSION_TIME: Duration = Duration::from_secs(10 * 60);
const FAST_TRANSFER: Duration = Duration::from_secs(1);
pub(super) const SLOW_TRANSFER: Duration = Duration::from_secs(2);

pub(super) struct Pacing {
    pub(super) messages: usize,
    /// A longer invisible time, and until when it applies.
    extension: Option<(Duration, Instant)>,
}

impl Default for Pacing {
    fn default() -> Self {
        Pacing { messages: 1, extension: None }
    }
}

impl Pacing {
    pub(super) fn invisible_time(&self, now: Instant) -> Duration {
        self.extension.filter(|(_, until)| now < *until).map_or(INVISIBLE_TIME_MIN, |(time, _)| time)
    }

    /// `received` is 0 for a poll that has failed.
    pub(super) fn observe(&mut self, received: usize, transfer: Duration, now: Instant) {
        if transfer >= SLOW_TRANSFER {
            self.messages = (received / transfer.as_secs() as usize).max(1);
        } else if transfer < FAST_TRANSFER && received >= self.messages {
            self.messages = (self.messages * 2).min(MESSAGES_MAX);
        }

        let needed = (transfer * INVISIBLE_FACTOR).min(INVISIBLE_TIME_MAX);
        if needed > INVISIBLE_TIME_MIN {
            self.extension = Some((needed.max(self.invisible_time(now)), now + EXTENSION_TIME));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn polls_grow_on_a_fast_link_and_shrink_on_a_slow_one() {
        let mut pacing = Pacing::default();
        let now = Instant::now();
        for expected in [2, 4, 8, 16, 32, 32] {
            pacing.observe(pacing.messages, Duration::ZERO, now);
            assert_eq!((pacing.messages, pacing.invisible_time(now)), (expected, INVISIBLE_TIME_MIN));
        }

        pacing.observe(32, Duration::from_secs(4), now);
        assert_eq!(pacing.messages, 8);
    }

    #[test]
    fn a_message_that_timed_out_gets_more_time_even_after_fast_ones() {
        let mut pacing = Pacing::default();
        let now = Instant::now();
        pacing.observe(0, Duration::from_secs(12), now);
        pacing.observe(1, Duration::ZERO, now);
        assert_eq!(pacing.invisible_time(now), Duration::from_secs(48));
        assert_eq!(pacing.invisible_time(now + EXTENSION_TIME), INVISIBLE_TIME_MIN);
    }
}
