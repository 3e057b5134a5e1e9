//! Sends status queries over HTTP or HTTPS and retries them according to `Retry-After`. Batch queries are used only if
//! the server supports them, which a server other than Rollcall may not.

use crate::{context::Target, port::Port, web_client};
use rollcall_api_model::{OnlineStatus, ProblemSummary, StatusBatch, StatusBatchEntry, StatusBatchRequest};
use rollcall_client::http::encode_segment;
use rollcall_terminal::failure::Failure;
use serde_json::json;
use std::{
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    thread,
    time::{Duration, Instant},
};
use ureq::{
    Agent,
    http::{HeaderMap, Response},
};

/// The maximum delay before a retry, even if `Retry-After` specifies a longer one.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(10);
/// The delay before a retry if the response has no `Retry-After` header.
const RETRY_AFTER_DEFAULT: Duration = Duration::from_secs(1);
/// The size limit for the response to a single query.
const RESPONSE_BYTES_MAX: u64 = 64 * 1024;
/// The size limit for a batch response. The response repeats the ids, which can total 1 MiB.
const BATCH_RESPONSE_BYTES_MAX: u64 = 8 << 20;
/// The longest request target that the HTTP gateway accepts.
const TARGET_BYTES_MAX: usize = 65_534;

/// A client's status as a node reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ClientStatus {
    pub(super) online: bool,
    pub(super) node: Option<String>,
    pub(super) epoch: Option<u64>,
    pub(super) partition: Option<u64>,
    pub(super) index: Option<u64>,
}

#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum QueryError {
    /// The node responded with a status other than 200.
    #[error("{status} {code}{hint}")]
    Refused { status: u16, code: String, hint: String, retry_after: Option<Duration> },
    /// The request failed or timed out without a complete response.
    #[error("{0}")]
    Unreachable(String),
    /// The node responded with 200, but the body is not a valid status.
    #[error("the response is not a client status")]
    Malformed,
    /// The id does not fit in a request target, and the server does not support the batch POST.
    #[error("the id is too long for a GET")]
    TooLong,
    /// A line of standard input is neither a known client nor a single id.
    #[error("line {number} {why}")]
    AmbiguousLine { number: usize, why: &'static str },
}

impl QueryError {
    /// Returns true if the server does not support the endpoint.
    fn is_unsupported_endpoint(&self) -> bool {
        matches!(self, QueryError::Refused { status: 404 | 405 | 501, code, .. } if code != "unknown_client")
    }

    /// Returns the HTTP status if the node rejected the query.
    pub(super) fn status(&self) -> Option<u16> {
        match self {
            QueryError::Refused { status, .. } => Some(*status),
            _ => None,
        }
    }

    /// Returns the stable error code if the node rejected the query.
    pub(super) fn code(&self) -> Option<&str> {
        match self {
            QueryError::Refused { code, .. } => Some(code),
            _ => None,
        }
    }
}

pub(super) enum BatchOutcome {
    /// The statuses, in the order of the ids.
    Statuses(Vec<ClientStatus>),
    /// The query failed for all ids.
    Failed(QueryError),
    /// The caller must query each id individually, with this many retries.
    QueryIndividually { retries: u8 },
}

/// Sends status queries to one node. Threads can share one instance.
pub(super) struct StatusClient {
    agent: Agent,
    base: String,
    authorization: Option<String>,
    retries: u8,
    /// Set once the server has rejected a batch query as unsupported.
    batch_unsupported: AtomicBool,
}

impl StatusClient {
    pub(super) fn new(target: &Target, retries: u8, timeout_ms: u64) -> Result<StatusClient, Failure> {
        let url = &target.url;
        let authorization = target.authorization();
        let agent = web_client::agent(url, target.ca_file.as_deref(), Duration::from_millis(timeout_ms))?;
        let base = url.trim_end_matches('/').to_owned();
        Ok(StatusClient { agent, base, authorization, retries, batch_unsupported: AtomicBool::new(false) })
    }

    /// Queries one client. Uses the batch endpoint if the id is too long for a URL.
    pub(super) fn query(&self, id: &str, retries: u8) -> Result<ClientStatus, QueryError> {
        let url = format!("{}/client-id/{}/status", self.base, encode_segment(id));
        if url.len() <= TARGET_BYTES_MAX {
            return with_retries(retries, || self.get(&url));
        }

        if self.batch_unsupported.load(Relaxed) {
            return Err(QueryError::TooLong);
        }

        let ids = [id.to_owned()];
        match with_retries(retries, || self.post(&ids)) {
            Ok(answers) => answers.into_iter().next().ok_or(QueryError::Malformed),
            Err(no_answer) if no_answer.is_unsupported_endpoint() => Err(QueryError::TooLong),
            Err(no_answer) => Err(no_answer),
        }
    }

    /// Queries many clients with one request.
    pub(super) fn query_batch(&self, ids: &[String]) -> BatchOutcome {
        if self.batch_unsupported.load(Relaxed) {
            return BatchOutcome::QueryIndividually { retries: self.retries };
        }

        match with_retries(self.retries, || self.post(ids)) {
            Ok(answers) => BatchOutcome::Statuses(answers),
            Err(no_answer) if no_answer.is_unsupported_endpoint() => {
                self.batch_unsupported.store(true, Relaxed);
                BatchOutcome::QueryIndividually { retries: self.retries }
            }
            Err(no_answer @ (QueryError::Refused { status: 401 | 403 | 429, .. } | QueryError::Unreachable(_))) => {
                BatchOutcome::Failed(no_answer)
            }
            // One invalid id or one partition without a quorum fails the whole batch. Any retries were already spent on
            // the batch request.
            Err(_) => BatchOutcome::QueryIndividually { retries: 0 },
        }
    }

    /// Returns the maximum number of retries after 429 and 503.
    pub(super) fn retries(&self) -> u8 {
        self.retries
    }

    fn get(&self, url: &str) -> Result<ClientStatus, QueryError> {
        let mut request = self.agent.get(url);
        if let Some(authorization) = &self.authorization {
            request = request.header("Authorization", authorization);
        }

        let (response, body) = read_response(request.call(), RESPONSE_BYTES_MAX)?;
        let OnlineStatus { online } = serde_json::from_slice(&body).map_err(|_| QueryError::Malformed)?;
        let headers = response.headers();
        Ok(ClientStatus {
            online,
            node: headers.get("rollcall-node").and_then(|value| value.to_str().ok()).map(str::to_owned),
            epoch: numeric_header(headers, "rollcall-epoch"),
            partition: numeric_header(headers, "rollcall-partition"),
            index: numeric_header(headers, "rollcall-index"),
        })
    }

    fn post(&self, ids: &[String]) -> Result<Vec<ClientStatus>, QueryError> {
        let mut request =
            self.agent.post(format!("{}/client-ids/status", self.base)).header("Content-Type", "application/json");
        if let Some(authorization) = &self.authorization {
            request = request.header("Authorization", authorization);
        }

        let sent = request.send(json!(StatusBatchRequest { client_ids: ids.to_vec() }).to_string());
        let (_, body) = read_response(sent, BATCH_RESPONSE_BYTES_MAX)?;
        let StatusBatch { results } = serde_json::from_slice(&body).map_err(|_| QueryError::Malformed)?;

        // The results must match the requested ids, or a status could be shown for the wrong client.
        if !results.iter().map(|one| &one.client_id).eq(ids) {
            return Err(QueryError::Malformed);
        }

        let answer = |one: StatusBatchEntry| ClientStatus {
            online: one.online,
            node: one.node,
            epoch: one.epoch,
            partition: None,
            index: None,
        };

        Ok(results.into_iter().map(answer).collect())
    }
}

/// Retries after 429 and 503, each time after the delay that the node specifies.
fn with_retries<T>(retries: u8, ask_once: impl Fn() -> Result<T, QueryError>) -> Result<T, QueryError> {
    let mut left = retries;
    loop {
        let outcome = ask_once();
        match &outcome {
            Err(QueryError::Refused { status: 429 | 503, retry_after, .. }) if left > 0 => {
                left -= 1;
                wait(retry_after.unwrap_or(RETRY_AFTER_DEFAULT).min(RETRY_AFTER_MAX));
            }
            _ => return outcome,
        }
    }
}

/// Reads the whole body. Returns an error unless the status is 200.
fn read_response(
    answer: Result<Response<ureq::Body>, ureq::Error>,
    bytes_max: u64,
) -> Result<(Response<ureq::Body>, Vec<u8>), QueryError> {
    let unreachable = |error: ureq::Error| QueryError::Unreachable(web_client::describe_error(&error, Port::Data));
    let mut response = answer.map_err(unreachable)?;
    let body = response.body_mut().with_config().limit(bytes_max).read_to_vec().map_err(unreachable)?;
    let status = response.status().as_u16();
    if status != 200 {
        let ProblemSummary { code, detail } = serde_json::from_slice(&body).unwrap_or_default();
        let hint = match (status, code.as_ref().and(detail)) {
            (401 | 404, Some(detail)) => format!("; {detail}"),
            (404, None) => format!("; {}", Port::Data.advice()),
            _ => String::new(),
        };

        let code = code.unwrap_or_else(|| {
            response.status().canonical_reason().unwrap_or("refused").to_lowercase().replace(' ', "_")
        });
        let retry_after = numeric_header(response.headers(), "retry-after").map(Duration::from_secs);
        return Err(QueryError::Refused { status, code, hint, retry_after });
    }

    Ok((response, body))
}

fn numeric_header(headers: &HeaderMap, name: &str) -> Option<u64> {
    headers.get(name)?.to_str().ok()?.parse().ok()
}

/// Sleeps for the full duration, even if the thread is unparked earlier.
fn wait(length: Duration) {
    let end = Instant::now() + length;
    while let Some(left) = end.checked_duration_since(Instant::now()).filter(|left| !left.is_zero()) {
        thread::park_timeout(left);
    }
}
