//! Reads this machine's wall clock. Durations use `ClusterTime`, `BootTime` or `Instant` instead.

use rollcall_types::WallTime;
use std::time::{Duration, UNIX_EPOCH};

#[must_use]
pub fn wall_clock() -> WallTime {
    wall_clock_before(Duration::ZERO)
}

/// Returns the timestamp to show for something of this age.
#[must_use]
pub fn wall_clock_before(age: Duration) -> WallTime {
    let since_epoch = UNIX_EPOCH.elapsed().unwrap_or_default().saturating_sub(age);
    WallTime::from_unix_ms(u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX))
}
