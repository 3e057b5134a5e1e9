//! The `LIKE` operator.

use super::budget::{Budget, OverBudget};

enum Step {
    AnyText,
    AnyCharacter,
    Character(char),
    /// An escape character at the end of the pattern, which matches nothing.
    Incomplete,
}

/// Returns true if the pattern matches the whole text. Does not allocate or recurse.
pub(super) fn matches(
    mut text: &str,
    mut pattern: &str,
    escape: Option<char>,
    budget: &mut Budget,
) -> Result<bool, OverBudget> {
    // The pattern after the last `%`, and the text at which it is being tried. Earlier `%` need no backtracking.
    let mut retry: Option<(&str, &str)> = None;
    loop {
        budget.spend(1)?;
        let mut characters = text.chars();
        let rest_of_pattern = match (next_step(pattern, escape), characters.next()) {
            (None, None) | (Some((Step::AnyText, "")), _) => return Ok(true),
            (Some((Step::AnyText, rest)), _) => {
                (pattern, retry) = (rest, Some((rest, text)));
                continue;
            }
            (Some((Step::AnyCharacter, rest)), Some(_)) => Some(rest),
            (Some((Step::Character(expected), rest)), Some(found)) if expected == found => Some(rest),
            _ => None,
        };
        if let Some(rest) = rest_of_pattern {
            (pattern, text) = (rest, characters.as_str());
            continue;
        }
        let Some((after_wildcard, tried)) = retry else { return Ok(false) };
        let mut characters = tried.chars();
        if characters.next().is_none() {
            return Ok(false);
        }
        (pattern, text) = (after_wildcard, characters.as_str());
        if let Some((Step::Character(first), _)) = next_step(pattern, escape) {
            let found = text.find(first);
            budget.spend(found.unwrap_or(text.len()))?;
            let Some(candidate) = found.and_then(|offset| text.get(offset..)) else { return Ok(false) };
            text = candidate;
        }
        retry = Some((pattern, text));
    }
}

fn next_step(pattern: &str, escape: Option<char>) -> Option<(Step, &str)> {
    let mut characters = pattern.chars();
    let step = match characters.next()? {
        first if Some(first) == escape => characters.next().map_or(Step::Incomplete, Step::Character),
        '%' => Step::AnyText,
        '_' => Step::AnyCharacter,
        first => Step::Character(first),
    };
    Some((step, characters.as_str()))
}
