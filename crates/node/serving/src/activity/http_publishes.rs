//! Limits the reports of a client's HTTP publishes to the first and the last of each interval.

use rollcall_types::{BootTime, ClientId};
use std::collections::BTreeMap;

const INTERVAL_MS_MAX: u64 = 60_000;
/// An interval ends early with this many clients.
const CLIENTS_MAX: usize = 1 << 18;

#[derive(Default)]
pub(super) struct HttpPublishes {
    interval_start: BootTime,
    /// The clients that were reported in this interval, with their last publish since then.
    reported: BTreeMap<ClientId, Option<BootTime>>,
}

impl HttpPublishes {
    /// Returns true if the publish must be reported now.
    pub(super) fn record(&mut self, client_id: &ClientId, at: BootTime) -> bool {
        self.reported.entry(client_id.clone()).and_modify(|last| *last = Some(at)).or_default().is_none()
    }

    /// Returns the unreported publishes, well before the reported ones are as old as the threshold.
    pub(super) fn take_due(&mut self, now: BootTime, threshold_ms: u64) -> Vec<(ClientId, BootTime)> {
        let interval_ms = (threshold_ms / 2).min(INTERVAL_MS_MAX);
        if now.since(self.interval_start) < interval_ms && self.reported.len() < CLIENTS_MAX {
            return Vec::new();
        }
        self.interval_start = now;
        std::mem::take(&mut self.reported).into_iter().filter_map(|(client_id, at)| Some((client_id, at?))).collect()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn the_first_publish_is_reported_at_once_and_the_last_at_half_the_threshold() {
        let mut publishes = HttpPublishes::default();
        let car = ClientId::new("car").unwrap();
        assert_eq!([1, 2, 3].map(|at| publishes.record(&car, BootTime(at))), [true, false, false]);
        assert!(publishes.take_due(BootTime(4), 10).is_empty());
        assert_eq!(publishes.take_due(BootTime(5), 10), [(car.clone(), BootTime(3))]);
        assert!(publishes.record(&car, BootTime(6)));
    }
}
