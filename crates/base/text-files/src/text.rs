//! Decodes the bytes of a file as UTF-8 or UTF-16 text.

use std::borrow::Cow;

pub(crate) const UTF8_BOM: [u8; 3] = [0xEF, 0xBB, 0xBF];
/// The little-endian and big-endian UTF-16 byte-order marks.
pub(crate) const UTF16_BOMS: [[u8; 2]; 2] = [[0xFF, 0xFE], [0xFE, 0xFF]];

/// The bytes are not valid text. Line numbers start at 1.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum TextDecodeError {
    #[error("line {line} is not UTF-8; save the file as UTF-8")]
    NotUtf8 { line: usize },
    #[error("the file has a UTF-16 byte-order mark but is not valid UTF-16; save the file as UTF-8")]
    NotUtf16,
    /// The file contains U+0000, which suggests UTF-16 or UTF-32 without a byte-order mark.
    #[error("line {line} contains the null character U+0000; save the file as UTF-8")]
    Nul { line: usize },
}

/// Decodes UTF-8, or UTF-16 with a byte-order mark, and strips the byte-order mark.
pub fn decode_text(bytes: &[u8]) -> Result<Cow<'_, str>, TextDecodeError> {
    let [low_first, high_first] = UTF16_BOMS;
    let text = if let Some(units) = bytes.strip_prefix(&low_first) {
        Cow::Owned(decode_utf16(units, u16::from_le_bytes)?)
    } else if let Some(units) = bytes.strip_prefix(&high_first) {
        Cow::Owned(decode_utf16(units, u16::from_be_bytes)?)
    } else {
        let bytes = bytes.strip_prefix(&UTF8_BOM).unwrap_or(bytes);
        let line = |error: std::str::Utf8Error| line_at(bytes, error.valid_up_to());
        Cow::Borrowed(std::str::from_utf8(bytes).map_err(|error| TextDecodeError::NotUtf8 { line: line(error) })?)
    };

    match text.find('\0') {
        Some(at) => Err(TextDecodeError::Nul { line: line_at(text.as_bytes(), at) }),
        None => Ok(text),
    }
}

fn decode_utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, TextDecodeError> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let units = pairs.iter().map(|pair| unit(*pair));
    let text: Result<String, _> = char::decode_utf16(units).collect();
    text.ok().filter(|_| rest.is_empty()).ok_or(TextDecodeError::NotUtf16)
}

/// Returns the 1-based number of the line that contains the byte at offset `at`.
fn line_at(bytes: &[u8], at: usize) -> usize {
    bytes.iter().take(at).filter(|byte| **byte == b'\n').count() + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As editors save it that speak of "Unicode".
    pub(crate) fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        format!("\u{feff}{text}").encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn all_supported_encodings_decode_to_the_same_text() {
        let plain = "größe\r\n\u{1F600}\n";
        for saved in [
            plain.as_bytes().to_vec(),
            format!("\u{feff}{plain}").into_bytes(),
            utf16(plain, u16::to_le_bytes),
            utf16(plain, u16::to_be_bytes),
        ] {
            assert_eq!(decode_text(&saved).as_deref(), Ok(plain));
        }
        assert_eq!(decode_text(b"").as_deref(), Ok(""));
    }

    #[test]
    fn non_text_input_is_reported_with_its_line() {
        assert_eq!(decode_text(b"a\ngr\xf6\xdfe"), Err(TextDecodeError::NotUtf8 { line: 2 }));
        let unmarked = &utf16("a\nb", u16::to_le_bytes)[2..];
        assert_eq!(decode_text(unmarked), Err(TextDecodeError::Nul { line: 1 }));
        assert_eq!(decode_text(b"\xff\xfea"), Err(TextDecodeError::NotUtf16));
    }
}
