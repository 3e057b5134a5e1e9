//! Streams the lines of a list file that may be larger than memory.

use crate::text::{UTF8_BOM, UTF16_BOMS, decode_text};
use std::io::{self, BufRead, Read as _};

/// The maximum size of a list file in UTF-16, which cannot be streamed and must be read into memory at once.
const UTF16_BYTES_MAX: u64 = 64 << 20;

/// Returns the non-empty lines with their 1-based line numbers. Strips line endings (LF, CR LF or CR) and a leading
/// byte-order mark.
pub fn lines(mut list: impl BufRead + 'static) -> Box<dyn Iterator<Item = io::Result<(usize, String)>>> {
    let list: Box<dyn BufRead> = match handle_bom(&mut list) {
        Ok(Some(whole)) => Box::new(io::Cursor::new(whole)),
        Ok(None) => Box::new(list),
        Err(error) => return Box::new(std::iter::once(Err(error))),
    };

    let mut bytes = io::BufReader::new(list).bytes();
    let mut after_cr = false;
    let split = std::iter::from_fn(move || {
        let mut line = Vec::new();
        for byte in bytes.by_ref() {
            let follows_cr = std::mem::replace(&mut after_cr, matches!(byte, Ok(b'\r')));
            match byte {
                Ok(b'\n') if follows_cr => {}
                Ok(b'\n' | b'\r') => return Some(Ok(line)),
                Ok(byte) => line.push(byte),
                Err(error) => return Some(Err(error)),
            }
        }

        (!line.is_empty()).then_some(Ok(line))
    });

    Box::new((1..).zip(split).map(decode_line).filter(|line| !matches!(line, Ok((_, text)) if text.is_empty())))
}

/// Skips a UTF-8 byte-order mark. If the input is UTF-16, reads and returns all of it.
fn handle_bom(list: &mut impl BufRead) -> io::Result<Option<String>> {
    // A pipe may return only a few bytes, but the byte-order mark is assumed to arrive in one read.
    let start = list.fill_buf()?;
    let is_marked = start.starts_with(&UTF8_BOM);
    let is_utf16 = UTF16_BOMS.iter().any(|mark| start.starts_with(mark));
    if is_marked {
        list.consume(UTF8_BOM.len());
    }

    if is_utf16 {
        let mut whole = Vec::new();
        if list.take(UTF16_BYTES_MAX + 1).read_to_end(&mut whole)? as u64 > UTF16_BYTES_MAX {
            return Err(io::Error::other("the UTF-16 list is larger than 64 MiB; save the list as UTF-8"));
        }
        return decode_text(&whole).map(|text| Some(text.into_owned())).map_err(io::Error::other);
    }

    Ok(None)
}

fn decode_line((number, line): (usize, io::Result<Vec<u8>>)) -> io::Result<(usize, String)> {
    let text = String::from_utf8(line?).ok().filter(|text| !text.contains('\0'));
    let not_text = || io::Error::other(format!("line {number} is not UTF-8; save the list as UTF-8"));
    Ok((number, text.ok_or_else(not_text)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all(saved: impl Into<Vec<u8>>) -> Result<Vec<String>, String> {
        lines(io::Cursor::new(saved.into()))
            .map(|line| Ok(line?.1))
            .collect::<io::Result<_>>()
            .map_err(|error| error.to_string())
    }

    #[test]
    fn a_list_is_independent_of_encoding_and_line_endings() {
        let wanted = Ok(vec!["VIN1".to_owned(), "größe 2".to_owned()]);
        for saved in ["VIN1\ngröße 2", "VIN1\rgröße 2\r", "VIN1\r\n\r\ngröße 2\r\n", "\u{feff}VIN1\r\ngröße 2\r\n"]
        {
            assert_eq!(all(saved), wanted, "{saved:?}");

            let utf16: Vec<u8> = "\u{feff}"
                .chars()
                .chain(saved.trim_start_matches('\u{feff}').chars())
                .collect::<String>()
                .encode_utf16()
                .flat_map(u16::to_le_bytes)
                .collect();
            assert_eq!(all(utf16), wanted, "{saved:?} in UTF-16");
        }
        assert_eq!(all(""), Ok(Vec::new()));
    }

    #[test]
    fn lines_are_numbered_as_in_an_editor() {
        let numbers: Vec<_> = lines(io::Cursor::new("a\r\n\r\nb\rc\n\nd")).map(|line| line.unwrap().0).collect();
        assert_eq!(numbers, [1, 3, 4, 6]);
    }

    #[test]
    fn a_non_text_line_fails_with_its_line_number() {
        assert_eq!(
            all("a\n".as_bytes().iter().copied().chain(*b"gr\xf6\n").collect::<Vec<_>>()).unwrap_err(),
            "line 2 is not UTF-8; save the list as UTF-8"
        );
        assert!(all("a\0b\0").unwrap_err().contains("line 1"));
    }
}
