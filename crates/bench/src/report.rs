//! How a report is shown: as JSON or as text. What does not belong here: what any of them says.

use rollcall_terminal::{failure::Failure, output};
use serde::Serialize;
use std::{collections::BTreeMap, fmt::Display};

/// Prints the report as asked for.
pub(crate) fn show<R: Serialize>(report: &R, json: bool, text: impl FnOnce(&R) -> String) -> Result<(), Failure> {
    if !json {
        return output::print(text(report));
    }
    let json = serde_json::to_string_pretty(report)
        .map_err(|error| Failure::new(format!("cannot write the report: {error}")))?;
    output::json(json)
}

/// Counts by name, in one line.
pub(crate) fn counts<K: Display>(counts: &BTreeMap<K, u64>) -> String {
    counts.iter().map(|(key, count)| format!("{key}: {count}")).collect::<Vec<_>>().join("  ")
}
