//! Formats JSON values as TOML. Unlike the `toml` crate, it escapes every character that can control a terminal.

use serde_json::Value;

pub(crate) fn key(name: &str) -> String {
    let is_bare = !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_'));
    if is_bare { name.to_owned() } else { format!("\"{}\"", escape(name)) }
}

pub(crate) fn dotted_key(path: &[String]) -> String {
    path.iter().map(|name| key(name)).collect::<Vec<_>>().join(".")
}

pub(crate) fn inline(value: &Value) -> String {
    match value {
        Value::String(text) if text.contains(['"', '\\']) && !text.contains(|c| c == '\'' || is_invisible(c)) => {
            format!("'{text}'")
        }
        Value::String(text) => format!("\"{}\"", escape(text)),
        Value::Array(items) => format!("[{}]", items.iter().map(inline).collect::<Vec<_>>().join(", ")),
        Value::Object(fields) => {
            let present = fields.iter().filter(|(_, value)| !value.is_null());
            let pairs: Vec<_> = present.map(|(name, value)| format!("{} = {}", key(name), inline(value))).collect();
            if pairs.is_empty() { "{}".to_owned() } else { format!("{{ {} }}", pairs.join(", ")) }
        }
        scalar => scalar.to_string(),
    }
}

/// Like [`inline`], but keeps the lines of a text such as a statement or a certificate.
pub(crate) fn block(value: &Value) -> String {
    let is_literal = |text: &str| !text.contains("'''") && !text.contains(|c| c != '\n' && is_invisible(c));
    match value.as_str() {
        Some(text) if text.contains('\n') && is_literal(text) => format!("'''\n{text}'''"),
        _ => inline(value),
    }
}

pub(crate) fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '"' | '\\' => escaped.extend(['\\', c]),
            '\n' => escaped.push_str("\\n"),
            c if is_invisible(c) => escaped.push_str(&format!("\\u{:04X}", u32::from(c))),
            c => escaped.push(c),
        }
    }

    escaped
}

fn is_invisible(c: char) -> bool {
    c.is_control() || matches!(c, '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}')
}
