//! The settings that all types of sources share.

use super::{
    KafkaSourceSettings, MqttSourceSettings, RocketMqSourceSettings, SourceRecord, TargetSettings, decode_target,
};
use crate::{InvalidResource, ResourceWrite, resource::derived_schema};
use rollcall_expression::Template;
use rollcall_routing::{filter_matches, split_shared};
use rollcall_types::{Message, QoS, check_topic_name, is_disallowed_in_mqtt};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Map, Value};
use utoipa::ToSchema;

const TOPIC_DEFAULT: &str = "${topic}";
const POINT_TO_POINT_FILTER: &str = "+/p2p/+/#";
/// The reason for a drop that the settings ask for. Such a record does not become a dead letter.
pub const POINT_TO_POINT_DROPPED: &str = "the topic is point-to-point, and drop_point_to_point is set";

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum SourceType {
    Kafka,
    Mqtt,
    Rocketmq,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(untagged)]
pub enum SourceTarget {
    Kafka(KafkaSourceSettings),
    Mqtt(MqttSourceSettings),
    RocketMq(RocketMqSourceSettings),
}

/// The stored form. It has no `Debug`, because `target` holds secrets.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(remote = "Self")]
pub struct SourceSettings {
    #[serde(rename = "type")]
    kind: SourceType,
    #[serde(default = "super::enabled_by_default")]
    #[schema(default = super::enabled_by_default)]
    enabled: bool,
    /// A template for the MQTT topic to publish to.
    #[serde(default = "default_topic")]
    #[schema(default = default_topic)]
    topic: String,
    /// By default that of an MQTT message, and otherwise 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(maximum = 1)]
    qos: Option<u8>,
    /// By default that of an MQTT message, and otherwise false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    retain: Option<bool>,
    #[serde(default)]
    remark: String,
    /// Decoded in a second step, so that an error can name its field.
    #[serde(flatten)]
    #[schema(ignore)]
    target: Map<String, Value>,
}

fn default_topic() -> String {
    TOPIC_DEFAULT.to_owned()
}

impl Serialize for SourceSettings {
    /// Fills in the defaults of the type's own fields.
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.decode_target().map(serde_json::to_value) {
            Ok(Ok(Value::Object(target))) => {
                SourceSettings::serialize(&SourceSettings { target, ..self.clone() }, serializer)
            }
            _ => SourceSettings::serialize(self, serializer),
        }
    }
}

impl<'de> Deserialize<'de> for SourceSettings {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        SourceSettings::deserialize(deserializer)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Variable {
    Topic,
    Key,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CompiledSource {
    pub target: SourceTarget,
    pub enabled: bool,
    topic: Template<Variable>,
    qos: Option<QoS>,
    retain: Option<bool>,
}

impl SourceSettings {
    fn decode_target(&self) -> Result<SourceTarget, InvalidResource> {
        match self.kind {
            SourceType::Kafka => decode_target(&self.target).map(SourceTarget::Kafka),
            SourceType::Mqtt => decode_target(&self.target).map(SourceTarget::Mqtt),
            SourceType::Rocketmq => decode_target(&self.target).map(SourceTarget::RocketMq),
        }
    }

    pub(crate) fn compile(&self) -> Result<CompiledSource, InvalidResource> {
        let target = self.decode_target()?;
        super::validate_remark(&self.remark)?;

        let variable = |name: &str| match name {
            "topic" => Some(Variable::Topic),
            "key" => Some(Variable::Key),
            _ => None,
        };

        let topic = Template::parse(&self.topic, variable)
            .map_err(|error| InvalidResource::new("topic", format_args!("{error}; the variables are topic and key")))?;
        check_topic(&topic.render(|_| Some("x")).unwrap_or_default())
            .map_err(|problem| InvalidResource::new("topic", problem))?;

        let qos = match self.qos {
            None => None,
            Some(0) => Some(QoS::AtMostOnce),
            Some(1) => Some(QoS::AtLeastOnce),
            Some(_) => {
                return Err(InvalidResource::new("qos", "must be 0 or 1, because a source can repeat a message"));
            }
        };

        Ok(CompiledSource { target, enabled: self.enabled, topic, qos, retain: self.retain })
    }

    /// Stores the default consumer group or client id with the source. It contains the cluster id, which a restore
    /// changes, and the source must then still resume where it was.
    pub(crate) fn pin_identity(body: &mut Map<String, Value>, write: &ResourceWrite<'_>) {
        let (field, suffix) = match body.get("type").and_then(Value::as_str) {
            Some("kafka") => ("group_id", format!("-{}", write.name)),
            Some("mqtt") => ("client_id", format!("-{}-source", write.name)),
            _ => return,
        };

        let is_cluster_id =
            |id: &str| id.len() == write.cluster_id.len() && id.bytes().all(|byte| byte.is_ascii_hexdigit());
        let stored = write.stored.get(field).and_then(Value::as_str);
        let stored_id = stored.and_then(|text| text.strip_prefix("rollcall-")?.strip_suffix(&suffix));
        let cluster_id = stored_id.filter(|id| is_cluster_id(id)).unwrap_or(write.cluster_id);

        if body.get(field).is_none_or(Value::is_null) {
            body.insert(field.to_owned(), format!("rollcall-{cluster_id}{suffix}").into());
        }
    }

    pub(crate) fn schema_with_targets() -> Value {
        super::schema_by_type(derived_schema::<Self>(), |kind: SourceType| match kind {
            SourceType::Kafka => derived_schema::<KafkaSourceSettings>(),
            SourceType::Mqtt => derived_schema::<MqttSourceSettings>(),
            SourceType::Rocketmq => derived_schema::<RocketMqSourceSettings>(),
        })
    }
}

impl CompiledSource {
    /// See [`TargetSettings::endpoint`].
    #[must_use]
    pub fn endpoint(&self) -> String {
        match &self.target {
            SourceTarget::Kafka(settings) => settings.endpoint(),
            SourceTarget::Mqtt(settings) => settings.endpoint(),
            SourceTarget::RocketMq(settings) => settings.endpoint(),
        }
    }

    /// Returns filters that cover the topics to which the source can publish.
    #[must_use]
    pub fn published_filters(&self) -> Vec<String> {
        let remote: Vec<String> = match &self.target {
            SourceTarget::Kafka(settings) => settings.topics.clone(),
            SourceTarget::RocketMq(settings) => settings.topics.clone(),
            SourceTarget::Mqtt(settings) => {
                let subscribed = settings
                    .filters
                    .iter()
                    .map(|filter| split_shared(filter).map_or(filter.as_str(), |(_, rest)| rest));

                subscribed
                    .chain(settings.prefixes.mapped_filters())
                    .map(|filter| settings.prefixes.apply(filter))
                    .collect()
            }
        };

        let rendered = remote.iter().filter_map(|topic| {
            self.topic.render(|variable| Some(if *variable == Variable::Topic { topic.as_str() } else { "#" }))
        });
        let mut filters: Vec<String> = rendered.map(|pattern| widen_wildcards(&pattern)).collect();
        filters.sort_unstable();
        filters.dedup();
        filters
    }

    /// Converts a record to an MQTT message. Fails with the reason if its topic is invalid.
    pub fn message(&self, record: SourceRecord) -> Result<Message, String> {
        let SourceRecord { topic, key, payload, qos, retain, mut properties, .. } = record;
        let mqtt = if let SourceTarget::Mqtt(settings) = &self.target { Some(settings) } else { None };
        let topic = mqtt.map(|mqtt| mqtt.prefixes.apply(&topic)).unwrap_or(topic);
        let value = |variable: &Variable| Some(if *variable == Variable::Topic { &topic } else { &key });
        let topic = self.topic.render(value).unwrap_or_default();

        // The settings, and never the other system, choose a root such as `$aws`.
        let has_added_root = mqtt.is_some_and(|mqtt| mqtt.prefixes.adds_root_of(&topic));
        check_topic(topic.strip_prefix('$').filter(|_| has_added_root).unwrap_or(&topic))?;

        if mqtt.is_some_and(|mqtt| mqtt.drop_point_to_point) && filter_matches(POINT_TO_POINT_FILTER, &topic) {
            return Err(POINT_TO_POINT_DROPPED.to_owned());
        }

        // Headers of other systems may hold what an MQTT string cannot, or what makes a subscriber disconnect.
        let user = properties.user.iter_mut().flat_map(|(name, value)| [name, value]);
        let texts = user.chain(&mut properties.content_type).chain(&mut properties.response_topic);
        for text in texts.filter(|text| text.contains(is_disallowed_in_mqtt)) {
            *text = text.replace(is_disallowed_in_mqtt, "\u{FFFD}");
        }

        properties.user.retain(|(name, value)| name.len().max(value.len()) <= usize::from(u16::MAX));
        let qos = self.qos.or(qos).unwrap_or(QoS::AtLeastOnce).min(QoS::AtLeastOnce);
        Ok(Message { topic, payload, qos, retain: self.retain.unwrap_or(retain), properties })
    }

    /// Returns the other broker's topic whose retained message this source copies to `topic`, if there is exactly one.
    #[must_use]
    pub fn origin_of_retained(&self, topic: &str) -> Option<String> {
        let SourceTarget::Mqtt(mqtt) = &self.target else { return None };
        let rendered = self.topic.render(|variable| Some(if *variable == Variable::Topic { topic } else { "" }));
        if self.retain.is_some()
            || !mqtt.fallback_urls.is_empty()
            || rendered.as_deref() != Some(topic)
            || self.topic.render(|_| Some("")).as_deref() != Some("")
        {
            return None;
        }

        let mut origins = mqtt.prefixes.origins_of(topic);
        origins.retain(|origin| mqtt.filters.iter().any(|filter| filter_matches(filter, origin)));
        origins.sort_unstable();
        origins.dedup();

        origins.pop().filter(|_| origins.is_empty())
    }

    /// Returns true if the record's message has the retain flag.
    #[must_use]
    pub fn retains(&self, record: &SourceRecord) -> bool {
        self.retain.unwrap_or(record.retain)
    }
}

/// Makes a valid filter of a pattern that has wildcards within levels, or text after a `#`.
fn widen_wildcards(pattern: &str) -> String {
    let mut levels = Vec::new();
    for level in pattern.split('/') {
        if level.contains('#') {
            levels.push("#");
            break;
        }
        levels.push(if level.contains('+') { "+" } else { level });
    }

    levels.join("/")
}

fn check_topic(topic: &str) -> Result<(), String> {
    check_topic_name(topic).map_err(|error| error.to_string())?;
    if topic.contains(is_disallowed_in_mqtt) {
        return Err("the topic name contains a control character".to_owned());
    }

    match topic.starts_with('$') {
        true => Err("a source cannot publish to a topic that starts with $".to_owned()),
        false => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_published_filters_follow_from_the_remote_filters_and_the_template() {
        for (filter, topic, expected) in [
            ("$share/g/d/#", "${topic}", "d/#"),
            ("+/cmd", "in-${topic}/x", "+/cmd/x"),
            ("d", "${topic}/car-${key}/cmd", "d/#"),
            ("d/#", "out", "out"),
        ] {
            let body = json!({"type": "mqtt", "url": "mqtt://127.0.0.1:1", "filters": [filter], "topic": topic});
            let settings: SourceSettings = serde_json::from_value(body).unwrap();
            assert_eq!(settings.compile().unwrap().published_filters(), [expected]);
        }
    }
}
