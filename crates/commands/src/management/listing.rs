//! Prints a paged list of the management API as each page arrives, so that a long list needs little memory.

use super::{Api, arguments::ManagementArguments, history::cell};
use rollcall_client::http::encode_segment;
use rollcall_terminal::{
    failure::Failure,
    output::{self, printable},
};
use serde_json::Value;

/// The number of items per request.
const PAGE_SIZE: usize = 1000;

pub(super) struct Listing {
    pub(super) path: &'static str,
    /// The response field that holds the items.
    pub(super) items: &'static str,
    /// The response field that points to the next page.
    pub(super) cursor_field: &'static str,
    /// The query parameter that takes that field's value.
    pub(super) cursor_parameter: &'static str,
    pub(super) header: &'static [&'static str],
    pub(super) row: fn(&Value) -> Vec<String>,
}

impl Listing {
    pub(super) fn print(
        &self,
        arguments: &ManagementArguments,
        filters: &[(&str, &Option<String>)],
        limit: Option<usize>,
    ) -> Result<(), Failure> {
        let (api, filters) = (Api::new(arguments)?, parameters(filters));
        let (mut left, mut cursor, mut widths) = (limit.unwrap_or(usize::MAX), String::new(), Vec::new());
        let mut unanswered = Vec::new();
        while left > 0 {
            let page: Value = api.read(&format!("{}?limit={}{filters}{cursor}", self.path, PAGE_SIZE.min(left)))?;
            for node in items(&page["unanswered"]).iter().map(cell) {
                if !unanswered.contains(&node) {
                    output::print_stderr(format_args!("{} did not respond: the list is incomplete", printable(&node)));
                    unanswered.push(node);
                }
            }
            let found = items(&page[self.items]);
            left = left.saturating_sub(found.len());
            if arguments.json {
                found.iter().try_for_each(output::json)?;
            } else {
                let (rows, with_header) = (found.iter().map(self.row).collect::<Vec<_>>(), widths.is_empty());
                output::print(output::table(self.header, &rows, &mut widths, with_header))?;
            }
            match &page[self.cursor_field] {
                Value::Null => break,
                next => cursor = format!("&{}={}", self.cursor_parameter, encode_segment(&cell(next))),
            }
        }
        Ok(())
    }
}

/// Encodes the parameters that have a value, each with a leading `&`.
pub(super) fn parameters(values: &[(&str, &Option<String>)]) -> String {
    values.iter().filter_map(|(name, value)| Some(format!("&{name}={}", encode_segment(value.as_ref()?)))).collect()
}

/// Returns the items of an array, or none for any other value.
pub(super) fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// Formats these fields of an item as table cells.
pub(super) fn cells(item: &Value, fields: &[&str]) -> Vec<String> {
    let text = |field: &&str| match &item[*field] {
        Value::Array(list) => list.iter().map(cell).collect::<Vec<_>>().join(","),
        other => cell(other),
    };
    fields.iter().map(text).map(|text| if text.is_empty() { "-".to_owned() } else { text }).collect()
}

/// Formats a list that has no pages.
pub(super) fn table(header: &[&str], list: &[Value], row: impl Fn(&Value) -> Vec<String>) -> String {
    output::table(header, &list.iter().map(row).collect::<Vec<_>>(), &mut Vec::new(), true)
}
