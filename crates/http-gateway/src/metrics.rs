//! The gateway's metrics. Each worker fetches its handles once, so the recorder must be installed before the workers
//! start.

use crate::{data_plane::route::Route, error_response::Problem};
use actix_http::StatusCode;
use metrics::{
    Counter, Gauge, Histogram, counter, describe_counter, describe_gauge, describe_histogram, gauge, histogram,
};
use std::{
    cell::Cell,
    time::{Duration, Instant},
};

/// Status queries answered, by HTTP status.
pub(crate) const STATUS_QUERIES_TOTAL: &str = "rollcall_status_queries_total";
/// Status query latency, from the complete request head to the response. Each worker samples at most 1000 queries per
/// second, so use `rollcall_status_queries_total` to count queries.
pub(crate) const STATUS_QUERY_SECONDS: &str = "rollcall_status_query_seconds";

/// Queries other than a single status, by kind and HTTP status.
pub(crate) const QUESTIONS_TOTAL: &str = "rollcall_questions_total";
/// Latency of queries other than a single status or a long poll. Sampled like the status query latency.
pub(crate) const QUESTION_SECONDS: &str = "rollcall_question_seconds";
/// Publish and keep-alive requests, by call and HTTP status.
pub(crate) const CALLS_TOTAL: &str = "rollcall_http_calls_total";
/// Latency of publish and keep-alive requests. Sampled like the status query latency.
pub(crate) const CALL_SECONDS: &str = "rollcall_http_call_seconds";
/// Counts requests that hit a limit. The MQTT code registers this metric's help text.
pub(crate) const LIMITED_TOTAL: &str = "rollcall_quota_limited_total";
pub(crate) const LONG_POLLS_WAITING: &str = "rollcall_long_polls_waiting";

/// Minimum time between latency samples. The recorder keeps every sample until it is drained, so the rate must be
/// bounded.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(1);

/// The HTTP statuses of responses, with their metric labels.
const CODES: [(u16, &str); 15] = [
    (200, "200"),
    (204, "204"),
    (400, "400"),
    (401, "401"),
    (403, "403"),
    (404, "404"),
    (405, "405"),
    (408, "408"),
    (409, "409"),
    (410, "410"),
    (413, "413"),
    (415, "415"),
    (429, "429"),
    (503, "503"),
    (0, "other"),
];

/// One worker's metric handles for status queries.
pub(crate) struct StatusMetrics {
    by_code: [Counter; CODES.len()],
    seconds: Histogram,
    sampled_at: Cell<Option<Instant>>,
}

impl StatusMetrics {
    pub(crate) fn new() -> Self {
        describe_counter!(STATUS_QUERIES_TOTAL, "status queries answered, by HTTP status");
        describe_histogram!(STATUS_QUERY_SECONDS, "latency of status queries, from the complete request head, sampled");
        StatusMetrics {
            by_code: CODES.map(|(_, label)| counter!(STATUS_QUERIES_TOTAL, "code" => label)),
            seconds: histogram!(STATUS_QUERY_SECONDS),
            sampled_at: Cell::new(None),
        }
    }

    /// Counts one response, and records its latency if a sample is due.
    pub(crate) fn answered(&self, status: StatusCode, began: Instant) {
        self.by_code[place_of(status)].increment(1);
        if is_due(&self.sampled_at, began) {
            self.seconds.record(began.elapsed());
        }
    }
}

fn place_of(status: StatusCode) -> usize {
    let code = status.as_u16();
    CODES.iter().position(|(known, _)| *known == code).unwrap_or(CODES.len() - 1)
}

/// Returns true if a latency sample is due, and if so stores `began` as the last sample time.
fn is_due(sampled_at: &Cell<Option<Instant>>, began: Instant) -> bool {
    let due = sampled_at.get().is_none_or(|at| began.saturating_duration_since(at) >= SAMPLE_INTERVAL);
    if due {
        sampled_at.set(Some(began));
    }
    due
}

/// One worker's metric handles for all requests except single status queries.
pub(crate) struct QuestionMetrics {
    batch: OneQuestion,
    presence: OneQuestion,
    clients: OneQuestion,
    events: OneQuestion,
    wait: OneQuestion,
    publish: OneQuestion,
    keep_alive: OneQuestion,
    waiting: Gauge,
    no_place_to_wait: Counter,
}

struct OneQuestion {
    by_code: [Counter; CODES.len()],
    seconds: Histogram,
    sampled_at: Cell<Option<Instant>>,
}

impl OneQuestion {
    fn new(question: &'static str) -> Self {
        OneQuestion {
            by_code: CODES.map(|(_, label)| counter!(QUESTIONS_TOTAL, "question" => question, "code" => label)),
            seconds: histogram!(QUESTION_SECONDS, "question" => question),
            sampled_at: Cell::new(None),
        }
    }

    fn call(call: &'static str) -> Self {
        OneQuestion {
            by_code: CODES.map(|(_, label)| counter!(CALLS_TOTAL, "call" => call, "code" => label)),
            seconds: histogram!(CALL_SECONDS, "call" => call),
            sampled_at: Cell::new(None),
        }
    }
}

impl QuestionMetrics {
    pub(crate) fn new() -> Self {
        describe_counter!(QUESTIONS_TOTAL, "queries other than a single status, by kind and HTTP status");
        describe_histogram!(
            QUESTION_SECONDS,
            "latency of queries other than a single status, from the complete request head, sampled"
        );
        describe_counter!(CALLS_TOTAL, "HTTP publish and change requests, by call and HTTP status");
        describe_histogram!(CALL_SECONDS, "latency of HTTP publish and change requests, sampled");
        describe_gauge!(LONG_POLLS_WAITING, "long polls in progress");
        QuestionMetrics {
            batch: OneQuestion::new("batch"),
            presence: OneQuestion::new("presence"),
            clients: OneQuestion::new("clients"),
            events: OneQuestion::new("events"),
            wait: OneQuestion::new("wait"),
            publish: OneQuestion::call("publish"),
            keep_alive: OneQuestion::call("keep_alive"),
            waiting: gauge!(LONG_POLLS_WAITING),
            no_place_to_wait: counter!(LIMITED_TOTAL, "kind" => "long_polls"),
        }
    }

    /// Counts one response, and records its latency if a sample is due.
    pub(crate) fn answered(&self, route: Route, status: StatusCode, began: Instant) {
        let question = match route {
            Route::Batch => &self.batch,
            Route::Presence => &self.presence,
            Route::Clients => &self.clients,
            Route::Events => &self.events,
            Route::Publish => &self.publish,
            Route::KeepAlive => &self.keep_alive,
            Route::Status => return self.wait_answered(status),
        };
        question.by_code[place_of(status)].increment(1);
        if is_due(&question.sampled_at, began) {
            question.seconds.record(began.elapsed());
        }
    }

    /// Counts a long poll's response. Its duration is not recorded, because it does not reflect this node's
    /// performance.
    pub(crate) fn wait_answered(&self, status: StatusCode) {
        self.wait.by_code[place_of(status)].increment(1);
    }

    /// Counts a long poll that exceeds the concurrency limit, and returns the error for it.
    pub(crate) fn no_place_to_wait(&self) -> Problem {
        self.no_place_to_wait.increment(1);
        Problem::TOO_MANY_WAITS
    }

    /// Counts a long poll as waiting until the returned guard is dropped.
    pub(crate) fn waiting(&self) -> WaitingPoll {
        self.waiting.increment(1);
        WaitingPoll(self.waiting.clone())
    }
}

/// Decrements the gauge of waiting long polls on drop.
pub(crate) struct WaitingPoll(Gauge);

impl Drop for WaitingPoll {
    fn drop(&mut self) {
        self.0.decrement(1);
    }
}
