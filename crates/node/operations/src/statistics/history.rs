//! Converts between the load of the nodes and the points of the archive.

use super::series::{LOAD, Point, Points};
use rollcall_contracts::Load;
use std::collections::BTreeMap;

/// How long the newest points wait for a node that has not sampled them yet.
const SAMPLE_LAG_MS_MAX: u64 = 2 * LOAD[0].interval_ms;
/// Rates are stored in hundredths.
const RATE_SCALE: f64 = 100.0;

/// The order of the values is stored.
pub(super) fn values(load: &Load) -> Vec<u64> {
    let rates = [
        load.received_per_second,
        load.sent_per_second,
        load.dropped_per_second,
        load.connects_per_second,
        load.refused_per_second,
        load.queries_per_second,
    ];

    let gauges = [load.online, load.sessions, load.subscriptions, load.queued_messages];
    gauges.into_iter().chain(rates.map(|rate| (rate * RATE_SCALE).round() as u64)).collect()
}

/// Returns the total load of the nodes in a point.
pub(super) fn sum(point: &Point) -> Load {
    let total =
        |index: usize| point.values().filter_map(|values| values.get(index).copied()).fold(0, u64::saturating_add);
    let rate = |index: usize| total(index) as f64 / RATE_SCALE;
    Load {
        online: total(0),
        sessions: total(1),
        subscriptions: total(2),
        queued_messages: total(3),
        received_per_second: rate(4),
        sent_per_second: rate(5),
        dropped_per_second: rate(6),
        connects_per_second: rate(7),
        refused_per_second: rate(8),
        queries_per_second: rate(9),
    }
}

pub(super) fn sums_after(points: &Points, since_ms: u64) -> Vec<(u64, Load)> {
    points.range(since_ms.saturating_add(1)..).map(|(at_ms, point)| (*at_ms, sum(point))).collect()
}

/// Removes the newest points until all nodes have sampled them. They would show as a false drop in the sum.
pub(super) fn without_incomplete(mut points: Points) -> Points {
    let newest_ms = points.keys().next_back().copied().unwrap_or_default();
    let mut latest_ms = BTreeMap::<String, u64>::new();
    for (at_ms, point) in points.range(newest_ms.saturating_sub(SAMPLE_LAG_MS_MAX)..) {
        latest_ms.extend(point.keys().map(|node| (node.clone(), *at_ms)));
    }

    let complete_ms = latest_ms.into_values().min().unwrap_or_default();
    points.retain(|at_ms, _| *at_ms <= complete_ms);
    points
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes the clients of each node at each time, and returns the totals that a chart shows.
    fn totals(samples: &[&[u64]]) -> Vec<u64> {
        let mut points = Points::new();
        for (at_ms, nodes) in (5000_u64..).step_by(5000).zip(samples) {
            points.insert(at_ms, nodes.iter().enumerate().map(|(n, online)| (n.to_string(), vec![*online])).collect());
        }
        without_incomplete(points).values().map(|point| sum(point).online).collect()
    }

    #[test]
    fn the_newest_point_waits_for_all_nodes() {
        assert_eq!(totals(&[&[1], &[1, 2], &[1]]), [1, 3]);
    }

    #[test]
    fn a_crashed_node_keeps_its_share_of_the_past_and_does_not_hold_back_the_history() {
        assert_eq!(totals(&[&[100, 909], &[100], &[300], &[500]]), [1009, 100, 300, 500]);
    }

    #[test]
    fn the_order_of_values_is_stable_and_a_newer_release_may_add_some() {
        let load = sum(&Point::from([("n1".to_owned(), (1..=11).collect())]));
        assert_eq!(values(&load), (1..=10).collect::<Vec<u64>>());
        assert_eq!((load.online, load.queued_messages, load.queries_per_second), (1, 4, 0.1));
    }
}
