//! Prints benchmark reports as JSON or as text.

use rollcall_terminal::{failure::Failure, output};
use serde::Serialize;
use std::{collections::BTreeMap, fmt::Display};

pub(crate) fn print_report<R: Serialize>(
    report: &R,
    json: bool,
    text: impl FnOnce(&R) -> String,
) -> Result<(), Failure> {
    if !json {
        return output::print(text(report));
    }
    let json = serde_json::to_string_pretty(report)
        .map_err(|error| Failure::new(format!("cannot serialize the report: {error}")))?;
    output::json(json)
}

/// Formats the map as `name: count` pairs on one line.
pub(crate) fn format_counts<K: Display>(counts: &BTreeMap<K, u64>) -> String {
    counts.iter().map(|(key, count)| format!("{key}: {count}")).collect::<Vec<_>>().join("  ")
}
