//! The webhooks of alert rules.

use crate::findings::ChangeFinding;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use utoipa::ToSchema;

#[derive(Clone, PartialEq, Serialize, Deserialize, ToSchema)] // No `Debug`: it holds secrets.
#[serde(deny_unknown_fields)]
pub struct GivenAlertSetup {
    /// The body of the alert rule.
    #[schema(value_type = Object)]
    pub rule: Value,
    /// The body of the rule's fleet, to create it. An existing fleet must have the same patterns and properties.
    #[schema(value_type = Option<Object>)]
    pub fleet: Option<Value>,
    /// Without it, an existing webhook is kept.
    pub webhook: Option<GivenWebhook>,
    #[serde(default)]
    pub remove_webhook: bool,
}

#[derive(Clone, PartialEq, Serialize, Deserialize, ToSchema)] // No `Debug`: it holds secrets.
#[serde(deny_unknown_fields)]
pub struct GivenWebhook {
    pub url: String,
    /// Write-only. A value may be `file:NAME`. Without them, the stored ones are kept for the same host and port.
    pub headers: Option<BTreeMap<String, String>>,
    #[serde(default)]
    pub skip_test: bool,
    /// Without it, an existing webhook keeps its format, and a new one gets `json`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub format: Option<WebhookFormat>,
    /// For `pagerduty`: the integration key. Without it, the stored one is kept.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub routing_key: Option<String>,
}

/// The body that the receiver of a webhook expects.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum WebhookFormat {
    Json,
    Slack,
    Teams,
    Pagerduty,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, ToSchema)]
pub struct AlertSetup {
    /// True if a test notification was sent and accepted.
    pub tested: bool,
    pub warnings: Vec<ChangeFinding>,
}

#[derive(Clone, PartialEq, Default, Serialize, Deserialize, ToSchema)] // No `Debug`: a URL may hold a secret.
pub struct AlertWebhooks {
    pub webhooks: Vec<AlertWebhook>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize, ToSchema)] // No `Debug`: a URL may hold a secret.
pub struct AlertWebhook {
    /// The name of the alert rule, and of the sink and the rule that deliver its alerts.
    pub rule: String,
    /// Only role `admin` reads the path and query.
    pub url: String,
    /// Absent if the statement of its rule was edited.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub format: Option<WebhookFormat>,
    /// The setting of its sink or rule that keeps all alerts from the webhook.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}
