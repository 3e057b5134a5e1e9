//! Prints benchmark reports as JSON or as text.

use rollcall_client::mqtt::ConnectError;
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

/// Like [`format_counts`], for the names of [`ConnectError`]s, with an explanation after each count.
pub(crate) fn format_connect_errors(counts: &BTreeMap<String, u64>) -> String {
    let format = |(name, count): (&String, &u64)| match ConnectError::explain_name(name) {
        Some(meaning) => format!("{name}: {count} ({meaning})"),
        None => format!("{name}: {count}"),
    };
    counts.iter().map(format).collect::<Vec<_>>().join("  ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connect_errors_are_explained() {
        let counts = BTreeMap::from([(ConnectError::Refused(4).name(), 3), (ConnectError::Timeout.name(), 1)]);
        assert_eq!(format_connect_errors(&counts), "connack_4: 3 (bad user name or password)  timeout: 1");
    }
}
