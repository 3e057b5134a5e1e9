//! The delays between attempts to use an external system.

use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use std::time::Duration;

const FIRST_DELAY: Duration = Duration::from_millis(100);
const DELAY_MAX: Duration = Duration::from_secs(10);
/// The longest delay that the other side can ask for.
const REQUESTED_DELAY_MAX: Duration = Duration::from_secs(3_600);

pub(crate) struct Backoff {
    last: Duration,
    jitter: SmallRng,
}

impl Default for Backoff {
    fn default() -> Self {
        Backoff::seeded(rand::random())
    }
}

impl Backoff {
    pub(crate) fn seeded(seed: u64) -> Self {
        Backoff { last: Duration::ZERO, jitter: SmallRng::seed_from_u64(seed) }
    }

    pub(crate) fn reset(&mut self) {
        self.last = Duration::ZERO;
    }

    /// Doubles the delay. It is randomized, so that the connections of all inbox groups do not retry together.
    pub(crate) fn next(&mut self, requested: Option<Duration>) -> Duration {
        self.last = (2 * self.last).clamp(FIRST_DELAY, DELAY_MAX);
        self.last
            .mul_f64(self.jitter.random_range(0.5..=1.0))
            .max(requested.unwrap_or_default().min(REQUESTED_DELAY_MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_grows_to_its_limit_and_is_never_shorter_than_requested() {
        let mut backoff = Backoff::default();
        assert!(backoff.next(None) <= FIRST_DELAY);
        assert_eq!(backoff.next(Some(Duration::from_secs(30))), Duration::from_secs(30));
        let last = (0..100).map(|_| backoff.next(None)).last();
        assert!(last.is_some_and(|last| (DELAY_MAX / 2..=DELAY_MAX).contains(&last)));
        assert_eq!(backoff.next(Some(Duration::MAX)), REQUESTED_DELAY_MAX);
    }
}
