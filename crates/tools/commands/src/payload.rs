//! Formats the payload of a message. The caller escapes the result for the terminal.

use rollcall_api_model::Message;

/// The maximum number of characters of a payload that a table shows.
const PREVIEW_CHARS_MAX: usize = 80;
pub(crate) const HIDDEN: &str = "(hidden: no policy allows you to subscribe to this topic)";

/// Returns the payload as text, or in Base64 with a prefix if it is not UTF-8.
pub(crate) fn text(message: &Message) -> String {
    if message.payload_hidden {
        return HIDDEN.to_owned();
    }

    from_fields(message.payload.as_deref(), message.payload_base64.as_deref())
}

/// Like [`text`], for the two payload fields of any response.
pub(crate) fn from_fields(plain: Option<&str>, base64: Option<&str>) -> String {
    match base64 {
        Some(encoded) => format!("base64:{encoded}"),
        None => plain.unwrap_or_default().to_owned(),
    }
}

/// Returns the start of the payload, for a table.
pub(crate) fn preview(message: &Message) -> String {
    let mut text = text(message);
    if let Some((end, _)) = text.char_indices().nth(PREVIEW_CHARS_MAX) {
        text.replace_range(end.., "…");
    }
    text
}
