//! Generates the client ids of a benchmark. Each id is a prefix followed by a number.

use super::arguments::IdArguments;
use base64::{Engine, engine::general_purpose::STANDARD};
use rollcall_client::http::encode_segment;

/// A range of consecutive client ids, which are formatted on demand rather than stored.
#[derive(Clone, Debug)]
pub(crate) struct IdSpace {
    prefix: String,
    url_encoded_prefix: String,
    json_escaped_prefix: String,
    digits: usize,
    start: u64,
    count: u64,
}

impl IdSpace {
    pub(crate) fn new(arguments: &IdArguments, count: u64) -> IdSpace {
        let in_json = serde_json::Value::String(arguments.id_prefix.clone()).to_string();
        IdSpace {
            prefix: arguments.id_prefix.clone(),
            url_encoded_prefix: encode_segment(&arguments.id_prefix),
            json_escaped_prefix: in_json.trim_start_matches('"').strip_suffix('"').unwrap_or_default().to_owned(),
            digits: usize::from(arguments.id_digits),
            start: arguments.id_start,
            count,
        }
    }

    pub(crate) fn count(&self) -> u64 {
        self.count
    }

    /// Returns the id at a zero-based index.
    pub(crate) fn id(&self, place: u64) -> String {
        let mut id = Vec::with_capacity(self.prefix.len() + self.digits);
        self.push_raw(place, &mut id);
        String::from_utf8_lossy(&id).into_owned()
    }

    /// Appends the URL-encoded id.
    pub(crate) fn push_url_encoded(&self, place: u64, into: &mut Vec<u8>) {
        into.extend_from_slice(self.url_encoded_prefix.as_bytes());
        self.push_number(place, into);
    }

    /// Appends the JSON-escaped id, without quotes.
    pub(crate) fn push_json_escaped(&self, place: u64, into: &mut Vec<u8>) {
        into.extend_from_slice(self.json_escaped_prefix.as_bytes());
        self.push_number(place, into);
    }

    pub(crate) fn push_base64(&self, place: u64, into: &mut Vec<u8>) {
        let mut raw = Vec::with_capacity(self.prefix.len() + self.digits);
        self.push_raw(place, &mut raw);
        into.extend_from_slice(STANDARD.encode(raw).as_bytes());
    }

    fn push_raw(&self, place: u64, into: &mut Vec<u8>) {
        into.extend_from_slice(self.prefix.as_bytes());
        self.push_number(place, into);
    }

    fn push_number(&self, place: u64, into: &mut Vec<u8>) {
        push_decimal(self.start.saturating_add(place), self.digits, into);
    }
}

/// Appends `number` in decimal, padded with zeros to at least `digits` digits.
pub(crate) fn push_decimal(number: u64, digits: usize, into: &mut Vec<u8>) {
    // A `u64` has at most 20 decimal digits.
    let mut reversed = [b'0'; 20];
    let mut used = 0;
    let mut rest = number;
    while rest > 0 || used == 0 {
        reversed[used] = b'0' + (rest % 10) as u8;
        rest /= 10;
        used += 1;
    }

    into.extend(reversed[..used.max(digits.min(reversed.len()))].iter().rev());
}

#[cfg(test)]
mod tests {
    use super::IdSpace;
    use crate::arguments::IdArguments;

    fn space(prefix: &str, digits: u8, start: u64) -> IdSpace {
        IdSpace::new(&IdArguments { id_prefix: prefix.to_owned(), id_digits: digits, id_start: start }, 10)
    }

    #[test]
    fn id_numbers_are_padded_and_never_truncated() {
        assert_eq!(space("VIN", 7, 1).id(0), "VIN0000001");
        assert_eq!(space("VIN", 7, 1).id(14_999), "VIN0015000");
        assert_eq!(space("c", 0, 0).id(0), "c0");
        assert_eq!(space("c", 2, 0).id(12_345), "c12345");
        assert_eq!(space("", 20, u64::MAX).id(5), "18446744073709551615");
        assert_eq!(space("x", 20, 0).id(0), "x00000000000000000000");
    }

    #[test]
    fn ids_are_encoded_for_urls_json_and_base64() {
        let space = space("a/\"", 0, 7);
        let mut path = Vec::new();
        space.push_url_encoded(0, &mut path);
        assert_eq!(path, b"a%2F%227");

        let mut json = Vec::new();
        space.push_json_escaped(0, &mut json);
        assert_eq!(json, b"a/\\\"7");

        let mut base64 = Vec::new();
        space.push_base64(0, &mut base64);
        assert_eq!(base64, b"YS8iNw==");
    }
}
