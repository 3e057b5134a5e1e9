//! Tracks the times in which the connection history was not recorded, or the cluster was down. These types are stored
//! since format 8. All times are Unix milliseconds.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

/// The longest normal time between two heartbeats, and so the precision of the start of an outage.
pub const COVERAGE_HEARTBEAT_MS: u64 = 5_000;
/// Beyond this number, the two oldest gaps are merged into one that counts as unrecorded.
const GAPS_MAX: usize = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CoverageChange {
    /// Reports that the cluster works. It repeats while connections are recorded, and is sent once when that stops.
    Heartbeat { at_ms: u64, is_recording: bool },
    /// Reports that events from this time were lost.
    Missed { from_ms: u64, to_ms: u64 },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CoverageGap {
    pub from_ms: u64,
    pub to_ms: u64,
    /// True if heartbeats are missing, and false if events are.
    pub is_outage: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Coverage {
    /// The time of the last heartbeat, or 0.
    pub heartbeat_ms: u64,
    pub is_recording: bool,
    /// In the order in which they were reported. They may overlap.
    pub gaps: VecDeque<CoverageGap>,
}

impl Coverage {
    pub fn apply(&mut self, change: CoverageChange) {
        match change {
            CoverageChange::Missed { from_ms, to_ms } => self.add(CoverageGap { from_ms, to_ms, is_outage: false }),
            CoverageChange::Heartbeat { at_ms: to_ms, is_recording } => {
                let due_ms = self.heartbeat_ms.saturating_add(COVERAGE_HEARTBEAT_MS);
                if self.is_recording && to_ms.saturating_sub(due_ms) > COVERAGE_HEARTBEAT_MS {
                    self.add(CoverageGap { from_ms: due_ms, to_ms, is_outage: true });
                } else if !self.is_recording && self.heartbeat_ms > 0 {
                    self.add(CoverageGap { from_ms: self.heartbeat_ms, to_ms, is_outage: false });
                }

                self.heartbeat_ms = to_ms;
                self.is_recording = is_recording;
            }
        }
    }

    fn add(&mut self, gap: CoverageGap) {
        self.gaps.extend((gap.from_ms < gap.to_ms).then_some(gap));
        if self.gaps.len() > GAPS_MAX
            && let Some(oldest) = self.gaps.pop_front()
            && let Some(next) = self.gaps.front_mut()
        {
            let from_ms = oldest.from_ms.min(next.from_ms);
            let to_ms = oldest.to_ms.max(next.to_ms);
            *next = CoverageGap { from_ms, to_ms, is_outage: false };
        }
    }
}
