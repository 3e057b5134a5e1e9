//! Recognizes the passwords that are too easy to guess for a management role.

use std::collections::BTreeSet;

const CHARS_MIN: usize = 8;
const DISTINCT_CHARS_MIN: usize = 4;
const COMMON_WORDS: [&str; 9] =
    ["admin", "changeme", "letmein", "mqtt", "password", "public", "qwerty", "rollcall", "secret"];
const SEQUENCES: [&str; 4] = ["01234567890", "09876543210", "abcdefghijklmnopqrstuvwxyz", "qwertyuiop"];

/// Returns why the password is easy to guess, if it is.
#[must_use]
pub fn password_weakness(username: &str, password: &str) -> Option<&'static str> {
    let name = username.to_lowercase();
    let lower = password.to_lowercase();
    let word = lower.trim_end_matches(|c: char| !c.is_alphabetic());
    if password.chars().count() < CHARS_MIN {
        Some("the password is weak: it has fewer than 8 characters")
    } else if lower == name || word == name {
        Some("the password is weak: it repeats the user name")
    } else if password.chars().collect::<BTreeSet<_>>().len() < DISTINCT_CHARS_MIN
        || COMMON_WORDS.contains(&word)
        || SEQUENCES.iter().any(|sequence| sequence.contains(&lower))
    {
        Some("the password is weak: it is a common word or a simple pattern")
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_common_and_repetitive_passwords_are_weak() {
        for weak in ["1", "äöüßéèê", "Operator", "operator123", "Password1!", "12345678", "abababab"] {
            assert!(password_weakness("operator", weak).is_some(), "{weak}");
        }
        for strong in ["correct horse", "80417253961", "password-of-a-pump"] {
            assert_eq!(password_weakness("operator", strong), None, "{strong}");
        }
    }
}
