//! The delays between attempts to use an external system.

use backon::{BackoffBuilder as _, ExponentialBackoff, ExponentialBuilder};
use std::time::Duration;

const FIRST_DELAY: Duration = Duration::from_millis(100);
const DELAY_MAX: Duration = Duration::from_secs(10);
/// The longest delay that the other side can ask for.
const REQUESTED_DELAY_MAX: Duration = Duration::from_secs(3_600);

pub(crate) struct Backoff {
    seed: u64,
    delays: ExponentialBackoff,
}

impl Default for Backoff {
    fn default() -> Self {
        Backoff::seeded(rand::random())
    }
}

impl Backoff {
    pub(crate) fn seeded(seed: u64) -> Self {
        // The jitter adds up to the delay itself.
        let delays = ExponentialBuilder::new().with_min_delay(FIRST_DELAY / 2).with_max_delay(DELAY_MAX / 2);
        Backoff { seed, delays: delays.without_max_times().with_jitter().with_jitter_seed(seed).build() }
    }

    pub(crate) fn reset(&mut self) {
        *self = Backoff::seeded(self.seed.wrapping_add(1));
    }

    /// Doubles the delay. It is randomized, so that the connections of all inbox groups do not retry together.
    pub(crate) fn next(&mut self, requested: Option<Duration>) -> Duration {
        let delay = self.delays.next().unwrap_or(DELAY_MAX);
        delay.max(requested.unwrap_or_default().min(REQUESTED_DELAY_MAX))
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
