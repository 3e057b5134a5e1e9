//! Prints what a node reports about a change, and sends dry runs. The commands do not check changes themselves.

use super::{Api, Method, arguments::ManagementArguments};
use rollcall_api_model::{ChangeFinding, DRY_RUN_PREFIX, DryRun, FINDINGS_HEADER, Resource};
use rollcall_terminal::{
    failure::Failure,
    output::{self, printable},
};
use serde_json::json;
use std::sync::{Arc, Mutex, PoisonError};
use ureq::http::HeaderMap;

/// Further notes are only counted. `--json` has them all.
const NOTES_PRINTED_MAX: usize = 20;

/// The findings in the response headers that a client has received.
#[derive(Clone, Default)]
pub(super) struct FindingLog {
    is_quiet: bool,
    received: Arc<Mutex<Vec<ChangeFinding>>>,
}

impl FindingLog {
    pub(super) fn receive(&self, headers: &HeaderMap) {
        let header = headers.get(FINDINGS_HEADER);
        let findings: Vec<_> = header.and_then(|json| serde_json::from_slice(json.as_bytes()).ok()).unwrap_or_default();
        if !self.is_quiet {
            print(&findings);
        }
        self.add(findings);
    }

    pub(super) fn add(&self, findings: Vec<ChangeFinding>) {
        self.received.lock().unwrap_or_else(PoisonError::into_inner).extend(findings);
    }

    pub(super) fn take(&self) -> Vec<ChangeFinding> {
        std::mem::take(&mut self.received.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Prints the warnings of a stored resource that were not among the findings. The header holds only the first few.
    pub(super) fn print_rest(&self, path: &str, stored: &Resource) {
        let printed = self.take();
        let kind = path.split('/').next().unwrap_or_default();
        for one in stored.warnings.iter().filter(|one| printed.iter().all(|other| other.message != one.message)) {
            print(&[ChangeFinding::warning(&one.code, kind, &stored.name, &one.message).in_field(&one.field)]);
        }
    }
}

impl Api {
    /// Returns a client that leaves the printing of findings to its caller.
    pub(super) fn quiet(&self) -> Api {
        Api { findings: FindingLog { is_quiet: true, ..FindingLog::default() }, ..self.clone() }
    }

    pub(super) fn dry_run_put(
        &self,
        arguments: &ManagementArguments,
        path: &str,
        headers: &[(&str, &str)],
        body: &str,
    ) -> Result<(), Failure> {
        print_dry_run(arguments, &self.quiet().send(Method::Put, &format!("{DRY_RUN_PREFIX}{path}"), headers, body)?)
    }
}

pub(super) fn print(findings: &[ChangeFinding]) {
    let (warnings, notes): (Vec<_>, Vec<_>) = findings.iter().partition(|finding| finding.is_warning());
    for finding in warnings.iter().chain(notes.iter().take(NOTES_PRINTED_MAX)) {
        output::print_stderr(printable(&finding.to_string()));
    }
    if notes.len() > NOTES_PRINTED_MAX {
        output::print_stderr(format_args!("note: further findings: {}", notes.len() - NOTES_PRINTED_MAX));
    }
}

pub(super) fn print_warnings(warnings: &[String]) {
    for warning in warnings {
        output::print_stderr(format_args!("warning: {}", printable(warning)));
    }
}

pub(super) fn dry_run_put(
    arguments: &ManagementArguments,
    path: &str,
    headers: &[(&str, &str)],
    body: &str,
) -> Result<(), Failure> {
    Api::new(arguments)?.dry_run_put(arguments, path, headers, body)
}

pub(super) fn dry_run_delete(arguments: &ManagementArguments, path: &str) -> Result<(), Failure> {
    print_dry_run(arguments, &Api::new(arguments)?.quiet().delete(&format!("{DRY_RUN_PREFIX}{path}"))?)
}

pub(super) fn print_dry_run(arguments: &ManagementArguments, response: &[u8]) -> Result<(), Failure> {
    let DryRun { findings, confirm } =
        serde_json::from_slice(response).map_err(|_| Failure::new("the response is not the result of a dry run"))?;
    if !arguments.json {
        print(&findings);
    }

    output::print_result(
        arguments.json,
        &json!({"dry_run": true, "findings": findings, "confirm": confirm}),
        "dry run: nothing was changed",
    )
}
