//! Topic filters that contain their subscriber's client id, such as `devices/{id}/#`. One pattern route stands for such
//! a filter of any number of clients.

use crate::ClientId;
use std::fmt;

/// A filter and an id prefix that are longer than this together have no pattern.
const PATTERN_BYTES_MAX: usize = 1024;
/// Starts a route key. No topic filter continues after this character.
const KEY_MARKER: char = '#';

/// A topic filter in which one level is the end of the subscriber's client id. Client `GID@@@17` with the filter
/// `devices/17/#` has the pattern `devices/{id}/#` and the id prefix `GID@@@`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct IdPattern {
    wildcard_filter: String,
    /// The zero-based position of the id's level.
    level: usize,
    id_prefix: String,
}

impl IdPattern {
    /// Returns the pattern of a valid filter without a condition. The id's level is the longest one that the client id
    /// ends with, and the first of equal ones. Filters that start with `$`, including shared ones, have no pattern.
    /// Stored data depends on this mapping, so it must never change.
    #[must_use]
    pub fn of(client_id: &str, filter: &str) -> Option<Self> {
        let is_id = |text: &str| !matches!(text, "" | "+" | "#") && client_id.ends_with(text);
        let candidates = filter.split('/').enumerate().filter(|(_, text)| is_id(text));
        let (level, text) = candidates.min_by_key(|(_, text)| client_id.len() - text.len())?;
        let id_prefix = client_id.strip_suffix(text)?;
        (!filter.starts_with('$') && filter.len() + id_prefix.len() <= PATTERN_BYTES_MAX).then(|| IdPattern {
            wildcard_filter: replace_level(filter, level, "+"),
            level,
            id_prefix: id_prefix.to_owned(),
        })
    }

    /// Returns the text that takes the place of the filter in a route. It is never a valid topic filter, and contains
    /// no U+0000.
    #[must_use]
    pub fn route_key(&self) -> String {
        let IdPattern { wildcard_filter, level, id_prefix } = self;
        format!("{KEY_MARKER}{level}:{}:{id_prefix}{wildcard_filter}", id_prefix.len())
    }

    /// The inverse of [`Self::route_key`]. Returns `None` for a topic filter.
    #[must_use]
    pub fn from_route_key(key: &str) -> Option<Self> {
        let (level, rest) = key.strip_prefix(KEY_MARKER)?.split_once(':')?;
        let (prefix_bytes, rest) = rest.split_once(':')?;
        let (id_prefix, filter) = rest.split_at_checked(prefix_bytes.parse().ok()?)?;
        let level = level.parse().ok()?;
        (filter.split('/').nth(level) == Some("+")).then(|| IdPattern {
            wildcard_filter: filter.to_owned(),
            level,
            id_prefix: id_prefix.to_owned(),
        })
    }

    /// Returns the filter with `+` in place of the id. It matches the topics of all clients.
    #[must_use]
    pub fn wildcard_filter(&self) -> &str {
        &self.wildcard_filter
    }

    #[must_use]
    pub fn id_prefix(&self) -> &str {
        &self.id_prefix
    }

    /// Returns the only client that can receive the topic through this pattern, or `None` if there can be none. The
    /// topic must match [`Self::wildcard_filter`].
    #[must_use]
    pub fn client_id_in(&self, topic: &str) -> Option<ClientId> {
        let text = topic.split('/').nth(self.level).filter(|text| !text.is_empty())?;
        if self.id_prefix.is_empty() {
            return ClientId::new(text).ok();
        }
        ClientId::new(&[self.id_prefix.as_str(), text].concat()).ok()
    }
}

/// Shows the filter with `{id}` in the id's level, without the id prefix.
impl fmt::Display for IdPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&replace_level(&self.wildcard_filter, self.level, "{id}"))
    }
}

fn replace_level(filter: &str, level: usize, replacement: &str) -> String {
    let levels = filter.split('/').enumerate().map(|(index, text)| if index == level { replacement } else { text });
    levels.collect::<Vec<_>>().join("/")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::check_topic_filter;

    #[test]
    fn the_longest_level_that_ends_the_client_id_becomes_the_pattern() {
        for (client_id, filter, shown, key) in [
            ("d17", "devices/d17/#", "devices/{id}/#", "#1:0:devices/+/#"),
            ("GID@@@17", "7/+/17/cmd", "7/+/{id}/cmd", "#2:6:GID@@@7/+/+/cmd"),
            ("a", "a/a", "{id}/a", "#0:0:+/a"),
            ("é:/#+x", "x", "{id}", "#0:6:é:/#++"),
        ] {
            let pattern = IdPattern::of(client_id, filter).unwrap();
            assert_eq!((pattern.to_string().as_str(), pattern.route_key().as_str()), (shown, key));
            assert_eq!(pattern.client_id_in(&filter.replace(['+', '#'], "z")).unwrap().as_str(), client_id);
            assert_eq!(IdPattern::from_route_key(key), Some(pattern));
            assert!(check_topic_filter(key).is_err());
        }
    }

    #[test]
    fn other_filters_have_no_pattern() {
        let long = format!("d1/{}", "x".repeat(PATTERN_BYTES_MAX));
        for filter in ["a//b", "a/xd1", "$events/d1", "$share/g/d1", &long] {
            assert_eq!(IdPattern::of("d1", filter), None, "{filter}");
        }
        assert_eq!(IdPattern::of("d+", "a/+").or(IdPattern::of("d#", "a/#")), None);
    }

    #[test]
    fn filters_and_malformed_keys_are_not_route_keys() {
        for text in ["#", "#\0a = '0:0:+'", "0:0:+", "#0:9:+", "#1:0:+/a", "#0:1:é+"] {
            assert_eq!(IdPattern::from_route_key(text), None, "{text}");
        }
    }

    #[test]
    fn an_empty_level_names_no_client() {
        assert_eq!(IdPattern::of("g-1", "a/1").unwrap().client_id_in("a/"), None);
    }
}
