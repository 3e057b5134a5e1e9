//! Topic patterns, and the checks whether a pattern fully covers or only overlaps a topic or filter.

use super::PatternError;
use super::text::{self, IfUnknown, PatternToken, Syntax};
use crate::variable::ClientInfo;

/// The prefix that all topics matching a pattern share.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TopicPrefix<'a> {
    /// Matching topics have this literal text as their first level.
    Level(&'a str),
    /// Matching topics start with the client id, which may span several levels or be only a part of the first
    /// level.
    ClientId,
    /// Matching topics start with the user name, which may span several levels or be only a part of the first
    /// level.
    Username,
}

/// A topic pattern, made of literals, variables, `*`, `+` and a final `#`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TopicPattern {
    parts: Vec<PatternToken>,
    /// True if the pattern ends in `/#` or `/*`, so that it matches the parent level and everything below it.
    includes_subtree: bool,
}

impl TopicPattern {
    pub fn parse(resource: &str) -> Result<Self, PatternError> {
        if resource.is_empty() {
            return Err(PatternError::Length);
        }

        if resource == "#" {
            return Ok(TopicPattern { parts: vec![PatternToken::Star], includes_subtree: false });
        }

        let (above, below) = match resource.strip_suffix("/#").or_else(|| resource.strip_suffix("/*")) {
            Some(above) => (above, true),
            None => (resource, false),
        };

        Ok(TopicPattern { parts: text::parse(above, Syntax::Topic)?, includes_subtree: below })
    }

    pub fn prefix(&self) -> Option<TopicPrefix<'_>> {
        match self.parts.as_slice() {
            [PatternToken::Literal(text), rest @ ..] => match text.split_once('/') {
                Some((first, _)) => Some(TopicPrefix::Level(first)),
                None if rest.is_empty() => Some(TopicPrefix::Level(text)),
                None => None,
            },
            [PatternToken::Variable(variable), ..] if variable.is_whole_client_id() => Some(TopicPrefix::ClientId),
            [PatternToken::Variable(variable), ..] if variable.is_whole_username() => Some(TopicPrefix::Username),
            _ => None,
        }
    }

    pub fn needs_client_id(&self) -> bool {
        text::client_id_variables(&self.parts).next().is_some()
    }

    /// Returns true if the client id, or the part of it that the pattern uses, fills several topic levels.
    pub fn client_id_spans_levels(&self, values: ClientInfo<'_>) -> bool {
        let mut filled = text::client_id_variables(&self.parts).filter_map(|variable| values.resolve(variable));
        filled.any(|value| value.contains('/'))
    }

    /// Returns true if the pattern matches the given topic or, for a filter, every topic that the filter matches.
    ///
    /// A topic that starts with `$` is covered only by a pattern that starts with a literal, not with a wildcard or a
    /// value chosen by the client. A pattern with a `+` after a `*` can give a false negative.
    pub fn covers(&self, filter: &str, values: ClientInfo<'_>) -> bool {
        if filter.starts_with('$')
            && matches!(
                self.parts.first(),
                Some(PatternToken::Star | PatternToken::AnyLevel | PatternToken::Variable(_))
            )
        {
            return false;
        }

        let matches = |text: &str| {
            text::matches(&self.parts, self.includes_subtree, text, values, Syntax::Topic, IfUnknown::Nothing)
        };
        match filter {
            // Every topic has a first level, which may be empty.
            "#" => matches("+") && matches("+/#"),
            "/#" => matches("/+") && matches("/+/#"),
            // The filter `a/#` also matches the topic `a`.
            _ => matches(filter) && filter.strip_suffix("/#").is_none_or(matches),
        }
    }

    /// Returns true if some topic matches both this pattern and the topic or filter. A variable whose value is unknown
    /// matches anything.
    pub fn overlaps(&self, filter: &str, values: ClientInfo<'_>) -> bool {
        if filter.bytes().any(|b| matches!(b, b'+' | b'#')) {
            OverlapAutomaton::build(self, values).is_some_and(|reading| reading.overlaps(filter))
        } else {
            text::matches(&self.parts, self.includes_subtree, filter, values, Syntax::Topic, IfUnknown::Anything)
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    Byte(u8),
    AnyBytes,
    AnyBytesInLevel,
}

/// A nondeterministic automaton that runs a pattern against a wildcard filter. It allocates, which is acceptable
/// because wildcard subscriptions are rarely checked against a deny rule.
struct OverlapAutomaton {
    steps: Vec<Step>,
    includes_subtree: bool,
    /// Whether each state of the automaton is reachable. There is one state per byte or wildcard of the pattern, one
    /// for the end of the pattern, and one for the topic levels below the end.
    reached: Vec<bool>,
}

impl OverlapAutomaton {
    /// Builds the automaton. Returns `None` if a variable has no value, because such a pattern matches nothing.
    fn build(pattern: &TopicPattern, values: ClientInfo<'_>) -> Option<Self> {
        let mut steps = Vec::new();
        for part in &pattern.parts {
            match part {
                PatternToken::Literal(text) => steps.extend(text.bytes().map(Step::Byte)),
                PatternToken::Variable(variable) if values.is_unknown(*variable) => steps.push(Step::AnyBytes),
                PatternToken::Variable(variable) => steps.extend(values.resolve(*variable)?.bytes().map(Step::Byte)),
                // Topic patterns never contain a single-character wildcard.
                PatternToken::Star | PatternToken::AnyChar => steps.push(Step::AnyBytes),
                PatternToken::AnyLevel => steps.push(Step::AnyBytesInLevel),
            }
        }

        let mut reached = vec![false; steps.len() + 2];
        reached[0] = true;

        let mut reading = OverlapAutomaton { steps, includes_subtree: pattern.includes_subtree, reached };
        reading.skip_empty_wildcards();
        Some(reading)
    }

    fn overlaps(mut self, filter: &str) -> bool {
        // Topics cannot contain wildcard characters, so a variable value with one makes the pattern match nothing.
        if self.steps.iter().any(|step| matches!(step, Step::Byte(b'+' | b'#'))) {
            return false;
        }

        // A filter that starts with a wildcard matches no topic that starts with `$` (MQTT-4.7.2-1).
        if !filter.starts_with('$') && self.steps.first() == Some(&Step::Byte(b'$')) {
            return false;
        }

        if filter == "#" {
            return true;
        }

        // The only single-level topic that this pattern could match is the empty topic, which is invalid
        // (MQTT-4.7.3-1).
        if filter == "+" && self.steps.is_empty() {
            return false;
        }

        let (above, everything_below) = match filter.strip_suffix("/#") {
            Some(above) => (above, true),
            None => (filter, false),
        };

        for (place, level) in above.split('/').enumerate() {
            if place > 0 {
                self.consume_byte(b'/');
            }

            if level == "+" {
                self.consume_any_level();
            } else {
                level.bytes().for_each(|byte| self.consume_byte(byte));
            }
        }

        if self.is_accepting() {
            return true;
        }

        if everything_below {
            // The filter's `#` matches any remaining text, so the pattern overlaps the filter if any state is still
            // reachable after the `/`.
            self.consume_byte(b'/');
            return self.reached.contains(&true);
        }

        false
    }

    fn end_state(&self) -> usize {
        self.steps.len()
    }

    fn is_accepting(&self) -> bool {
        self.reached[self.end_state()] || self.reached[self.end_state() + 1]
    }

    /// Marks the states after reachable wildcards as reachable, because a wildcard can match zero bytes.
    fn skip_empty_wildcards(&mut self) {
        for (place, step) in self.steps.iter().enumerate() {
            if self.reached[place] && matches!(step, Step::AnyBytes | Step::AnyBytesInLevel) {
                self.reached[place + 1] = true;
            }
        }
    }

    fn consume_byte(&mut self, byte: u8) {
        let mut next = vec![false; self.reached.len()];
        for (place, step) in self.steps.iter().enumerate().filter(|(place, _)| self.reached[*place]) {
            match step {
                Step::Byte(expected) if *expected == byte => next[place + 1] = true,
                Step::AnyBytes => next[place] = true,
                Step::AnyBytesInLevel if byte != b'/' => next[place] = true,
                _ => {}
            }
        }

        let end = self.end_state();
        next[end + 1] = self.reached[end + 1] || (self.includes_subtree && self.reached[end] && byte == b'/');
        self.reached = next;
        self.skip_empty_wildcards();
    }

    /// Consumes any sequence of characters except `/`. Transitions only go forward, so one pass reaches all states.
    fn consume_any_level(&mut self) {
        for place in 0..self.steps.len() {
            let passes = !matches!(self.steps[place], Step::Byte(b'/'));
            if self.reached[place] && passes {
                self.reached[place + 1] = true;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    const VALUES: ClientInfo<'static> = ClientInfo { client_id: "VIN1", username: "u1", certificate: None };

    fn covers(resource: &str, filter: &str) -> bool {
        TopicPattern::parse(resource).unwrap().covers(filter, VALUES)
    }

    fn touches(resource: &str, filter: &str) -> bool {
        TopicPattern::parse(resource).unwrap().overlaps(filter, VALUES)
    }

    #[test]
    fn a_resource_covers_a_filter_only_when_it_covers_every_topic_of_it() {
        assert!(covers("home/room1/*", "home/room1/#"));
        assert!(covers("home/room1/*", "home/room1/+/x"));
        assert!(!covers("home/room1/*", "home/#"));
        assert!(!covers("home/room1/*", "home/+/x"));
        assert!(covers("home/+", "home/+"));
        assert!(!covers("home/+", "home/#"));

        assert!(covers("#", "a/b/#"));
        assert!(covers("*", "+/b"));
        assert!(!covers("a/*/#", "a/#"), "the filter also stands for the topic a");
        assert!(covers("home/${ClientId}/#", "home/VIN1/#"));
        assert!(!covers("home/${ClientId}/#", "home/VIN2/#"));
    }

    #[test]
    fn dollar_topics_need_an_explicit_prefix() {
        assert!(!covers("*", "$SYS/x"));
        assert!(!covers("#", "$events/#"));
        assert!(!covers("+/x", "$SYS/x"));
        assert!(covers("$events/#", "$events/client_connected"));
        assert!(covers("$events/*", "$events/#"));
        let any = ClientInfo { client_id: "$SYS", username: "", certificate: None };
        assert!(!TopicPattern::parse("${ClientId}/#").unwrap().covers("$SYS/#", any));
    }

    #[test]
    fn a_wildcard_in_a_client_id_grants_no_access() {
        let plus = ClientInfo { client_id: "+", username: "#", certificate: None };
        assert!(!TopicPattern::parse("home/${ClientId}").unwrap().covers("home/+", plus));
        assert!(!TopicPattern::parse("home/${Username}").unwrap().covers("home/#", plus));
    }

    #[test]
    fn a_filter_overlaps_a_resource_if_they_share_a_topic() {
        assert!(touches("secret/*", "#"));
        assert!(touches("secret/*", "+/x"));
        assert!(touches("*/secret", "home/+"));
        assert!(!touches("*/secret", "home/+/temp"));
        assert!(touches("a/b", "a/b/#"));
        assert!(!touches("a/bc", "a/b/#"));

        assert!(!touches("$SYS/*", "#"));
        assert!(touches("$SYS/*", "$SYS/+"));
        assert!(touches("*", "$SYS/x"));
        assert!(touches("a/#", "+"));
        assert!(!touches("/*", "+"), "the empty topic is none");
        assert!(touches("/*", "+/+"));
    }

    #[test]
    fn misplaced_wildcards_are_refused() {
        for (resource, position) in
            [("a+", 2), ("a/+b", 3), ("a/#/b", 3), ("é#", 2), ("#a", 1), ("*+", 2), ("+${x}", 1), ("${clientid}+", 12)]
        {
            let expected = PatternError::MisplacedWildcard { pattern: resource.to_owned(), position };
            assert_eq!(TopicPattern::parse(resource), Err(expected));
        }
    }
}
