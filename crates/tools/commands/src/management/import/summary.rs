//! Collects and prints the result of an import: findings, totals and the translated configuration.

use super::arguments::TargetArguments;
use crate::management::findings;
use rollcall_api_model::ChangeFinding;
use rollcall_import::{Finding, Location, Report, Severity};
use rollcall_terminal::{
    failure::Failure,
    output::{self, printable},
};
use serde_json::{Value, json};
use std::collections::BTreeMap;

#[derive(Default)]
pub(super) struct Summary {
    pub(super) report: Report,
    /// What the cluster reports about the changes. `report` is about the files.
    pub(super) change_findings: Vec<ChangeFinding>,
    configuration: Option<String>,
    /// The number of items by kind and result.
    totals: BTreeMap<&'static str, BTreeMap<&'static str, usize>>,
}

impl Summary {
    pub(super) fn new(report: Report, configuration: Option<String>) -> Summary {
        Summary { report, configuration, ..Summary::default() }
    }

    pub(super) fn count(&mut self, kind: &'static str, result: &'static str, items: usize) {
        if items > 0 {
            *self.totals.entry(kind).or_default().entry(result).or_default() += items;
        }
    }

    /// Records the cluster's response to one write, and `result` if it succeeded.
    pub(super) fn record(
        &mut self,
        kind: &'static str,
        at: &Location,
        result: &'static str,
        written: Result<(), String>,
    ) {
        self.count(kind, if written.is_ok() { result } else { "rejected" }, 1);
        if let Err(why) = written {
            self.report.skipped(at, format!("the cluster rejected it: {why}"));
        }
    }

    /// Prints the summary, also if the import stopped early, and returns the command's result.
    pub(super) fn finish(self, target: &TargetArguments, result: Result<(), Failure>) -> Result<(), Failure> {
        if target.api.json { self.print_json(target.dry_run) } else { self.print_text() }?;
        if target.dry_run {
            output::print_stderr("dry run: nothing was changed");
        }

        result?;
        match self.totals.values().filter_map(|results| results.get("rejected")).sum::<usize>() {
            0 => Ok(()),
            rejected => Err(Failure::new(format!("the cluster rejected {rejected} of the items; see the report"))),
        }
    }

    fn print_json(&self, dry_run: bool) -> Result<(), Failure> {
        let object = |Finding { at, severity, reason }: &Finding| json!({"file": &*at.file, "line": at.line, "severity": severity, "reason": reason});
        let findings: Vec<Value> = self.report.findings().into_iter().map(object).collect();
        output::json(json!({
            "dry_run": dry_run, "totals": self.totals, "findings": findings, "change_findings": self.change_findings,
            "configuration": self.configuration,
        }))
    }

    fn print_text(&self) -> Result<(), Failure> {
        if let Some(configuration) = &self.configuration {
            output::line(configuration)?;
        }

        let reported = self.report.findings();
        if reported.iter().any(|finding| finding.severity == Severity::Differs) {
            output::print_stderr("in this report, `differs` marks an item that is imported but behaves differently");
        }

        for finding in reported {
            output::line(printable(&finding.to_string()))?;
        }

        findings::print(&self.change_findings);
        self.totals.iter().try_for_each(|(kind, results)| {
            let counts: Vec<String> = results.iter().map(|(result, count)| format!("{count} {result}")).collect();
            output::line(format_args!("{kind}: {}", counts.join(", ")))
        })
    }
}
