//! Regular expressions. One search takes time linear in the text and in the pattern, and is charged for both.

use super::{Call, Function, Prepared, define, read_ahead::ReadAhead};
use crate::error::{Evaluated, RuleError};
use crate::value::Value;
use crate::work::STEP_COST;
use regex_lite::{Captures, Regex, RegexBuilder};
use std::{borrow::Cow, sync::OnceLock};

/// The library does not report the size of a compiled pattern, so the lowest limit that it meets stands for it.
const SIZE_LIMITS: [usize; 7] = [512, 1 << 10, 2 << 10, 4 << 10, 8 << 10, 32 << 10, 128 << 10];
/// This much of a compiled pattern costs one unit of work for each byte of text.
const SIZE_PER_COST: usize = 32;
/// The memory of a search grows with the groups times the size.
const GROUPS_MAX: usize = 64;

pub(super) const FUNCTIONS: &[Function] = &[
    define("regex_match", 2..=2, |call| search(call, |found| found.is_some().into())),
    define("regexp_substr", 2..=2, |call| search(call, |found| found.map(|groups| Value::from(&groups[0])).into())),
    define("regex_extract", 2..=2, |call| {
        search(call, |found| {
            let mut groups: Vec<_> = found.iter().flat_map(|groups| groups.iter().skip(1)).collect();
            while groups.pop_if(|group| group.is_none()).is_some() {}
            Value::array(groups.into_iter().map(|group| group.map_or("", |group| group.as_str())))
        })
    }),
    define("regex_replace", 3..=3, |call| replace(call, erlang_reference)),
    define("regexp_replace", 3..=3, |call| replace(call, java_reference)),
];

#[derive(Clone)]
pub(crate) struct Pattern {
    regex: Regex,
    byte_cost: usize,
    read_ahead: OnceLock<ReadAhead>,
}

impl Pattern {
    pub(super) fn compile(text: &str) -> Result<Self, String> {
        let text = unescape_angle_brackets(text);
        let mut problem = String::new();
        for limit in SIZE_LIMITS {
            match RegexBuilder::new(&text).size_limit(limit).build() {
                Ok(regex) if regex.captures_len() > GROUPS_MAX => problem = "it has too many groups".to_owned(),
                Ok(regex) => {
                    let read_ahead = OnceLock::new();
                    return Ok(Pattern { byte_cost: limit / SIZE_PER_COST + regex.captures_len(), regex, read_ahead });
                }
                Err(error) => problem = error.to_string(),
            }
        }

        Err(format!("the regular expression cannot be used: {problem}"))
    }

    /// Names a construct that the library accepts, but with another meaning than in PCRE and Java.
    pub(crate) fn dialect_difference(&self) -> Option<&'static str> {
        let mut rest = self.regex.as_str().chars();
        let mut in_class = false;
        let mut is_extended = false;
        while let Some(next) = rest.next() {
            match next {
                '\\' => match rest.next() {
                    Some('v') => return Some("\\v matches only a vertical tab; write [\\n-\\r] for line breaks"),
                    Some('x') if rest.as_str().starts_with('{') => _ = rest.find(|next| *next == '}'),
                    _ => {}
                },
                '[' if in_class && rest.as_str().starts_with(':') => _ = rest.find(|next| *next == ']'),
                '[' if !in_class => {
                    let class = rest.as_str().strip_prefix('^').unwrap_or(rest.as_str());
                    rest = class.strip_prefix(']').unwrap_or(class).chars();
                    in_class = true;
                }
                ']' => in_class = false,
                '(' if !in_class => {
                    let flags = rest.as_str().strip_prefix('?').unwrap_or_default();
                    is_extended |= flags.chars().take_while(char::is_ascii_alphabetic).any(|flag| flag == 'x');
                }
                ' ' | '#' if in_class && is_extended => return Some("(?x) also skips spaces and comments inside […]"),
                '*' | '+' | '?' | '}' if !in_class && rest.as_str().starts_with('+') => {
                    return Some("+ after a quantifier repeats it, and does not make it possessive");
                }
                _ => {}
            }
        }

        None
    }

    fn of<'a>(call: &Call<'a>) -> Evaluated<Cow<'a, Self>> {
        if let Prepared::Regex(pattern) = call.prepared {
            return Ok(Cow::Borrowed(pattern));
        }

        let text = call.text(1)?;
        call.context.work.spend_each(text.len(), SIZE_PER_COST * SIZE_LIMITS.len())?;

        let pattern = Pattern::compile(&text).or_else(|problem| {
            call.context.work.spend(SIZE_LIMITS.iter().sum())?;
            Err(RuleError::Failed(problem))
        })?;
        call.context.work.spend_each(pattern.byte_cost, SIZE_PER_COST)?;
        Ok(Cow::Owned(pattern))
    }

    /// Returns the part of the text to search, and charges for one search. In PCRE and Java, `$` also matches before a
    /// final line feed.
    fn subject<'t>(&self, call: &Call<'_>, text: &'t str) -> Evaluated<&'t str> {
        self.charge(call, text.len())?;
        let Some(line) = text.strip_suffix('\n').filter(|_| self.regex.as_str().contains('$')) else { return Ok(text) };
        self.charge(call, text.len())?;
        Ok(if self.regex.is_match(text) { text } else { line })
    }

    fn charge(&self, call: &Call<'_>, bytes: usize) -> Evaluated<()> {
        call.context.work.spend_each(bytes + STEP_COST, self.byte_cost)
    }
}

/// The library reads `\<` and `\>` as word boundaries. In PCRE and Java, all escaped punctuation is literal.
fn unescape_angle_brackets(pattern: &str) -> String {
    let parts: Vec<_> = pattern.split(r"\\").map(|part| part.replace(r"\<", "<").replace(r"\>", ">")).collect();
    parts.join(r"\\")
}

fn search(call: &Call<'_>, result: fn(Option<Captures<'_>>) -> Value) -> Evaluated<Value> {
    let text = call.text(0)?;
    let pattern = Pattern::of(call)?;
    Ok(result(pattern.regex.captures(pattern.subject(call, &text)?)))
}

/// Returns the group that the start of a replacement refers to, and the rest.
type Reference = fn(&str) -> Option<(usize, &str)>;

fn replace(call: &Call<'_>, reference: Reference) -> Evaluated<Value> {
    let text = call.text(0)?;
    let pattern = Pattern::of(call)?;

    let replacement = call.text(2)?;
    let mut result = String::new();
    let mut end = 0;
    for groups in pattern.regex.captures_iter(pattern.subject(call, &text)?) {
        let Some(whole) = groups.get(0) else { continue };
        result += &text[end..whole.start()];
        end = whole.end();
        pattern.charge(
            call,
            pattern.read_ahead.get_or_init(|| ReadAhead::of(pattern.regex.as_str())).bytes(&text[end..]),
        )?;

        call.context.work.spend(replacement.len())?;
        let mut rest = &*replacement;
        while !rest.is_empty() {
            let part;
            (part, rest) = match reference(rest) {
                Some((group, after)) => (groups.get(group).map_or("", |group| group.as_str()), after),
                None => {
                    let literal = rest.strip_prefix('\\').filter(|after| !after.is_empty()).unwrap_or(rest);
                    literal.split_at(literal.ceil_char_boundary(1))
                }
            };

            call.context.work.spend(part.len())?;
            result += part;
        }
    }

    Ok((result + &text[end..]).into())
}

fn group_number(text: &str) -> Option<(usize, &str)> {
    let (digits, rest) = text.split_at(text.bytes().take(2).take_while(u8::is_ascii_digit).count());
    Some((digits.parse().ok()?, rest))
}

/// `&`, `\1`, `\g1` or `\g{1}`.
fn erlang_reference(text: &str) -> Option<(usize, &str)> {
    if let Some((group, rest)) = text.strip_prefix("\\g{").and_then(group_number) {
        return Some((group, rest.strip_prefix('}')?));
    }
    let numbered = text.strip_prefix("\\g").or(text.strip_prefix('\\')).and_then(group_number);
    numbered.or_else(|| Some((0, text.strip_prefix('&')?)))
}

/// `$1`.
fn java_reference(text: &str) -> Option<(usize, &str)> {
    let (digit, rest) = text.strip_prefix('$')?.split_at_checked(1)?;
    Some((digit.parse().ok()?, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn constructs_with_another_meaning_in_pcre_are_named() {
        let differs = |pattern| Pattern::compile(pattern).unwrap().dialect_difference().is_some();
        assert_eq!([r"a++", r"a{2}+", r"[\v]", r"(?ix)[[:alpha:] ]"].map(differs), [true; 4]);
        assert_eq!([r"\++", r"[][:alnum:]*+]+", r"\\v", r"[a b]", r"(?x)a b", r"\x{41}+"].map(differs), [false; 6]);
    }

    #[test]
    fn all_escaped_punctuation_is_literal() {
        let matches = |pattern: String, text: String| Pattern::compile(&pattern).unwrap().regex.is_match(&text);
        for mark in ('!'..='~').filter(char::is_ascii_punctuation) {
            assert!(matches(format!(r"^\{mark}a[\{mark}]$"), format!("{mark}a{mark}")), "{mark}");
            assert!(matches(format!(r"^\\<\\\{mark}$"), format!(r"\<\{mark}")), "{mark}");
        }
    }
}
