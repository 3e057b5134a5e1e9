//! The settings of a sink that publishes its records in this cluster.

use super::TargetSettings;
use crate::InvalidResource;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use utoipa::ToSchema;

const USER_PROPERTIES_MAX: usize = 32;

/// A constant, or a template that results in one.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, ToSchema)]
#[serde(untagged, try_from = "Value")]
pub enum ValueOrTemplate {
    Text(String),
    Number(u64),
    Flag(bool),
}

impl TryFrom<Value> for ValueOrTemplate {
    type Error = &'static str;

    fn try_from(value: Value) -> Result<Self, Self::Error> {
        match value {
            Value::String(text) => Ok(Self::Text(text)),
            Value::Bool(flag) => Ok(Self::Flag(flag)),
            other => other.as_u64().map(Self::Number).ok_or("must be a whole number, a boolean or a template"),
        }
    }
}

impl ValueOrTemplate {
    pub(crate) fn text(&self) -> String {
        match self {
            Self::Text(text) => text.clone(),
            Self::Number(number) => number.to_string(),
            Self::Flag(flag) => flag.to_string(),
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RepublishSettings {
    /// 0, 1, 2 or a template. Default: as the original message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub qos: Option<ValueOrTemplate>,
    /// true, false or a template. Default: as the original message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retain: Option<ValueOrTemplate>,
    /// Starts with the MQTT 5 properties of the original message.
    #[serde(default = "default_true")]
    #[schema(default = default_true)]
    pub keep_properties: bool,
    /// A template for the Content Type.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content_type: Option<String>,
    /// A template for the Response Topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub response_topic: Option<String>,
    /// A template for the Correlation Data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub correlation_data: Option<String>,
    /// The Message Expiry Interval in seconds, or a template.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message_expiry_s: Option<ValueOrTemplate>,
    /// The Payload Format Indicator: true, false or a template.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub utf8_payload: Option<ValueOrTemplate>,
    /// Templates for user properties, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub user_properties: BTreeMap<String, String>,
    /// A variable with a JSON object, whose fields become user properties.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user_properties_from: Option<String>,
    /// Keeps the order across publishers, by publishing from one node.
    #[serde(default = "default_true")]
    #[schema(default = default_true)]
    pub ordered: bool,
    /// Hides the new messages from all rules and the history.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[schema(default = false)]
    pub skip_rules: bool,
}

fn default_true() -> bool {
    true
}

impl TargetSettings for RepublishSettings {
    fn validate(&self) -> Result<(), InvalidResource> {
        if self.user_properties.len() > USER_PROPERTIES_MAX {
            let problem = format!("must have at most {USER_PROPERTIES_MAX} entries");
            return Err(InvalidResource::new("user_properties", problem));
        }
        Ok(())
    }

    fn endpoint(&self) -> String {
        "this cluster".to_owned()
    }
}
