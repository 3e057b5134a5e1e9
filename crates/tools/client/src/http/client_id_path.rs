//! Encodes a client id as one URL path segment.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Percent-encodes all but unreserved characters (RFC 3986, 2.3). Dots are encoded if the whole segment is `.` or `..`,
/// because clients and proxies would resolve it as a relative path.
pub fn encode_segment(id: &str) -> String {
    let escaped = if matches!(id, "." | "..") { NON_ALPHANUMERIC } else { ESCAPED };
    utf8_percent_encode(id, escaped).to_string()
}

#[cfg(test)]
mod tests {
    use super::encode_segment;

    #[test]
    fn every_id_becomes_one_segment() {
        for (id, segment) in [
            ("VIN0000001", "VIN0000001"),
            ("a.b-c_d~e", "a.b-c_d~e"),
            ("..", "%2E%2E"),
            (".", "%2E"),
            ("...", "..."),
            ("a/b%c+d e", "a%2Fb%25c%2Bd%20e"),
            ("😀?#", "%F0%9F%98%80%3F%23"),
        ] {
            assert_eq!(encode_segment(id), segment);
        }
    }
}
