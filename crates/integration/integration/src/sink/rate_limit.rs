//! Slows first attempts down after a rate limit, whose response does not show whether it is for one key or for all.
//!
//! No number of limited keys proves a shared limit, because many devices can reach their own limits together. So single
//! records of other keys probe the target, less often with each one that is limited too.
//!
//! One delivery does not disprove it either, because a token bucket refills during each pause. Several deliveries right
//! after a rejection do. Without those, the limit is presumed shared, and the pauses stay long.

use std::time::Duration;

const FIRST_DELAY: Duration = Duration::from_millis(10);
/// The delay doubles up to this fraction of the requested one, within the two bounds below.
const REQUESTED_DELAY_DIVISOR: u32 = 8;
const LONGEST_DELAY_MIN: Duration = Duration::from_secs(1);
const LONGEST_DELAY_MAX: Duration = Duration::from_secs(10);
/// After this many limited batches without disproof, the limit is presumed shared.
const SHARED_AFTER_LIMITS: usize = 32;
/// One in this many pauses is then short, which allows a disproof.
const SHORT_PAUSE_PERIOD: usize = 4;
/// The deliveries in a row that disprove a shared limit, after a short pause and after any other.
const DISPROOF_AFTER_SHORT_PAUSE: usize = 3;
const DISPROOF_AFTER_LONG_PAUSE: usize = 256;
/// Under a shared limit, a batch grows by one record for this many deliveries, because all of it may be rejected.
const DELIVERIES_PER_EXTRA_RECORD: usize = 16;

pub(super) struct RateLimit {
    records: usize,
    delay: Duration,
    /// The limited batches since a shared limit was last disproved.
    limits: usize,
    /// The deliveries since the last limited batch.
    streak: usize,
    was_pause_short: bool,
}

impl RateLimit {
    pub(super) fn new() -> Self {
        RateLimit { records: usize::MAX, delay: Duration::ZERO, limits: 0, streak: 0, was_pause_short: false }
    }

    fn is_shared(&self) -> bool {
        self.limits >= SHARED_AFTER_LIMITS
    }

    /// The number of records that the next batch may have.
    pub(super) fn records(&self, is_retry: bool) -> usize {
        if self.is_shared() {
            1 + self.streak / DELIVERIES_PER_EXTRA_RECORD
        } else if is_retry {
            usize::MAX
        } else {
            self.records
        }
    }

    pub(super) fn after_delivery(&mut self, delivered: usize) {
        self.records = self.records.saturating_mul(2);
        self.streak = self.streak.saturating_add(delivered);
        let disproof = if self.was_pause_short { DISPROOF_AFTER_SHORT_PAUSE } else { DISPROOF_AFTER_LONG_PAUSE };
        if self.streak >= disproof {
            self.limits = 0;
        }
        self.delay = if self.is_shared() { self.delay.min(LONGEST_DELAY_MIN / 2) } else { Duration::ZERO };
    }

    /// Takes the number of records that the limited batch has delivered. Returns how long all keys wait.
    pub(super) fn after_limit(&mut self, delivered: usize, requested: Duration) -> Duration {
        let longest = (requested / REQUESTED_DELAY_DIVISOR).clamp(LONGEST_DELAY_MIN, LONGEST_DELAY_MAX);
        self.records = delivered.max(1);
        self.limits += 1;
        self.streak = 0;

        let pause = if self.is_shared() && self.limits.is_multiple_of(SHORT_PAUSE_PERIOD) {
            FIRST_DELAY
        } else {
            self.delay = (2 * self.delay).clamp(FIRST_DELAY, longest);
            self.delay
        };
        self.was_pause_short = pause == FIRST_DELAY;
        pause
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_stay_long_until_several_deliveries_follow_a_short_one() {
        let mut limit = RateLimit::new();
        let mut pause_after = |delivered: usize| {
            limit.after_delivery(delivered);
            limit.after_limit(0, Duration::from_secs(60)).as_millis()
        };

        for _ in 0..2 * SHARED_AFTER_LIMITS {
            pause_after(1);
        }
        assert_eq!([1, 20, 20, 20, 3, 1].map(pause_after), [1_000, 1_000, 1_000, 10, 10, 10]);
    }
}
