//! Client id and user name patterns, and the parser and matcher that topic patterns also use.

use super::{PATTERN_BYTES_MAX, PatternError};
use crate::position_of;
use crate::template::{Piece, pieces};
use crate::variable::{ClientInfo, Variable};

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum PatternToken {
    Literal(Box<str>),
    /// Matches a value from the client literally, even if the value contains wildcards.
    Variable(Variable),
    /// Matches any sequence of characters.
    Star,
    AnyChar,
    AnyLevel,
}

/// The syntax that a pattern supports in addition to literals and `*`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Syntax {
    /// The syntax of client id and user name patterns, which supports variables.
    Text,
    /// Supports variables, and treats `+` as a wildcard in both the pattern and the matched text.
    Topic,
    /// Supports `?` for one character, but no variables.
    Glob,
}

/// What a variable matches if its value is unknown.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum IfUnknown {
    Nothing,
    Anything,
}

pub(super) fn client_id_variables(parts: &[PatternToken]) -> impl Iterator<Item = Variable> {
    parts.iter().filter_map(|part| match part {
        PatternToken::Variable(variable) if variable.uses_client_id() => Some(*variable),
        _ => None,
    })
}

/// Splits a pattern into tokens. For a topic pattern, the caller must first strip a trailing `#`.
pub(super) fn parse(pattern: &str, syntax: Syntax) -> Result<Vec<PatternToken>, PatternError> {
    if pattern.len() > PATTERN_BYTES_MAX {
        return Err(PatternError::Length);
    }

    let mut parts = Vec::new();
    if syntax == Syntax::Glob {
        push_text(&mut parts, pattern, 0, pattern, syntax)?;
        return Ok(parts);
    }

    for (offset, piece) in pieces(pattern) {
        let unknown =
            || PatternError::UnknownVariable { pattern: pattern.to_owned(), position: position_of(pattern, offset) };
        match piece {
            Piece::Text(text) => push_text(&mut parts, pattern, offset, text, syntax)?,
            Piece::Placeholder(name) => parts.push(PatternToken::Variable(Variable::parse(name).ok_or_else(unknown)?)),
            Piece::Unclosed => return Err(unknown()),
        }
    }

    Ok(parts)
}

/// Appends the literals and wildcards of `text`, which is the part of `pattern` that starts at byte `offset`.
fn push_text(
    parts: &mut Vec<PatternToken>,
    pattern: &str,
    offset: usize,
    text: &str,
    syntax: Syntax,
) -> Result<(), PatternError> {
    let mut literal = String::new();
    for (at, character) in text.char_indices() {
        let at = offset + at;
        let part = match (character, syntax) {
            ('*', _) => PatternToken::Star,
            ('?', Syntax::Glob) => PatternToken::AnyChar,
            ('+', Syntax::Topic) if is_whole_level(pattern, at) => PatternToken::AnyLevel,
            ('+' | '#', Syntax::Topic) => {
                let position = position_of(pattern, at);
                return Err(PatternError::MisplacedWildcard { pattern: pattern.to_owned(), position });
            }
            _ => {
                literal.push(character);
                continue;
            }
        };

        push_literal(parts, &mut literal);
        if part != PatternToken::Star || parts.last() != Some(&PatternToken::Star) {
            parts.push(part);
        }
    }

    push_literal(parts, &mut literal);
    Ok(())
}

/// Returns true if the byte at `at` is a topic level of its own.
fn is_whole_level(pattern: &str, at: usize) -> bool {
    let neighbors = [at.checked_sub(1), Some(at + 1)];
    neighbors.into_iter().flatten().all(|at| matches!(pattern.as_bytes().get(at), None | Some(b'/')))
}

fn push_literal(parts: &mut Vec<PatternToken>, literal: &mut String) {
    if !literal.is_empty() {
        parts.push(PatternToken::Literal(std::mem::take(literal).into()));
    }
}

/// Returns true if the tokens match the whole text. With `below`, a prefix that ends before a `/` also matches. Does
/// not allocate; the worst-case cost is the product of both lengths.
///
/// If the text is a topic filter, its `+` and `#` never equal a literal. Only a token that is at least as general
/// matches them.
pub(super) fn matches(
    parts: &[PatternToken],
    below: bool,
    text: &str,
    values: ClientInfo<'_>,
    syntax: Syntax,
    if_unknown: IfUnknown,
) -> bool {
    let text = text.as_bytes();
    let mut part = 0;
    let mut at = 0;

    // The position to backtrack to after a mismatch: the token after the last `*`, and the text offset up to which that
    // `*` currently matches. Earlier `*` tokens need no backtracking, because the earliest match of the tokens between
    // two of them is always best.
    let mut star: Option<(usize, usize)> = None;
    loop {
        let rest = text.get(at..).unwrap_or(&[]);
        let token = match parts.get(part) {
            Some(PatternToken::Variable(variable))
                if if_unknown == IfUnknown::Anything && values.is_unknown(*variable) =>
            {
                Some(&PatternToken::Star)
            }
            token => token,
        };

        let step = match token {
            None if rest.is_empty() || (below && rest.starts_with(b"/")) => return true,
            None => None,
            Some(PatternToken::Star) => {
                if part + 1 == parts.len() {
                    return true;
                }
                star = Some((part + 1, at));
                Some(0)
            }
            Some(PatternToken::AnyLevel) => level_len(rest),
            Some(PatternToken::Literal(literal)) => rest.starts_with(literal.as_bytes()).then_some(literal.len()),
            Some(PatternToken::AnyChar) => char_len(rest),
            Some(PatternToken::Variable(variable)) => values.resolve(*variable).map(str::as_bytes).and_then(|value| {
                let usable = syntax != Syntax::Topic || !value.iter().any(|b| matches!(b, b'+' | b'#'));
                (usable && rest.starts_with(value)).then_some(value.len())
            }),
        };

        match (step, star) {
            (Some(length), _) => {
                part += 1;
                at += length;
            }
            (None, Some((behind, reach))) if reach < text.len() => {
                star = Some((behind, reach + 1));
                part = behind;
                at = reach + 1;
            }
            (None, _) => return false,
        }
    }
}

/// Returns the length of the topic level at the start of `rest`, or `None` if it contains `#`, which spans several
/// levels.
fn level_len(rest: &[u8]) -> Option<usize> {
    let length = rest.iter().position(|b| *b == b'/').unwrap_or(rest.len());
    (!rest[..length].contains(&b'#')).then_some(length)
}

/// Returns the length of the UTF-8 character at the start of `rest`.
fn char_len(rest: &[u8]) -> Option<usize> {
    let first = rest.first()?;
    Some(match first.leading_ones() {
        0 | 1 => 1,
        bytes => bytes as usize,
    })
}

/// A client id or user name pattern, made of literals, variables and `*`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TextPattern {
    parts: Vec<PatternToken>,
}

impl TextPattern {
    pub fn parse(pattern: &str) -> Result<Self, PatternError> {
        if pattern.is_empty() {
            return Err(PatternError::Length);
        }
        Ok(TextPattern { parts: parse(pattern, Syntax::Text)? })
    }

    pub fn matches(&self, text: &str, values: ClientInfo<'_>) -> bool {
        matches(&self.parts, false, text, values, Syntax::Text, IfUnknown::Nothing)
    }

    /// Like [`Self::matches`], but a variable whose value is unknown matches anything.
    pub fn may_match(&self, text: &str, values: ClientInfo<'_>) -> bool {
        matches(&self.parts, false, text, values, Syntax::Text, IfUnknown::Anything)
    }

    /// Parses a pattern without variables, in which `?` matches one character.
    pub fn glob(pattern: &str) -> Result<Self, PatternError> {
        if pattern.is_empty() {
            return Err(PatternError::Length);
        }
        Ok(TextPattern { parts: parse(pattern, Syntax::Glob)? })
    }

    pub fn matches_everything(&self) -> bool {
        self.parts == [PatternToken::Star]
    }

    pub fn as_literal(&self) -> Option<&str> {
        match self.parts.as_slice() {
            [PatternToken::Literal(text)] => Some(text),
            _ => None,
        }
    }

    pub fn literal_prefix(&self) -> Option<&str> {
        match self.parts.first() {
            Some(PatternToken::Literal(text)) => Some(text),
            _ => None,
        }
    }

    pub fn needs_client_id(&self) -> bool {
        client_id_variables(&self.parts).next().is_some()
    }

    /// Counts the slashes in the literals and variables, which are those of a matching text that no `*` matches.
    pub fn slashes(&self, values: ClientInfo<'_>) -> usize {
        let texts = self.parts.iter().filter_map(|part| match part {
            PatternToken::Literal(text) => Some(&**text),
            PatternToken::Variable(variable) => values.resolve(*variable),
            _ => None,
        });

        texts.map(|text| text.matches('/').count()).sum()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn matched(pattern: &str, text: &str) -> bool {
        let values = ClientInfo { client_id: "c*1", username: "u1", certificate: None };
        TextPattern::parse(pattern).unwrap().matches(text, values)
    }

    #[test]
    fn stars_match_any_characters() {
        assert!(matched("sensor*", "sensor"));
        assert!(matched("sensor*", "sensor/7"));
        assert!(!matched("sensor*", "a-sensor"));
        assert!(matched("*a*b*", "xxaxxbxx"));
        assert!(!matched("*a*b*", "xxbxxaxx"));
        assert!(matched("*ab", "aab"));
        assert!(matched("**", ""));
        assert!(matched("é*ü", "éxxü"));
    }

    #[test]
    fn plus_and_hash_are_plain_characters_in_a_client_id() {
        assert!(matched("+#", "+#"));
        assert!(!matched("+", "x"));
    }

    #[test]
    fn values_are_never_read_as_patterns() {
        assert!(matched("${Username}-*", "u1-7"));
        assert!(matched("${clientId}", "c*1"));
        assert!(!matched("${ClientId}", "cxx1"));
    }

    #[test]
    fn unknown_variables_are_refused() {
        for pattern in ["${Nobody}", "${ClientId", "${clientId.substring(x)}"] {
            let expected = PatternError::UnknownVariable { pattern: pattern.to_owned(), position: 1 };
            assert_eq!(TextPattern::parse(pattern), Err(expected));
        }
        assert!(TextPattern::parse("$x{}").is_ok());
    }
}
