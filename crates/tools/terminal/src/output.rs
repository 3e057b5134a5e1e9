//! Writes to standard output and standard error. A closed pipe (`| head`) makes the program exit quietly instead of
//! panicking. Control characters are escaped, so that untrusted text (client ids, names, topics) cannot control the
//! terminal.

use crate::failure::Failure;
use serde_json::Value;
use std::{
    borrow::Cow,
    fmt,
    io::{self, Write},
};

/// Writes complete lines to standard output and flushes it.
pub fn print(text: impl fmt::Display) -> Result<(), Failure> {
    write(&printable_lines(&text.to_string()))
}

pub fn line(text: impl fmt::Display) -> Result<(), Failure> {
    print(format_args!("{text}\n"))
}

/// Writes JSON followed by a newline.
pub fn json(text: impl fmt::Display) -> Result<(), Failure> {
    write(&format!("{}\n", printable_json(&text.to_string())))
}

/// Prints a list as a JSON object that holds it under the key `name`. If `in_lines` is true, prints one JSON item per
/// line instead.
pub fn json_list(name: &str, list: &[Value], in_lines: bool) -> Result<(), Failure> {
    if in_lines { list.iter().try_for_each(json) } else { json(serde_json::json!({ name: list })) }
}

/// Prints a command's result, either as one line of JSON or as a sentence.
pub fn print_result(as_json: bool, object: &Value, sentence: impl fmt::Display) -> Result<(), Failure> {
    if as_json { json(object) } else { line(sentence) }
}

fn write(text: &str) -> Result<(), Failure> {
    let mut out = io::stdout().lock();
    out.write_all(text.as_bytes()).and_then(|()| out.flush()).map_err(|error| match error.kind() {
        io::ErrorKind::BrokenPipe => Failure::from_messages(Vec::new()),
        _ => Failure::io("cannot write to standard output", &error),
    })
}

/// Writes a line to standard error. A failure is ignored: there is nowhere left to report it.
pub fn print_stderr(text: impl fmt::Display) {
    let _ = writeln!(io::stderr().lock(), "rollcall: {}", printable_lines(&text.to_string()));
}

/// Escapes untrusted text for use within a line, so that it can neither end the line nor control the terminal.
pub fn printable(text: &str) -> Cow<'_, str> {
    escaped(text, is_terminal_control, |c| c.escape_unicode().to_string())
}

/// Like [`printable`], but keeps newlines and tabs.
fn printable_lines(text: &str) -> Cow<'_, str> {
    escaped(text, |c| !matches!(c, '\n' | '\t') && is_terminal_control(c), |c| c.escape_unicode().to_string())
}

/// Escapes terminal control characters in JSON without changing its value. JSON serializers escape only U+0000 to
/// U+001F. The other control characters can occur only inside strings, where a `\u` escape is valid.
fn printable_json(text: &str) -> Cow<'_, str> {
    escaped(text, |c| !matches!(c, '\n' | '\t') && is_terminal_control(c), |c| format!("\\u{:04x}", u32::from(c)))
}

/// Returns true for control characters (including the 8-bit ones), Unicode line separators and text direction controls.
fn is_terminal_control(c: char) -> bool {
    c.is_control() || matches!(c, '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

fn escaped(text: &str, unwanted: impl Fn(char) -> bool, escape: impl Fn(char) -> String) -> Cow<'_, str> {
    if !text.contains(&unwanted) {
        return Cow::Borrowed(text);
    }

    let mut shown = String::with_capacity(text.len() + 16);
    for c in text.chars() {
        if unwanted(c) {
            shown.push_str(&escape(c));
        } else {
            shown.push(c);
        }
    }

    Cow::Owned(shown)
}

/// Formats rows as a table. Columns are as wide as their widest cell and two spaces apart. Cells are escaped with
/// [`printable`].
pub fn table(header: &[&str], rows: &[Vec<String>], widths_at_least: &mut Vec<usize>, with_header: bool) -> String {
    let rows: Vec<Vec<Cow<'_, str>>> =
        rows.iter().map(|row| row.iter().map(|cell| printable(cell)).collect()).collect();
    widths_at_least.resize(header.len(), 0);

    for (column, title) in header.iter().enumerate() {
        let widest = rows.iter().filter_map(|row| row.get(column)).map(|cell| cell.chars().count()).max();
        let width = &mut widths_at_least[column];
        *width = (*width).max(title.chars().count()).max(widest.unwrap_or(0));
    }

    let mut text = String::new();
    if with_header {
        push_row(&mut text, header, widths_at_least);
    }

    for row in &rows {
        push_row(&mut text, row, widths_at_least);
    }

    text
}

fn push_row(text: &mut String, cells: &[impl AsRef<str>], widths: &[usize]) {
    let mut line = String::new();
    for (cell, width) in cells.iter().zip(widths) {
        // `format!` cannot pad here, because its width is limited to 65,535.
        let cell = cell.as_ref();
        line.push_str(cell);
        line.extend(std::iter::repeat_n(' ', width.saturating_sub(cell.chars().count()) + 2));
    }

    text.push_str(line.trim_end());
    text.push('\n');
}

#[cfg(test)]
mod tests {
    use super::{printable, printable_json, printable_lines, table};

    #[test]
    fn a_cell_may_be_wider_than_any_client_id() {
        let text = table(&["id", "state"], &[vec!["x".repeat(70_000), "offline".to_owned()]], &mut Vec::new(), true);
        assert_eq!(text.lines().map(str::len).collect::<Vec<_>>(), [70_007, 70_009]);
    }

    #[test]
    fn columns_are_as_wide_as_their_widest_cell_and_never_shrink() {
        let mut widths = Vec::new();
        let rows = vec![vec!["VIN0000001".to_owned(), "online".to_owned()], vec!["😀".to_owned(), "x".to_owned()]];
        assert_eq!(
            table(&["id", "state"], &rows, &mut widths, true),
            "id          state\nVIN0000001  online\n😀           x\n"
        );

        let later = vec![vec!["a".to_owned(), "b".to_owned()]];
        assert_eq!(table(&["id", "state"], &later, &mut widths, false), "a           b\n");
    }

    #[test]
    fn control_characters_in_untrusted_text_are_escaped() {
        for (text, shown) in [
            ("VIN 1/\u{e4}\u{1f600}", "VIN 1/\u{e4}\u{1f600}"),
            ("a\x1b[2Jb\r\nc", "a\\u{1b}[2Jb\\u{d}\\u{a}c"),
            ("\u{9b}2J\x7f\u{202e}", "\\u{9b}2J\\u{7f}\\u{202e}"),
        ] {
            assert_eq!(printable(text), shown);
        }
        assert_eq!(printable_lines("a\x1b\n\tb\n"), "a\\u{1b}\n\tb\n");

        let id = "\u{9b}2J\x7f\x1b\u{202e}\n";
        let json = serde_json::json!({ "id": id }).to_string();
        let shown = printable_json(&json);
        assert!(shown.bytes().all(|byte| byte.is_ascii_graphic()), "{shown}");
        assert_eq!(serde_json::from_str::<serde_json::Value>(&shown).unwrap()["id"], id);

        let rows = vec![vec!["\x1b]0;owned\x07".to_owned(), "x".to_owned()]];
        let table = table(&["id", "state"], &rows, &mut Vec::new(), true);
        assert_eq!(table.lines().nth(1), Some("\\u{1b}]0;owned\\u{7}  x"));
    }
}
