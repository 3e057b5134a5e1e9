//! The definition of an enhancement rule, which sets MQTT 5 properties on the messages that it matches.

mod actions;
pub(crate) mod compiled;
pub(crate) mod user_properties;

use crate::{ANY, RuleError};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Three days.
pub const EXPIRY_SECONDS_MAX: u32 = 259_200;
pub const RESPONSE_TOPIC_CHARACTERS_MAX: usize = 256;
pub const CORRELATION_DATA_BYTES_MAX: usize = 8 * 1_024;
pub const USER_PROPERTIES_PER_RULE_MAX: usize = 10;
/// The limit for the key and the value together.
pub const USER_PROPERTY_BYTES_MAX: usize = 8 * 1_024;

#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct EnhancementRule {
    /// Patterns for the publisher and the topic. All must match.
    #[serde(default)]
    pub condition: EnhancementCondition,
    /// The properties to set; at least one. All strings may contain variables.
    pub actions: EnhancementActions,
    /// If several rules set one property, the lowest number wins.
    // Among equal numbers, the first name wins.
    #[serde(default)]
    #[schema(default = 0)]
    pub priority: u32,
    #[serde(default = "crate::enabled_by_default")]
    #[schema(default = crate::enabled_by_default)]
    pub enabled: bool,
    #[serde(default)]
    #[schema(max_length = 128)]
    pub remark: String,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct EnhancementCondition {
    #[serde(alias = "clientId")]
    pub client_id: String,
    pub username: String,
    pub topic: String,
}

impl Default for EnhancementCondition {
    fn default() -> Self {
        EnhancementCondition { client_id: ANY.to_owned(), username: ANY.to_owned(), topic: ANY.to_owned() }
    }
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct EnhancementActions {
    // In seconds.
    #[serde(alias = "messageExpiryInterval")]
    #[schema(minimum = 1, maximum = 259_200)]
    pub message_expiry_interval: Option<u32>,
    #[serde(alias = "responseTopic")]
    #[schema(max_length = 256)]
    pub response_topic: Option<String>,
    #[serde(alias = "correlationData")]
    #[schema(max_length = 8192)]
    pub correlation_data: Option<String>,
    // Appended to the publisher's user properties.
    #[serde(alias = "userProperty")]
    #[schema(max_items = 10)]
    pub user_property: Vec<UserProperty>,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct UserProperty {
    #[schema(min_length = 1)]
    pub key: String,
    pub value: String,
}

impl EnhancementRule {
    /// Validates the rule and returns the first error.
    pub fn validate(&self) -> Result<(), RuleError> {
        compiled::CompiledRule::compile(self).map(drop)
    }
}
