//! Turns the body of an error response into one short line without the request's secrets.
//!
//! An endpoint may echo a secret escaped, shortened or in another case, so this compares words and not whole values.

use percent_encoding::{percent_decode, percent_decode_str};
use std::collections::HashSet;

/// How much of a body is examined.
pub(super) const BODY_BYTES_MAX: usize = 2_048;
const EXCERPT_BYTES_MAX: usize = 200;
/// A word is masked if it shares this many consecutive bytes with a word of a secret, or equals a shorter one.
const MATCH_BYTES: usize = 6;
const MASK: &str = "***";

fn is_separator(character: char) -> bool {
    !character.is_alphanumeric()
}

fn fragments(word: &str) -> std::slice::Windows<'_, u8> {
    word.as_bytes().windows(word.len().clamp(1, MATCH_BYTES))
}

/// Returns an empty string for an empty or binary body.
pub(super) fn excerpt(body: &[u8], is_complete: bool, secrets: &[&str]) -> String {
    let text = percent_decode(body).decode_utf8_lossy();

    // The last word of an incomplete body may be the start of a secret.
    let text = text.trim_end_matches(|last: char| !is_complete && !is_separator(last));
    if text.is_empty() || (text.contains('\0') && text.contains(char::REPLACEMENT_CHARACTER)) {
        return String::new();
    }

    // In UTF-16, null bytes would split a secret into letters that match nothing.
    let masked = mask(&text.replace('\0', ""), secrets);
    let words = masked.split(|one: char| one.is_whitespace() || one.is_control()).filter(|word| !word.is_empty());
    let mut line = words.collect::<Vec<_>>().join(" ");
    if line.len() > EXCERPT_BYTES_MAX {
        line.truncate(line.floor_char_boundary(EXCERPT_BYTES_MAX));
        line.push('…');
    }

    line
}

fn mask(text: &str, secrets: &[&str]) -> String {
    let joined = secrets.join(" ");
    let forms = format!("{joined} {}", percent_decode_str(&joined).decode_utf8_lossy()).to_lowercase();

    // Escaping may also split a word at a letter that is not ASCII.
    let words = forms.split(is_separator).chain(forms.split(|one: char| !one.is_ascii_alphanumeric()));
    let known: HashSet<&[u8]> = words.flat_map(fragments).collect();

    let whole = secrets.iter().copied().filter(|secret| secret.len() >= MATCH_BYTES);
    let text = whole.fold(text.to_owned(), |text, secret| text.replace(secret, MASK));
    let mut masked = String::new();
    for piece in text.split_inclusive(is_separator) {
        let (word, separator) = piece.split_at(piece.trim_end_matches(is_separator).len());
        let lowercase = word.to_lowercase();
        // A JSON escape joins the following word, which would then not match.
        let is_escaped = masked.ends_with('\\') && word.starts_with('u');
        let is_secret = is_escaped || fragments(&lowercase).any(|fragment| known.contains(fragment));
        masked.push_str(if is_secret { MASK } else { word });
        masked.push_str(separator);
    }

    masked
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_becomes_one_bounded_line() {
        assert_eq!(excerpt(b" field\r\n x\x1b is missing\n", true, &["/", ""]), "field x is missing");
        assert_eq!(excerpt("é".repeat(500).as_bytes(), true, &[]), "é".repeat(100) + "…");
        assert_eq!(excerpt(&[31, 139, 8, 0], true, &[]), "");
    }

    #[test]
    fn secrets_are_masked_even_if_escaped_or_shortened() {
        let secrets = ["Bearer abcdef123456", "p&ss/w0rd", "/hook/T%30K"];
        for (body, expected) in [
            ("bad token ABCDEF12...", "bad token ***..."),
            ("bad a\0b\0c\0d\0e\0f\0", "bad ***"),
            ("got p%26ss%2Fw0rd", "got ***"),
            (r"got p\u0026ss\/w0rd", r"got ***\***\/***"),
            ("no route /hook/T0K", "no route /***/***"),
        ] {
            assert_eq!(excerpt(body.as_bytes(), true, &secrets), expected);
        }
        assert_eq!(excerpt(b"bad token abcd", false, &secrets), "bad token");
    }
}
