//! Authorization policies and changes to their list.

use crate::{findings::ChangeFinding, open_enum::OpenEnum};
use rollcall_cluster::RetainCondition;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Whether a matching policy allows or denies the action.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum Effect {
    Allow,
    Deny,
}

/// The MQTT action to authorize.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum Action {
    Connect,
    Pub,
    Sub,
}

/// An authorization policy. The first matching policy decides.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, ToSchema)]
pub struct Policy {
    pub name: String,
    #[schema(value_type = Effect)]
    pub effect: OpenEnum<Effect>,
    #[schema(value_type = Vec<Action>)]
    pub actions: Vec<OpenEnum<Action>>,
    /// Topic patterns. An empty list matches every topic.
    pub resources: Vec<String>,
    pub client_id: Option<String>,
    pub username: Option<String>,
    /// An IP address or a CIDR block.
    pub ip: Option<String>,
    pub qos: Vec<u8>,
    /// 1 matches only retained messages, 2 only non-retained messages, and 3 both.
    #[schema(minimum = 1, maximum = 3)]
    pub retain: u8,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct Policies {
    pub policies: Vec<Policy>,
    /// Omitted if every policy is reachable.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unreachable: Vec<UnreachablePolicy>,
}

/// A policy for which earlier policies already decide every client, action and topic.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct UnreachablePolicy {
    pub name: String,
    pub shadowed_by: Vec<String>,
}

/// A policy to create or replace. `name` is required only in an import; otherwise it comes from the path.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct GivenPolicy {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    pub effect: Effect,
    pub actions: Vec<Action>,
    #[serde(default)]
    pub resources: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_id: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub username: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ip: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub qos: Option<Vec<u8>>,
    #[serde(default)]
    #[schema(value_type = u8, minimum = 1, maximum = 3)]
    pub retain: RetainCondition,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct GivenPlace {
    pub place: u32,
}

/// Exactly one of `set`, `move` and `delete` is required.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct GivenPolicyChange {
    /// Named policies to add or replace atomically, in evaluation order. Other policies stay.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub set: Option<Vec<GivenPolicy>>,
    /// The name of the policy to move to `place`.
    #[serde(rename = "move", skip_serializing_if = "Option::is_none")]
    pub moved: Option<String>,
    /// The name of the policy to delete.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delete: Option<String>,
    /// The number of other policies that precede the set or the moved policy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub place: Option<u32>,
    /// Changes nothing, and counts the affected clients.
    #[serde(default)]
    pub dry_run: bool,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct PolicyChangeResult {
    /// The names of all policies after the change, in evaluation order.
    pub order: Vec<String>,
    pub unreachable: Vec<UnreachablePolicy>,
    /// The policies with a resource that starts with `$share/`. Subscriptions are checked without that prefix.
    pub with_share_prefix: Vec<String>,
    /// Null except in a dry run.
    pub impact: Option<PolicyImpact>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub findings: Vec<ChangeFinding>,
}

/// Counts over the connected clients and offline sessions of the whole cluster.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct PolicyImpact {
    pub clients_checked: u64,
    pub clients_affected: u64,
    pub clients_losing_connect: u64,
    /// A lower bound, from sample topics of the policies.
    pub clients_losing_publish: u64,
    pub subscriptions_suspended: u64,
    /// Always 0. Clusters below stored format 8 removed a denied subscription from a persistent session.
    pub subscriptions_removed: u64,
    pub subscriptions_resumed: u64,
    /// The ids of a few affected clients.
    pub examples: Vec<String>,
    /// False if some clients could not be checked.
    pub complete: bool,
    /// The nodes that did not respond.
    pub unanswered: Vec<String>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct GivenPolicyImport {
    /// The stored policies whose names start with this text form the set.
    #[schema(min_length = 1)]
    pub prefix: String,
    /// The complete set, in evaluation order.
    pub policies: Vec<GivenPolicy>,
    /// The number of other policies that precede the set. By default, a stored set keeps its position, and a new one
    /// goes before `default_policy` or at the end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub place: Option<u32>,
    /// Replaces a stored set that differs.
    #[serde(default)]
    pub replace: bool,
    /// Returns the result without changing anything.
    #[serde(default)]
    pub dry_run: bool,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ImportedPolicies {
    /// `created`, `replaced`, `unchanged` or `exists`.
    pub result: String,
    /// The number of policies that are evaluated before the set.
    pub place: usize,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub findings: Vec<ChangeFinding>,
}
