//! Computes how long a client was online, from its events and the gaps of the history.

use rollcall_inbox::CoverageGap;
use rollcall_types::DisconnectReason;
use serde::Deserialize;
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
};

/// How long after an outage, in addition to the lease, the cluster may take to report the connections that it has lost.
const DETECTION_MS: u64 = 10_000;

#[derive(Deserialize)]
pub(super) struct Event {
    epoch: u64,
    connected_at: Option<u64>,
    disconnected_at: Option<u64>,
    reason: Option<String>,
}

impl Event {
    /// Returns true if the connection's own node saw it end, so it was open until then, even across an outage.
    fn is_end_seen_by_owner(&self) -> bool {
        let by_others = [DisconnectReason::NodeLost, DisconnectReason::Takeovered, DisconnectReason::Discarded];
        self.reason.as_deref().is_some_and(|reason| by_others.iter().all(|other| other.name() != reason))
    }
}

/// The requested time, with the gaps of the history.
pub(super) struct Period {
    times: RangeInclusive<u64>,
    /// Ordered by their start.
    gaps: Vec<CoverageGap>,
    lease_ms: u64,
}

impl Period {
    pub(super) fn new(times: RangeInclusive<u64>, mut gaps: Vec<CoverageGap>, lease_ms: u32) -> Self {
        gaps.sort_unstable_by_key(|gap| gap.from_ms);
        Period { times, gaps, lease_ms: lease_ms.into() }
    }

    /// Includes outages, because clients are known to be offline then.
    pub(super) fn covered_ms(&self) -> u64 {
        self.recorded_ms(0, u64::MAX)
    }

    /// Sums the covered parts of a client's connections. `last_change` is the epoch of its latest connection, whether
    /// that is open, and since when. It is newer than the events, which are recorded a moment later.
    pub(super) fn online_ms(&self, events: impl Iterator<Item = Event>, last_change: Option<(u64, bool, u64)>) -> u64 {
        let mut by_epoch: BTreeMap<u64, (u64, Option<u64>)> = BTreeMap::new();
        let mut exact_ends = BTreeSet::new();
        for event in events {
            let (_, end) = by_epoch.entry(event.epoch).or_insert((event.connected_at.unwrap_or(0), None));
            *end = event.disconnected_at.or(*end);
            if event.is_end_seen_by_owner() {
                exact_ends.insert(event.epoch);
            }
        }

        match last_change {
            Some((epoch, true, since)) => _ = by_epoch.entry(epoch).or_insert((since, None)).1.get_or_insert(u64::MAX),
            Some((epoch, false, since)) => _ = by_epoch.entry(epoch).and_modify(|(_, end)| *end = end.or(Some(since))),
            None => {}
        }

        // A connection ends when the next one starts, at the latest.
        let mut total = 0;
        let mut limit = u64::MAX;
        for (epoch, (start, end)) in by_epoch.into_iter().rev() {
            let end = end.or_else(|| self.unrecorded().find(|gap| gap.to_ms > start).map(|gap| gap.from_ms));
            let end = end.unwrap_or(limit).min(limit);
            let end = if exact_ends.contains(&epoch) { end } else { self.real_end(start, end) };
            total += self.recorded_ms(start, end);
            limit = limit.min(start);
        }

        total
    }

    fn unrecorded(&self) -> impl Iterator<Item = &CoverageGap> {
        self.gaps.iter().filter(|gap| !gap.is_outage)
    }

    /// A disconnect that is reported just after an outage happened at its start. A connection that lasted longer shows
    /// that the outage did not affect its node.
    fn real_end(&self, start: u64, reported_end: u64) -> u64 {
        let outages = self.gaps.iter().rev().filter(|gap| gap.is_outage && start <= gap.from_ms);
        outages.fold(reported_end, |end, gap| {
            if end.saturating_sub(gap.to_ms) <= self.lease_ms + DETECTION_MS { end.min(gap.from_ms) } else { end }
        })
    }

    fn recorded_ms(&self, start: u64, end: u64) -> u64 {
        let mut start = start.max(*self.times.start());
        let end = end.min(*self.times.end());
        let mut total = 0;
        for gap in self.unrecorded() {
            total += gap.from_ms.min(end).saturating_sub(start);
            start = start.max(gap.to_ms);
        }

        total + end.saturating_sub(start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn online(events: &[(u64, u64, Option<u64>)], last_change: Option<(u64, bool, u64)>) -> u64 {
        online_in(&Period::new(100..=200, Vec::new(), 0), events, last_change)
    }

    fn online_in(period: &Period, events: &[(u64, u64, Option<u64>)], last_change: Option<(u64, bool, u64)>) -> u64 {
        let event = |&(epoch, start, disconnected_at): &_| Event {
            epoch,
            connected_at: Some(start),
            disconnected_at,
            reason: None,
        };
        period.online_ms(events.iter().map(event), last_change)
    }

    #[test]
    fn connections_count_only_within_the_requested_time() {
        assert_eq!(online(&[], None), 0);
        assert_eq!(online(&[], Some((1, true, 50))), 100, "online without an event");
        assert_eq!(online(&[(1, 50, Some(300))], Some((1, false, 300))), 100, "the disconnect came later");
        assert_eq!(online(&[(1, 50, Some(110)), (2, 150, None), (2, 150, Some(170))], Some((3, true, 190))), 40);
        assert_eq!(online(&[(1, 150, None)], Some((1, false, 160))), 10, "the disconnect is not recorded yet");
        assert_eq!(online(&[(1, 110, None), (2, 120, Some(130))], None), 20, "a disconnect is missing");
    }

    #[test]
    fn an_outage_counts_as_offline_for_the_connections_that_it_ended() {
        let gaps = [(10_000, 50_000), (55_000, 90_000)].map(|(from_ms, to_ms)| CoverageGap {
            from_ms,
            to_ms,
            is_outage: true,
        });

        let period = Period::new(0..=200_000, gaps.to_vec(), 5_000);
        assert_eq!(period.covered_ms(), 200_000);
        assert_eq!(online_in(&period, &[(1, 8_000, Some(96_000))], None), 2_000, "reported after two restarts");
        assert_eq!(online_in(&period, &[(1, 8_000, Some(9_000)), (2, 89_000, Some(93_000))], None), 5_000);
        assert_eq!(online_in(&period, &[(1, 0, None)], Some((1, true, 0))), 200_000, "its node kept serving");
    }

    #[test]
    fn a_connection_that_outlasts_an_outage_counts_until_its_disconnect() {
        let outage = CoverageGap { from_ms: 10_000, to_ms: 25_000, is_outage: true };
        let period = Period::new(0..=200_000, vec![outage], 5_000);
        let online_until_27_s = |reason: &str| {
            let event =
                Event { epoch: 1, connected_at: Some(0), disconnected_at: Some(27_000), reason: Some(reason.into()) };
            period.online_ms(std::iter::once(event), None)
        };

        assert_eq!(online_until_27_s("normal"), 27_000);
        assert_eq!(online_until_27_s("node_lost"), 10_000);
    }

    #[test]
    fn time_without_recording_is_neither_covered_nor_online() {
        let gaps = [(130, 160), (120, 150)].map(|(from_ms, to_ms)| CoverageGap { from_ms, to_ms, is_outage: false });
        let period = Period::new(100..=200, gaps.to_vec(), 5_000);
        assert_eq!(period.covered_ms(), 60);
        assert_eq!(online_in(&period, &[(1, 110, None)], Some((1, true, 110))), 50);
        assert_eq!(online_in(&period, &[(1, 110, None)], Some((7, false, 155))), 10, "the disconnect was in the gap");
    }
}
