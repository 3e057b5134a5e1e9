//! Coalesces a node's periodic timers. Waking the thread costs more than processing a tick.

use std::{sync::LazyLock, time::Duration};
use tokio::time::{Instant, Sleep, sleep_until};

/// The instant from which the aligned timer deadlines are counted.
static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);

/// Sleeps until the next multiple of `period`, so that periodic tasks whose periods divide each other wake together.
pub fn next_tick(period: Duration) -> Sleep {
    let now = Instant::now();
    sleep_until(origin().map_or(now + period, |origin| round_up(now + Duration::from_nanos(1), origin, period)))
}

/// Returns `None` in a simulation, because [`ORIGIN`] comes from the real clock and is not deterministic.
#[allow(clippy::unnecessary_wraps, reason = "`None` occurs only with the simulation feature")]
fn origin() -> Option<Instant> {
    #[cfg(feature = "simulation")]
    if crate::simulation::now_ms().is_some() {
        return None;
    }
    Some(*ORIGIN)
}

fn round_up(deadline: Instant, origin: Instant, step: Duration) -> Instant {
    let since = deadline.saturating_duration_since(origin).as_nanos();
    deadline + Duration::from_nanos_u128(since.next_multiple_of(step.as_nanos().max(1)) - since)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PERIOD: Duration = Duration::from_millis(20);

    #[test]
    fn deadlines_within_one_tick_are_coalesced_and_never_fire_early() {
        let origin = Instant::now();
        let rounded = |us| (round_up(origin + Duration::from_micros(us), origin, PERIOD) - origin).as_millis();
        assert_eq!([0, 1, 19_999, 20_000, 20_001, 1_000_001].map(rounded), [0, 20, 20, 20, 40, 1020]);
        assert_eq!(round_up(origin, origin + PERIOD / 2, PERIOD), origin, "before the origin");
    }
}
