//! Finds the retained topics that match a filter with a skip scan over the sorted keys. When a key does not match, the
//! scan jumps to the smallest later key that could. So `a/+/b` visits only the children of `a` instead of all topics,
//! and a scan for `#` stops when the page is full.

use crate::{
    RecentMessage, RetainedState,
    topic_key::{SEPARATOR, key_after, key_after_subtree, key_of},
};
use rollcall_types::{ClusterTime, Message};
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PageLimits {
    /// The maximum number of messages in a page.
    pub messages: usize,
    /// The total message size at which a page ends. The last message may take the page over this limit.
    pub bytes: usize,
    /// The maximum number of keys scanned for a page.
    pub keys_scanned: usize,
}

/// The position at which the next page starts.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub struct RetainedCursor(pub(crate) String);

impl RetainedCursor {
    /// Returns a cursor that starts directly after this topic.
    #[must_use]
    pub fn after(topic: &str) -> Self {
        RetainedCursor(key_after(&key_of(topic)))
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
    pub recent: Vec<RecentMessage>,
}

pub(crate) enum KeyMatch {
    Matches,
    /// The key does not match. Contains the smallest later key that could match.
    SkipTo(String),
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
        // Set if the scan continues after this key, and not at `from`.
        let mut last_match = None;
        let mut keys = self.topics.iter_from(&from);
        let mut messages = Vec::new();
        let mut recent = Vec::new();

        let mut bytes = 0;
        let mut looks = 0;
        loop {
            if messages.len() >= limits.messages || bytes >= limits.bytes || looks >= limits.keys_scanned {
                return Page { messages, next: Some(RetainedCursor(last_match.map_or(from, key_after))), recent };
            }

            looks += 1;
            let Some(kept) = keys.next() else { break };
            let key = kept.key();
            match match_key(&levels, key) {
                KeyMatch::Matches => {
                    if let Some(message) = kept.to_message(now) {
                        bytes += kept.counted_bytes();
                        if let (Some(age_ms), Ok(index)) =
                            (kept.stored_at.recent_age_ms(now), u32::try_from(messages.len()))
                        {
                            recent.push(RecentMessage { index, age_ms });
                        }

                        messages.push(message);
                    }

                    if names_one_topic {
                        break;
                    }

                    last_match = Some(key);
                }
                KeyMatch::SkipTo(next) => {
                    keys = self.topics.iter_from(&next);
                    from = next;
                    last_match = None;
                }
                KeyMatch::Done => break,
            }
        }

        Page { messages, next: None, recent }
    }
}

pub(crate) fn match_key(filter: &[&str], key: &str) -> KeyMatch {
    let hidden = key.starts_with('$') && matches!(filter.first(), Some(&("+" | "#")));
    if hidden {
        return KeyMatch::SkipTo("%".to_owned()); // MQTT-4.7.2-1: `%` is the character after `$`
    }

    match_levels(filter, key)
}

/// Like [`match_key`], but a wildcard also matches a first level that starts with `$`.
pub(crate) fn match_levels(filter: &[&str], key: &str) -> KeyMatch {
    // The byte length of the key's levels that have matched so far, excluding the trailing separator.
    let mut agreed = 0;
    let mut key_levels = key.split(SEPARATOR);
    for (depth, &wanted) in filter.iter().enumerate() {
        if wanted == "#" {
            return KeyMatch::Matches; // `#` also matches the parent level
        }

        let Some(level) = key_levels.next() else {
            // The key has fewer levels than the filter.
            return match wanted {
                "+" => KeyMatch::SkipTo(key_after(key)),
                exact => KeyMatch::SkipTo(format!("{key}{SEPARATOR}{exact}")),
            };
        };

        if wanted != "+" && wanted != level {
            let prefix = key.get(..agreed).unwrap_or_default();
            return match (level < wanted, depth) {
                (true, 0) => KeyMatch::SkipTo(wanted.to_owned()),
                (true, _) => KeyMatch::SkipTo(format!("{prefix}{SEPARATOR}{wanted}")),
                (false, 0) => KeyMatch::Done,
                (false, _) => KeyMatch::SkipTo(key_after_subtree(prefix)),
            };
        }

        agreed += level.len() + usize::from(depth > 0);
    }

    if key_levels.next().is_some() {
        // The key has more levels than the filter.
        return KeyMatch::SkipTo(key_after_subtree(key.get(..agreed).unwrap_or_default()));
    }

    KeyMatch::Matches
}
