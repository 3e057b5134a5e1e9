//! Lists and counts retained messages for operators, and merges the lists of all partitions in topic order.

use crate::{
    PageLimits, RetainedCursor, RetainedOrigin, RetainedState,
    matching::{KeyMatch, match_key, match_levels},
    topic_key::{SEPARATOR, key_of},
};
use rollcall_types::{ClusterTime, Message};
use serde::{Deserialize, Serialize};

/// The topics that match the filter and start with the prefix. A wildcard matches `$` only if the prefix starts with it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TopicSelection<'a> {
    /// A valid filter that is not a shared subscription.
    pub filter: &'a str,
    pub prefix: &'a str,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ListedMessage {
    pub message: Message,
    /// `None` for a message that was stored before format 8.
    pub origin: Option<RetainedOrigin>,
}

/// All selected messages from a cursor up to `next`, sorted by topic level. Nodes exchange this type.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct RetainedListing {
    pub messages: Vec<ListedMessage>,
    /// The number of selected messages in that range, even if they were only counted.
    pub count: u64,
    pub next: Option<RetainedCursor>,
}

impl RetainedState {
    /// Lists the selected messages that have not expired at `now`. With a limit of 0 messages, it only counts them.
    #[must_use]
    pub fn list(
        &self,
        selection: TopicSelection<'_>,
        from: Option<&RetainedCursor>,
        now: ClusterTime,
        limits: PageLimits,
    ) -> RetainedListing {
        let mut listing = RetainedListing::default();
        if selection.prefix.contains(SEPARATOR) {
            return listing;
        }

        let levels: Vec<&str> = selection.filter.split('/').collect();
        let compare = if selection.prefix.starts_with('$') { match_levels } else { match_key };
        let prefix = key_of(selection.prefix);
        let mut keys = self.topics.iter_from(from.map_or("", |cursor| cursor.0.as_str()).max(&*prefix));
        let mut bytes = 0;
        let mut scanned = 0;
        while let Some(kept) = keys.next().filter(|kept| kept.key_bytes().starts_with(prefix.as_bytes())) {
            let key = kept.key();
            let is_full = limits.messages > 0 && (listing.messages.len() >= limits.messages || bytes >= limits.bytes);
            match compare(&levels, key) {
                KeyMatch::Done => break,
                found if scanned >= limits.keys_scanned || (is_full && matches!(found, KeyMatch::Matches)) => {
                    listing.next = Some(RetainedCursor(key.to_string()));
                    break;
                }
                KeyMatch::SkipTo(next) => keys = self.topics.iter_from(&next),
                KeyMatch::Matches => {
                    listing.count += u64::from(!kept.is_expired(now));
                    if limits.messages > 0
                        && let Some(message) = kept.to_message(now)
                    {
                        bytes += kept.counted_bytes();
                        listing.messages.push(ListedMessage { message, origin: kept.origin() });
                    }
                }
            }

            scanned += 1;
        }

        listing
    }
}

impl RetainedListing {
    /// Adds the listing of another partition from the same cursor. The result ends where the first of the two ends,
    /// because that partition's later topics are unknown, or else at a limit. Both limits must be at least 1.
    pub fn merge(&mut self, other: RetainedListing, messages_max: usize, payload_bytes_max: usize) {
        self.next = self.next.take().into_iter().chain(other.next).min();
        self.messages.extend(other.messages);
        self.messages.sort_by(|a, b| a.message.topic.split('/').cmp(b.message.topic.split('/')));

        if let Some(next) = &self.next {
            let known = self.messages.partition_point(|one| *key_of(&one.message.topic) < *next.0);
            self.messages.truncate(known);
        }

        let mut bytes = 0;
        let last = self.messages.iter().position(|one| {
            bytes += one.message.payload.len();
            bytes >= payload_bytes_max
        });

        let fitting = last.map_or(messages_max, |last| messages_max.min(last + 1));
        if fitting < self.messages.len() {
            self.messages.truncate(fitting);
            self.next = self.messages.last().map(|last| RetainedCursor::after(&last.message.topic));
        }

        self.count = self.messages.len() as u64;
    }
}
