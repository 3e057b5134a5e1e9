//! Reads a CSV file as spreadsheets and people save it: with any usual delimiter, title rows above the header, empty rows
//! and padded cells.

use csv::{ReaderBuilder, StringRecord};
use std::{borrow::Cow, cmp::Reverse};

const DELIMITERS: [u8; 4] = *b",;\t|";
const BYTE_ORDER_MARK: char = '\u{feff}';
/// The header must be among this many first lines.
const HEADER_LINE_MAX: usize = 20;
const SWALLOWED_ROWS: &str = "a quoted cell contains what looks like further rows, probably because of a stray quote \
                              (\"); remove the quote, or put the cell's text on one line";

/// The header of a CSV file, and the text below it.
pub struct Table<'a> {
    pub header: Vec<String>,
    /// The 1-based number of the header's line.
    pub header_line: usize,
    delimiter: u8,
    body: Cow<'a, str>,
    /// The column that names the record to change. A quoted cell with outer spaces in it is an error.
    pub key_column: Option<usize>,
    /// The column whose quoted cells keep their leading and trailing spaces, as a password must.
    pub exact_column: Option<usize>,
    /// The columns whose quoted cells may have several lines.
    pub text_columns: Vec<usize>,
    /// True if the first line is `sep=;`, which a spreadsheet does not show as a row.
    has_delimiter_line: bool,
}

/// One row that is not empty.
pub struct TableRow {
    line: usize,
    /// The number that a spreadsheet shows. It is lower than `line` below a cell with several lines.
    pub number: usize,
    /// As many cells as the header has.
    pub cells: Result<Vec<String>, String>,
    /// True if the row ends before the last named column, so that empty cells were added.
    pub is_short: bool,
}

/// Reduces a column name to its lower-case letters and digits, so that `Client ID` equals `client_id`.
#[must_use]
pub fn column_key(name: &str) -> String {
    name.chars().filter(|c| c.is_alphanumeric()).flat_map(char::to_lowercase).collect()
}

fn records(text: &str, delimiter: u8) -> csv::StringRecordsIntoIter<&[u8]> {
    let mut builder = ReaderBuilder::new();
    builder.has_headers(false).flexible(true).delimiter(delimiter);
    builder.from_reader(text.as_bytes()).into_records()
}

fn cells(record: &StringRecord) -> Vec<String> {
    record.iter().map(|cell| cell.trim().to_owned()).collect()
}

fn split_line(line: &str, delimiter: u8) -> Option<Vec<String>> {
    Some(cells(&records(&unpad_quotes(line, delimiter), delimiter).next()?.ok()?))
}

/// Splits the text after a quoted cell at its start, if that ends on the same line.
fn split_quoted(text: &str) -> Option<(&str, &str)> {
    let mut rest = text;
    // A doubled quote closes one section and opens the next.
    while let Some(inner) = rest.strip_prefix('"') {
        rest = inner[inner.find(['"', '\n', '\r'])?..].strip_prefix('"')?;
    }
    (rest.len() < text.len()).then(|| text.split_at(text.len() - rest.len()))
}

/// Removes the spaces around quoted cells, because the parser recognizes a quote only directly after a delimiter.
fn unpad_quotes(text: &str, delimiter: u8) -> Cow<'_, str> {
    if !text.contains('"') {
        return text.into();
    }

    let ends = [char::from(delimiter), '\n', '\r'];
    let is_padding = |c: char| c.is_whitespace() && !ends.contains(&c);
    let mut unpadded = String::with_capacity(text.len());
    let mut rest = text;
    while !rest.is_empty() {
        if let Some((quoted, after)) = split_quoted(rest.trim_start_matches(is_padding))
            && let after = after.trim_start_matches(is_padding)
            && (after.is_empty() || after.starts_with(ends))
        {
            unpadded.push_str(quoted);
            rest = after;
        }

        let (through_end, next) = rest.split_at(rest.find(ends).map_or(rest.len(), |at| at + 1));
        unpadded.push_str(through_end);
        rest = next;
    }

    unpadded.into()
}

/// In joined files, each header can have a byte-order mark. Only that of a repeated header is removed.
fn prepare_body<'a>(text: &'a str, header_line: &str, delimiter: u8) -> Cow<'a, str> {
    if !text.contains(BYTE_ORDER_MARK) {
        return unpad_quotes(text, delimiter);
    }

    let header = column_key(header_line);
    let lines = text
        .split_inclusive(['\n', '\r'])
        .map(|line| line.strip_prefix(BYTE_ORDER_MARK).filter(|rest| column_key(rest) == header).unwrap_or(line));
    unpad_quotes(&lines.collect::<String>(), delimiter).into_owned().into()
}

/// `source` is the text of the cell's row.
fn is_quoted(source: &str, text: &str) -> bool {
    source.contains(&format!("\"{}\"", text.replace('"', "\"\"")))
}

/// Counts LF, CR LF and CR as one line ending each.
fn count_lines(text: &str) -> usize {
    text.matches(['\n', '\r']).count() - text.matches("\r\n").count()
}

impl<'a> Table<'a> {
    /// Finds the header: the first line that has a cell whose [`column_key`] is one of `keys`. The first of
    /// them that the header has is the default key column.
    #[must_use]
    pub fn find(text: &'a str, keys: &[&str]) -> Option<Self> {
        let mut end = 0;
        text.split_inclusive(['\n', '\r']).take(2 * HEADER_LINE_MAX).find_map(|line| {
            let start = end;
            end += line.len();

            let split = |delimiter| Some((delimiter, split_line(line, delimiter)?));
            let has_key =
                |(_, header): &(u8, Vec<String>)| header.iter().any(|name| keys.contains(&&*column_key(name)));

            // With a single column every delimiter fits, and the last one, the comma, wins.
            let (delimiter, header) = DELIMITERS
                .into_iter()
                .rev()
                .filter_map(split)
                .filter(has_key)
                .max_by_key(|(_, header)| header.len())?;

            Some(Table {
                key_column: keys.iter().find_map(|key| header.iter().position(|name| column_key(name) == *key)),
                header,
                header_line: count_lines(&text[..start]) + 1,
                delimiter,
                body: prepare_body(&text[start..], line, delimiter),
                exact_column: None,
                text_columns: Vec::new(),
                has_delimiter_line: start > 0 && text.starts_with("sep="),
            })
        })
    }

    /// Returns the cells of the line that is probably the header, if [`Self::find`] knows none of its names.
    #[must_use]
    pub fn guess_header(text: &str) -> Option<Vec<String>> {
        let lines = text.split(['\n', '\r']).take(2 * HEADER_LINE_MAX);
        let splits = lines.flat_map(|line| DELIMITERS.map(|delimiter| split_line(line, delimiter))).flatten();
        let named = |header: &[String]| header.iter().filter(|name| !name.is_empty()).count();
        let widest = splits.min_by_key(|header| Reverse(named(header)))?;

        // A file without a header begins with a device, whose cells may be secret.
        let with_digits = widest.iter().filter(|name| name.contains(|c: char| c.is_ascii_digit())).count();
        (4 * with_digits <= named(&widest)).then_some(widest)
    }

    /// Returns the number that a spreadsheet shows beside the header.
    #[must_use]
    pub fn header_row(&self) -> usize {
        self.header_line - usize::from(self.has_delimiter_line)
    }

    /// Returns the line number and the cells of each row that is not empty. A row has at least as many cells as the
    /// header. The error names the line.
    pub fn rows(&self) -> impl Iterator<Item = Result<(usize, Vec<String>), String>> {
        self.sheet_rows().map(|TableRow { line, cells, .. }| match cells {
            Ok(cells) => Ok((line, cells)),
            Err(problem) => Err(format!("line {line}: {problem}")),
        })
    }

    /// Like [`Self::rows`], with the row numbers that a spreadsheet shows.
    pub fn sheet_rows(&self) -> impl Iterator<Item = TableRow> {
        let named_columns = self.header.iter().rposition(|name| !name.is_empty()).map_or(0, |last| last + 1);
        let mut offset = 0;
        let mut line = self.header_line;
        let mut hidden_lines = usize::from(self.has_delimiter_line);
        let mut records = records(&self.body, self.delimiter);
        records.next();

        std::iter::from_fn(move || {
            loop {
                let record = match records.next()? {
                    Ok(record) => record,
                    Err(error) => {
                        return Some(TableRow { line, number: line, cells: Err(error.to_string()), is_short: false });
                    }
                };

                // A record's position is before the empty lines that precede it.
                let position = record.position().map_or(offset, |position| position.byte() as usize);
                let start = self.body.len() - self.body.get(position..)?.trim_start_matches(['\n', '\r']).len();
                let end = records.reader().position().byte() as usize;
                line += count_lines(self.body.get(offset..start)?);
                offset = start;

                let number = line.saturating_sub(hidden_lines);
                hidden_lines += record.iter().map(count_lines).sum::<usize>();

                let source = self.body.get(start..end).unwrap_or_default();
                if let Some(cells) = self.read_cells(&record, source).transpose() {
                    return Some(TableRow { line, number, cells, is_short: record.len() < named_columns });
                }
            }
        })
    }

    /// Returns `None` for an empty row.
    fn read_cells(&self, record: &StringRecord, source: &str) -> Result<Option<Vec<String>>, String> {
        let mut row = cells(record);
        if let Some(column) = self.exact_column
            && let Some(exact) = record.get(column).filter(|exact| *exact != row[column] && is_quoted(source, exact))
        {
            exact.clone_into(&mut row[column]);
        }

        if let Some(problem) = self.problem(&row, record, source) {
            return Err(problem);
        }

        // A table that was copied from Markdown ends with a code fence.
        if row == ["```"] || row.iter().all(String::is_empty) {
            return Ok(None);
        }

        row.resize(self.header.len(), String::new());
        Ok(Some(row))
    }

    /// Returns true if the text of a cell looks like the rows between two stray quotes.
    fn has_rows(&self, column: usize, text: &str) -> bool {
        let columns = self.header.len();
        let Some((first, rest)) = text.split_once(['\n', '\r']) else { return false };

        let delimiter = char::from(self.delimiter);
        let count_cells = |line: &str| line.split(delimiter).count();
        if rest.split(['\n', '\r']).any(|line| count_cells(line) >= columns) {
            return true;
        }

        // Quotes in adjacent rows enclose the end of one and the start of the next. Prose has a space after a comma.
        let is_prose = rest.contains(&format!("{delimiter} "));
        !is_prose && count_cells(first) + column == columns && count_cells(rest) == column + 1
    }

    /// Quotes no cell, because with swapped columns any cell may be a password.
    fn problem(&self, row: &[String], record: &StringRecord, source: &str) -> Option<String> {
        let columns = self.header.len();
        for (column, text) in record.iter().enumerate().filter(|(column, _)| row[*column].contains(['\n', '\r'])) {
            // A cell whose quote is not closed has swallowed all rows below it.
            if !self.text_columns.contains(&column) || !is_quoted(source, text) {
                return Some("a cell contains a line break; is a quote missing?".to_owned());
            }
        }

        if self.text_columns.iter().any(|&column| record.get(column).is_some_and(|text| self.has_rows(column, text))) {
            return Some(SWALLOWED_ROWS.to_owned());
        }

        if row.iter().any(|cell| cell.contains(BYTE_ORDER_MARK)) {
            return Some("a byte-order mark shows that another file begins here; keep the files separate".to_owned());
        }

        if row.iter().skip(columns).any(|cell| !cell.is_empty()) {
            return Some("the row has more cells than the header".to_owned());
        }

        if let [cell] = row
            && columns > 1
            && DELIMITERS.into_iter().any(|other| cell.split(char::from(other)).count() == columns)
        {
            let delimiter = char::from(self.delimiter);
            return Some(format!(
                "the whole row is one cell; separate its cells with {delimiter:?}, outside of quotes"
            ));
        }

        // Quoted spaces may be padding or part of the name, and a wrong guess would change another record.
        let column = self.key_column?;
        let key = record.get(column).filter(|key| !["", key].contains(&key.trim()))?;
        (key.contains(['\n', '\r']) || is_quoted(source, key)).then_some(())?;

        let name = &self.header[column];
        Some(format!("the {name:?} begins or ends with a space inside its quotes; if that is padding, remove it"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Option<Result<Vec<String>, String>> {
        let table = Table::find(text, &["clientid"])?;
        Some(table.rows().map(|row| row.map(|(line, cells)| format!("{line}:{}", cells.join("/")))).collect())
    }

    #[test]
    fn delimiters_titles_quotes_and_empty_rows_do_not_change_the_cells() {
        for (text, expected) in [
            ("client_id,key\na,1\nb\n", ["2:a/1", "3:b/"]),
            ("Fleet, May\r\nsep=;\r\nKey;Client ID\r\n\r\n1; \"a\"\r\n;\r\n\"2;3\";b;;", ["5:1/a", "7:2;3/b"]),
            ("\"CLIENTID\"\tkey\ra,\t1\r\rb\t2\r", ["2:a,/1", "4:b/2"]),
            ("client_id, \"k,y\"\na, \"1, 2\" \nb, \"5\"\" x\"", ["2:a/1, 2", "3:b/5\" x"]),
            ("client_id,key\na,\"\"\"1\"\"\"\nb, \"2", ["2:a/\"1\"", "3:b/\"2"]),
            ("client_id,key\r\n\u{feff}\"Client ID\",Key\r\nb,key", ["2:Client ID/Key", "3:b/key"]),
            ("```csv\nclient_id\na\nb\n```\n", ["3:a", "4:b"]),
            ("client_id\na;b\n\"c,d\"", ["2:a;b", "3:c,d"]),
        ] {
            assert_eq!(read(text), Some(Ok(expected.map(String::from).to_vec())), "{text:?}");
        }
    }

    #[test]
    fn spaces_around_a_key_are_padding_only_outside_its_quotes() {
        for cell in ["\" a\"", "\"a \"", " \" a\"", "\"a\u{a0}\"", "\"a\n\"", "\" a\" "] {
            let rows = read(&format!("site,client_id\nx,{cell}")).unwrap();
            assert!(rows.is_err_and(|error| error.starts_with("line 2:") && error.contains("space")), "{cell}");
        }
        for row in ["x, a ", "x, \"a\" ", "x,\"a\" ", "\" x\",a\n\" \",\" \""] {
            assert_eq!(read(&format!("site,client_id\n{row}")), Some(Ok(vec!["2:x/a".to_owned()])), "{row}");
        }
    }

    #[test]
    fn the_byte_order_mark_of_another_header_is_rejected() {
        for rest in ["\u{feff}id,site", "a\u{feff}client_id,key"] {
            let rows = read(&format!("client_id,key\n{rest}")).unwrap();
            assert!(rows.is_err_and(|error| error.starts_with("line 2:") && error.contains("separate")), "{rest}");
        }
    }

    #[test]
    fn a_broken_row_is_named_by_its_line() {
        assert_eq!(read("a,1\nb,2\n"), None);
        assert_eq!(read("client_id\na,1"), Some(Err("line 2: the row has more cells than the header".to_owned())));
        assert!(
            read("client_id\na\n\"b\nc\n")
                .is_some_and(|rows| rows.is_err_and(|error| error.starts_with("line 3: a cell")))
        );

        for row in ["a;false", "\"a,false\""] {
            let rows = read(&format!("client_id,enabled\n{row}")).unwrap();
            assert!(rows.is_err_and(|error| error.starts_with("line 2: the whole row")), "{row}");
        }
    }
}
