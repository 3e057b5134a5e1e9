//! Reads lists of ids and patterns: a file from an editor or a spreadsheet, or the value of an option or variable.

use crate::spreadsheet::is_scientific_notation;
use std::io::Cursor;

/// Column separators of CSV and TSV files.
const SEPARATORS: [char; 3] = [',', ';', '\t'];
/// Column headings, in lower case and without punctuation.
const HEADINGS: [&str; 10] =
    ["id", "ids", "client", "clients", "clientid", "clientids", "device", "devices", "deviceid", "vin"];

/// The interpretation of a line of a list file.
#[derive(Debug, PartialEq, Eq)]
pub enum ParsedLine<'a> {
    /// An id, without the padding, quotes and empty columns around it.
    Id(String),
    /// The line may be a client id, or other text such as a title. It deserves a warning if it matches nothing.
    Doubtful(&'a str),
    Heading,
    /// A row of empty cells, or a spreadsheet's `sep=` line.
    Blank,
    /// No single client id can be extracted from the line. The string explains why.
    Ambiguous(&'static str),
}

/// Returns the items of a file with one per line. Only a list of client ids can have a heading, because `devices` is
/// a plausible topic or user.
///
/// # Errors
/// Fails on an ambiguous line, and on an empty list, which often means "everything". No error quotes the text.
pub fn parse_list(text: &str, has_client_ids: bool) -> Result<Vec<String>, String> {
    let mut items = Vec::new();
    for line in crate::lines(Cursor::new(text.to_owned())) {
        let (number, line) = line.map_err(|error| error.to_string())?;
        match parse_line(items.len() + 1, &line) {
            ParsedLine::Heading if !has_client_ids => {
                items.push(unquoted(cell_of(&line)).unwrap_or_else(|| cell_of(&line).to_owned()))
            }
            ParsedLine::Heading | ParsedLine::Blank => {}
            ParsedLine::Id(item) => items.push(item),
            // A bare `#` is also the filter for all topics, so a comment must not be skipped in silence.
            ParsedLine::Doubtful(item) if item.starts_with("# ") || item.starts_with("```") => {
                return Err(format!("line {number} looks like a comment; remove it, or put the item in double quotes"));
            }
            ParsedLine::Doubtful(item) => items.push(item.to_owned()),
            ParsedLine::Ambiguous(problem) => return Err(format!("line {number} {problem}")),
        }
    }

    if items.is_empty() { Err("the list has no items".to_owned()) } else { Ok(items) }
}

/// Returns the items of a value that has commas or line breaks between them.
pub fn split_list(value: &str) -> impl Iterator<Item = &str> {
    value.split([',', '\n', '\r']).map(trim_item).filter(|item| !item.is_empty())
}

#[must_use]
pub fn trim_item(item: &str) -> &str {
    item.trim_matches(is_padding)
}

fn cell_of(line: &str) -> &str {
    line.trim_matches(|c| is_padding(c) || SEPARATORS.contains(&c))
}

/// Parses one line. `number` starts at 1; only the first line can be a heading.
#[must_use]
pub fn parse_line(number: usize, line: &str) -> ParsedLine<'_> {
    let cell = cell_of(line);
    if cell.is_empty() || cell == "\"\"" || (number == 1 && cell == "sep=") {
        return ParsedLine::Blank;
    }

    let letters = cell.chars().filter(|c| c.is_alphanumeric()).map(|c| c.to_ascii_lowercase());
    let is_pattern = cell.contains(['*', '?', '/', '$']);
    if number == 1 && !is_pattern && HEADINGS.iter().any(|heading| heading.chars().eq(letters.clone())) {
        return ParsedLine::Heading;
    }

    if let Some(id) = unquoted(cell) {
        return if id.is_empty() { ParsedLine::Blank } else { ParsedLine::Id(id) };
    }

    if is_scientific_notation(cell) {
        ParsedLine::Ambiguous(
            "is a number that a spreadsheet has rounded; format the column as text and export it again",
        )
    } else if cell.contains(SEPARATORS) {
        ParsedLine::Ambiguous("has several columns; keep only the ids, or put an id with a separator in double quotes")
    } else if cell.contains(is_unusual) {
        ParsedLine::Doubtful(cell)
    } else {
        ParsedLine::Id(cell.to_owned())
    }
}

/// Returns true for white space, and for invisible characters that come from copying text or joining files.
fn is_padding(c: char) -> bool {
    c.is_whitespace() || matches!(c, '\u{feff}' | '\u{200b}'..='\u{200f}' | '\u{1a}')
}

/// Returns true for characters that suggest the text is not an id: spaces, stray quotes, markup, terminal codes and
/// decomposed accents.
fn is_unusual(c: char) -> bool {
    is_padding(c) || c.is_control() || matches!(c, '|' | '"' | '\'' | '`' | '*' | '<' | '\u{300}'..='\u{36f}')
}

/// Returns the content of one quoted cell (RFC 4180). Also accepts the form `="0042"`, which preserves leading zeros.
fn unquoted(cell: &str) -> Option<String> {
    let quotes = [("\"", "\""), ("=\"", "\""), ("'", "'"), ("\u{201c}", "\u{201d}")];
    quotes.into_iter().find_map(|(open, close)| {
        let inner = cell.strip_prefix(open)?.strip_suffix(close)?;
        let escaped = close.repeat(2);
        let is_one_cell = !inner.replace(&escaped, "").contains(close);
        is_one_cell.then(|| inner.trim_matches(is_padding).replace(&escaped, close))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_has_the_same_items_however_it_was_saved() {
        for saved in ["a\nb", "\u{feff}a \r\n\r\n\"b\"\r\n", "sep=;\rClient ID;\ra;\r;\rb;"] {
            assert_eq!(parse_list(saved, true).unwrap(), ["a", "b"], "{saved:?}");
        }
        assert_eq!(split_list(" a,\r\nb\nc,").collect::<Vec<_>>(), ["a", "b", "c"]);
        for unusable in ["id\n;", "a\nb,c", "# trucks\na"] {
            assert!(parse_list(unusable, true).is_err(), "{unusable:?}");
        }
    }

    #[test]
    fn a_pattern_or_topic_is_not_taken_for_a_heading() {
        assert_eq!(parse_list("device-*\nb", true).unwrap(), ["device-*", "b"]);
        assert_eq!(parse_list("devices\nb/#", false).unwrap(), ["devices", "b/#"]);
    }

    #[test]
    fn padding_quotes_and_empty_columns_are_not_part_of_an_id() {
        let lines = [
            "V1",
            "V1 ",
            "\tV1\u{a0}",
            "\u{feff}V1",
            "\"V1\"",
            "'V1'",
            "=\"V1\"",
            "V1;;",
            ",V1",
            "\"V1 \",",
            "V1\u{1a}",
        ];

        for line in lines {
            assert_eq!(parse_line(2, line), ParsedLine::Id("V1".to_owned()), "{line:?}");
        }
        assert_eq!(parse_line(2, r#""CN=a,O=""b""""#), ParsedLine::Id(r#"CN=a,O="b""#.to_owned()));
    }

    #[test]
    fn several_columns_and_rounded_numbers_are_not_guessed_at() {
        for line in ["V1;hall 2", "V1,2", "V1\thall", r#""V1","hall""#, "3.56938E+14", "3,56938E+14"] {
            assert!(matches!(parse_line(2, line), ParsedLine::Ambiguous(_)), "{line:?}");
        }
        for line in ["V1 hall", "V1|hall", "'V1", "# fleet", "```csv", "za\u{308}hler"] {
            assert_eq!(parse_line(2, line), ParsedLine::Doubtful(line));
        }
    }

    #[test]
    fn a_heading_counts_only_in_the_first_line() {
        assert_eq!(parse_line(1, "\"Client ID\""), ParsedLine::Heading);
        assert_eq!(parse_line(2, "client_id"), ParsedLine::Id("client_id".to_owned()));
        for line in ["sep=;", " ", ";;", "\"\""] {
            assert_eq!(parse_line(1, line), ParsedLine::Blank, "{line:?}");
        }
    }
}
