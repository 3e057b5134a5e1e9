//! The settings for another MQTT broker.

use super::{PrefixMappings, TargetSettings, TargetUrl, url::Scheme};
use crate::{
    InvalidResource, ResourceWrite,
    integration::{Secret, TlsSettings},
    validate_resource_name,
};
use rollcall_types::{ClientId, check_topic_filter, check_topic_name, is_disallowed_in_mqtt};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use utoipa::ToSchema;

const SCHEME: Scheme = ("mqtt", 1883, 8883);
const TIMEOUT_MS_MIN: u32 = 100;
const TIMEOUT_MS_MAX: u32 = 120_000;
const NAME_BYTES_MAX: usize = 4096;
const FALLBACK_URLS_MAX: usize = 4;
const FILTERS_MAX: usize = 100;
const PACKET_LIMIT_MIN: u32 = 128;
const KEEP_ALIVE_S_MIN: u16 = 5;
pub(crate) const RESERVED_ROOTS: [&str; 5] = ["$events", "$rollcall-alerts", "$SYS", "$share", "$queue"];

/// The value of `rollcall-via` for a message from an MQTT 3 bridge, which cannot report the message's earlier path.
pub const VIA_MQTT_3_BRIDGE: &str = "bridge";

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize, ToSchema)]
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

/// Where a connection publishes its state on the other broker: `1` after CONNECT, and `0` as its will.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct MqttNotification {
    #[schema(required = false)]
    pub topic: String,
    #[serde(default = "default_true")]
    #[schema(default = default_true)]
    pub retain: bool,
}

// The sink and the source repeat their common fields, because `flatten` does not work with `deny_unknown_fields`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct MqttSinkSettings {
    /// The broker, as `mqtt://host:port` or `mqtts://host:port`.
    pub url: String,
    /// Up to four more addresses, tried in order when connecting to url fails.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub fallback_urls: Vec<String>,
    /// Certificates for `mqtts://`. By default the public certificate authorities are trusted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<TlsSettings>,
    /// The user name in CONNECT.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub username: Option<String>,
    /// The password in CONNECT.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<Secret>,
    /// The MQTT version.
    #[serde(default)]
    #[schema(default = MqttVersion::default)]
    pub version: MqttVersion,
    /// The start of the client ids; each connection appends `-` and a number. Default: `rollcall-CLUSTER-NAME`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_id: Option<String>,
    /// How long to wait for a response from the broker.
    #[serde(default = "default_timeout_ms")]
    #[schema(minimum = 100, maximum = 120_000, default = default_timeout_ms)]
    pub timeout_ms: u32,
    /// Waits for PUBACK before the next message with the same topic and key. Only for MQTT 5.
    // An MQTT 5 broker may refuse one and accept the next.
    #[serde(default = "default_true")]
    #[schema(default = default_true)]
    pub strict_order: bool,
    /// Larger packets go to the dead letters. For brokers that do not announce their limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 128)]
    pub packet_bytes_max: Option<u32>,
    /// The Keep Alive in CONNECT. Default: 60.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 5)]
    pub keep_alive_s: Option<u16>,
    /// Publishes the connection's state to this topic on the other broker: 1, or 0 as its will.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub notification: Option<MqttNotification>,
    /// Replaces topic prefixes. The first entry whose filter matches applies.
    #[serde(default, skip_serializing_if = "PrefixMappings::is_empty")]
    pub prefixes: PrefixMappings,
    /// Sends all publishers' records in order, over one connection. Default: true for a new sink.
    // `None` for a sink that was created before format 8, which has one connection per inbox group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub single_connection: Option<bool>,
    /// Appends nothing to client_id.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[schema(default = false)]
    pub exact_client_id: bool,
    /// An MQTT source with the same url. The sink uses its connection, credentials and client id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// Publishes every message without the retain flag.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[schema(default = false)]
    pub clear_retain: bool,
    /// After each connect, sends the retained messages for the rules with SELECT * and no WHERE.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[schema(default = false)]
    pub resend_retained: bool,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct MqttSourceSettings {
    /// The broker, as `mqtt://host:port` or `mqtts://host:port`.
    pub url: String,
    /// Up to four more addresses, tried in order when connecting to url fails.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub fallback_urls: Vec<String>,
    /// Certificates for `mqtts://`. By default the public certificate authorities are trusted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<TlsSettings>,
    /// The user name in CONNECT.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub username: Option<String>,
    /// The password in CONNECT.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<Secret>,
    /// The MQTT version.
    #[serde(default)]
    #[schema(default = MqttVersion::default)]
    pub version: MqttVersion,
    /// The client id. Default: `rollcall-CLUSTER-NAME-source`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_id: Option<String>,
    /// How long to wait for a response from the broker.
    #[serde(default = "default_timeout_ms")]
    #[schema(minimum = 100, maximum = 120_000, default = default_timeout_ms)]
    pub timeout_ms: u32,
    /// The topic filters to subscribe to.
    #[schema(min_items = 1, max_items = 100)]
    pub filters: Vec<String>,
    /// How long the broker keeps the session while the source is disconnected. Only for MQTT 5.
    #[serde(default = "default_session_expiry_s")]
    #[schema(minimum = 1, default = default_session_expiry_s)]
    pub session_expiry_s: u32,
    /// Connects as a Mosquitto bridge: messages keep their retain flag and do not echo.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[schema(default = false)]
    pub bridge: bool,
    /// The Keep Alive in CONNECT. Default: 60.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 5)]
    pub keep_alive_s: Option<u16>,
    /// Publishes the connection's state to this topic on the other broker: 1, or 0 as its will.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub notification: Option<MqttNotification>,
    /// Replaces topic prefixes. The first entry whose filter matches applies.
    #[serde(default, skip_serializing_if = "PrefixMappings::is_empty")]
    pub prefixes: PrefixMappings,
    /// Keeps no session, so messages are lost while the source is disconnected.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[schema(default = false)]
    pub clean_session: bool,
    /// Drops messages for `+/p2p/CLIENT`, which would bypass policies.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[schema(default = false)]
    pub drop_point_to_point: bool,
}

/// The settings that a sink and a source have in common.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MqttConnectionSettings {
    pub url: String,
    pub fallback_urls: Vec<String>,
    pub tls: Option<TlsSettings>,
    pub username: Option<String>,
    pub password: Option<Secret>,
    pub version: MqttVersion,
    pub client_id: Option<String>,
    pub timeout_ms: u32,
    pub keep_alive_s: Option<u16>,
    pub notification: Option<MqttNotification>,
}

fn default_timeout_ms() -> u32 {
    10_000
}

fn default_true() -> bool {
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

    /// Returns these settings for each fallback address.
    #[must_use]
    pub fn fallbacks(&self) -> Vec<Self> {
        let at = |url: &String| Self { url: url.clone(), fallback_urls: Vec::new(), ..self.clone() };
        self.fallback_urls.iter().map(at).collect()
    }

    fn validate_fallbacks(&self) -> Result<(), InvalidResource> {
        if self.fallback_urls.len() > FALLBACK_URLS_MAX {
            return Err(InvalidResource::new("fallback_urls", format!("must have at most {FALLBACK_URLS_MAX} URLs")));
        }

        for (index, fallback) in self.fallbacks().iter().enumerate() {
            let field = format!("fallback_urls[{index}]");
            let target = fallback.target().map_err(|error| InvalidResource::new(field.clone(), error.problem))?;
            if target.tls != self.target()?.tls {
                return Err(InvalidResource::new(field, "must have the same scheme as url"));
            }
        }

        Ok(())
    }

    fn validate(&self) -> Result<(), InvalidResource> {
        self.target()?.validate_tls(self.tls.as_ref(), SCHEME)?;
        self.validate_fallbacks()?;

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

        if self.keep_alive_s.is_some_and(|seconds| seconds < KEEP_ALIVE_S_MIN) {
            return Err(InvalidResource::new("keep_alive_s", format!("must be at least {KEEP_ALIVE_S_MIN}")));
        }

        if let Some(MqttNotification { topic, .. }) = &self.notification
            && (check_topic_name(topic).is_err() || topic.contains(is_disallowed_in_mqtt) || topic.contains("${"))
        {
            let problem = "must be a topic without wildcards, variables or control characters";
            return Err(InvalidResource::new("notification.topic", problem));
        }

        if !(TIMEOUT_MS_MIN..=TIMEOUT_MS_MAX).contains(&self.timeout_ms) {
            return Err(InvalidResource::new(
                "timeout_ms",
                format!("must be from {TIMEOUT_MS_MIN} to {TIMEOUT_MS_MAX}"),
            ));
        }

        Ok(())
    }

    /// Returns the host and port of `url`.
    #[must_use]
    pub fn endpoint(&self) -> String {
        self.target().map(|url| url.address()).unwrap_or_default()
    }
}

impl MqttSinkSettings {
    /// Returns the client id whose inbox group stores and delivers all records of this sink, or `None` if each record
    /// stays in its publisher's group.
    #[must_use]
    pub fn pinned_to(&self, name: &str) -> Option<ClientId> {
        match &self.source {
            Some(source) => ClientId::new(&format!("$source/{source}")).ok(),
            None if self.has_single_connection() => ClientId::new(&format!("$sink/{name}")).ok(),
            None => None,
        }
    }

    pub(crate) fn has_single_connection(&self) -> bool {
        self.single_connection == Some(true) || self.needs_single_connection()
    }

    fn needs_single_connection(&self) -> bool {
        self.exact_client_id || self.source.is_some() || self.resend_retained
    }

    /// Gives a new sink a single connection. A stored sink keeps its setting, and so its throughput.
    pub(crate) fn complete(body: &mut Map<String, Value>, write: &ResourceWrite<'_>) {
        const FIELD: &str = "single_connection";

        let is_new = write.stored.is_empty();
        if body.get("type").is_some_and(|kind| kind == "mqtt")
            && body.get(FIELD).is_none_or(Value::is_null)
            && let Some(value) = write.stored.get(FIELD).and_then(Value::as_bool).or(is_new.then_some(true))
        {
            let is_set = |field: &str| body.get(field).is_some_and(|given| !given.is_null() && *given != false);
            let is_implied = ["source", "exact_client_id", "resend_retained"].into_iter().any(is_set);
            body.insert(FIELD.to_owned(), (value || is_implied).into());
        }
    }

    #[must_use]
    pub fn connection(&self) -> MqttConnectionSettings {
        let Self { url, tls, username, password, version, client_id, timeout_ms, keep_alive_s, notification, .. } =
            self.clone();
        MqttConnectionSettings {
            url,
            fallback_urls: self.fallback_urls.clone(),
            tls,
            username,
            password,
            version,
            client_id,
            timeout_ms,
            keep_alive_s,
            notification,
        }
    }
}

impl TargetSettings for MqttSinkSettings {
    fn validate(&self) -> Result<(), InvalidResource> {
        if self.packet_bytes_max.is_some_and(|limit| limit < PACKET_LIMIT_MIN) {
            return Err(InvalidResource::new("packet_bytes_max", format!("must be at least {PACKET_LIMIT_MIN}")));
        }

        if self.source.as_ref().is_some_and(|name| validate_resource_name(name).is_err()) {
            return Err(InvalidResource::new("source", "must be the name of an MQTT source"));
        }

        if self.single_connection == Some(false) && self.needs_single_connection() {
            let problem = "must be true with exact_client_id, source or resend_retained";
            return Err(InvalidResource::new("single_connection", problem));
        }

        if self.notification.is_some() && (!self.exact_client_id || self.source.is_some()) {
            let problem = "needs exact_client_id; if the sink uses a source's connection, set it on that source";
            return Err(InvalidResource::new("notification", problem));
        }

        self.prefixes.validate()?;
        self.connection().validate()
    }

    fn endpoint(&self) -> String {
        self.connection().endpoint()
    }
}

impl MqttSourceSettings {
    #[must_use]
    pub fn connection(&self) -> MqttConnectionSettings {
        let Self { url, tls, username, password, version, client_id, timeout_ms, keep_alive_s, notification, .. } =
            self.clone();
        MqttConnectionSettings {
            url,
            fallback_urls: self.fallback_urls.clone(),
            tls,
            username,
            password,
            version,
            client_id,
            timeout_ms,
            keep_alive_s,
            notification,
        }
    }
}

impl TargetSettings for MqttSourceSettings {
    fn validate(&self) -> Result<(), InvalidResource> {
        self.connection().validate()?;
        if !(1..=FILTERS_MAX).contains(&self.filters.len()) {
            return Err(InvalidResource::new("filters", format!("must have 1 to {FILTERS_MAX} topic filters")));
        }

        for (index, filter) in self.filters.iter().enumerate() {
            check_topic_filter(filter).map_err(|error| InvalidResource::new(format!("filters[{index}]"), error))?;
        }

        self.prefixes.validate()?;
        if let Some(root) = RESERVED_ROOTS.into_iter().find(|root| self.prefixes.adds_root_of(root)) {
            return Err(InvalidResource::new("prefixes", format!("a source cannot publish under {root}")));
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
