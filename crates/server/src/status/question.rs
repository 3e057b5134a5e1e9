//! Questions over HTTP or HTTPS, asked again where the node says when: about one client, or about many at once where the
//! server knows that call. Other products may not.

use crate::web_client;
use rollcall_client::http::encode_segment;
use rollcall_terminal::failure::Failure;
use serde::Deserialize;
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

/// Longest wait before a question is asked again, whatever the node says.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(10);
/// Wait where the node does not say how long.
const RETRY_AFTER_DEFAULT: Duration = Duration::from_secs(1);
/// Longest answer about one client that is read, in bytes.
const ANSWER_BYTES_MAX: u64 = 64 * 1024;
/// Longest answer about many: their ids come back, and those may have been 1 MiB.
const BATCH_ANSWER_BYTES_MAX: u64 = 8 << 20;
/// Longest request target the gateway takes.
const TARGET_BYTES_MAX: usize = 65_534;

/// What a node says about a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Answer {
    pub(super) online: bool,
    pub(super) node: Option<String>,
    pub(super) epoch: Option<u64>,
    pub(super) partition: Option<u64>,
    pub(super) index: Option<u64>,
}

/// Why there is no answer.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum NoAnswer {
    /// The node said something else than 200.
    #[error("{status} {code}")]
    Refused { status: u16, code: String, retry_after: Option<Duration> },
    /// Nothing came.
    #[error("{0}")]
    Unreachable(String),
    /// 200 with a body that is no answer.
    #[error("the answer is no status")]
    Malformed,
    /// The id makes a request target longer than the gateway takes, and the server knows no other way to ask.
    #[error("the id is too long for a GET")]
    TooLong,
    /// A line of standard input is neither a known client nor a single id.
    #[error("line {number} {why}")]
    AmbiguousLine { number: usize, why: &'static str },
}

impl NoAnswer {
    /// The server does not know the call.
    fn is_unknown_call(&self) -> bool {
        matches!(self, NoAnswer::Refused { status: 404 | 405 | 501, .. })
    }

    /// HTTP status, where there was one.
    pub(super) fn status(&self) -> Option<u16> {
        match self {
            NoAnswer::Refused { status, .. } => Some(*status),
            _ => None,
        }
    }

    /// The stable code of the problem, where there was one.
    pub(super) fn code(&self) -> Option<&str> {
        match self {
            NoAnswer::Refused { code, .. } => Some(code),
            _ => None,
        }
    }
}

/// What becomes of a question about many clients.
pub(super) enum Together {
    /// In the order of the ids.
    Answered(Vec<Answer>),
    /// None of them has an answer.
    Unanswered(NoAnswer),
    /// Each must be asked about by itself, and again this often.
    OneByOne { retries: u8 },
}

/// Asks one node; cheap to share between threads.
pub(super) struct Questioner {
    agent: Agent,
    base: String,
    authorization: Option<String>,
    retries: u8,
    /// The server has said that it answers no batches.
    one_by_one: AtomicBool,
}

#[derive(Deserialize)]
struct Body {
    online: bool,
}

#[derive(Deserialize)]
struct Batch {
    results: Vec<One>,
}

/// Partition and index are those of one question alone.
#[derive(Deserialize)]
struct One {
    client_id: String,
    online: bool,
    epoch: Option<u64>,
    node: Option<String>,
}

#[derive(Deserialize)]
struct Problem {
    code: String,
}

impl Questioner {
    pub(super) fn new(
        url: &str,
        authorization: Option<String>,
        retries: u8,
        timeout_ms: u64,
    ) -> Result<Questioner, Failure> {
        let agent = web_client::agent(url, Duration::from_millis(timeout_ms))?;
        let base = url.trim_end_matches('/').to_owned();
        Ok(Questioner { agent, base, authorization, retries, one_by_one: AtomicBool::new(false) })
    }

    /// Asks about one client.
    pub(super) fn ask(&self, id: &str, retries: u8) -> Result<Answer, NoAnswer> {
        let url = format!("{}/client-id/{}/status", self.base, encode_segment(id));
        if url.len() <= TARGET_BYTES_MAX {
            return patiently(retries, || self.get(&url));
        }
        if self.one_by_one.load(Relaxed) {
            return Err(NoAnswer::TooLong);
        }
        let ids = [id.to_owned()];
        match patiently(retries, || self.post(&ids)) {
            Ok(answers) => answers.into_iter().next().ok_or(NoAnswer::Malformed),
            Err(no_answer) if no_answer.is_unknown_call() => Err(NoAnswer::TooLong),
            Err(no_answer) => Err(no_answer),
        }
    }

    /// Asks about many clients at once.
    pub(super) fn ask_together(&self, ids: &[String]) -> Together {
        if self.one_by_one.load(Relaxed) {
            return Together::OneByOne { retries: self.retries };
        }
        match patiently(self.retries, || self.post(ids)) {
            Ok(answers) => Together::Answered(answers),
            Err(no_answer) if no_answer.is_unknown_call() => {
                self.one_by_one.store(true, Relaxed);
                Together::OneByOne { retries: self.retries }
            }
            Err(no_answer @ (NoAnswer::Refused { status: 401 | 403 | 429, .. } | NoAnswer::Unreachable(_))) => {
                Together::Unanswered(no_answer)
            }
            // One bad id, or one partition without a quorum, keeps all the others from their answers. They have waited.
            Err(_) => Together::OneByOne { retries: 0 },
        }
    }

    /// How often to ask again after 429 and 503.
    pub(super) fn retries(&self) -> u8 {
        self.retries
    }

    fn get(&self, url: &str) -> Result<Answer, NoAnswer> {
        let mut request = self.agent.get(url);
        if let Some(authorization) = &self.authorization {
            request = request.header("Authorization", authorization);
        }
        let (response, body) = whole(request.call(), ANSWER_BYTES_MAX)?;
        let Body { online } = serde_json::from_slice(&body).map_err(|_| NoAnswer::Malformed)?;
        let headers = response.headers();
        Ok(Answer {
            online,
            node: headers.get("rollcall-node").and_then(|value| value.to_str().ok()).map(str::to_owned),
            epoch: number(headers, "rollcall-epoch"),
            partition: number(headers, "rollcall-partition"),
            index: number(headers, "rollcall-index"),
        })
    }

    fn post(&self, ids: &[String]) -> Result<Vec<Answer>, NoAnswer> {
        let mut request =
            self.agent.post(format!("{}/client-ids/status", self.base)).header("Content-Type", "application/json");
        if let Some(authorization) = &self.authorization {
            request = request.header("Authorization", authorization);
        }
        let sent = request.send(json!({ "client_ids": ids }).to_string());
        let (_, body) = whole(sent, BATCH_ANSWER_BYTES_MAX)?;
        let Batch { results } = serde_json::from_slice(&body).map_err(|_| NoAnswer::Malformed)?;
        // An answer that belongs to another id would be a wrong one.
        if !results.iter().map(|one| &one.client_id).eq(ids) {
            return Err(NoAnswer::Malformed);
        }
        let answer =
            |one: One| Answer { online: one.online, node: one.node, epoch: one.epoch, partition: None, index: None };
        Ok(results.into_iter().map(answer).collect())
    }
}

/// Asks again after 429 and 503, each time after the wait that the node asks for.
fn patiently<T>(retries: u8, ask_once: impl Fn() -> Result<T, NoAnswer>) -> Result<T, NoAnswer> {
    let mut left = retries;
    loop {
        let outcome = ask_once();
        match &outcome {
            Err(NoAnswer::Refused { status: 429 | 503, retry_after, .. }) if left > 0 => {
                left -= 1;
                wait(retry_after.unwrap_or(RETRY_AFTER_DEFAULT).min(RETRY_AFTER_MAX));
            }
            _ => return outcome,
        }
    }
}

/// A 200 with its body.
fn whole(
    answer: Result<Response<ureq::Body>, ureq::Error>,
    bytes_max: u64,
) -> Result<(Response<ureq::Body>, Vec<u8>), NoAnswer> {
    let unreachable = |error: ureq::Error| NoAnswer::Unreachable(error.to_string());
    let mut response = answer.map_err(unreachable)?;
    let body = response.body_mut().with_config().limit(bytes_max).read_to_vec().map_err(unreachable)?;
    let status = response.status().as_u16();
    if status != 200 {
        let code = serde_json::from_slice::<Problem>(&body).map_or_else(
            |_| response.status().canonical_reason().unwrap_or("refused").to_lowercase().replace(' ', "_"),
            |problem| problem.code,
        );
        let retry_after = number(response.headers(), "retry-after").map(Duration::from_secs);
        return Err(NoAnswer::Refused { status, code, retry_after });
    }
    Ok((response, body))
}

fn number(headers: &HeaderMap, name: &str) -> Option<u64> {
    headers.get(name)?.to_str().ok()?.parse().ok()
}

/// The wait the node asked for. Nothing can end it earlier.
fn wait(length: Duration) {
    let end = Instant::now() + length;
    while let Some(left) = end.checked_duration_since(Instant::now()).filter(|left| !left.is_zero()) {
        thread::park_timeout(left);
    }
}
