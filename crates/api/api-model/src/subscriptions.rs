//! Subscriptions by client, by topic filter and by shared group.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct Subscriptions {
    pub subscriptions: Vec<Subscription>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct Subscription {
    /// The full topic filter, including any `$share/…` prefix.
    pub filter: String,
    pub qos: u8,
    pub no_local: bool,
    pub retain_as_published: bool,
    pub subscription_id: Option<u32>,
    /// The `$where` condition; omitted if there is none.
    #[serde(rename = "where", skip_serializing_if = "Option::is_none")]
    pub condition: Option<String>,
    /// Why the subscription is suspended; omitted while it is active.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub suspended: Option<String>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct GivenSubscription {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub filter: Option<String>,
    #[serde(default)]
    pub qos: u8,
    #[serde(default)]
    pub no_local: bool,
    #[serde(default)]
    pub retain_as_published: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subscription_id: Option<u32>,
    /// A `$where` condition.
    #[serde(default, rename = "where", skip_serializing_if = "Option::is_none")]
    pub condition: Option<String>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct Topics {
    pub topics: Vec<Topic>,
    /// The value of `after` for the next page; null on the last page.
    pub next: Option<String>,
    /// Nodes and inbox groups that did not respond. Their subscriptions are missing from the result.
    pub unanswered: Vec<String>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct Topic {
    pub filter: String,
    /// Distinguishes shared subscriptions that differ only in their `$where` condition; omitted if there is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub condition_id: Option<String>,
    pub nodes: Vec<String>,
    /// The number of subscriptions across all nodes.
    pub subscriptions: u64,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct SharedGroups {
    pub shared_groups: Vec<SharedGroup>,
    /// The value of `after` for the next page; null on the last page.
    pub next: Option<String>,
    /// Nodes and inbox groups that did not respond. Their subscriptions are missing from the result.
    pub unanswered: Vec<String>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct SharedGroup {
    pub group: String,
    pub filter: String,
    /// Distinguishes groups that differ only in their `$where` condition; omitted if there is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub condition_id: Option<String>,
    pub members: Vec<SharedGroupMember>,
    /// True if the group has more members than `members` lists.
    pub more_members: bool,
    /// The number of unacknowledged messages of the listed members.
    pub lag: u64,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct SharedGroupMember {
    pub client_id: String,
    pub node: String,
    pub connected: bool,
    pub lag: u64,
}

/// How subscriptions are announced to the other nodes. A connected persistent session counts on its node and in its
/// inbox group.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct Routing {
    /// Whether the responding node folds new subscriptions into pattern routes.
    pub pattern_routes: bool,
    /// The number of subscriptions on nodes that a pattern route covers.
    pub folded: u64,
    /// The other subscriptions on nodes, the most frequent reason first.
    pub broadcast: Vec<Broadcast>,
    /// The number of different filters among `broadcast`, counted on each node.
    pub broadcast_filters: u64,
    /// The number of subscriptions in inbox groups that a pattern route covers.
    pub inbox_folded: u64,
    /// The number of other subscriptions in inbox groups.
    pub inbox_broadcast: u64,
    /// Nodes that did not respond or run an earlier release. They and the inbox groups that they lead are not counted.
    pub unanswered: Vec<String>,
}

/// The subscriptions that are sent to all nodes for one reason.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct Broadcast {
    /// The `reason` label of the metric `rollcall_subscriptions_broadcast`, such as `no_client_id`.
    pub reason: String,
    pub subscriptions: u64,
    /// Up to three of the subscriptions.
    pub examples: Vec<BroadcastExample>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct BroadcastExample {
    pub client_id: String,
    /// The first 256 characters of the filter.
    pub filter: String,
}
