//! Case-insensitive substring search.

use serde::{Deserialize, Serialize};

/// A literal text to search for. The empty text occurs everywhere.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct SearchText(String);

impl SearchText {
    #[must_use]
    pub fn new(text: &str) -> Self {
        SearchText(lowercase(text))
    }

    #[must_use]
    pub fn occurs_in(&self, text: &str) -> bool {
        let is_lowercase = || text.bytes().all(|byte| byte.is_ascii() && !byte.is_ascii_uppercase());
        self.0.is_empty() || if is_lowercase() { text.contains(&self.0) } else { lowercase(text).contains(&self.0) }
    }
}

/// Unlike `str::to_lowercase`, maps a letter in the same way wherever it stands in a word.
fn lowercase(text: &str) -> String {
    if text.is_ascii() { text.to_ascii_lowercase() } else { text.chars().flat_map(char::to_lowercase).collect() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_ignores_case_and_has_no_wildcards() {
        for (wanted, text) in
            [("", ""), ("vin", "a-VIN-1"), ("VIN", "a-vin"), ("kü", "KÜCHE"), ("ΟΣ", "ΟΣΟ"), ("*", "a*")]
        {
            assert!(SearchText::new(wanted).occurs_in(text), "{wanted} in {text}");
        }
        assert!(!SearchText::new("a*").occurs_in("ab"));
    }
}
