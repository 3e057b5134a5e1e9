//! The definition of an auto-subscription rule, which subscribes matching clients when they connect.

pub(crate) mod compiled;
mod filter;

use crate::{ANY, RuleError};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

pub const SUBSCRIPTIONS_PER_RULE_MAX: usize = 20;
/// The maximum length of a filter before substitution.
pub const FILTER_BYTES_MAX: usize = 1_024;

#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AutoSubscriptionRule {
    /// Patterns for the connecting client. Both must match.
    #[serde(default)]
    pub condition: AutoSubscriptionCondition,
    #[schema(max_items = 20)]
    pub subscriptions: Vec<AutoSubscription>,
    #[serde(default = "crate::enabled_by_default")]
    #[schema(default = crate::enabled_by_default)]
    pub enabled: bool,
    #[serde(default)]
    #[schema(max_length = 128)]
    pub remark: String,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct AutoSubscriptionCondition {
    #[serde(alias = "clientId")]
    pub client_id: String,
    pub username: String,
}

impl Default for AutoSubscriptionCondition {
    fn default() -> Self {
        AutoSubscriptionCondition { client_id: ANY.to_owned(), username: ANY.to_owned() }
    }
}

/// One subscription of a rule.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AutoSubscription {
    /// A topic filter, which may contain variables.
    #[schema(max_length = 1024)]
    pub filter: String,
    #[serde(default)]
    #[schema(maximum = 2, default = 0)]
    pub qos: u8,
    #[serde(default)]
    #[schema(default = false)]
    pub no_local: bool,
    #[serde(default)]
    #[schema(default = false)]
    pub retain_as_published: bool,
    /// A condition that a message must meet.
    // Variables are not substituted in it.
    #[serde(default, rename = "where")]
    pub condition: Option<String>,
}

impl AutoSubscriptionRule {
    /// Validates the rule and returns the first error.
    pub fn validate(&self) -> Result<(), RuleError> {
        compiled::CompiledRule::compile(self).map(drop)
    }
}
