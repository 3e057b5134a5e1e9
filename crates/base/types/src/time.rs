//! Timestamp types. State machines never read a clock; they receive these values as arguments.

use serde::{Deserialize, Serialize};

/// Cluster time in milliseconds since the Unix epoch. It is included in replicated commands and never decreases. It
/// advances with the leader's monotonic clock, so a wall-clock jump does not cause anything to expire.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct ClusterTime(pub u64);

impl ClusterTime {
    #[must_use]
    pub fn plus_ms(self, ms: u64) -> ClusterTime {
        ClusterTime(self.0.saturating_add(ms))
    }

    /// Converts the time to another clock, which is `ahead_ms` ahead.
    #[must_use]
    pub fn shifted(self, ahead_ms: i64) -> ClusterTime {
        ClusterTime(self.0.saturating_add_signed(ahead_ms))
    }

    /// Returns the milliseconds since `earlier`, or 0 if `earlier` is later.
    #[must_use]
    pub fn since(self, earlier: ClusterTime) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}

/// Milliseconds on this machine's boot clock (`CLOCK_BOOTTIME`), which keeps running while the machine is suspended.
/// Values from different machines cannot be compared.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct BootTime(pub u64);

impl BootTime {
    #[must_use]
    pub fn plus_ms(self, ms: u64) -> BootTime {
        BootTime(self.0.saturating_add(ms))
    }

    /// Returns the milliseconds since `earlier`, or 0 if `earlier` is later.
    #[must_use]
    pub fn since(self, earlier: BootTime) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}

/// A reading of some machine's wall clock, or an absolute time from outside. It is for display, search and comparison
/// with the dates in credentials. Wall clocks disagree and jump, so it has no arithmetic.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct WallTime(u64);

impl WallTime {
    #[must_use]
    pub const fn from_unix_ms(ms: u64) -> WallTime {
        WallTime(ms)
    }

    /// Returns the number to store or show.
    #[must_use]
    pub const fn unix_ms(self) -> u64 {
        self.0
    }
}
