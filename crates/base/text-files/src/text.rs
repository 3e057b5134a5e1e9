//! Decodes the bytes of a file as UTF-8 or UTF-16 text.

use encoding_rs::UTF_8;
use std::borrow::Cow;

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
    let (text, encoding, is_malformed) = UTF_8.decode(bytes);
    let line_of = |wanted: char| text.chars().take_while(|c| *c != wanted).filter(|c| *c == '\n').count() + 1;

    if is_malformed && encoding == UTF_8 {
        Err(TextDecodeError::NotUtf8 { line: line_of(char::REPLACEMENT_CHARACTER) })
    } else if is_malformed {
        Err(TextDecodeError::NotUtf16)
    } else if text.contains('\0') {
        Err(TextDecodeError::Nul { line: line_of('\0') })
    } else {
        Ok(text)
    }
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
        let plain = "größe\r\n\u{1F600}\u{fffd}\u{feff}\n";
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
        assert_eq!(decode_text(b"\xff\xfe\x00\xd8a\x00"), Err(TextDecodeError::NotUtf16), "a lone surrogate");
    }
}
