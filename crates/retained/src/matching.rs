//! Finds the retained topics that match a filter with a skip scan over the sorted keys. When a key does not match, the
//! scan jumps to the smallest later key that could. So `a/+/b` visits only the children of `a` instead of all topics,
//! and a scan for `#` stops when the page is full.

use crate::{
    Recent, RetainedState,
    topic_key::{SEPARATOR, behind, behind_subtree, key_of},
};
use rollcall_types::{ClusterTime, Message};
use serde::{Deserialize, Serialize};
use std::ops::Bound;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PageLimits {
    /// The maximum number of messages in a page.
    pub messages: usize,
    /// The total message size at which a page ends. The last message may take the page over this limit.
    pub bytes: usize,
    /// The maximum number of keys scanned for a page.
    pub looks: usize,
}

/// The position at which the next page starts.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct RetainedCursor(String);

impl RetainedCursor {
    /// Returns a cursor that starts directly after this topic.
    #[must_use]
    pub fn behind(topic: &str) -> Self {
        RetainedCursor(behind(&key_of(topic)))
    }
}

/// One page of the retained messages that match a filter.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Page {
    /// The messages, sorted by topic level, with RETAIN set and with their remaining expiry interval.
    pub messages: Vec<Message>,
    /// The cursor for the next page, or `None` if this is the last page.
    pub next: Option<RetainedCursor>,
    /// Identifies the recently stored messages, in page order. Nodes send this list after the encoded page, because
    /// earlier releases do not have the field.
    #[serde(skip)]
    pub recent: Vec<Recent>,
}

enum Look {
    Matches,
    /// The key does not match. Contains the smallest later key that could match.
    NotBefore(String),
    /// Neither this key nor any later key matches.
    Done,
}

impl RetainedState {
    /// Returns a page of the messages that match `filter` and have not expired at `now`, starting at `from`. The filter
    /// must be valid and must not be a shared subscription.
    #[must_use]
    pub fn matching(&self, filter: &str, from: Option<&RetainedCursor>, now: ClusterTime, limits: PageLimits) -> Page {
        let levels: Vec<&str> = filter.split('/').collect();
        let names_one_topic = !levels.iter().any(|level| matches!(*level, "+" | "#"));
        let mut from = from.map_or_else(String::new, |cursor| cursor.0.clone());
        let mut messages = Vec::new();
        let mut recent = Vec::new();
        let mut bytes = 0;
        let mut looks = 0;
        loop {
            if messages.len() >= limits.messages || bytes >= limits.bytes || looks >= limits.looks {
                return Page { messages, next: Some(RetainedCursor(from)), recent };
            }
            looks += 1;
            let bounds = (Bound::Included(from.as_str()), Bound::Unbounded);
            let Some((key, kept)) = self.topics.range::<str, _>(bounds).next() else { break };
            from = match look(&levels, key) {
                Look::Matches => {
                    if let Some(message) = kept.at(key, now) {
                        bytes += kept.weight(key);
                        if let (Some(ago_ms), Ok(place)) = (kept.kept_at.ago_ms(now), u32::try_from(messages.len())) {
                            recent.push(Recent { place, ago_ms });
                        }
                        messages.push(message);
                    }
                    if names_one_topic {
                        break;
                    }
                    behind(key)
                }
                Look::NotBefore(next) => next,
                Look::Done => break,
            };
        }
        Page { messages, next: None, recent }
    }
}

fn look(filter: &[&str], key: &str) -> Look {
    let hidden = key.starts_with('$') && matches!(filter.first(), Some(&("+" | "#")));
    if hidden {
        return Look::NotBefore("%".to_owned()); // MQTT-4.7.2-1: `%` is the character after `$`
    }
    // The byte length of the key's levels that have matched so far, excluding the trailing separator.
    let mut agreed = 0;
    let mut key_levels = key.split(SEPARATOR);
    for (depth, &wanted) in filter.iter().enumerate() {
        if wanted == "#" {
            return Look::Matches; // `#` also matches the parent level
        }
        let Some(level) = key_levels.next() else {
            // The key has fewer levels than the filter.
            return match wanted {
                "+" => Look::NotBefore(behind(key)),
                exact => Look::NotBefore(format!("{key}{SEPARATOR}{exact}")),
            };
        };
        if wanted != "+" && wanted != level {
            let prefix = key.get(..agreed).unwrap_or_default();
            return match (level < wanted, depth) {
                (true, 0) => Look::NotBefore(wanted.to_owned()),
                (true, _) => Look::NotBefore(format!("{prefix}{SEPARATOR}{wanted}")),
                (false, 0) => Look::Done,
                (false, _) => Look::NotBefore(behind_subtree(prefix)),
            };
        }
        agreed += level.len() + usize::from(depth > 0);
    }
    if key_levels.next().is_some() {
        // The key has more levels than the filter.
        return Look::NotBefore(behind_subtree(key.get(..agreed).unwrap_or_default()));
    }
    Look::Matches
}
