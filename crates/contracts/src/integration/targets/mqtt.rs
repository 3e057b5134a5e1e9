//! The settings for another MQTT broker.

use super::{
    TargetSettings, TargetUrl,
    url::{Scheme, tls_schema},
};
use crate::{
    InvalidResource,
    integration::{Secret, TlsSettings},
};
use rollcall_types::check_topic_filter;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

const SCHEME: Scheme = ("mqtt", 1883, 8883);
const TIMEOUT_MS_MIN: u32 = 100;
const TIMEOUT_MS_MAX: u32 = 120_000;
const NAME_BYTES_MAX: usize = 4096;
const FILTERS_MAX: usize = 100;
const PACKET_LIMIT_MIN: u32 = 128;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(try_from = "Value")]
pub enum MqttVersion {
    #[default]
    #[serde(rename = "5")]
    V5,
    #[serde(rename = "3.1.1")]
    V311,
}

impl TryFrom<Value> for MqttVersion {
    type Error = &'static str;

    fn try_from(value: Value) -> Result<Self, Self::Error> {
        match value.as_str() {
            Some("5") => Ok(MqttVersion::V5),
            Some("3.1.1") => Ok(MqttVersion::V311),
            _ => Err(r#"must be the string "5" or "3.1.1""#),
        }
    }
}

// The sink and the source repeat their common fields, because `flatten` does not work with `deny_unknown_fields`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MqttSinkSettings {
    pub url: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<TlsSettings>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub username: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<Secret>,
    #[serde(default)]
    pub version: MqttVersion,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_id: Option<String>,
    #[serde(default = "default_timeout_ms")]
    pub timeout_ms: u32,
    /// Allows only one message per topic and key in flight, because an MQTT 5 broker may refuse one and accept the next.
    #[serde(default = "default_strict_order")]
    pub strict_order: bool,
    /// For brokers that do not announce their limit, and close the connection when a packet exceeds it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub packet_bytes_max: Option<u32>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MqttSourceSettings {
    pub url: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<TlsSettings>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub username: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<Secret>,
    #[serde(default)]
    pub version: MqttVersion,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_id: Option<String>,
    #[serde(default = "default_timeout_ms")]
    pub timeout_ms: u32,
    pub filters: Vec<String>,
    #[serde(default = "default_session_expiry_s")]
    pub session_expiry_s: u32,
    /// Connects as a Mosquitto bridge does, so that the broker keeps the retain flag in MQTT 3.1.1.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub bridge: bool,
}

/// The settings that a sink and a source have in common.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MqttConnectionSettings {
    pub url: String,
    pub tls: Option<TlsSettings>,
    pub username: Option<String>,
    pub password: Option<Secret>,
    pub version: MqttVersion,
    pub client_id: Option<String>,
    pub timeout_ms: u32,
}

fn default_timeout_ms() -> u32 {
    10_000
}

fn default_strict_order() -> bool {
    true
}

fn default_session_expiry_s() -> u32 {
    7 * 24 * 3600
}

impl MqttConnectionSettings {
    pub fn target(&self) -> Result<TargetUrl, InvalidResource> {
        let url = TargetUrl::parse(&self.url, SCHEME)?;
        if url.path.len() > 1 || self.url.contains('?') {
            return Err(InvalidResource::new("url", "must not have a path or a query"));
        }
        Ok(url)
    }

    fn schema(client_id: &str) -> Value {
        json!({
            "url": {"description": "The broker, as `mqtt://host:port` or `mqtts://host:port`.", "type": "string"},
            "tls": tls_schema(SCHEME),
            "username": {"description": "The user name in CONNECT.", "type": ["string", "null"]},
            "password": Secret::schema("The password in CONNECT."),
            "version": {"description": "The MQTT version.", "type": "string", "enum": ["5", "3.1.1"], "default": "5"},
            "client_id": {"description": client_id, "type": ["string", "null"]},
            "timeout_ms": {
                "description": "How long to wait for a response from the broker.",
                "type": "integer", "minimum": TIMEOUT_MS_MIN, "maximum": TIMEOUT_MS_MAX, "default": default_timeout_ms(),
            },
        })
    }

    fn validate(&self) -> Result<(), InvalidResource> {
        self.target()?.validate_tls(self.tls.as_ref(), SCHEME)?;
        for (field, name) in [("username", &self.username), ("client_id", &self.client_id)] {
            let Some(name) = name else { continue };
            if name.is_empty() || name.len() > NAME_BYTES_MAX || name.contains(char::is_control) {
                let problem = format!("must have 1 to {NAME_BYTES_MAX} bytes and no control characters");
                return Err(InvalidResource::new(field, problem));
            }
        }
        if let Some(password) = &self.password {
            password.validate("password")?;
            if self.username.is_none() && self.version == MqttVersion::V311 {
                return Err(InvalidResource::new("password", "needs a username in MQTT 3.1.1"));
            }
        }
        if !(TIMEOUT_MS_MIN..=TIMEOUT_MS_MAX).contains(&self.timeout_ms) {
            return Err(InvalidResource::new(
                "timeout_ms",
                format!("must be from {TIMEOUT_MS_MIN} to {TIMEOUT_MS_MAX}"),
            ));
        }
        Ok(())
    }

    fn endpoint(&self) -> String {
        self.target().map(|url| url.address()).unwrap_or_default()
    }
}

impl MqttSinkSettings {
    #[must_use]
    pub fn connection(&self) -> MqttConnectionSettings {
        let Self { url, tls, username, password, version, client_id, timeout_ms, .. } = self.clone();
        MqttConnectionSettings { url, tls, username, password, version, client_id, timeout_ms }
    }
}

impl TargetSettings for MqttSinkSettings {
    fn schema() -> Value {
        let mut schema = MqttConnectionSettings::schema(
            "The start of the client ids; each connection appends `-` and a number. Default: `rollcall-CLUSTER-NAME`.",
        );
        schema["strict_order"] = json!({
            "description": "Waits for PUBACK before the next message with the same topic and key. Only for MQTT 5.",
            "type": "boolean", "default": default_strict_order(),
        });
        schema["packet_bytes_max"] = json!({
            "description": "Larger packets go to the dead letters. For brokers that do not announce their limit.",
            "type": ["integer", "null"], "minimum": PACKET_LIMIT_MIN,
        });
        schema
    }

    fn validate(&self) -> Result<(), InvalidResource> {
        if self.packet_bytes_max.is_some_and(|limit| limit < PACKET_LIMIT_MIN) {
            return Err(InvalidResource::new("packet_bytes_max", format!("must be at least {PACKET_LIMIT_MIN}")));
        }
        self.connection().validate()
    }

    fn endpoint(&self) -> String {
        self.connection().endpoint()
    }
}

impl MqttSourceSettings {
    #[must_use]
    pub fn connection(&self) -> MqttConnectionSettings {
        let Self { url, tls, username, password, version, client_id, timeout_ms, .. } = self.clone();
        MqttConnectionSettings { url, tls, username, password, version, client_id, timeout_ms }
    }
}

impl TargetSettings for MqttSourceSettings {
    fn schema() -> Value {
        let mut schema = MqttConnectionSettings::schema("The client id. Default: `rollcall-CLUSTER-NAME-source`.");
        schema["filters"] = json!({
            "description": "The topic filters to subscribe to.",
            "type": "array", "items": {"type": "string"}, "minItems": 1, "maxItems": FILTERS_MAX,
        });
        schema["session_expiry_s"] = json!({
            "description": "How long the broker keeps the session while the source is disconnected. Only for MQTT 5.",
            "type": "integer", "minimum": 1, "default": default_session_expiry_s(),
        });
        schema["bridge"] = json!({
            "description": "Connects as a Mosquitto bridge, so that messages keep their retain flag. Only for MQTT 3.1.1.",
            "type": "boolean", "default": false,
        });
        schema
    }

    fn validate(&self) -> Result<(), InvalidResource> {
        self.connection().validate()?;
        if !(1..=FILTERS_MAX).contains(&self.filters.len()) {
            return Err(InvalidResource::new("filters", format!("must have 1 to {FILTERS_MAX} topic filters")));
        }
        for (index, filter) in self.filters.iter().enumerate() {
            check_topic_filter(filter).map_err(|error| InvalidResource::new(format!("filters[{index}]"), error))?;
        }
        if self.session_expiry_s == 0 {
            return Err(InvalidResource::new("session_expiry_s", "must be at least 1, or a reconnect loses messages"));
        }
        Ok(())
    }

    fn endpoint(&self) -> String {
        self.connection().endpoint()
    }
}
