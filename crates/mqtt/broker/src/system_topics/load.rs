//! The moving averages under `$SYS/broker/load/`: how much a counter grows per minute.

use rollcall_types::BootTime;
use std::time::Duration;

/// The last topic level of each average, and its time constant in seconds.
const WINDOWS: [(&str, f64); 3] = [("1min", 60.0), ("5min", 300.0), ("15min", 900.0)];

/// Exponentially weighted averages of the rates of `N` counters that started at 0.
pub(super) struct LoadAverages<const N: usize> {
    sampled_at: BootTime,
    totals: [u64; N],
    per_minute: [[f64; WINDOWS.len()]; N],
}

impl<const N: usize> LoadAverages<N> {
    pub(super) fn new(now: BootTime) -> Self {
        LoadAverages { sampled_at: now, totals: [0; N], per_minute: [[0.0; WINDOWS.len()]; N] }
    }

    /// Adds a sample. Samples need not be evenly spaced.
    pub(super) fn update(&mut self, totals: [u64; N], now: BootTime) {
        let seconds = Duration::from_millis(now.since(self.sampled_at)).as_secs_f64();
        if seconds <= 0.0 {
            return;
        }

        for ((averages, total), earlier) in self.per_minute.iter_mut().zip(totals).zip(self.totals) {
            #[allow(clippy::cast_precision_loss, reason = "far below 2^52")]
            let rate = total.saturating_sub(earlier) as f64 * 60.0 / seconds;
            for (average, (_, window_s)) in averages.iter_mut().zip(WINDOWS) {
                *average = rate + (*average - rate) * (-seconds / window_s).exp();
            }
        }

        self.sampled_at = now;
        self.totals = totals;
    }

    /// Returns the topic and the payload of each average, given the names of the counters.
    pub(super) fn values(&self, names: [&str; N]) -> Vec<(String, String)> {
        let mut values = Vec::new();
        for (name, averages) in names.into_iter().zip(self.per_minute) {
            for ((window, _), average) in WINDOWS.into_iter().zip(averages) {
                values.push((format!("load/{name}/{window}"), format!("{average:.2}")));
            }
        }
        values
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_averages_approach_the_rate_per_minute_however_often_they_are_sampled() {
        for step_s in [1, 10, 60] {
            let mut load = LoadAverages::new(BootTime(0));
            for sample in 1..=60 / step_s {
                load.update([10 * sample * step_s], BootTime(1000 * sample * step_s));
            }
            let expected = [("load/x/1min", "379.27"), ("load/x/5min", "108.76"), ("load/x/15min", "38.70")];
            assert_eq!(load.values(["x"]), expected.map(|(name, value)| (name.to_owned(), value.to_owned())));
        }
    }
}
