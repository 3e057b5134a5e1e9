//! The report of an import. A reason never quotes a line that may hold a password.

use serde::Serialize;
use std::{fmt, sync::Arc};

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Location {
    pub file: Arc<str>,
    /// The 1-based line, or `None` for the whole file.
    pub line: Option<usize>,
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            Some(line) => write!(f, "{}:{line}", self.file),
            None => f.write_str(&self.file),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// The item is not imported.
    Skipped,
    /// The item is imported, but behaves differently.
    Differs,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Finding {
    pub at: Location,
    pub severity: Severity,
    pub reason: String,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let severity = match self.severity {
            Severity::Skipped => "skipped",
            Severity::Differs => "differs",
        };
        write!(f, "{}: {severity}: {}", self.at, self.reason)
    }
}

#[derive(Default, Debug)]
pub struct Report {
    findings: Vec<Finding>,
}

impl Report {
    pub fn skipped(&mut self, at: &Location, reason: impl Into<String>) {
        self.findings.push(Finding { at: at.clone(), severity: Severity::Skipped, reason: reason.into() });
    }

    pub fn differs(&mut self, at: &Location, reason: impl Into<String>) {
        self.findings.push(Finding { at: at.clone(), severity: Severity::Differs, reason: reason.into() });
    }

    pub fn append(&mut self, other: Report) {
        self.findings.extend(other.findings);
    }

    /// Returns the findings by file and line.
    #[must_use]
    pub fn findings(&self) -> Vec<&Finding> {
        let mut sorted: Vec<&Finding> = self.findings.iter().collect();
        sorted.sort_by_key(|finding| (&finding.at.file, finding.at.line));
        sorted
    }
}
