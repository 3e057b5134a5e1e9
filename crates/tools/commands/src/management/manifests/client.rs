//! Calls the manifest endpoints. Each call is safe to repeat, so an outage is retried for a limited time.

use crate::management::{Api, Method, arguments::ManagementArguments};
use rollcall_terminal::{failure::Failure, output};
use serde::{Serialize, de::DeserializeOwned};
use std::{
    cell::Cell,
    thread,
    time::{Duration, Instant},
};

/// Long enough to hash a batch of passwords on a busy node, or to drain a sink.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// Outlasts an election and the restart of a node.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(30);
/// A new cluster adopts its stored format shortly after it becomes ready.
const FORMAT_TIMEOUT: Duration = Duration::from_secs(5);
/// A first connection that closes early may be due to a proxy, or to a wrong port.
const FIRST_RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_PAUSE: Duration = Duration::from_millis(500);

pub(super) struct Client {
    api: Api,
    wait: Option<Duration>,
    has_responded: Cell<bool>,
    has_retried: Cell<bool>,
}

impl Client {
    pub(super) fn new(arguments: &ManagementArguments, wait: Option<Duration>) -> Result<Self, Failure> {
        Ok(Client {
            // The plan has the findings of all steps.
            api: Api::streaming(arguments, IDLE_TIMEOUT)?.quiet(),
            wait,
            has_responded: Cell::new(false),
            has_retried: Cell::new(false),
        })
    }

    pub(super) fn with_login(&self, username: &str, password: &str) -> Self {
        let api = Api { authorization: Some(rollcall_client::http::basic(username, password)), ..self.api.clone() };
        Client { api, wait: self.wait, has_responded: self.has_responded.clone(), has_retried: Cell::new(false) }
    }

    /// Returns true if the last call was sent more than once, so that an earlier attempt may have taken effect.
    pub(super) fn has_retried(&self) -> bool {
        self.has_retried.get()
    }

    pub(super) fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, Failure> {
        self.retry(|| self.api.get(path))
    }

    pub(super) fn post<T: DeserializeOwned>(&self, path: &str, body: &impl Serialize) -> Result<T, Failure> {
        let body = serde_json::to_string(body).map_err(|error| Failure::new(error.to_string()))?;
        self.retry(|| self.api.send(Method::Post, path, &[], &body))
    }

    fn retry<T: DeserializeOwned>(&self, call: impl Fn() -> Result<Vec<u8>, Failure>) -> Result<T, Failure> {
        let mut failing_since: Option<Instant> = None;
        let body = loop {
            self.has_retried.set(failing_since.is_some());
            let failure = match call() {
                Ok(body) => break body,
                Err(failure) => failure,
            };

            let message = failure.messages().join("; ");
            let limit = retry_time(&message, self.has_responded.get()).map(|default| self.wait.unwrap_or(default));
            if failing_since.map(|since| since.elapsed()).unwrap_or_default() >= limit.unwrap_or_default() {
                return Err(failure);
            }

            if failing_since.is_none() {
                output::print_stderr(format_args!("retrying: {message}"));
                failing_since = Some(Instant::now());
            }

            #[allow(clippy::disallowed_methods, reason = "nothing signals that the cluster accepts requests again")]
            thread::sleep(RETRY_PAUSE);
        };

        self.has_responded.set(true);
        let json: &[u8] = if body.is_empty() { b"null" } else { &body };
        serde_json::from_slice(json).map_err(|error| Failure::new(format!("unexpected response: {error}")))
    }
}

/// Returns how long a failure of [`Api`] is retried without `--retry-for`, or `None` if it is permanent.
fn retry_time(message: &str, has_responded: bool) -> Option<Duration> {
    match message.get(..3).and_then(|status| status.parse::<u16>().ok()) {
        Some(408 | 429 | 502..=504) => Some(OUTAGE_TIMEOUT),
        Some(409) if message.contains("older release") => Some(FORMAT_TIMEOUT),
        Some(_) => None,
        None if has_responded => Some(OUTAGE_TIMEOUT),
        None if message.contains("may be an MQTT port") => Some(FIRST_RESPONSE_TIMEOUT),
        // An address that has never responded is probably wrong.
        None => Some(Duration::ZERO),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outages_are_retried_and_rejections_are_not() {
        for message in ["503: no quorum", "502 from a proxy", "request to a node failed"] {
            assert_eq!(retry_time(message, true), Some(OUTAGE_TIMEOUT), "{message}");
        }
        assert_eq!(retry_time("request to a node failed", false), Some(Duration::ZERO));
        assert_eq!(retry_time("Peer disconnected; this may be an MQTT port", false), Some(FIRST_RESPONSE_TIMEOUT));
        assert_eq!([retry_time("401: wrong password", true), retry_time("409: changed", true)], [None, None]);
    }
}
