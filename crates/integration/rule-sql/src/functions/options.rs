//! The arguments that must be one of a few words.

/// Returns the words that an argument can be. The first is the default.
pub(super) fn of(function: &str, index: usize) -> &'static [&'static str] {
    match (function, index) {
        ("now_timestamp" | "now_rfc3339" | "format_date" | "date_to_unix_ts", 0)
        | ("unix_ts_to_rfc3339" | "rfc3339_to_unix_ts", 1) => &["second", "millisecond", "microsecond", "nanosecond"],
        ("find", 2) => &["leading", "trailing"],
        ("hash", 0) => &["md5", "sha", "sha1", "sha224", "sha256", "sha384", "sha512"],
        ("pad", 2) => &["trailing", "leading", "both"],
        ("replace", 3) => &["all", "leading", "trailing"],
        ("split", 2) => &["all", "notrim", "leading", "leading_notrim", "trailing", "trailing_notrim"],
        ("subbits", 3) => &["integer", "float", "bits"],
        ("subbits", 4) => &["unsigned", "signed"],
        ("subbits", 5) => &["big", "little"],
        ("tokens", 2) => &["nocrlf"],
        ("transform", 0) => &["enrichArray"],
        _ => &[],
    }
}

/// Rejects a literal with which the function would fail for every message.
pub(super) fn check(function: &str, literals: &[Option<&str>]) -> Result<(), String> {
    literals.iter().enumerate().try_for_each(|(index, literal)| match (literal, of(function, index)) {
        (Some(word), words @ [_, ..]) if !words.contains(word) => {
            Err(format!("'{word}' is not supported as argument {}; use one of '{}'", index + 1, words.join("', '")))
        }
        _ => Ok(()),
    })
}
