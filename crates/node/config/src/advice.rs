//! Explains mistakes that come from word processors, web pages, Windows and shell habits.
//!
//! The advice never quotes the file, because a line may contain a secret.

use std::path::Path;

const CURLY_QUOTES: [char; 8] = ['“', '”', '„', '‘', '’', '‚', '«', '»'];
const CURLY_QUOTE_ADVICE: &str = "the line contains a curly quote; use straight quotes (\") around text";
const BACKSLASH_ADVICE: &str = "in double quotes a backslash starts an escape sequence, so write it as \\\\, or put \
                                the text in single quotes; paths use forward slashes";

/// Returns the likely cause of a TOML syntax error, given the line and the parser's message.
pub(crate) fn for_syntax_error(line: &str, message: &str) -> Option<String> {
    if message.contains("carriage return") {
        return Some("save the file with LF or CRLF line endings".to_owned());
    }

    if line.contains('\\') && (message.contains("escape") || message.contains("unicode")) {
        return Some(BACKSLASH_ADVICE.to_owned());
    }

    let is_unquoted = ["invalid float", "invalid boolean"].iter().any(|start| message.starts_with(start));
    find_stray_character(line)
        .or_else(|| is_unquoted.then(|| "text must be in quotes, and true and false in lower case".to_owned()))
}

/// Describes the first curly quote or invisible character outside strings and comments, or why a string is not closed.
fn find_stray_character(line: &str) -> Option<String> {
    let mut open_quote = None;
    let mut escaped = false;
    for (character, column) in line.chars().zip(1_usize..) {
        match (open_quote, character) {
            (Some(_), _) if escaped => escaped = false,
            (Some('"'), '\\') => escaped = true,
            (Some(quote), _) => open_quote = (quote != character).then_some(quote),
            (None, '"' | '\'') => open_quote = Some(character),
            (None, '#') => break,
            (None, _) if CURLY_QUOTES.contains(&character) => return Some(CURLY_QUOTE_ADVICE.to_owned()),
            (None, _) => {
                if let Some(name) = invisible_name(character) {
                    return Some(format!("column {column} is {name}; delete it or type a normal space"));
                }
            }
        }
    }

    match open_quote? {
        _ if line.contains(CURLY_QUOTES) => Some(CURLY_QUOTE_ADVICE.to_owned()),
        '"' if line.contains("\\\"") => Some(BACKSLASH_ADVICE.to_owned()),
        _ => None,
    }
}

fn invisible_name(character: char) -> Option<String> {
    let name = match character {
        '\u{a0}' | '\u{2007}' | '\u{202f}' => "a no-break space",
        '\u{feff}' => "a byte-order mark",
        '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{2060}' => "an invisible character",
        _ if character.is_whitespace() && !character.is_ascii() => "a non-ASCII space",
        _ => return None,
    };

    Some(format!("{name} (U+{:04X})", u32::from(character)))
}

/// Returns the likely reason why a string was rejected. `is_valid_unquoted` says whether the key accepts the same text
/// without quotes.
pub(crate) fn for_rejected_string(text: &str, is_valid_unquoted: bool) -> Option<String> {
    if is_valid_unquoted {
        return Some("remove the quotes".to_owned());
    }
    text.chars().find_map(invisible_name).map(|name| format!("the value contains {name}"))
}

/// Rejects a path that was written for a shell or for Windows. It would silently name a file in the working directory.
pub(crate) fn check_path(place: &str, path: &str) -> Result<(), String> {
    let has_drive = matches!(path.as_bytes(), [letter, b':', b'/' | b'\\', ..] if letter.is_ascii_alphabetic());
    let problem = if path.starts_with('~') {
        "starts with ~, which only a shell expands; write the full path"
    } else if path.contains(|character: char| character.is_ascii_control()) {
        "contains a control character, because in double quotes a backslash starts an escape sequence such as \\t or \
         \\n; paths use forward slashes"
    } else if has_drive || path.contains('\\') {
        "is a Windows path; write a path of this machine, with forward slashes and no drive letter"
    } else {
        return Ok(());
    };

    // Such a name is legal, and a node may already keep its data there.
    if Path::new(path).exists() { Ok(()) } else { Err(format!("{place} {problem}")) }
}
