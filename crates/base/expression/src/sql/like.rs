//! The `LIKE` operator.

use super::budget::{Budget, OverBudget};

/// What one matching step costs, in bytes. A step is much slower than searching one byte.
const STEP_COST: usize = 8;

enum Step {
    AnyText,
    AnyCharacter,
    Character(char),
    /// An escape character at the end of the pattern, which matches nothing.
    Incomplete,
}

/// Returns true if the pattern matches the whole text. Does not allocate or recurse.
pub fn matches(
    mut text: &str,
    mut pattern: &str,
    escape: Option<char>,
    budget: &mut Budget,
) -> Result<bool, OverBudget> {
    // The pattern after the last `%`, and the text at which it is being tried. Earlier `%` need no backtracking.
    let mut retry: Option<(&str, &str)> = None;
    loop {
        budget.spend(STEP_COST)?;
        let mut characters = text.chars();
        let rest_of_pattern = match (next_step(pattern, escape), characters.next()) {
            (None, None) => return Ok(true),
            (Some((Step::AnyText, mut rest)), _) => {
                // `%_` equals `_%`, and only the latter can be followed by a search.
                while let Some((Step::AnyCharacter, after)) = next_step(rest, escape) {
                    budget.spend(STEP_COST)?;
                    let mut characters = text.chars();
                    if characters.next().is_none() {
                        return Ok(false);
                    }

                    rest = after;
                    text = characters.as_str();
                }

                if rest.is_empty() {
                    return Ok(true);
                }

                pattern = rest;
                retry = Some((rest, text));
                continue;
            }
            (Some((Step::AnyCharacter, rest)), Some(_)) => Some(rest),
            (Some((Step::Character(expected), rest)), Some(found)) if expected == found => Some(rest),
            _ => None,
        };

        if let Some(rest) = rest_of_pattern {
            pattern = rest;
            text = characters.as_str();
            continue;
        }

        let Some((after_wildcard, tried)) = retry else { return Ok(false) };
        let mut characters = tried.chars();
        if characters.next().is_none() {
            return Ok(false);
        }

        pattern = after_wildcard;
        text = characters.as_str();

        if let Some((Step::Character(first), _)) = next_step(pattern, escape) {
            let literal = pattern.split(|next| matches!(next, '%' | '_') || Some(next) == escape).next();
            let literal = literal.filter(|literal| !literal.is_empty());
            let found = literal.map_or_else(|| text.find(first), |literal| text.find(literal));
            budget.spend(literal.map_or(0, str::len))?;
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
