//! Which topic filters match a topic name (MQTT 5.0, 4.7).
//!
//! [`SubscriptionTable`] maps filters to the sessions that subscribed to them. It is generic over what names a session and
//! over what a subscription carries, so that `routing` and `inbox` both use it.
//!
//! What does not belong here: the grammar of filters (that is `types`), shared subscriptions, permissions.

#![forbid(unsafe_code)]

mod id_table;
mod levels;
mod matching;
mod session_filters;
mod subscribers;
mod table;
mod trie;

pub use matching::filter_matches;
pub use table::{Added, SubscriptionTable};
