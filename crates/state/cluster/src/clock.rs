//! Cluster time: one clock per Raft group, which the group's replicas maintain together.
//!
//! Each replica counts with its machine's boot clock. It advances to the time of every entry that it applies, and to
//! the [`ClockReading`] in every Raft message. A new leader has received messages from a majority, so it knows the time
//! even if it has just started in an idle group.
//!
//! If no voter knows the time, for example after all machines rebooted, the new leader begins an *era* at the lowest
//! wall-clock estimate (`saved_clocks`). Replicas adopt a later era even if its time is behind theirs, so a deadline is
//! never checked against a clock that is ahead of the clock that set it. The caller reads the machine's clocks.

use rollcall_types::{BootTime, ClusterTime};
use serde::{Deserialize, Serialize};

/// The amount subtracted from a time that a peer reports. Clocks count whole milliseconds, so rounding would otherwise
/// let replicas keep advancing each other's clocks.
const ROUNDING_MS: u64 = 1;

/// A group's cluster time on one node.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct ClusterClock {
    era: u64,
    is_synchronized: bool,
    anchor: Option<Anchor>,
    estimate: Option<Anchor>,
    last_applied: ClusterTime,
    wall_clock_hint: Anchor,
}

/// A replica's view of its group's time at one instant. Replicas send it to peers and store it on disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ClockReading {
    /// The Raft term of the last leader that had to set the group's clock because no voter knew the time, or 0 if none
    /// is known.
    pub era: u64,
    /// True if `time` has advanced without interruption since a leader last set the group's clock. Otherwise `time` is
    /// only a lower bound.
    pub is_synchronized: bool,
    /// The time; zero while the group's log is empty.
    pub time: ClusterTime,
    /// An estimate of the group's time from a wall clock, for when `time` is only a lower bound.
    pub estimate: Option<ClusterTime>,
}

/// A cluster time together with the local boot time at which it was valid.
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
    /// Creates the clock of a group whose last applied entry has the time `last_applied` (zero if there is none). The
    /// wall-clock `wall_clock_hint` is used only until the first entry is applied.
    #[must_use]
    pub fn new(last_applied: ClusterTime, now: BootTime, wall_clock_hint: ClusterTime) -> Self {
        let wall_clock_hint = Anchor { time: wall_clock_hint, boot: now };
        let mut clock =
            Self { era: 0, is_synchronized: false, anchor: None, estimate: None, last_applied, wall_clock_hint };
        clock.advance(last_applied, now);
        clock
    }

    /// Advances the clock to the time of an applied entry.
    pub fn record_applied(&mut self, time: ClusterTime, now: BootTime) {
        self.last_applied = self.last_applied.max(time);
        self.advance(time, now);
    }

    /// Updates the clock from a time that a peer reported, or that this replica saved before a restart.
    pub fn merge(&mut self, reading: ClockReading, now: BootTime) {
        if reading.era > self.era {
            self.era = reading.era;
            self.is_synchronized = false;
            self.anchor = None;
            self.advance(self.last_applied, now);
        }

        if reading.era == self.era {
            self.is_synchronized |= reading.is_synchronized;
            self.advance(ClusterTime(reading.time.0.saturating_sub(ROUNDING_MS)), now);
        }

        // Keep the lowest wall-clock estimate, so that a fast wall clock takes effect only if the clocks of a majority
        // are ahead.
        let estimates = self.estimate.map(|own| own.at(now)).into_iter().chain(reading.estimate);
        self.estimate = estimates.min().filter(|_| !self.is_synchronized).map(|time| Anchor { time, boot: now });
    }

    /// Records that this replica leads in `term`. If the replica does not know the group's time and the log is not
    /// empty, it sets the clock from the wall-clock estimate, and the other replicas adopt that time.
    pub fn became_leader(&mut self, term: u64, now: BootTime) {
        if self.is_synchronized || self.anchor.is_none() || term <= self.era {
            return;
        }

        if let Some(estimate) = self.estimate.take() {
            self.advance(estimate.at(now), now);
        }

        self.era = term;
        self.is_synchronized = true;
    }

    #[must_use]
    pub fn is_synchronized(&self) -> bool {
        self.is_synchronized
    }

    /// Returns this replica's view of the group's time, to send to a peer or to store on disk.
    #[must_use]
    pub fn reading(&self, now: BootTime) -> ClockReading {
        ClockReading {
            era: self.era,
            is_synchronized: self.is_synchronized,
            time: self.anchor.map_or(ClusterTime(0), |known| known.at(now)),
            estimate: self.estimate.map(|estimate| estimate.at(now)),
        }
    }

    /// Returns the timestamp for a command proposed now. It is never below the last applied time, and it decreases only
    /// when a new leader has had to set the clock.
    #[must_use]
    pub fn at(&self, now: BootTime) -> ClusterTime {
        self.anchor.unwrap_or(self.wall_clock_hint).at(now)
    }

    /// Moves the clock forward to `time`. An earlier time is ignored: entries and readings arrive late, so the highest
    /// time is the most accurate.
    fn advance(&mut self, time: ClusterTime, now: BootTime) {
        if time > self.anchor.map_or(ClusterTime(0), |known| known.at(now)) {
            self.anchor = Some(Anchor { time, boot: now });
        }
    }
}
