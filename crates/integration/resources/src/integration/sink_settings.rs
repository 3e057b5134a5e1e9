//! The settings that all types of sinks share.

use super::{
    HttpSinkSettings, KafkaSinkSettings, MqttSinkSettings, PostgresSinkSettings, RecordFields, RepublishSettings,
    RequestParts, RocketMqSinkSettings, Secret, TargetSettings, decode_target, kafka_topic_problem,
    republish::MessageTemplate, request_template::RequestTemplate, rocketmq_topic_problem, template::RecordTemplate,
};
use crate::{InvalidResource, resource::derived_schema};
use rollcall_types::{ClientId, Message, Record, check_topic_name};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Map, Value, json};
use std::sync::Arc;
use utoipa::ToSchema;

const SPOOL_BYTES_DEFAULT: u64 = 1 << 30;
const SPOOL_BYTES_MIN: u64 = 64 << 10;
const BATCH_RECORDS_DEFAULT: u32 = 2_000;
const BATCH_RECORDS_MAX: u32 = 10_000;
const KEY_DEFAULT: &str = "${clientid}";
/// The fields of the targets that say where records go.
const DESTINATION_FIELDS: [&str; 7] =
    ["url", "prefixes", "bootstrap_servers", "endpoint", "namespace", "table", "columns"];

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum SinkType {
    Http,
    Kafka,
    Mqtt,
    Postgres,
    Republish,
    Rocketmq,
}

/// What happens to a QoS 1 or 2 message while a sink's spool is full.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum WhenFull {
    #[default]
    Reject,
    Drop,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(untagged)]
pub enum SinkTarget {
    Http(HttpSinkSettings),
    Kafka(KafkaSinkSettings),
    Mqtt(MqttSinkSettings),
    Postgres(PostgresSinkSettings),
    Republish(RepublishSettings),
    RocketMq(RocketMqSinkSettings),
}

/// The stored form. It has no `Debug`, because `target` holds secrets.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(remote = "Self")]
pub struct SinkSettings {
    #[serde(rename = "type")]
    kind: SinkType,
    /// A disabled sink stores records but does not send them.
    #[serde(default = "super::enabled_by_default")]
    #[schema(default = super::enabled_by_default)]
    enabled: bool,
    /// A template for the topic in the target. Kafka, RocketMQ and republish need one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    topic: Option<String>,
    /// A template. Records with the same key stay in order.
    #[serde(default = "default_key")]
    #[schema(default = default_key)]
    key: String,
    /// A template that replaces the rule's output.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    value: Option<String>,
    #[serde(default)]
    #[schema(default = WhenFull::default)]
    when_full: WhenFull,
    #[serde(default = "default_spool_bytes")]
    #[schema(minimum = 65_536, default = default_spool_bytes)]
    spool_bytes_max: u64,
    #[serde(default = "default_batch_records")]
    #[schema(minimum = 1, maximum = 10_000, default = default_batch_records)]
    batch_records: u32,
    /// Starts with the current status of all clients. It needs a rule that selects connects or disconnects.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[schema(default = false)]
    pub(crate) initial_load: bool,
    /// The users whose `rollcall-via` needs no proof to keep a message from this sink; `*` is all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) via_users: Option<Vec<String>>,
    #[serde(default)]
    remark: String,
    /// Decoded in a second step, so that an error can name its field.
    #[serde(flatten)]
    #[schema(ignore)]
    target: Map<String, Value>,
}

fn default_key() -> String {
    KEY_DEFAULT.to_owned()
}

fn default_spool_bytes() -> u64 {
    SPOOL_BYTES_DEFAULT
}

fn default_batch_records() -> u32 {
    BATCH_RECORDS_DEFAULT
}

impl Serialize for SinkSettings {
    /// Fills in the defaults of the type's own fields.
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.decode_target().map(|(target, _)| serde_json::to_value(target)) {
            Ok(Ok(Value::Object(target))) => {
                SinkSettings::serialize(&SinkSettings { target, ..self.clone() }, serializer)
            }
            _ => SinkSettings::serialize(self, serializer),
        }
    }
}

impl<'de> Deserialize<'de> for SinkSettings {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        SinkSettings::deserialize(deserializer)
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CompiledSink {
    pub target: SinkTarget,
    /// See [`TargetSettings::endpoint`].
    pub endpoint: String,
    /// A disabled sink stores its records but does not send them.
    pub enabled: bool,
    pub when_full: WhenFull,
    pub spool_bytes_max: u64,
    pub batch_records: usize,
    /// Set if the sink has an initial load, which is repeated when this text changes. It may contain a webhook's token.
    pub load_destination: Option<Secret>,
    via_users: Option<Vec<String>>,
    topic: Option<RecordTemplate>,
    key: RecordTemplate,
    value: Option<RecordTemplate>,
    request: Option<RequestTemplate>,
    message: Option<MessageTemplate>,
}

impl SinkSettings {
    fn decode_target(&self) -> Result<(SinkTarget, String), InvalidResource> {
        fn decode<T: TargetSettings>(
            fields: &Map<String, Value>,
            wrap: fn(T) -> SinkTarget,
        ) -> Result<(SinkTarget, String), InvalidResource> {
            decode_target::<T>(fields).map(|settings| (settings.endpoint(), settings)).map(|(at, one)| (wrap(one), at))
        }

        match self.kind {
            SinkType::Http => decode(&self.target, SinkTarget::Http),
            SinkType::Kafka => decode(&self.target, SinkTarget::Kafka),
            SinkType::Mqtt => decode(&self.target, SinkTarget::Mqtt),
            SinkType::Postgres => decode(&self.target, SinkTarget::Postgres),
            SinkType::Republish => decode(&self.target, SinkTarget::Republish),
            SinkType::Rocketmq => decode(&self.target, SinkTarget::RocketMq),
        }
    }

    pub(crate) fn compile(&self) -> Result<CompiledSink, InvalidResource> {
        let (mut target, endpoint) = self.decode_target()?;
        if let SinkTarget::Kafka(KafkaSinkSettings { fixed_topic, .. })
        | SinkTarget::RocketMq(RocketMqSinkSettings { fixed_topic, .. }) = &mut target
        {
            *fixed_topic = self.topic.clone().filter(|topic| !topic.contains("${"));
        }

        super::validate_remark(&self.remark)?;
        if self.spool_bytes_max < SPOOL_BYTES_MIN {
            return Err(InvalidResource::new("spool_bytes_max", format_args!("must be at least {SPOOL_BYTES_MIN}")));
        }

        if !(1..=BATCH_RECORDS_MAX).contains(&self.batch_records) {
            return Err(InvalidResource::new("batch_records", format_args!("must be from 1 to {BATCH_RECORDS_MAX}")));
        }

        let topic = match (self.kind, self.topic.as_deref()) {
            (SinkType::Http | SinkType::Postgres, None) => None,
            (SinkType::Postgres, Some(_)) => {
                return Err(InvalidResource::new("topic", "a PostgreSQL sink has no topic"));
            }
            (SinkType::Http, Some(_)) => return Err(InvalidResource::new("topic", "an HTTP sink has no topic")),
            (SinkType::Mqtt, None) => Some("${topic}"),
            (_, None | Some("")) => return Err(InvalidResource::new("topic", "this field is required")),
            (_, topic) => topic,
        };

        let topic = topic.map(|text| RecordTemplate::parse("topic", text)).transpose()?;
        if let Some(problem) = topic.as_ref().and_then(|topic| self.topic_problem(&topic.sample())) {
            return Err(InvalidResource::new("topic", problem));
        }

        let request = if let SinkTarget::Http(http) = &target { Some(RequestTemplate::parse(http)) } else { None };
        let value = self.value.as_deref().map(|text| RecordTemplate::parse("value", text)).transpose()?;
        if let SinkTarget::Postgres(postgres) = &mut target {
            postgres.has_json_template = value.as_ref().is_some_and(RecordTemplate::is_json);
        }

        let message = match (&target, &topic) {
            (SinkTarget::Republish(_), _) if self.key != KEY_DEFAULT => {
                return Err(InvalidResource::new("key", "a republish sink has no key; it keeps the order per topic"));
            }
            (SinkTarget::Republish(own), Some(topic)) => {
                Some(MessageTemplate::parse(own, topic.clone(), value.clone())?)
            }
            _ => None,
        };

        Ok(CompiledSink {
            message,
            request: request.filter(|template| template.variables().next().is_some()),
            target,
            endpoint,
            enabled: self.enabled,
            when_full: self.when_full,
            spool_bytes_max: self.spool_bytes_max,
            batch_records: self.batch_records as usize,
            load_destination: self.initial_load.then(|| self.destination()),
            via_users: self.via_users.clone(),
            topic,
            key: RecordTemplate::parse("key", &self.key)?,
            value,
        })
    }

    fn destination(&self) -> Secret {
        let fields = DESTINATION_FIELDS.map(|field| self.target.get(field));
        Secret(json!([self.kind, self.topic, self.key, self.value, fields]).to_string())
    }

    fn topic_problem(&self, topic: &str) -> Option<String> {
        match self.kind {
            SinkType::Http | SinkType::Postgres => None,
            SinkType::Kafka => kafka_topic_problem(topic).map(str::to_owned),
            SinkType::Mqtt | SinkType::Republish => check_topic_name(topic).err().map(|error| error.to_string()),
            SinkType::Rocketmq => rocketmq_topic_problem(topic).map(str::to_owned),
        }
    }

    pub(crate) fn schema_with_targets() -> Value {
        super::schema_by_type(derived_schema::<Self>(), |kind: SinkType| match kind {
            SinkType::Http => derived_schema::<HttpSinkSettings>(),
            SinkType::Kafka => derived_schema::<KafkaSinkSettings>(),
            SinkType::Mqtt => derived_schema::<MqttSinkSettings>(),
            SinkType::Postgres => derived_schema::<PostgresSinkSettings>(),
            SinkType::Republish => derived_schema::<RepublishSettings>(),
            SinkType::Rocketmq => derived_schema::<RocketMqSinkSettings>(),
        })
    }
}

impl CompiledSink {
    /// Returns true if a client of this user may claim that its message has already passed through the sink.
    #[must_use]
    pub fn trusts_via_from(&self, username: &str) -> bool {
        self.via_users.as_ref().is_some_and(|users| users.iter().any(|user| user == "*" || user == username))
    }

    /// Returns the client id whose inbox group stores all records, or `None` if they stay in their publishers' groups.
    #[must_use]
    pub fn pinned_to(&self, name: &str) -> Option<ClientId> {
        match &self.target {
            SinkTarget::Mqtt(mqtt) => mqtt.pinned_to(name),
            SinkTarget::Republish(own) if own.ordered => ClientId::new(&format!("$sink/{name}")).ok(),
            _ => None,
        }
    }

    #[must_use]
    pub fn is_republish(&self) -> bool {
        self.message.is_some()
    }

    /// Returns a filter that covers the topics of a republish sink.
    #[must_use]
    pub fn published_filter(&self) -> Option<String> {
        self.message.as_ref().map(MessageTemplate::filter)
    }

    /// Returns each template with the name of its field.
    pub(super) fn templates(&self) -> impl Iterator<Item = (&'static str, &RecordTemplate)> {
        let common = [("topic", self.topic.as_ref()), ("key", Some(&self.key)), ("value", self.value.as_ref())];
        let common = common.into_iter().filter_map(|(field, template)| Some((field, template?)));
        common
            .chain(self.request.iter().flat_map(RequestTemplate::variables))
            .chain(self.message.iter().flat_map(MessageTemplate::templates))
    }

    /// Returns the other local topics that an MQTT sink maps to the same remote topic, or `None` if that can be any.
    #[must_use]
    pub fn topics_merged_with(&self, topic: &str) -> Option<Vec<String>> {
        let SinkTarget::Mqtt(mqtt) = &self.target else { return None };
        let (prefix, suffix) = self.topic.as_ref()?.around_topic()?;
        let merged = mqtt.prefixes.merged_with(&format!("{prefix}{topic}{suffix}"));
        Some(
            merged
                .iter()
                .filter_map(|other| other.strip_prefix(prefix)?.strip_suffix(suffix))
                .map(str::to_owned)
                .collect(),
        )
    }

    /// Returns the URL and headers for a record, if they have variables. Call it before [`Self::render`], which replaces
    /// the payload. Fails with the reason if the record can never be sent.
    pub fn render_request(&self, record: &Record) -> Result<Option<RequestParts>, String> {
        self.request.as_ref().map(|template| template.render(&RecordFields::new(record))).transpose()
    }

    /// Returns a text that differs between two sinks if they can give a record different topics or keys.
    #[must_use]
    pub fn key_templates(&self) -> String {
        format!("{:?} {:?}", self.topic, self.key)
    }

    /// Returns true if a retry must not replace another key's newer retained message.
    #[must_use]
    pub fn orders_retained(&self) -> bool {
        matches!(&self.target, SinkTarget::Mqtt(mqtt) if mqtt.has_single_connection() && !mqtt.clear_retain)
    }

    /// Returns a record's topic and key, and the record with its value as the payload. Fails with the reason if a
    /// variable of the topic has no value.
    pub fn render(&self, record: Record) -> Result<(String, String, Record), String> {
        if let Some(template) = &self.message {
            let message = Arc::new(template.render(&record)?);
            return Ok((message.topic.clone(), String::new(), Record { message, ..record }));
        }

        let fields = RecordFields::new(&record);
        let text = |bytes: Vec<u8>| {
            String::from_utf8(bytes).unwrap_or_else(|error| String::from_utf8_lossy(error.as_bytes()).into_owned())
        };
        let topic = match self.topic.as_ref().map(|template| template.render(&fields)).unwrap_or_default() {
            (_, Some(name)) => return Err(format!("${{{name}}} in the sink's topic has no value")),
            (topic, None) => text(topic),
        };

        let key = text(self.key.render(&fields).0);
        let Some(payload) = self.value.as_ref().map(|template| template.render_value(&fields)) else {
            drop(fields);
            return Ok((topic, key, record));
        };

        let mut message = Message { payload, ..Message::clone(&record.message) };
        message.properties.utf8_payload = false;
        message.properties.content_type = None;
        Ok((topic, key, Record { message: Arc::new(message), ..record.clone() }))
    }
}
