//! The report of a run.

use super::{outages::Outage, plan::RunId, verdict::Verdict};
use crate::report::format_connect_errors;
use serde::Serialize;
use std::collections::BTreeMap;

#[derive(Serialize)]
pub(super) struct Report {
    pub(super) bench: &'static str,
    pub(super) run: RunId,
    pub(super) passed: bool,
    pub(super) failures: Vec<String>,
    pub(super) devices: u32,
    /// The time until every device had connected, or `None` if some did not.
    pub(super) connect_s: Option<f64>,
    /// The duration of the final check.
    pub(super) check_s: f64,
    pub(super) connects: u64,
    pub(super) backend_reconnects: u64,
    pub(super) errors: BTreeMap<String, u64>,
    pub(super) outages: Vec<Outage>,
    #[serde(flatten)]
    pub(super) verdict: Verdict,
}

impl Report {
    pub(super) fn to_text(&self) -> String {
        let Verdict { online, offline, acknowledged, duplicates, .. } = self.verdict;
        let connected = self.connect_s.map_or("not all connected".to_owned(), |s| format!("connected in {s:.1} s"));
        let mut rows = vec![
            ("devices", format!("{}, {connected}", self.devices)),
            ("messages", format!("{acknowledged} acknowledged, {duplicates} duplicates")),
        ];
        rows.extend(self.outages.iter().map(|outage| ("outage", outage.to_text())));

        if !self.errors.is_empty() {
            rows.push(("retried errors", format_connect_errors(&self.errors)));
        }

        rows.push(("final check", format!("{online} online and {offline} offline, in {:.1} s", self.check_s)));
        for (name, violations) in self.verdict.checks() {
            let ids: Vec<String> = violations.examples.iter().map(|device| self.run.device_id(*device)).collect();
            let examples = if ids.is_empty() { String::new() } else { format!(" (see {})", ids.join(", ")) };
            rows.push((name, format!("{}{examples}", violations.count)));
        }

        rows.push(("verdict", if self.passed { "passed" } else { "FAILED" }.to_owned()));
        rows.iter().map(|(name, value)| format!("{name:<23}{value}\n")).collect()
    }
}
