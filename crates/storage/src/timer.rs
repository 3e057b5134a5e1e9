//! Coalesces a node's periodic timers. Each Raft group has its own tick, and waking the thread costs more than
//! processing a tick.

use std::{sync::LazyLock, time::Duration};
use tokio::time::{Instant, Sleep, sleep_until};

/// Timers fire at multiples of this period, which equals openraft's tick at the default heartbeat interval.
const TIMER_GRANULARITY: Duration = Duration::from_millis(20);

/// The instant from which the aligned timer deadlines are counted. It differs between processes, so that two nodes do
/// not start elections simultaneously.
static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);

/// Sleeps for `duration`, rounded up by at most 20 ms so that timers fire together.
pub fn sleep_coarsely(duration: Duration) -> Sleep {
    let deadline = Instant::now() + duration;
    // Do not align timers in a simulation: `ORIGIN` comes from the real clock and is not deterministic.
    #[cfg(feature = "simulation")]
    if crate::simulation::now_ms().is_some() {
        return sleep_until(deadline);
    }
    sleep_until(round_up(deadline, *ORIGIN))
}

fn round_up(deadline: Instant, origin: Instant) -> Instant {
    let since = deadline.saturating_duration_since(origin).as_nanos();
    deadline + Duration::from_nanos_u128(since.next_multiple_of(TIMER_GRANULARITY.as_nanos()) - since)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deadlines_within_one_step_become_one_and_none_comes_early() {
        let origin = Instant::now();
        let rounded = |us| (round_up(origin + Duration::from_micros(us), origin) - origin).as_millis();
        assert_eq!([0, 1, 19_999, 20_000, 20_001, 1_000_001].map(rounded), [0, 20, 20, 20, 40, 1020]);
        assert_eq!(round_up(origin, origin + TIMER_GRANULARITY / 2), origin, "before the origin");
    }
}
