//! Cluster time: one clock for each Raft group, which its replicas keep together.
//!
//! Each replica counts with its machine's boot clock. It moves forward to the time of every entry that it applies, and to
//! the [`ClockReading`] in every Raft message. A new leader has heard from a majority, so it knows the time even if it has
//! just started in an idle group.
//!
//! If no voter knows the time, as after a reboot of all machines, the new leader begins an *era* at the lowest wall-clock
//! estimate (`saved_clocks`). Replicas adopt a later era even if it is behind, so no deadline meets a clock that is ahead of
//! the one that set it. Reading the machine's clocks belongs to the caller.

use rollcall_types::{BootTime, ClusterTime};
use serde::{Deserialize, Serialize};

/// Subtracted from a peer's reading. Clocks count whole milliseconds, and replicas would push each other ahead by rounding.
const ROUNDING_MS: u64 = 1;

/// A group's cluster time on one node.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct ClusterClock {
    era: u64,
    is_synchronized: bool,
    known: Option<Anchor>,
    estimate: Option<Anchor>,
    last_applied: ClusterTime,
    hint: Anchor,
}

/// What a replica knows of its group's time at one moment. It is sent to peers and stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ClockReading {
    /// The Raft term of the leader that last had to set the clock; 0 if none is known.
    pub era: u64,
    /// Whether `time` has counted without a gap since the era began. Otherwise it is only a lower bound.
    pub is_synchronized: bool,
    /// The time; zero while the group's log is empty.
    pub time: ClusterTime,
    /// The time according to a wall clock, if `time` has a gap.
    pub estimate: Option<ClusterTime>,
}

/// This cluster time was true at this boot time.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Anchor {
    time: ClusterTime,
    boot: BootTime,
}

impl Anchor {
    fn at(self, now: BootTime) -> ClusterTime {
        self.time.plus_ms(now.since(self.boot))
    }
}

impl ClusterClock {
    /// The clock of a group whose state machine stands at `last_applied` (zero: nothing was ever applied). The wall
    /// clock's `hint` counts only until the first entry is applied.
    #[must_use]
    pub fn new(last_applied: ClusterTime, now: BootTime, hint: ClusterTime) -> Self {
        let hint = Anchor { time: hint, boot: now };
        let mut clock = Self { era: 0, is_synchronized: false, known: None, estimate: None, last_applied, hint };
        clock.advance(last_applied, now);
        clock
    }

    /// An entry of this time was applied.
    pub fn applied(&mut self, time: ClusterTime, now: BootTime) {
        self.last_applied = self.last_applied.max(time);
        self.advance(time, now);
    }

    /// Takes in the reading of a peer, or of this replica before a restart.
    pub fn merge(&mut self, reading: ClockReading, now: BootTime) {
        if reading.era > self.era {
            (self.era, self.is_synchronized, self.known) = (reading.era, false, None);
            self.advance(self.last_applied, now);
        }
        if reading.era == self.era {
            self.is_synchronized |= reading.is_synchronized;
            self.advance(ClusterTime(reading.time.0.saturating_sub(ROUNDING_MS)), now);
        }
        // The lowest, so that a wall clock that is ahead needs a majority.
        let estimates = self.estimate.map(|own| own.at(now)).into_iter().chain(reading.estimate);
        self.estimate = estimates.min().filter(|_| !self.is_synchronized).map(|time| Anchor { time, boot: now });
    }

    /// This replica leads in `term`. Begins an era unless the clock is synchronized or the log is empty.
    pub fn lead(&mut self, term: u64, now: BootTime) {
        if self.is_synchronized || self.known.is_none() || term <= self.era {
            return;
        }
        if let Some(estimate) = self.estimate.take() {
            self.advance(estimate.at(now), now);
        }
        (self.era, self.is_synchronized) = (term, true);
    }

    /// See [`ClockReading::is_synchronized`].
    #[must_use]
    pub fn is_synchronized(&self) -> bool {
        self.is_synchronized
    }

    /// What to send to a peer, or to store.
    #[must_use]
    pub fn reading(&self, now: BootTime) -> ClockReading {
        ClockReading {
            era: self.era,
            is_synchronized: self.is_synchronized,
            time: self.known.map_or(ClusterTime(0), |known| known.at(now)),
            estimate: self.estimate.map(|estimate| estimate.at(now)),
        }
    }

    /// The time to put into a command proposed now. Never below the last applied time, and never running backwards
    /// within an era.
    #[must_use]
    pub fn at(&self, now: BootTime) -> ClusterTime {
        self.known.unwrap_or(self.hint).at(now)
    }

    /// A time that has passed changes nothing: entries and readings arrive late, so the highest is the best.
    fn advance(&mut self, time: ClusterTime, now: BootTime) {
        if time > self.known.map_or(ClusterTime(0), |known| known.at(now)) {
            self.known = Some(Anchor { time, boot: now });
        }
    }
}
