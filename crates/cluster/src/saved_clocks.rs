//! The clocks of a node's groups as it stores them, and how much time it counts across a restart.
//!
//! Without a reboot the boot clock has kept counting, and the result is exact. After a reboot only the wall clock knows the
//! downtime. That gives an estimate, which a leader uses only if no voter has a better or a lower one (`clock`).

use crate::clock::ClockReading;
use rollcall_types::{BootTime, ClusterTime, GroupId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The longest downtime that a wall clock may claim: seven days. A longer one counts as none, since counting a part of it
/// would still expire nearly everything.
pub const DOWNTIME_MS_MAX: u64 = 7 * 24 * 60 * 60 * 1000;

/// Unchanged clocks are saved this often. It bounds the uptime that is lost if the wall clock is wrong after a reboot.
const SAVE_INTERVAL_MS: u64 = 60_000;

/// A clock that has moved by more than this against the boot clock is saved at once.
const DEVIATION_MS_MAX: u64 = 100;

/// A machine's clocks at one moment.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MachineTime {
    /// Changes whenever the boot clock starts again; `None` if the system does not report one.
    pub boot_id: Option<String>,
    /// See [`BootTime`].
    pub boot_ms: u64,
    /// The wall clock, in milliseconds since the Unix epoch.
    pub wall_ms: u64,
}

/// The time between saving the clocks and loading them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Downtime {
    /// Milliseconds by the boot clock.
    Measured(u64),
    /// Milliseconds by the wall clock.
    Estimated(u64),
    /// The wall clock went back, or ahead by more than [`DOWNTIME_MS_MAX`].
    Unknown,
}

/// The readings of all groups at one moment.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SavedClocks {
    /// When they were read.
    pub at: MachineTime,
    /// The reading of each group.
    pub readings: BTreeMap<GroupId, ClockReading>,
}

impl SavedClocks {
    /// How long ago these were saved.
    #[must_use]
    pub fn downtime(&self, now: &MachineTime) -> Downtime {
        let is_same_boot = now.boot_id.is_some() && now.boot_id == self.at.boot_id;
        match (now.boot_ms.checked_sub(self.at.boot_ms), now.wall_ms.checked_sub(self.at.wall_ms)) {
            (Some(ms), _) if is_same_boot => Downtime::Measured(ms),
            (_, Some(ms)) if ms <= DOWNTIME_MS_MAX => Downtime::Estimated(ms),
            _ => Downtime::Unknown,
        }
    }

    /// Whether `current` must replace these on disk.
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
    /// What a saved reading says after a downtime.
    #[must_use]
    pub fn after(self, downtime: Downtime) -> ClockReading {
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
