//! Converts cluster time, the replicated clock that state machines use, to the wall-clock time that users are shown.
//! Cluster time is unaffected by jumps of the wall clock.

use crate::{ClusterTime, WallTime};
use serde::{Deserialize, Serialize};

/// The maximum number of stored offsets between the replicated clock and the wall clock. Times before the oldest stored
/// offset are converted with that offset.
const OFFSETS_MAX: usize = 64;

/// The history of offsets from cluster time to wall-clock time, each with the cluster time at which it took effect. It
/// is replicated, so all nodes convert times identically.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct RealTime {
    notes: Vec<(ClusterTime, i64)>,
}

impl RealTime {
    /// Returns true if no offset has been recorded. Wall-clock time then equals cluster time.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.notes.is_empty()
    }

    /// Returns how far wall-clock time is currently ahead of cluster time.
    #[must_use]
    pub fn offset_ms(&self) -> i64 {
        self.notes.last().map_or(0, |(_, ahead_ms)| *ahead_ms)
    }

    /// Records that wall-clock time is `ahead_ms` ahead of cluster time, starting at `from`.
    pub fn record_offset(&mut self, from: ClusterTime, ahead_ms: i64) {
        if !self.is_empty() && ahead_ms == self.offset_ms() {
            return;
        }

        self.notes.retain(|(noted, _)| *noted < from);
        self.notes.push((from, ahead_ms));

        if self.notes.len() > OFFSETS_MAX {
            self.notes.remove(0);
            self.notes[0].0 = ClusterTime(0);
        }
    }

    /// Returns the cluster time at which the wall clock shows `time`, if it keeps its current offset.
    #[must_use]
    pub fn to_cluster_time(&self, time: WallTime) -> ClusterTime {
        ClusterTime(time.unix_ms()).shifted(self.offset_ms().saturating_neg())
    }

    /// Returns what the wall clock showed at this cluster time.
    #[must_use]
    pub fn to_wall_clock(&self, time: ClusterTime) -> WallTime {
        WallTime::from_unix_ms(self.for_display(time).0)
    }

    /// Like [`Self::to_wall_clock`], for the copy of a stored record that goes into a response or an event.
    #[must_use]
    pub fn for_display(&self, time: ClusterTime) -> ClusterTime {
        let later = self.notes.partition_point(|(from, _)| *from <= time);
        let ahead_ms = later.checked_sub(1).map_or(0, |last| self.notes[last].1);
        ClusterTime(time.0.saturating_add_signed(ahead_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_time_is_converted_by_what_was_noted_last_before_it() {
        let mut real = RealTime::default();
        assert_eq!((real.for_display(ClusterTime(7)), real.offset_ms()), (ClusterTime(7), 0));

        real.record_offset(ClusterTime(100), 3_600_000);
        real.record_offset(ClusterTime(200), -50);
        real.record_offset(ClusterTime(250), -50);

        let real_times = [99, 100, 199, 200, 300].map(|time| real.for_display(ClusterTime(time)).0);
        assert_eq!(real_times, [99, 3_600_100, 3_600_199, 150, 250]);
        assert_eq!((real.offset_ms(), real.notes.len()), (-50, 2));
    }

    #[test]
    fn of_many_notes_the_last_ones_are_kept_and_the_oldest_of_them_covers_what_came_before() {
        let mut real = RealTime::default();
        for number in 1..=1000 {
            real.record_offset(ClusterTime(number * 10), i64::try_from(number).unwrap_or(0) * 1000);
        }
        assert_eq!(real.notes.len(), OFFSETS_MAX);
        assert_eq!(real.for_display(ClusterTime(10_005)), ClusterTime(1_010_005));
        assert_eq!(real.for_display(ClusterTime(5)), ClusterTime(5 + 937_000));
    }
}
