//! Derives outages from samples of the devices' totals. An outage lasts from the first lost connection until no device
//! is reconnecting.

use crate::latency::round;
use serde::Serialize;

/// Beyond this number, the shortest outage is forgotten.
const OUTAGES_MAX: usize = 100;

#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(super) struct Outage {
    /// Seconds since the first device started.
    pub(super) at_s: f64,
    pub(super) connections_lost: u64,
    /// `None` while devices are still reconnecting.
    pub(super) recovery_s: Option<f64>,
}

impl Outage {
    pub(super) fn to_text(self) -> String {
        let end = self.recovery_s.map_or("not recovered".to_owned(), |seconds| format!("recovered in {seconds:.1} s"));
        format!("{} connections lost at {:.1} s, {end}", self.connections_lost, self.at_s)
    }
}

#[derive(Default)]
pub(super) struct Outages {
    ended: Vec<Outage>,
    current: Option<Outage>,
    lost_before: u64,
}

impl Outages {
    /// Records a sample, and returns the outage that it ends.
    pub(super) fn sample(&mut self, now_s: f64, lost_total: u64, reconnecting: u32) -> Option<Outage> {
        let lost = lost_total - std::mem::replace(&mut self.lost_before, lost_total);
        if lost > 0 {
            let new = Outage { at_s: round(now_s), connections_lost: 0, recovery_s: None };
            self.current.get_or_insert(new).connections_lost += lost;
        }

        let mut outage = self.current.take_if(|_| reconnecting == 0)?;
        outage.recovery_s = Some(round((now_s - outage.at_s).max(0.0)));
        self.ended.push(outage);
        self.ended.sort_by(|a, b| b.recovery_s.unwrap_or(0.0).total_cmp(&a.recovery_s.unwrap_or(0.0)));
        self.ended.truncate(OUTAGES_MAX);
        Some(outage)
    }

    /// Returns the outages in chronological order.
    pub(super) fn list(&self) -> Vec<Outage> {
        let mut all: Vec<Outage> = self.ended.iter().copied().chain(self.current).collect();
        all.sort_by(|a, b| a.at_s.total_cmp(&b.at_s));
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_lasts_until_the_last_device_is_back() {
        let mut outages = Outages::default();
        for (now_s, lost, reconnecting) in [(1.0, 0, 0), (2.0, 10, 10), (3.0, 12, 1)] {
            assert_eq!(outages.sample(now_s, lost, reconnecting), None);
        }

        let first = Outage { at_s: 2.0, connections_lost: 12, recovery_s: Some(3.5) };
        assert_eq!(outages.sample(5.5, 12, 0), Some(first));
        assert_eq!(outages.sample(6.0, 12, 0), None);
        assert_eq!(outages.sample(7.0, 13, 1), None);
        assert_eq!(outages.list(), [first, Outage { at_s: 7.0, connections_lost: 1, recovery_s: None }]);
    }
}
