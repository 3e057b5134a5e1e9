//! Periodic timers of a node fire together. Every group ticks by itself, and waking the thread costs more than a tick.

use std::{sync::LazyLock, time::Duration};
use tokio::time::{Instant, Sleep, sleep_until};

/// Timers fire at multiples of this. It is openraft's tick at the usual heartbeat.
const GRID: Duration = Duration::from_millis(20);

/// Each process has its own, so that the elections of two nodes do not begin in step.
static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);

/// Sleeps for `duration`, and up to 20 ms longer.
pub fn sleep_coarsely(duration: Duration) -> Sleep {
    let deadline = Instant::now() + duration;
    // The origin is real time, which no seed decides.
    #[cfg(feature = "simulation")]
    if crate::simulation::now_ms().is_some() {
        return sleep_until(deadline);
    }
    sleep_until(round_up(deadline, *ORIGIN))
}

fn round_up(deadline: Instant, origin: Instant) -> Instant {
    let since = deadline.saturating_duration_since(origin).as_nanos();
    deadline + Duration::from_nanos_u128(since.next_multiple_of(GRID.as_nanos()) - since)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deadlines_within_one_step_become_one_and_none_comes_early() {
        let origin = Instant::now();
        let rounded = |us| (round_up(origin + Duration::from_micros(us), origin) - origin).as_millis();
        assert_eq!([0, 1, 19_999, 20_000, 20_001, 1_000_001].map(rounded), [0, 20, 20, 20, 40, 1020]);
        assert_eq!(round_up(origin, origin + GRID / 2), origin, "before the origin");
    }
}
