//! One node's load during the last hour.

use rollcall_contracts::Load;
use std::collections::VecDeque;

pub(super) const INTERVAL_MS: u64 = 5000;
const POINTS_MAX: usize = 720;

/// Returns the nearest multiple of the interval. All nodes use these times, so that their points can be summed.
pub(super) fn point_time(unix_ms: u64) -> u64 {
    unix_ms.saturating_add(INTERVAL_MS / 2) / INTERVAL_MS * INTERVAL_MS
}

/// Points with their Unix time in milliseconds, oldest first.
#[derive(Default)]
pub(super) struct History(VecDeque<(u64, Load)>);

impl History {
    pub(super) fn push(&mut self, at_ms: u64, load: Load) {
        // The clock may have been set back, or forward past older points.
        let oldest_ms = at_ms.saturating_sub((POINTS_MAX as u64 - 1) * INTERVAL_MS);
        self.0.retain(|(at, _)| (oldest_ms..at_ms).contains(at));
        self.0.push_back((at_ms, load));
    }

    pub(super) fn latest(&self) -> Option<(u64, Load)> {
        self.0.back().copied()
    }

    pub(super) fn after(&self, since_ms: u64) -> Vec<(u64, Load)> {
        self.0.iter().filter(|(at, _)| *at > since_ms).copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn times(history: &History, since_ms: u64) -> Vec<u64> {
        history.after(since_ms).into_iter().map(|(at, _)| at).collect()
    }

    #[test]
    fn a_timer_that_fires_early_or_late_yields_the_same_time() {
        assert_eq!([9_999, 10_000, 12_499, 12_500].map(point_time), [10_000, 10_000, 10_000, 15_000]);
    }

    #[test]
    fn the_history_keeps_one_hour() {
        let mut history = History::default();
        (1..=1000).for_each(|number| history.push(number * INTERVAL_MS, Load::default()));
        assert_eq!(times(&history, 0).len(), POINTS_MAX);
        assert_eq!(times(&history, 998 * INTERVAL_MS), [999 * INTERVAL_MS, 1000 * INTERVAL_MS]);
    }

    #[test]
    fn times_stay_ordered_when_the_clock_is_set_back() {
        let mut history = History::default();
        for at_ms in [5000, 10_000, 15_000, 10_000] {
            history.push(at_ms, Load::default());
        }
        assert_eq!(times(&history, 0), [5000, 10_000]);
    }
}
