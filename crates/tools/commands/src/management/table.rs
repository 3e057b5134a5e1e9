//! Formats tables and their cells.

use crate::utc::utc;
use rollcall_terminal::output;
use std::fmt::Display;

/// Formats a list that has no pages.
pub(super) fn table<T>(header: &[&str], list: impl IntoIterator<Item = T>, row: impl Fn(T) -> Vec<String>) -> String {
    output::table(header, &list.into_iter().map(row).collect::<Vec<_>>(), &mut Vec::new(), true)
}

/// Formats the values as cells, with a dash for each empty one.
pub(super) fn cells(values: &[&dyn Display]) -> Vec<String> {
    values.iter().map(ToString::to_string).map(|text| if text.is_empty() { "-".to_owned() } else { text }).collect()
}

/// Formats the value, or a dash if there is none.
pub(super) fn optional(value: Option<impl Display>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

pub(super) fn time(unix_ms: Option<u64>) -> String {
    optional(unix_ms.map(utc))
}

/// Returns the MQTT version for the protocol level of a CONNECT.
pub(super) fn protocol(level: u8) -> String {
    match level {
        3 => "3.1".to_owned(),
        4 => "3.1.1".to_owned(),
        level => level.to_string(),
    }
}
