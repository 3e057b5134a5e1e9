//! Matches topic names against topic filters (MQTT 5.0, 4.7).
//!
//! [`SubscriptionTable`] maps filters to the sessions that subscribed to them. It is generic over the session id and
//! the subscription options, so that both `routing` and `inbox` can use it. Filter validation is in `types`.

#![forbid(unsafe_code)]

mod filter_table;
mod id_table;
mod levels;
mod matching;
mod overlap;
mod session_filters;
mod subscribers;
mod table;
mod trie;

pub use filter_table::{AddOutcome, FilterTable, MatchedFilter};
pub use matching::filter_matches;
pub use table::SubscriptionTable;
