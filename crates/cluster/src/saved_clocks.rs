//! Saves the clocks of a node's groups and accounts for the time that passes during a restart.
//!
//! Without a reboot, the boot clock keeps counting and the downtime is exact. After a reboot, only the wall clock can
//! estimate it. A leader uses that estimate only if no voter has an exact time or a lower estimate (`clock`).

use crate::clock::ClockReading;
use rollcall_types::{BootTime, ClusterTime, GroupId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The longest downtime accepted from the wall clock: seven days. A longer one is treated as zero, because capping it
/// would still expire nearly everything.
pub const DOWNTIME_MS_MAX: u64 = 7 * 24 * 60 * 60 * 1000;

/// How often unchanged clocks are saved. It limits the uptime that is lost if the wall clock is wrong after a reboot.
const SAVE_INTERVAL_MS: u64 = 60_000;

/// A clock that deviates from the boot clock by more than this is saved immediately.
const DEVIATION_MS_MAX: u64 = 100;

/// A machine's clocks at one moment.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MachineTime {
    /// Changes on every reboot. It is `None` if the operating system does not report a boot id.
    pub boot_id: Option<String>,
    pub boot_ms: u64,
    /// The wall clock, in milliseconds since the Unix epoch.
    pub wall_ms: u64,
}

/// The time between saving the clocks and loading them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Downtime {
    /// Milliseconds measured with the boot clock.
    Measured(u64),
    /// Milliseconds estimated with the wall clock.
    Estimated(u64),
    /// The wall clock moved backward, or forward by more than [`DOWNTIME_MS_MAX`].
    Unknown,
}

/// The clock readings of all groups at one instant.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SavedClocks {
    pub at: MachineTime,
    pub readings: BTreeMap<GroupId, ClockReading>,
}

impl SavedClocks {
    #[must_use]
    pub fn downtime(&self, now: &MachineTime) -> Downtime {
        let is_same_boot = now.boot_id.is_some() && now.boot_id == self.at.boot_id;
        match (now.boot_ms.checked_sub(self.at.boot_ms), now.wall_ms.checked_sub(self.at.wall_ms)) {
            (Some(ms), _) if is_same_boot => Downtime::Measured(ms),
            (_, Some(ms)) if ms <= DOWNTIME_MS_MAX => Downtime::Estimated(ms),
            _ => Downtime::Unknown,
        }
    }

    /// Returns true if `current` must replace these clocks on disk.
    #[must_use]
    pub fn is_outdated_by(&self, current: &SavedClocks) -> bool {
        let elapsed = BootTime(current.at.boot_ms).since(BootTime(self.at.boot_ms));
        let deviates = |saved: u64, current: u64| saved.saturating_add(elapsed).abs_diff(current) > DEVIATION_MS_MAX;
        let has_changed = |(group, current): (&GroupId, &ClockReading)| {
            self.readings.get(group).is_none_or(|saved| {
                (saved.era, saved.is_synchronized) != (current.era, current.is_synchronized)
                    || deviates(saved.time.0, current.time.0)
            })
        };
        elapsed >= SAVE_INTERVAL_MS
            || deviates(self.at.wall_ms, current.at.wall_ms)
            || current.readings.iter().any(has_changed)
    }
}

impl ClockReading {
    #[must_use]
    pub fn after_downtime(self, downtime: Downtime) -> ClockReading {
        let later = |time: Option<ClusterTime>, ms| time.map(|time| time.plus_ms(ms));
        match downtime {
            Downtime::Measured(ms) => {
                ClockReading { time: self.time.plus_ms(ms), estimate: later(self.estimate, ms), ..self }
            }
            Downtime::Estimated(ms) => {
                let best = if self.is_synchronized { Some(self.time) } else { self.estimate };
                ClockReading { is_synchronized: false, estimate: later(best, ms), ..self }
            }
            Downtime::Unknown => ClockReading { is_synchronized: false, estimate: None, ..self },
        }
    }
}
