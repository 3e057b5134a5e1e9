//! Parses JSON without changing its numbers. serde_json rounds integers above 64 bits.

use crate::dialect::Dialect;
use crate::value::{Object, Value};

/// The same as in serde_json.
const DEPTH_MAX: usize = 127;

/// An object or array may end with the terminator of a C string. In it, `NaN` and `Infinity` are null.
pub(crate) fn parse(bytes: &[u8]) -> Option<Value> {
    let mut reader = Reader(str::from_utf8(bytes).ok()?.trim_start_matches('\u{FEFF}'));
    let value = reader.value(0)?;
    reader.0.bytes().all(|byte| byte.is_ascii_whitespace() || (byte == 0 && value.is_composite())).then_some(value)
}

/// Parses JSON text. An integer above 64 bits becomes a string with all its digits.
#[must_use]
pub fn parse_exact_json(text: &str) -> Option<serde_json::Value> {
    parse(text.as_bytes()).map(|value| value.to_json(Dialect::Rollcall))
}

/// The text that is not yet read.
struct Reader<'a>(&'a str);

impl Reader<'_> {
    fn accept(&mut self, symbol: char) -> bool {
        self.0 = self.0.trim_ascii_start();
        self.0.strip_prefix(symbol).map(|rest| self.0 = rest).is_some()
    }

    fn value(&mut self, depth: usize) -> Option<Value> {
        if depth > DEPTH_MAX {
            None
        } else if self.accept('[') {
            let mut items = Vec::new();
            while !self.accept(']') {
                (items.is_empty() || self.accept(',')).then_some(())?;
                items.push(self.value(depth + 1)?);
            }
            Some(Value::Array(items.into()))
        } else if self.accept('{') {
            let mut fields = Object::new();
            while !self.accept('}') {
                (fields.is_empty() || self.accept(',')).then_some(())?;
                let key = self.string().filter(|_| self.accept(':'))?;
                fields.insert(key, self.value(depth + 1)?);
            }

            Some(fields.into())
        } else if self.0.starts_with('"') {
            self.string().map(Value::from)
        } else {
            self.scalar(depth > 0)
        }
    }

    fn string(&mut self) -> Option<String> {
        let mut strings = serde_json::Deserializer::from_str(self.0).into_iter();
        let text = strings.next()?.ok()?;
        self.0 = self.0.get(strings.byte_offset()..)?;
        Some(text)
    }

    fn scalar(&mut self, is_nested: bool) -> Option<Value> {
        let length = self.0.bytes().take_while(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(byte)).count();
        let word;
        (word, self.0) = self.0.split_at(length);

        match word {
            "true" | "false" => Some((word == "true").into()),
            "null" => Some(Value::Null),
            "NaN" | "nan" | "-nan" | "Infinity" | "-Infinity" | "inf" | "-inf" => is_nested.then_some(Value::Null),
            // Rust accepts more spellings of a number than JSON does.
            _ if word.parse::<serde_json::Number>().is_err() => None,
            _ => word.parse().map(Value::Integer).ok().or_else(|| Value::float(word.parse().ok()?).ok()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_document_is_read_as_serde_json_reads_it() {
        let document =
            r#" {"a": [1, -2.5e1, true, null, [], {}], "é\n\ud83d\ude00": {"b": "\"", "b": false}} "#.as_bytes();
        for at in 0..document.len() {
            for new in ["", ",", ":", "\"", "[", "]", "{", "}", "0", "+", ".", "\\", "\n"] {
                let damaged = [&document[..at], new.as_bytes(), &document[at + 1..]].concat();
                assert_eq!(parse(&damaged), Value::parse_basic_json(&damaged), "{}", damaged.escape_ascii());
            }
            assert_eq!(parse(&document[..at]), Value::parse_basic_json(&document[..at]));
        }
        assert_eq!(parse(&[b'['; 100_000]), None);
    }
}
