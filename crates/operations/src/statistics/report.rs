//! What nodes exchange about their load, and the sum of their reports.

use super::{history::INTERVAL_MS, reading::rounded};
use rollcall_contracts::{ClusterStatistics, Load};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// How long the newest points wait for a node that has not sampled them yet.
const SAMPLE_LAG_MS_MAX: u64 = 2 * INTERVAL_MS;

#[derive(Serialize, Deserialize, Default)]
#[serde(default)]
pub(super) struct ReportRequest {
    /// Requests the points after this time; `None` requests no history.
    pub(super) since_ms: Option<u64>,
}

#[derive(Serialize, Deserialize, Default)]
#[serde(default)]
pub(super) struct Report {
    pub(super) current: Load,
    /// The time of the node's newest point, if its history was requested.
    pub(super) latest_ms: Option<u64>,
    pub(super) points: Vec<(u64, Load)>,
}

/// Sums the reports of the named nodes. `None` stands for a node that did not respond.
pub(super) fn combine(mut reports: Vec<(String, Option<Report>)>) -> ClusterStatistics {
    reports.sort_by(|(one, _), (other, _)| one.cmp(other));
    let complete_ms = complete_until(reports.iter().filter_map(|(_, report)| report.as_ref()?.latest_ms));
    let mut all = ClusterStatistics { interval_ms: INTERVAL_MS, ..ClusterStatistics::default() };
    let mut history = BTreeMap::<u64, Load>::new();
    for (name, report) in reports {
        let Some(Report { current, points, .. }) = report else {
            all.unanswered.push(name);
            continue;
        };
        add(&mut all.totals, &current);
        all.nodes.push((name, current));
        for (at_ms, load) in points.iter().filter(|(at_ms, _)| *at_ms <= complete_ms) {
            add(history.entry(*at_ms).or_default(), load);
        }
    }
    all.history = history.into_iter().collect();
    all
}

/// Returns the newest time that all nodes have sampled. A later point would show as a false drop in the sum.
fn complete_until(latest_ms: impl Iterator<Item = u64> + Clone) -> u64 {
    let newest_ms = latest_ms.clone().max().unwrap_or_default();
    latest_ms.filter(|at_ms| newest_ms - at_ms <= SAMPLE_LAG_MS_MAX).min().unwrap_or_default()
}

fn add(sum: &mut Load, load: &Load) {
    *sum = Load {
        online: sum.online.saturating_add(load.online),
        sessions: sum.sessions.saturating_add(load.sessions),
        subscriptions: sum.subscriptions.saturating_add(load.subscriptions),
        queued_messages: sum.queued_messages.saturating_add(load.queued_messages),
        received_per_second: rounded(sum.received_per_second + load.received_per_second),
        sent_per_second: rounded(sum.sent_per_second + load.sent_per_second),
        dropped_per_second: rounded(sum.dropped_per_second + load.dropped_per_second),
        connects_per_second: rounded(sum.connects_per_second + load.connects_per_second),
        refused_per_second: rounded(sum.refused_per_second + load.refused_per_second),
        queries_per_second: rounded(sum.queries_per_second + load.queries_per_second),
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(online: u64, sent_per_second: f64) -> Load {
        Load { online, sent_per_second, ..Load::default() }
    }

    fn report(name: &str, current: Load, times: &[u64]) -> (String, Option<Report>) {
        let points = times.iter().map(|at_ms| (*at_ms, current)).collect();
        (name.to_owned(), Some(Report { current, latest_ms: times.last().copied(), points }))
    }

    #[test]
    fn points_are_summed_by_time_up_to_the_last_complete_one() {
        let (one, two) = (load(1, 0.1), load(2, 0.2));
        let reports = vec![
            report("n2", two, &[10_000]),
            ("n3".to_owned(), None),
            report("n1", one, &[5000, 10_000, 15_000]),
            report("n4", load(4, 0.0), &[]),
        ];
        let expected = ClusterStatistics {
            interval_ms: INTERVAL_MS,
            totals: load(7, 0.3),
            nodes: vec![("n1".to_owned(), one), ("n2".to_owned(), two), ("n4".to_owned(), load(4, 0.0))],
            history: vec![(5000, one), (10_000, load(3, 0.3))],
            unanswered: vec!["n3".to_owned()],
        };
        assert_eq!(combine(reports), expected);
    }

    #[test]
    fn a_node_whose_clock_is_far_behind_does_not_hold_back_the_history() {
        let reports = vec![report("n1", load(1, 0.0), &[60_000]), report("n2", load(2, 0.0), &[5000])];
        assert_eq!(combine(reports).history, [(5000, load(2, 0.0)), (60_000, load(1, 0.0))]);
    }

    #[test]
    fn a_report_of_another_release_may_have_other_fields() {
        let text = r#"{"current":{"online":3,"new":1},"points":[[5000,{"online":2}]],"new":true}"#;
        let report: Report = serde_json::from_str(text).unwrap();
        assert_eq!((report.current, report.points), (load(3, 0.0), vec![(5000, load(2, 0.0))]));
    }
}
