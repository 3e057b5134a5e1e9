//! Time series in the archive: their resolutions, and the encoding of their points.

use crate::archive::{MonitoringArchive, Stream};
use rollcall_raft::payload;
use std::{collections::BTreeMap, time::Duration};

/// Points that are further in the future come from a wrong clock, and are not shown.
const CLOCK_SKEW_MS_MAX: u64 = 60_000;

/// The values of each node or fleet at one time. A newer release may append values.
pub(super) type Point = BTreeMap<String, Vec<u64>>;
/// Points by their Unix time in milliseconds.
pub(super) type Points = BTreeMap<u64, Point>;

#[derive(Clone, Copy)]
pub(super) struct Resolution {
    stream: Stream,
    pub(super) interval_ms: u64,
}

/// Finest first.
pub(super) const LOAD: [Resolution; 3] = [
    Resolution { stream: Stream::LOAD_HOUR, interval_ms: 5000 },
    Resolution { stream: Stream::LOAD_DAY, interval_ms: 120_000 },
    Resolution { stream: Stream::LOAD_WEEK, interval_ms: 900_000 },
];
pub(super) const FLEETS: [Resolution; 3] = [
    Resolution { stream: Stream::FLEETS_HOUR, interval_ms: 15_000 },
    Resolution { stream: Stream::FLEETS_DAY, interval_ms: 120_000 },
    Resolution { stream: Stream::FLEETS_WEEK, interval_ms: 900_000 },
];

impl Resolution {
    /// Returns the finest resolution that covers the range.
    pub(super) fn covering(all: [Resolution; 3], range_s: u64) -> Resolution {
        all.into_iter().find(|one| u64::from(one.stream.keep_s) >= range_s).unwrap_or(all[2])
    }

    pub(super) fn floor(self, unix_ms: u64) -> u64 {
        unix_ms - unix_ms % self.interval_ms
    }

    /// Returns the nearest multiple of the interval. All nodes use these times, so that their points can be summed.
    pub(super) fn nearest(self, unix_ms: u64) -> u64 {
        self.floor(unix_ms.saturating_add(self.interval_ms / 2))
    }

    pub(super) fn until_next(self, now_ms: u64) -> Duration {
        Duration::from_millis(self.nearest(now_ms) + self.interval_ms - now_ms)
    }

    pub(super) fn write(self, archive: &MonitoringArchive, at_ms: u64, point: &Point) {
        if let Ok(body) = payload::encode(point) {
            archive.append(self.stream, self.floor(at_ms), body);
        }
    }

    /// Returns the points after `since_ms`, with the values of one node or fleet, or of all.
    pub(super) fn read(self, archive: &MonitoringArchive, only: Option<&str>, since_ms: u64, now_ms: u64) -> Points {
        let mut points = Points::new();
        for (_, entry) in archive.read(self.stream, since_ms) {
            let mut point: Point = payload::decode(&entry.body).unwrap_or_default();
            point.retain(|name, _| only.is_none_or(|wanted| wanted == name.as_str()));
            if !point.is_empty() && entry.at_ms <= now_ms + CLOCK_SKEW_MS_MAX {
                points.entry(entry.at_ms).or_default().extend(point);
            }
        }

        points
    }
}

/// Ends a series with the newest of the `recent` points, so that a coarse series is current too.
pub(super) fn end_with_newest(points: &mut Points, mut recent: Points) {
    if let Some((newest_ms, newest)) = recent.pop_last() {
        points.retain(|at_ms, _| *at_ms <= newest_ms);
        points.entry(newest_ms).or_insert(newest);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timer_that_fires_early_or_late_yields_the_same_time() {
        assert_eq!([9_999, 10_000, 12_499, 12_500].map(|ms| LOAD[0].nearest(ms)), [10_000, 10_000, 10_000, 15_000]);
    }

    #[test]
    fn a_longer_range_has_a_coarser_resolution() {
        let intervals = [60, 3600, 3601, 86_400, 604_800].map(|s| Resolution::covering(LOAD, s).interval_ms / 1000);
        assert_eq!(intervals, [5, 5, 120, 120, 900]);
    }
}
