//! Streams the lines of a list file that may be larger than memory.

use encoding_rs::{DecoderResult, UTF_8};
use std::{
    collections::VecDeque,
    io::{self, BufRead as _, BufReader, Read},
    iter::from_fn,
    mem,
};

/// Returns the non-empty lines with their 1-based line numbers. Strips line endings (LF, CR LF or CR) and a leading
/// byte-order mark.
pub fn lines(list: impl Read + 'static) -> Box<dyn Iterator<Item = io::Result<(usize, String)>>> {
    let mut characters = characters(list);
    let mut after_cr = false;
    let split = from_fn(move || {
        let mut line = String::new();
        for character in characters.by_ref() {
            let follows_cr = mem::replace(&mut after_cr, matches!(character, Ok('\r')));
            match character {
                Ok('\n') if follows_cr => {}
                Ok('\n' | '\r') => return Some(Ok(line)),
                Ok(character) => line.push(character),
                Err(error) => return Some(Err(error)),
            }
        }

        (!line.is_empty()).then_some(Ok(line))
    });

    Box::new((1..).zip(split).map(check_line).filter(|line| !matches!(line, Ok((_, text)) if text.is_empty())))
}

/// The streaming form of [`crate::decode_text`]. A malformed sequence becomes U+0000, which no line may contain.
fn characters(list: impl Read) -> impl Iterator<Item = io::Result<char>> {
    let mut list = BufReader::new(list);
    let mut decoder = UTF_8.new_decoder();
    let mut decoded = VecDeque::new();
    let mut is_last = false;

    from_fn(move || {
        while decoded.is_empty() && !is_last {
            let bytes = match list.fill_buf() {
                Ok(bytes) => bytes,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => return Some(Err(error)),
            };
            is_last = bytes.is_empty();

            let mut text = String::with_capacity(decoder.max_utf8_buffer_length(bytes.len())?);
            let (result, read) = decoder.decode_to_string_without_replacement(bytes, &mut text, is_last);
            list.consume(read);

            decoded.extend(text.chars());
            if matches!(result, DecoderResult::Malformed(..)) {
                decoded.push_back('\0');
            }
        }

        decoded.pop_front().map(Ok)
    })
}

fn check_line((number, line): (usize, io::Result<String>)) -> io::Result<(usize, String)> {
    let line = line?;
    if line.contains('\0') {
        return Err(io::Error::other(format!("line {number} is not UTF-8; save the list as UTF-8")));
    }
    Ok((number, line))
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
    fn a_list_may_arrive_in_pieces_that_end_anywhere() {
        let text = "\u{feff}größe\r\n\u{1F600}\u{fffd}\r\n";
        let utf16 = |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect::<Vec<_>>();

        for saved in [text.as_bytes().to_vec(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
            for cut in 0..saved.len() {
                let pieces = io::Cursor::new(saved[..cut].to_vec()).chain(io::Cursor::new(saved[cut..].to_vec()));
                let read: Vec<_> = lines(pieces).map(Result::unwrap).collect();
                assert_eq!(read, [(1, "größe".to_owned()), (2, "\u{1F600}\u{fffd}".to_owned())], "{cut}");
            }
        }
    }

    #[test]
    fn a_list_that_ends_inside_a_character_is_rejected() {
        for saved in [&b"a\nb\xc3"[..], b"\xff\xfea\0\n\0b", b"\xff\xfea\0\n\0\x00\xd8"] {
            assert!(all(saved).unwrap_err().starts_with("line 2 "), "{saved:?}");
        }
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
