//! Bounds how far a search reads beyond its match, which can make replacing all matches quadratic.

use regex_lite::Regex;
use std::sync::LazyLock;

/// An escape, a class or a character, and the start of its repetition.
static ATOM: LazyLock<Option<Regex>> =
    LazyLock::new(|| Regex::new(r"(?s)(\\.|\[\^?\]?(?:\\.|[^\]\\])*\]|.)([*+{])?").ok());
/// Flags change what an atom matches, and [`ATOM`] would split the others.
const UNKNOWN_SYNTAX: [&str; 5] = ["(?", "[:", r"\x", r"\u", r"\U"];

#[derive(Clone)]
pub(super) enum ReadAhead {
    /// The pattern consumes any number of `repeated` characters, but at most `others` of the rest.
    Limited {
        repeated: Option<Regex>,
        others: usize,
    },
    Unlimited,
}

impl ReadAhead {
    pub(super) fn of(pattern: &str) -> Self {
        // Whatever a final repetition reads is part of the match.
        let pattern = pattern.trim_end_matches(['*', '+']);
        if !pattern.contains(['*', '+', '{']) {
            return ReadAhead::Limited { repeated: None, others: pattern.len() };
        }
        let limited = |atoms| ReadAhead::Limited { repeated: Some(atoms), others: pattern.len() };
        repeated_atoms(pattern).map_or(ReadAhead::Unlimited, limited)
    }

    /// `rest` is the text after a match.
    pub(super) fn bytes(&self, rest: &str) -> usize {
        let ReadAhead::Limited { repeated, others } = self else { return rest.len() };
        let is_other = |next: char| !repeated.as_ref().is_some_and(|all| all.is_match(next.encode_utf8(&mut [0; 4])));
        rest.match_indices(is_other).nth(*others).map_or(rest.len(), |(at, _)| at)
    }
}

/// Returns `None` unless every repetition is of a single character.
fn repeated_atoms(pattern: &str) -> Option<Regex> {
    if UNKNOWN_SYNTAX.iter().any(|syntax| pattern.replace("(?:", "(").contains(syntax)) {
        return None;
    }

    let mut repeated = vec![r"[^\s\S]"];
    for groups in ATOM.as_ref()?.captures_iter(pattern) {
        match (groups.get(1)?.as_str(), groups.get(2)) {
            ("*" | "+" | "{", _) | (")" | "}" | "?", Some(_)) => return None,
            (atom, repetition) => repeated.extend(repetition.map(|_| atom)),
        }
    }

    Regex::new(&repeated.join("|")).ok()
}
