//! Removes the names of fleets, sinks and other resources from metrics, for a scraper without credentials.
//!
//! Series that differ only in such names are merged, so an alert on them still fires.

use std::{collections::HashMap, fmt::Write as _};

/// Replaces each name. It has a value, so that selectors such as `sink!=""` still match.
const HIDDEN: &str = "(hidden)";

/// The labels whose values come from the code or name a node. Every other label is hidden.
const PUBLIC_LABELS: [&str; 28] = [
    "authenticator",
    "call",
    "cause",
    "code",
    "direction",
    "history",
    "invariant",
    "kind",
    "le",
    "level",
    "limit",
    "listener",
    "muted",
    "over",
    "partition",
    "peer",
    "qos",
    "quantile",
    "question",
    "rate",
    "reason",
    "resource",
    "result",
    "route",
    "scope",
    "severity",
    "state",
    "wait",
];

/// The prefixes of the metrics whose label `group` is a Raft group, and not a shared subscription.
const RAFT_GROUP_METRICS: [&str; 5] =
    ["rollcall_raft_", "rollcall_inbox_", "rollcall_sink_", "rollcall_source_", "rollcall_history_"];
const ALARM_METRICS: &str = "rollcall_alarm";

/// The alarms whose subject is a node, a limit, a reason or a partition.
const PUBLIC_SUBJECTS: [&str; 10] = [
    "egress_lost",
    "event_export_stalled",
    "limit_reached",
    "link_relayed",
    "messages_dropping",
    "messages_lost",
    "node_down",
    "node_lost",
    "overloaded",
    "retained_filling",
];

/// One line of the Prometheus text format. The label values are still escaped.
struct Sample<'a> {
    metric: &'a str,
    labels: Vec<(&'a str, &'a str)>,
    value: f64,
}

impl<'a> Sample<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let (metric, mut rest) = line.split_once('{')?;

        let mut labels = Vec::new();
        while !rest.starts_with('}') {
            let (label, quoted) = rest.trim_start_matches(',').split_once("=\"")?;
            let (value, after) = split_at_quote(quoted)?;
            labels.push((label, value));
            rest = after;
        }

        Some(Sample { metric, labels, value: rest.strip_prefix("} ")?.parse().ok()? })
    }

    fn is_public(&self, label: &str, value: &str) -> bool {
        match label {
            _ if value.is_empty() => true,
            "group" => RAFT_GROUP_METRICS.iter().any(|prefix| self.metric.starts_with(prefix)),
            "name" => self.metric.starts_with(ALARM_METRICS),
            "subject" => PUBLIC_SUBJECTS.iter().any(|alarm| self.labels.contains(&("name", alarm))),
            _ => PUBLIC_LABELS.contains(&label),
        }
    }

    fn public_series(&self) -> String {
        let labels = self.labels.iter().map(|&(label, value)| {
            let value = if self.is_public(label, value) { value } else { HIDDEN };
            format!("{label}=\"{value}\"")
        });
        format!("{}{{{}}}", self.metric, labels.collect::<Vec<_>>().join(","))
    }

    /// Amounts add up. Of ages and flags, the worst counts.
    fn merge(&self, total: f64) -> f64 {
        let is_age_or_flag = self.metric.ends_with("_seconds")
            || self.metric.ends_with("_failing")
            || self.metric.starts_with(ALARM_METRICS);
        if is_age_or_flag { total.max(self.value) } else { total + self.value }
    }
}

/// Splits at the first quote that is not escaped.
fn split_at_quote(text: &str) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    text.split_once(|character| {
        let is_end = character == '"' && !is_escaped;
        is_escaped = character == '\\' && !is_escaped;
        is_end
    })
}

/// Returns the metrics without names. A sample that cannot be parsed is omitted.
pub(crate) fn hide_names(text: &str) -> String {
    let mut lines: Vec<(String, Option<f64>)> = Vec::new();
    let mut positions = HashMap::new();
    for line in text.lines() {
        if line.starts_with('#') || !line.contains('{') {
            lines.push((line.to_owned(), None));
            continue;
        }

        let Some(sample) = Sample::parse(line) else { continue };
        if sample.labels.iter().all(|(label, value)| sample.is_public(label, value)) {
            lines.push((line.to_owned(), None));
            continue;
        }

        let position = *positions.entry(sample.public_series()).or_insert_with_key(|series| {
            lines.push((series.clone(), None));
            lines.len() - 1
        });
        let (_, total) = &mut lines[position];
        *total = Some(total.map_or(sample.value, |total| sample.merge(total)));
    }

    let mut public = String::with_capacity(text.len());
    for (line, total) in lines {
        let _infallible = match total {
            Some(total) => writeln!(public, "{line} {total}"),
            None => writeln!(public, "{line}"),
        };
    }

    public
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use rollcall_contracts::AlarmKind;

    #[test]
    fn series_that_differ_only_in_names_are_merged() {
        let text = r#"# TYPE rollcall_sink_records_total counter
rollcall_sink_records_total{sink="a",result="dropped"} 2
rollcall_sink_records_total{sink="a",result="delivered"} 5
rollcall_sink_records_total{sink="b",result="dropped"} 1

rollcall_sink_lag_seconds{sink="a",group="inboxes-0"} 1.5
rollcall_sink_lag_seconds{sink="b",group="inboxes-0"} 60
rollcall_alarm_active{name="sink_failing",subject="a"} 1
rollcall_alarm_active{name="sink_failing",subject="b"} 1
"#;
        let expected = r#"# TYPE rollcall_sink_records_total counter
rollcall_sink_records_total{sink="(hidden)",result="dropped"} 3
rollcall_sink_records_total{sink="(hidden)",result="delivered"} 5

rollcall_sink_lag_seconds{sink="(hidden)",group="inboxes-0"} 60
rollcall_alarm_active{name="sink_failing",subject="(hidden)"} 1
"#;
        assert_eq!(hide_names(text), expected);
    }

    #[test]
    fn topic_metrics_shared_subscriptions_and_unknown_labels_are_hidden() {
        for series in
            [r#"rollcall_topic_messages_total{name="a"}"#, r#"rollcall_shared_group_lag{group="a"}"#, r#"m{new="a"}"#]
        {
            assert_eq!(
                hide_names(&format!("{series} 1\n")),
                format!("{} 1\n", series.replace("\"a\"", "\"(hidden)\""))
            );
        }
    }

    #[test]
    fn metrics_about_nodes_are_unchanged() {
        let text = r#"rollcall_connections 7
rollcall_raft_leader{group="cluster"} 1
rollcall_alarms{name="sink_failing"} 2
rollcall_alarm_active{name="node_down",severity="critical",scope="cluster",subject="n2"} 1
rollcall_alarm_active{name="queue_filling",subject=""} 1
rollcall_status_query_seconds_bucket{le="+Inf"} 3
"#;
        assert_eq!(hide_names(text), text);
    }

    #[test]
    fn the_alarms_with_public_subjects_exist() {
        for name in PUBLIC_SUBJECTS {
            assert!(AlarmKind::ALL.iter().any(|kind| kind.name() == name), "{name}");
        }
    }

    proptest! {
        #[test]
        fn a_name_with_any_characters_is_hidden(names in prop::collection::vec(r#"[a-cé"\\,{}= #\n]{1,12}"#, 1..5)) {
            let escape = |name: &String| name.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
            let lines: Vec<_> = names.iter().map(|name| format!("m{{sink=\"{}\",qos=\"1\"}} 1\n", escape(name))).collect();

            let expected = format!("m{{sink=\"(hidden)\",qos=\"1\"}} {}\n", names.len());
            prop_assert_eq!(hide_names(&lines.concat()), expected);
        }

        #[test]
        fn a_malformed_sample_is_omitted(cut in 2..18_usize) {
            prop_assert_eq!(hide_names(&r#"m{sink="secret"} x"#[..cut]), "");
        }
    }
}
