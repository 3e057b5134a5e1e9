//! The lines of a list that may be longer than memory.

use crate::text::{MARK, MARKS_OF_UTF16, text};
use std::io::{self, BufRead, Read as _};

/// The longest list in UTF-16, which is read whole: 64 MiB.
const UTF16_BYTES_MAX: u64 = 64 << 20;

/// The lines without their ends, and without a byte-order mark before the first. Empty ones are left out.
pub fn lines(mut list: impl BufRead + 'static) -> Box<dyn Iterator<Item = io::Result<String>>> {
    match begin(&mut list) {
        Ok(Some(whole)) => {
            let lines: Vec<_> = whole.lines().map(str::to_owned).map(Ok).collect();
            Box::new(lines.into_iter().filter(is_not_empty))
        }
        Ok(None) => Box::new(list.split(b'\n').enumerate().map(line).filter(is_not_empty)),
        Err(error) => Box::new(std::iter::once(Err(error))),
    }
}

/// Takes a byte-order mark off the list, and all of a list in UTF-16.
fn begin(list: &mut impl BufRead) -> io::Result<Option<String>> {
    // A pipe may give a few bytes only; a mark comes in one piece with what follows it.
    let start = list.fill_buf()?;
    let (is_marked, is_utf16) = (start.starts_with(&MARK), MARKS_OF_UTF16.iter().any(|mark| start.starts_with(mark)));
    if is_marked {
        list.consume(MARK.len());
    }
    if is_utf16 {
        let mut whole = Vec::new();
        if list.take(UTF16_BYTES_MAX + 1).read_to_end(&mut whole)? as u64 > UTF16_BYTES_MAX {
            return Err(io::Error::other("a list as long as this must be UTF-8"));
        }
        return text(&whole).map(|text| Some(text.into_owned())).map_err(io::Error::other);
    }
    Ok(None)
}

fn line((place, line): (usize, io::Result<Vec<u8>>)) -> io::Result<String> {
    let line = line?;
    let not_text = || io::Error::other(format!("line {} is not UTF-8; save the list as UTF-8", place + 1));
    let mut text = String::from_utf8(line).map_err(|_| not_text())?;
    if text.contains('\0') {
        return Err(not_text());
    }
    text.truncate(text.trim_end_matches('\r').len());
    Ok(text)
}

fn is_not_empty(line: &io::Result<String>) -> bool {
    !matches!(line, Ok(line) if line.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all(saved: impl Into<Vec<u8>>) -> Result<Vec<String>, String> {
        lines(io::Cursor::new(saved.into())).collect::<io::Result<_>>().map_err(|error| error.to_string())
    }

    #[test]
    fn a_list_is_the_same_however_it_was_saved() {
        let wanted = Ok(vec!["VIN1".to_owned(), "größe 2".to_owned()]);
        for saved in ["VIN1\ngröße 2", "VIN1\r\n\r\ngröße 2\r\n", "\u{feff}VIN1\r\ngröße 2\r\n"] {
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
    fn a_line_that_is_no_text_ends_the_list_with_its_number() {
        assert_eq!(
            all("a\n".as_bytes().iter().copied().chain(*b"gr\xf6\n").collect::<Vec<_>>()).unwrap_err(),
            "line 2 is not UTF-8; save the list as UTF-8"
        );
        assert!(all("a\0b\0").unwrap_err().contains("line 1"));
    }
}
