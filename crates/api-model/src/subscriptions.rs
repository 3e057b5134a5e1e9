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
