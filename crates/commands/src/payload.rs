//! Formats the payload of a message that is given as JSON. The caller escapes the result for the terminal.

use serde_json::Value;

/// The maximum number of characters of a payload that a table shows.
const PREVIEW_CHARS_MAX: usize = 80;

/// Returns the payload as text, or in Base64 with a prefix if it is not UTF-8.
pub(crate) fn text(message: &Value) -> String {
    match message["payload_base64"].as_str() {
        Some(encoded) => format!("base64:{encoded}"),
        None => message["payload"].as_str().unwrap_or_default().to_owned(),
    }
}

/// Returns the start of the payload, for a table.
pub(crate) fn preview(message: &Value) -> String {
    let mut text = text(message);
    if let Some((end, _)) = text.char_indices().nth(PREVIEW_CHARS_MAX) {
        text.replace_range(end.., "…");
    }
    text
}
