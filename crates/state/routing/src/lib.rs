//! Finds the recipients of a message, using this node's subscriptions and the routes of the whole cluster.
//!
//! [`SubscriptionTable`] maps topic filters to subscribed sessions and finds all subscriptions that match a topic name
//! (MQTT 5.0, 4.7). It is generic over the session key and the subscription options, and returns matches in a
//! deterministic order.
//!
//! [`OwnRoutes`] holds the routes that this node announces, and [`PeerRoutes`] holds the routes that other nodes have
//! announced. A [`Group`] selects the member of a shared subscription that receives a message.
//!
//! The functions that validate topic names and filters are re-exported from the `types` crate.

#![forbid(unsafe_code)]

mod affinity;
mod conditions;
mod destinations;
mod folding;
mod member_loads;
mod pattern_routes;
mod peer_routes;
mod route_matches;
mod route_table;
mod routes;
mod shared;
mod summaries;

pub use affinity::Affinity;
pub use conditions::{ConditionCache, ConditionCheck, IgnoreConditions, SubscriptionCondition};
pub use destinations::{GroupDestinations, UsedShares};
pub use folding::{BroadcastReason, FOLD_THRESHOLD, PATTERNS_MAX, PatternCounts};
pub use member_loads::{MemberLoad, Preference, is_passed_over, shortest_wait};
pub use pattern_routes::PatternMatch;
pub use peer_routes::{PeerRoutes, UpdateOutcome};
pub use rollcall_filters::{AddOutcome, MatchedFilter, SubscriptionTable, filter_matches};
pub use rollcall_types::{
    SHARE_PREFIX, TOPIC_BYTES_MAX, TopicFilterError, TopicNameError, check_topic_filter, check_topic_name,
    split_shared, topic_levels,
};
pub use route_matches::RouteMatches;
pub use routes::{OwnRoutes, Route, RouteChange, RouteDigest, RouteSnapshot};
pub use shared::{Group, SelectionInput, Strategy, hash_of_client, hash_of_topic};
pub use summaries::announced_filter;
