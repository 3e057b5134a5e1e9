//! Derives this node's load from its own metrics. The components count these anyway, so the message path pays nothing
//! for the statistics.

use rollcall_contracts::Load;
use std::time::Duration;

/// The values of the gauges and counters at one moment, each summed over its labels.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Reading {
    online: u64,
    sessions: u64,
    subscriptions: u64,
    queued_messages: u64,
    received: u64,
    sent: u64,
    dropped: u64,
    connects: u64,
    refused: u64,
    queries: u64,
}

impl Reading {
    /// Takes the metrics in the Prometheus text format. Only the leader of an inbox group reports its metrics, so a sum
    /// over all nodes counts no replica twice.
    pub(super) fn parse(metrics: &str) -> Reading {
        let mut reading = Reading::default();
        for (series, value) in metrics.lines().filter_map(|line| line.rsplit_once(' ')) {
            let (name, labels) = series.split_once('{').unwrap_or((series, ""));
            let total = match name {
                "rollcall_sessions_online" => &mut reading.online,
                "rollcall_inbox_sessions" => &mut reading.sessions,
                "rollcall_subscriptions" => &mut reading.subscriptions,
                "rollcall_inbox_messages" => &mut reading.queued_messages,
                "rollcall_messages_received_total" => &mut reading.received,
                "rollcall_messages_sent_total" => &mut reading.sent,
                // A filtered message is one that its subscriber may not read, so nothing was lost.
                "rollcall_messages_dropped_total" if !labels.contains("reason=\"filtered\"") => &mut reading.dropped,
                "rollcall_connects_total" if labels.contains("result=\"accepted\"") => &mut reading.connects,
                "rollcall_connects_total" => &mut reading.refused,
                // The gateway counts each query in exactly one of these.
                "rollcall_status_queries_total" | "rollcall_questions_total" => &mut reading.queries,
                _ => continue,
            };
            *total = total.saturating_add(value.parse().unwrap_or(0));
        }
        reading
    }

    /// Returns this reading's gauges, and the rates since a reading that was taken `elapsed` earlier.
    pub(super) fn load_since(&self, earlier: &Reading, elapsed: Duration) -> Load {
        let seconds = elapsed.as_secs_f64().max(f64::EPSILON);
        let rate = |now: u64, before: u64| rounded(now.saturating_sub(before) as f64 / seconds);
        self.with_gauges(Load {
            received_per_second: rate(self.received, earlier.received),
            sent_per_second: rate(self.sent, earlier.sent),
            dropped_per_second: rate(self.dropped, earlier.dropped),
            connects_per_second: rate(self.connects, earlier.connects),
            refused_per_second: rate(self.refused, earlier.refused),
            queries_per_second: rate(self.queries, earlier.queries),
            ..Load::default()
        })
    }

    /// Combines this reading's gauges with the rates of `rates`.
    pub(super) fn with_gauges(&self, rates: Load) -> Load {
        let Reading { online, sessions, subscriptions, queued_messages, .. } = *self;
        Load { online, sessions, subscriptions, queued_messages, ..rates }
    }
}

/// Rounds to two decimal places, which keeps the JSON of an hour's history small.
pub(super) fn rounded(rate: f64) -> f64 {
    (rate * 100.0).round() / 100.0
}

#[cfg(test)]
mod tests {
    use super::*;

    const METRICS: &str = r#"# HELP rollcall_sessions_online claims held by a connection of this node
# TYPE rollcall_sessions_online gauge
rollcall_sessions_online 7
rollcall_inbox_sessions{group="inboxes-0"} 2
rollcall_inbox_sessions{group="inboxes-1"} 3
rollcall_inbox_messages{group="inboxes-0"} 5000
rollcall_subscriptions 9
rollcall_subscriptions_other 100
rollcall_messages_received_total{qos="0"} 10
rollcall_messages_received_total{qos="1"} 20
rollcall_messages_sent_total{qos="1"} 60
rollcall_messages_dropped_total{reason="queue_full"} 1
rollcall_messages_dropped_total{reason="filtered"} 50
rollcall_connects_total{result="accepted"} 6
rollcall_connects_total{result="not_authorized"} 3
rollcall_status_queries_total{code="200"} 8
rollcall_questions_total{question="batch",code="200"} 4
"#;

    #[test]
    fn series_are_summed_and_counters_become_rates() {
        let earlier = Reading::parse("rollcall_messages_received_total{qos=\"0\"} 3\nrollcall_sessions_online 99");
        let expected = Load {
            online: 7,
            sessions: 5,
            subscriptions: 9,
            queued_messages: 5000,
            received_per_second: 9.0,
            sent_per_second: 20.0,
            dropped_per_second: 0.33,
            connects_per_second: 2.0,
            refused_per_second: 1.0,
            queries_per_second: 4.0,
        };
        assert_eq!(Reading::parse(METRICS).load_since(&earlier, Duration::from_secs(3)), expected);
    }

    #[test]
    fn no_value_is_negative_or_undefined() {
        let reading = Reading::parse("rollcall_sessions_online -1");
        assert_eq!(reading.load_since(&Reading::parse(METRICS), Duration::ZERO), Load::default());
    }
}
