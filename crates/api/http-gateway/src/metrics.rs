//! The gateway's metrics. Each worker fetches its handles once, so the recorder must be installed before the workers
//! start.

use crate::{error_response::Problem, route::Route};
use actix_http::StatusCode;
use metrics::{
    Counter, Gauge, Histogram, counter, describe_counter, describe_gauge, describe_histogram, gauge, histogram,
};
use rollcall_contracts::CallOutcome;
use std::{
    cell::Cell,
    time::{Duration, Instant},
};

/// Status queries answered, by HTTP status.
pub(crate) const STATUS_QUERIES_TOTAL: &str = "rollcall_status_queries_total";
/// Status query latency, from the complete request head to the response. Each worker samples at most 1000 queries per
/// second, so use `rollcall_status_queries_total` to count queries.
pub(crate) const STATUS_QUERY_SECONDS: &str = "rollcall_status_query_seconds";

/// Queries other than single-client status queries, by kind and HTTP status.
pub(crate) const QUESTIONS_TOTAL: &str = "rollcall_questions_total";
/// Latency of queries other than single-client status queries and long polls. Sampled like the status query latency.
pub(crate) const QUESTION_SECONDS: &str = "rollcall_question_seconds";
/// Publish and keep-alive requests, by call and HTTP status.
pub(crate) const CALLS_TOTAL: &str = "rollcall_http_calls_total";
/// Latency of publish and keep-alive requests. Sampled like the status query latency.
pub(crate) const CALL_SECONDS: &str = "rollcall_http_call_seconds";
/// Counts requests that hit a limit. The MQTT code registers this metric's help text.
pub(crate) const LIMITED_TOTAL: &str = "rollcall_quota_limited_total";
pub(crate) const LONG_POLLS_WAITING: &str = "rollcall_long_polls_waiting";
const DEVICE_CALLS_TOTAL: &str = "rollcall_device_calls_total";
const DEVICE_CALLS_PENDING: &str = "rollcall_device_calls_pending";

/// Minimum time between latency samples. The recorder keeps every sample until it is drained, so the rate must be
/// bounded.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(1);

/// The HTTP statuses of responses, with their metric labels.
const CODES: [(u16, &str); 16] = [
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
    (504, "504"),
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
    pub(crate) fn record_response(&self, status: StatusCode, began: Instant) {
        self.by_code[status_index(status)].increment(1);
        if should_sample(&self.sampled_at, began) {
            self.seconds.record(began.elapsed());
        }
    }
}

fn status_index(status: StatusCode) -> usize {
    let code = status.as_u16();
    CODES.iter().position(|(known, _)| *known == code).unwrap_or(CODES.len() - 1)
}

/// Returns true if a latency sample is due, and if so stores `began` as the last sample time.
fn should_sample(sampled_at: &Cell<Option<Instant>>, began: Instant) -> bool {
    let due = sampled_at.get().is_none_or(|at| began.saturating_duration_since(at) >= SAMPLE_INTERVAL);
    if due {
        sampled_at.set(Some(began));
    }
    due
}

/// One worker's metric handles for all requests except single status queries.
pub(crate) struct RequestMetrics {
    batch: EndpointMetrics,
    presence: EndpointMetrics,
    clients: EndpointMetrics,
    fleets: EndpointMetrics,
    events: EndpointMetrics,
    long_poll: EndpointMetrics,
    publish: EndpointMetrics,
    keep_alive: EndpointMetrics,
    device_call: EndpointMetrics,
    device_calls_pending: Gauge,
    pub(crate) device_calls_rejected: Counter,
    long_polls_waiting: Gauge,
    long_polls_rejected: Counter,
}

struct EndpointMetrics {
    by_code: [Counter; CODES.len()],
    seconds: Histogram,
    sampled_at: Cell<Option<Instant>>,
}

impl EndpointMetrics {
    fn for_query(query: &'static str) -> Self {
        EndpointMetrics {
            by_code: CODES.map(|(_, label)| counter!(QUESTIONS_TOTAL, "question" => query, "code" => label)),
            seconds: histogram!(QUESTION_SECONDS, "question" => query),
            sampled_at: Cell::new(None),
        }
    }

    fn for_write(call: &'static str) -> Self {
        EndpointMetrics {
            by_code: CODES.map(|(_, label)| counter!(CALLS_TOTAL, "call" => call, "code" => label)),
            seconds: histogram!(CALL_SECONDS, "call" => call),
            sampled_at: Cell::new(None),
        }
    }
}

impl RequestMetrics {
    pub(crate) fn new() -> Self {
        describe_counter!(QUESTIONS_TOTAL, "queries other than single-client status queries, by kind and HTTP status");
        describe_histogram!(
            QUESTION_SECONDS,
            "latency of queries other than single-client status queries, from the complete request head, sampled"
        );

        describe_counter!(CALLS_TOTAL, "HTTP publish and change requests, by call and HTTP status");
        describe_histogram!(CALL_SECONDS, "latency of HTTP publish and change requests, sampled");
        describe_counter!(DEVICE_CALLS_TOTAL, "device calls made on this node, by result and reason");
        describe_gauge!(DEVICE_CALLS_PENDING, "device calls whose caller is waiting on this node");
        describe_gauge!(LONG_POLLS_WAITING, "long polls in progress");

        RequestMetrics {
            batch: EndpointMetrics::for_query("batch"),
            presence: EndpointMetrics::for_query("presence"),
            clients: EndpointMetrics::for_query("clients"),
            fleets: EndpointMetrics::for_query("fleets"),
            events: EndpointMetrics::for_query("events"),
            long_poll: EndpointMetrics::for_query("wait"),
            publish: EndpointMetrics::for_write("publish"),
            keep_alive: EndpointMetrics::for_write("keep_alive"),
            device_call: EndpointMetrics::for_write("device_call"),
            device_calls_pending: gauge!(DEVICE_CALLS_PENDING),
            device_calls_rejected: counter!(LIMITED_TOTAL, "kind" => "pending_calls"),
            long_polls_waiting: gauge!(LONG_POLLS_WAITING),
            long_polls_rejected: counter!(LIMITED_TOTAL, "kind" => "long_polls"),
        }
    }

    /// Counts one response, and records its latency if a sample is due.
    pub(crate) fn record_response(&self, route: Route, status: StatusCode, began: Instant) {
        let query = match route {
            Route::Batch => &self.batch,
            Route::Presence => &self.presence,
            Route::Clients => &self.clients,
            Route::Fleets => &self.fleets,
            Route::Events => &self.events,
            Route::Publish => &self.publish,
            Route::Call => &self.device_call,
            Route::KeepAlive => &self.keep_alive,
            Route::Status => return self.record_long_poll_response(status),
        };

        query.by_code[status_index(status)].increment(1);
        if should_sample(&query.sampled_at, began) {
            query.seconds.record(began.elapsed());
        }
    }

    /// Counts a long poll's response. Its duration is not recorded, because it does not reflect this node's
    /// performance.
    pub(crate) fn record_long_poll_response(&self, status: StatusCode) {
        self.long_poll.by_code[status_index(status)].increment(1);
    }

    /// Counts a long poll that exceeds the concurrency limit, and returns the error for it.
    pub(crate) fn reject_long_poll(&self) -> Problem {
        self.long_polls_rejected.increment(1);
        Problem::TOO_MANY_LONG_POLLS
    }

    /// Counts a long poll as waiting until the returned guard is dropped.
    pub(crate) fn track_long_poll(&self) -> GaugeGuard {
        self.long_polls_waiting.increment(1);
        GaugeGuard(self.long_polls_waiting.clone())
    }

    /// Counts a device call as pending until the guard is dropped.
    pub(crate) fn track_device_call(&self) -> GaugeGuard {
        self.device_calls_pending.increment(1);
        GaugeGuard(self.device_calls_pending.clone())
    }

    pub(crate) fn record_device_call(&self, outcome: &CallOutcome) {
        let (result, reason) = match outcome {
            CallOutcome::NotSent(failure) => ("not_sent", failure.name()),
            CallOutcome::Acknowledged => ("acknowledged", "none"),
            CallOutcome::Answered(_) => ("answered", "none"),
            CallOutcome::Unanswered(failure) => ("acknowledged", failure.name()),
            CallOutcome::Unknown(failure) => ("unknown", failure.name()),
        };
        counter!(DEVICE_CALLS_TOTAL, "result" => result, "reason" => reason).increment(1);
    }
}

/// Decrements a gauge of waiting requests on drop.
pub(crate) struct GaugeGuard(Gauge);

impl Drop for GaugeGuard {
    fn drop(&mut self) {
        self.0.decrement(1);
    }
}
