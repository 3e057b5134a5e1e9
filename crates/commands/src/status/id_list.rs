//! Parses the lines of a client id list that was saved by an editor or a spreadsheet.
//!
//! A client id may contain spaces, quotes and commas, so each line is first queried unchanged. The rules here apply
//! only to a line that is not a known client id.

/// Column separators of CSV and TSV files.
const SEPARATORS: [char; 3] = [',', ';', '\t'];
/// Column headings, in lower case and without punctuation.
const HEADINGS: [&str; 10] =
    ["id", "ids", "client", "clients", "clientid", "clientids", "device", "devices", "deviceid", "vin"];

/// The interpretation of a line that is not a known client id.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ParsedLine<'a> {
    /// An id, without the padding, quotes and empty columns around it.
    Id(String),
    /// The line may be a client id, or other text such as a title. It is queried as an id, and a warning is printed.
    Doubtful(&'a str),
    Heading,
    /// A row of empty cells, or a spreadsheet's `sep=` line.
    Blank,
    /// No single client id can be extracted from the line. The string explains why.
    Ambiguous(&'static str),
}

/// Parses one line. `number` starts at 1; only the first line can be a heading.
pub(super) fn parse_line(number: usize, line: &str) -> ParsedLine<'_> {
    let cell = line.trim_matches(|c| is_padding(c) || SEPARATORS.contains(&c));
    if cell.is_empty() || cell == "\"\"" || (number == 1 && cell == "sep=") {
        return ParsedLine::Blank;
    }
    let letters = cell.chars().filter(|c| c.is_alphanumeric()).map(|c| c.to_ascii_lowercase());
    if number == 1 && HEADINGS.iter().any(|heading| heading.chars().eq(letters.clone())) {
        return ParsedLine::Heading;
    }
    if let Some(id) = unquoted(cell) {
        return if id.is_empty() { ParsedLine::Blank } else { ParsedLine::Id(id) };
    }
    if is_rounded_number(cell) {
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

/// Returns true for scientific notation such as `3.56938E+14`, which is how a spreadsheet exports an IMEI.
fn is_rounded_number(cell: &str) -> bool {
    let is_number = |text: &str| !text.is_empty() && text.chars().all(|c| c.is_ascii_digit() || c == '.' || c == ',');
    cell.split_once("E+").is_some_and(|(mantissa, exponent)| is_number(mantissa) && is_number(exponent))
}

#[cfg(test)]
mod tests {
    use super::*;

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
