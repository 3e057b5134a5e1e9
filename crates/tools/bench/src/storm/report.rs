//! The report of `rollcall bench storm`.

use super::status_poller::{Outcome, QueryRecord};
use crate::{
    latency::{Latencies, LatencySummary, round},
    report::{format_connect_errors, format_counts},
};
use rollcall_terminal::failure::Failure;
use serde::Serialize;
use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

/// Query latencies after the mass disconnect are grouped into windows of this length, and the worst window is reported.
const LATENCY_WINDOW: Duration = Duration::from_millis(500);

#[derive(Debug, Serialize)]
pub(super) struct Report {
    pub(super) bench: &'static str,
    pub(super) targets: Vec<String>,
    pub(super) threads: u16,
    pub(super) mqtt_version: u8,
    pub(super) count: u64,
    pub(super) dropped: u64,
    pub(super) inflight: u32,
    pub(super) pause_ms: u32,
    /// Connect attempts that failed before the mass disconnect.
    pub(super) refused_before: BTreeMap<String, u64>,
    /// Number of connections that the broker closed unexpectedly.
    pub(super) lost: u64,
    /// The results of the reconnects, or `None` if `--stay-offline` kept the clients offline.
    pub(super) returned: Option<ReconnectReport>,
    /// The results of the status queries, or `None` if `--status-url` was not given.
    pub(super) status: Option<StatusQueryReport>,
}

#[derive(Debug, Serialize)]
pub(super) struct ReconnectReport {
    pub(super) back: u64,
    /// Time from the mass disconnect to the last CONNACK, or `None` if not all clients reconnected.
    pub(super) all_back_s: Option<f64>,
    /// Time from the mass disconnect to each client's CONNACK.
    pub(super) back_after: LatencySummary,
    /// Latency of successful attempts, from the start of the TCP connect to the CONNACK.
    pub(super) connack: LatencySummary,
    pub(super) refused_tries: u64,
    /// Failed attempts, counted by CONNACK code or by the error that occurred instead of a CONNACK.
    pub(super) refused: BTreeMap<String, u64>,
    /// Number of clients that were rejected permanently and stopped retrying.
    pub(super) given_up: u64,
    pub(super) server_cpu_us_per_return: Option<f64>,
}

/// Results of the status queries during the storm.
#[derive(Debug, Serialize)]
pub(super) struct StatusQueryReport {
    pub(super) urls: Vec<String>,
    pub(super) rate_per_s: u32,
    pub(super) connections: u32,
    /// Query latency before the mass disconnect. All latencies count from the query's scheduled time.
    pub(super) before: LatencySummary,
    pub(super) after: LatencySummary,
    /// The p99 latency of the worst half-second after the mass disconnect.
    pub(super) worst_half_second_p99_us: f64,
    /// Counts of responses other than HTTP 200, and of queries without a usable response.
    pub(super) errors: BTreeMap<String, u64>,
    /// Number of queries that reported a client as offline although they were scheduled after all clients had
    /// reconnected. These results are wrong unless connections were lost.
    pub(super) false_when_back: Option<u64>,
    /// Time from the mass disconnect to the last response that reported a client as online. Set only with
    /// `--stay-offline`.
    pub(super) last_true_s: Option<f64>,
    /// Time from the mass disconnect until every disconnected client had been reported offline, or `None` on timeout.
    /// Set only with `--stay-offline`.
    pub(super) all_false_s: Option<f64>,
}

/// The times of a reconnect storm's main events, against which the status queries are evaluated.
#[derive(Clone, Copy, Debug)]
pub(super) struct StormTimeline {
    pub(super) dropped_at: Instant,
    pub(super) all_reconnected_at: Option<Instant>,
    pub(super) all_offline_at: Option<Instant>,
    pub(super) stay_offline: bool,
}

impl StatusQueryReport {
    /// Summarizes the queries. `questions` must be sorted by scheduled time.
    pub(super) fn new(
        (urls, rate_per_s, connections): (Vec<String>, u32, u32),
        questions: &[QueryRecord],
        moments: StormTimeline,
    ) -> Result<StatusQueryReport, Failure> {
        let split = questions.partition_point(|query| query.scheduled_at < moments.dropped_at);
        let (before, after) = questions.split_at(split);
        let mut worst_half_second_p99_us = 0.0_f64;

        let stretch =
            |query: &QueryRecord| (query.scheduled_at - moments.dropped_at).as_nanos() / LATENCY_WINDOW.as_nanos();
        for questions in after.chunk_by(|one, next| stretch(one) == stretch(next)) {
            worst_half_second_p99_us = worst_half_second_p99_us.max(summary(questions)?.p99_us);
        }

        let mut errors = BTreeMap::new();
        for query in questions {
            let name = match query.outcome {
                Outcome::Online(_) => continue,
                Outcome::HttpError(status) => status.to_string(),
                Outcome::Failed(name) => name.to_owned(),
            };
            *errors.entry(name).or_default() += 1;
        }

        let since = |moment: Instant| round(moment.saturating_duration_since(moments.dropped_at).as_secs_f64());
        let said = |query: &&QueryRecord, online| query.outcome == Outcome::Online(online);
        let last_true = after.iter().filter(|q| said(q, true)).map(|query| query.scheduled_at + query.latency).max();
        let when_back = moments
            .all_reconnected_at
            .map(|back| after.iter().filter(|q| q.scheduled_at > back && said(q, false)).count() as u64);

        Ok(StatusQueryReport {
            urls,
            rate_per_s,
            connections,
            before: summary(before)?,
            after: summary(after)?,
            worst_half_second_p99_us,
            errors,
            false_when_back: when_back,
            last_true_s: moments.stay_offline.then(|| last_true.map_or(0.0, since)),
            all_false_s: moments.all_offline_at.map(since),
        })
    }
}

fn summary(questions: &[QueryRecord]) -> Result<LatencySummary, Failure> {
    let mut latencies = Latencies::new()?;
    questions.iter().for_each(|query| latencies.record(query.latency));
    Ok(latencies.summary())
}

impl Report {
    pub(super) fn to_text(&self) -> String {
        let mut text = String::new();
        if let Some(returned) = &self.returned {
            let dropped = self.dropped;
            text.push_str(&match returned.all_back_s {
                Some(after) => format!("all {dropped} clients reconnected {after:.3} s after the drop\n"),
                None => format!("{} of {dropped} clients reconnected\n", returned.back),
            });

            text.push_str(&format!("back     {}\n", returned.back_after.to_line()));
            text.push_str(&format!("CONNACK  {}\n", returned.connack.to_line()));

            if returned.refused_tries > 0 {
                text.push_str(&format!("refused  {}\n", format_connect_errors(&returned.refused)));
            }

            if let Some(cpu_us) = returned.server_cpu_us_per_return {
                text.push_str(&format!("servers  {cpu_us:.2} us of CPU time per reconnect\n"));
            }
        }

        if let Some(asked) = &self.status {
            if let Some(last_true) = asked.last_true_s {
                text.push_str(&match asked.all_false_s {
                    Some(all) => format!(
                        "all {} offline: the last was reported online {last_true:.3} s after it was dropped; all were confirmed offline \
                         after {all:.3} s\n",
                        self.dropped
                    ),
                    None => format!("some dropped clients were still reported online {last_true:.3} s after they were dropped\n"),
                });
            }

            text.push_str(&format!("before   {}\n", asked.before.to_line()));
            text.push_str(&format!("after    {}\n", asked.after.to_line()));
            text.push_str(&format!(
                "worst    p99 {:.3} ms in a half-second window\n",
                asked.worst_half_second_p99_us / 1_000.0
            ));

            if !asked.errors.is_empty() {
                text.push_str(&format!("errors   {}\n", format_counts(&asked.errors)));
            }

            if let Some(wrong @ 1..) = asked.false_when_back {
                text.push_str(&format!("wrong    {wrong} responses were `false` after all clients had reconnected\n"));
            }
        }

        if self.lost > 0 {
            text.push_str(&format!("lost     {} connections were closed unexpectedly\n", self.lost));
        }

        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries_are_classified_by_their_scheduled_time() {
        let begin = Instant::now();
        let at = |ms: u64| begin + Duration::from_millis(ms);
        let question = |due: u64, latency_ms: u64, outcome| QueryRecord {
            scheduled_at: at(due),
            latency: Duration::from_millis(latency_ms),
            outcome,
        };

        let questions = [
            question(0, 1, Outcome::Online(true)),
            question(1_000, 40, Outcome::Online(true)),
            question(1_200, 2, Outcome::Online(false)),
            question(1_600, 300, Outcome::HttpError(503)),
            question(1_900, 5, Outcome::Online(false)),
        ];

        let moments = StormTimeline {
            dropped_at: at(1_000),
            all_reconnected_at: Some(at(1_500)),
            all_offline_at: Some(at(1_905)),
            stay_offline: true,
        };

        let asked = StatusQueryReport::new((Vec::new(), 10, 1), &questions, moments).unwrap();
        assert_eq!((asked.before.count, asked.after.count), (1, 4));
        assert!((299e3..301e3).contains(&asked.worst_half_second_p99_us), "{asked:?}");
        assert_eq!((asked.last_true_s, asked.all_false_s), (Some(0.04), Some(0.905)));
        assert_eq!((asked.errors["503"], asked.false_when_back), (1, Some(1)));
    }
}
