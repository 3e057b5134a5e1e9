//! The criteria and the rows of searches for sessions and subscriptions.

use std::sync::Arc;

use rollcall_filters::filter_matches;
use rollcall_search::{SearchRow, SearchText};
use rollcall_types::{ClientId, NodeId, QoS, split_shared};
use serde::{Deserialize, Serialize};

/// A session must match every field that is set.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct SessionSearch {
    /// Occurs in the client id or the user name.
    pub text: SearchText,
    pub connected: Option<bool>,
    pub sort: SessionSort,
}

/// Ties are sorted by client id.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum SessionSort {
    #[default]
    ClientId,
    Subscriptions,
    QueuedMessages,
    QueuedBytes,
    DroppedMessages,
    /// Connected sessions come last.
    Expiry,
}

/// A summary of a session that is stored in an inbox.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PersistentSession {
    pub client_id: ClientId,
    /// The user name, which is empty for an anonymous client.
    pub username: Arc<str>,
    pub subscriptions: usize,
    /// Messages that the client has not acknowledged.
    pub queued_messages: u32,
    pub queued_bytes: u64,
    /// Messages dropped because the session's queue was full.
    pub dropped_messages: u64,
    /// The session expiry interval in seconds; `u32::MAX` means that the session never expires.
    pub expiry_s: u32,
    /// Milliseconds until the session expires; `None` while the client is connected.
    pub expires_in_ms: Option<u64>,
}

impl SearchRow for PersistentSession {
    fn text_bytes(&self) -> usize {
        self.client_id.as_str().len() + self.username.len()
    }
}

/// A subscription must match every field that is set.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct SubscriptionSearch {
    /// Occurs in the filter or the client id.
    pub text: SearchText,
    /// Exactly this filter, including any `$share/GROUP/`.
    pub filter: Option<String>,
    /// The filter matches this topic name.
    pub topic: Option<String>,
    pub sort: SubscriptionSort,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum SubscriptionSort {
    #[default]
    Filter,
    ClientId,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FoundSubscription {
    pub client_id: ClientId,
    pub filter: String,
    pub qos: QoS,
    pub condition: Option<String>,
    pub is_suspended: bool,
    pub is_connected: bool,
    /// The node of the last connection; `None` for a broker without a cluster.
    pub node: Option<NodeId>,
}

impl SearchRow for FoundSubscription {
    fn text_bytes(&self) -> usize {
        self.client_id.as_str().len() + self.filter.len() + self.condition.as_deref().map_or(0, str::len)
    }
}

impl SubscriptionSearch {
    /// Returns the parts of the subscription's rank if it matches.
    #[must_use]
    pub fn rank<'a>(&self, client_id: &'a str, filter: &'a str) -> Option<(u64, &'a str, &'a str)> {
        let topics = split_shared(filter).map_or(filter, |(_, topics)| topics);
        let is_match = self.filter.as_deref().is_none_or(|wanted| wanted == filter)
            && self.topic.as_deref().is_none_or(|topic| filter_matches(topics, topic))
            && (self.text.occurs_in(filter) || self.text.occurs_in(client_id));
        is_match.then_some(match self.sort {
            SubscriptionSort::Filter => (0, filter, client_id),
            SubscriptionSort::ClientId => (0, client_id, filter),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_finds_wildcard_and_shared_filters_and_a_filter_finds_only_itself() {
        let found = |search: SubscriptionSearch| {
            ["a/b", "a/+", "#", "$share/g/a/#", "a/c"].map(|filter| search.rank("id", filter).is_some())
        };
        let by_topic = SubscriptionSearch { topic: Some("a/b".into()), ..SubscriptionSearch::default() };
        assert_eq!(found(by_topic), [true, true, true, true, false]);
        let by_filter = SubscriptionSearch { filter: Some("a/+".into()), ..SubscriptionSearch::default() };
        assert_eq!(found(by_filter), [false, true, false, false, false]);
    }
}
