//! The cluster that an import writes to. Every call of an import is safe to repeat, so an outage is retried.

use super::arguments::TargetArguments;
use crate::management::{Api, Method, findings::FindingLog};
use rollcall_api_model::{Consent, DRY_RUN_PREFIX, DryRun};
use rollcall_terminal::{failure::Failure, output};
use serde::{
    Serialize,
    de::{DeserializeOwned, IgnoredAny},
};
use serde_json::{Value, json};
use std::{thread, time::Duration};

/// Long enough for a batch of clear passwords on a busy node.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// Together with the pause, this outlasts an election.
const RETRIES_MAX: usize = 10;
const RETRY_PAUSE: Duration = Duration::from_secs(1);

pub(super) struct Cluster {
    api: Api,
    pub(super) dry_run: bool,
}

impl Cluster {
    /// Returns `None` for a dry run that cannot reach the cluster.
    pub(super) fn connect(target: &TargetArguments) -> Result<Option<Cluster>, Failure> {
        match Api::new(&target.api).and_then(|api| api.get("cluster")) {
            Ok(_) => {
                Ok(Some(Cluster { api: Api::streaming(&target.api, IDLE_TIMEOUT)?.quiet(), dry_run: target.dry_run }))
            }
            Err(failure) if target.dry_run => {
                let why = failure.messages().join("; ");
                output::print_stderr(format_args!("checking only the input, without the cluster: {why}"));
                Ok(None)
            }
            Err(failure) => Err(failure),
        }
    }

    pub(super) fn findings(&self) -> &FindingLog {
        &self.api.findings
    }

    /// Returns a client whose findings are not part of the import's report.
    pub(super) fn unreported(&self) -> Cluster {
        Cluster { api: self.api.quiet(), dry_run: self.dry_run }
    }

    /// Returns a client that changes and reports nothing.
    pub(super) fn rehearsal(&self) -> Cluster {
        Cluster { dry_run: true, ..self.unreported() }
    }

    /// Returns `None` for 404.
    pub(super) fn get<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>, Failure> {
        match retry(|| self.api.get(path)) {
            Err(failure) if status(&failure) == Some(404) => Ok(None),
            response => response.map(Some),
        }
    }

    pub(super) fn send<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: &impl Serialize,
    ) -> Result<T, Failure> {
        let body = json!(body).to_string();
        retry(|| self.api.send(method, path, &[], &body))
    }

    /// Writes one item. The caller copies [`Self::dry_run`] into the body, so that a dry run only validates it.
    pub(super) fn write(&self, method: Method, path: &str, body: &impl Serialize) -> Result<ItemResult, Failure> {
        item_result(self.send(method, path, body))
    }

    /// Deletes one item, except in a dry run.
    pub(super) fn delete(&self, path: &str, consent: &Consent) -> Result<ItemResult, Failure> {
        if self.dry_run {
            // The item may be gone already, and a sink is still used by the rule that the import would delete first.
            return match retry::<DryRun>(|| self.api.delete(&format!("{DRY_RUN_PREFIX}{path}"))) {
                Ok(plan) => Ok(consent.clone().spend(&plan.findings).map_err(|missing| missing.message)),
                Err(failure) if matches!(status(&failure), Some(404 | 409)) => Ok(Ok(())),
                Err(failure) => item_result(Err(failure)),
            };
        }

        match retry(|| self.api.delete(&consent.add_to(path))) {
            Err(failure) if status(&failure) == Some(404) => Ok(Ok(())),
            response => item_result(response),
        }
    }
}

/// An error means that only this item is rejected, and the import continues.
pub(super) type ItemResult = Result<(), String>;

fn item_result(response: Result<IgnoredAny, Failure>) -> Result<ItemResult, Failure> {
    match response {
        Err(failure) if matches!(status(&failure), Some(400 | 409 | 413 | 422)) => {
            Ok(Err(failure.messages().join("; ")))
        }
        response => response.map(|_| Ok(())),
    }
}

/// Returns the HTTP status with which [`Api`] starts the message of a rejected request.
fn status(failure: &Failure) -> Option<u16> {
    failure.messages().first()?.split_once(':')?.0.parse().ok()
}

fn retry<T: DeserializeOwned>(call: impl Fn() -> Result<Vec<u8>, Failure>) -> Result<T, Failure> {
    let mut response = call();
    for _ in 0..RETRIES_MAX {
        if !response.as_ref().is_err_and(|failure| matches!(status(failure), Some(429 | 503))) {
            break;
        }
        #[allow(clippy::disallowed_methods, reason = "nothing signals that the cluster accepts requests again")]
        thread::sleep(RETRY_PAUSE);
        response = call();
    }

    let json = match response?.as_slice() {
        [] => Value::Null,
        body => serde_json::from_slice(body).map_err(|_| Failure::new("the response is not JSON"))?,
    };

    serde_json::from_value(json).map_err(|error| Failure::new(format!("unexpected response: {error}")))
}
