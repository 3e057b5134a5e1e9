//! Formats JSON values as TOML. The library escapes only ASCII, so this escapes the other characters that can control a
//! terminal.

use serde_json::Value;
use toml_writer::{ToTomlKey as _, ToTomlValue as _, TomlKeyBuilder, TomlStringBuilder};

pub(crate) fn key(name: &str) -> String {
    let key = TomlKeyBuilder::new(name);
    escape(&key.as_unquoted().unwrap_or_else(|| key.as_basic()).to_toml_key())
}

pub(crate) fn dotted_key(path: &[String]) -> String {
    path.iter().map(|name| key(name)).collect::<Vec<_>>().join(".")
}

pub(crate) fn inline(value: &Value) -> String {
    match value {
        Value::String(text) => {
            let string = TomlStringBuilder::new(text);
            let plain =
                string.as_basic_pretty().or_else(|| string.as_literal()).filter(|_| !text.contains(is_invisible));
            escape(&plain.unwrap_or_else(|| string.as_basic()).to_toml_value())
        }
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
    let lines = value.as_str().filter(|text| text.contains('\n') && !text.contains(|c| c != '\n' && is_invisible(c)));
    match lines.and_then(|text| TomlStringBuilder::new(text).as_ml_literal()) {
        Some(literal) => literal.to_toml_value(),
        None => inline(value),
    }
}

/// Escapes the invisible characters of a comment or a quoted string.
pub(crate) fn escape(text: &str) -> String {
    text.chars().map(|c| if is_invisible(c) { format!("\\u{:04X}", u32::from(c)) } else { c.to_string() }).collect()
}

fn is_invisible(c: char) -> bool {
    c.is_control() || matches!(c, '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_text_is_read_back_and_shows_no_invisible_character() {
        for text in
            ["", "a b", "a\"\\", "'\"", "a\nb'", "a\r\n\t", "'''\n", "\\\u{1b}\u{9b}", "\"\u{202e}", "\n\u{200b}"]
        {
            let line = format!("{} = {}", key(text), block(&Value::from(text)));

            assert!(!line.contains(|c| c != '\n' && is_invisible(c)), "{line:?}");
            assert_eq!(line.parse::<toml::Table>().unwrap()[text].as_str(), Some(text), "{line:?}");
        }
    }
}
