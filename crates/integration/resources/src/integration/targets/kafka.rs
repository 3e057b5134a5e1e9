//! The settings for Apache Kafka.

use super::{TargetSettings, host_port::split_host_port};
use crate::{
    InvalidResource,
    integration::{Secret, TlsSettings},
};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

const SERVERS_MAX: usize = 32;
const TOPICS_MAX: usize = 100;
const NAME_BYTES_MAX: usize = 249;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub enum KafkaSaslMechanism {
    #[default]
    #[serde(rename = "PLAIN")]
    Plain,
    #[serde(rename = "SCRAM-SHA-256")]
    ScramSha256,
    #[serde(rename = "SCRAM-SHA-512")]
    ScramSha512,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum KafkaCompression {
    #[default]
    None,
    Gzip,
    Snappy,
    Lz4,
}

/// Where a source starts in a topic that it reads for the first time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum KafkaStartFrom {
    #[default]
    Earliest,
    Latest,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct KafkaSinkSettings {
    /// The brokers to connect to first, each as `host:port`.
    #[schema(min_items = 1, max_items = 32)]
    pub bootstrap_servers: Vec<String>,
    /// Enables TLS. `{}` trusts the public certificate authorities.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<TlsSettings>,
    /// Enables SASL.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub username: Option<String>,
    /// The SASL password.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<Secret>,
    /// Used if `username` is set.
    #[serde(default)]
    #[schema(default = KafkaSaslMechanism::default)]
    pub sasl_mechanism: KafkaSaslMechanism,
    /// The compression of record batches.
    #[serde(default)]
    #[schema(default = KafkaCompression::default)]
    pub compression: KafkaCompression,
    /// Spreads the keys over only this many partitions, so that added partitions move no key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 1)]
    pub key_partitions: Option<u32>,
    /// Writes an empty value as null, which deletes its key from a compacted topic.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[schema(default = false)]
    pub tombstones: bool,
    /// The sink's topic if it has no variables. Set when the sink is compiled.
    #[serde(skip)]
    pub fixed_topic: Option<String>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct KafkaSourceSettings {
    /// The brokers to connect to first, each as `host:port`.
    #[schema(min_items = 1, max_items = 32)]
    pub bootstrap_servers: Vec<String>,
    /// Enables TLS. `{}` trusts the public certificate authorities.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<TlsSettings>,
    /// Enables SASL.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub username: Option<String>,
    /// The SASL password.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<Secret>,
    /// Used if `username` is set.
    #[serde(default)]
    #[schema(default = KafkaSaslMechanism::default)]
    pub sasl_mechanism: KafkaSaslMechanism,
    /// The Kafka topics to consume.
    #[schema(min_items = 1, max_items = 100)]
    pub topics: Vec<String>,
    /// The consumer group. The default is `rollcall-<cluster id>-<source name>`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group_id: Option<String>,
    /// Where to start in a topic that the source reads for the first time.
    #[serde(default)]
    #[schema(default = KafkaStartFrom::default)]
    pub start_from: KafkaStartFrom,
}

/// The settings that a sink and a source share. Serde cannot both flatten them and reject unknown fields.
#[derive(Clone, Copy, Debug)]
pub struct KafkaConnectionSettings<'a> {
    pub bootstrap_servers: &'a [String],
    pub tls: Option<&'a TlsSettings>,
    pub username: Option<&'a str>,
    pub password: Option<&'a Secret>,
    pub sasl_mechanism: KafkaSaslMechanism,
}

impl KafkaConnectionSettings<'_> {
    fn validate(self) -> Result<(), InvalidResource> {
        if !(1..=SERVERS_MAX).contains(&self.bootstrap_servers.len()) {
            return Err(InvalidResource::new("bootstrap_servers", format!("expected 1 to {SERVERS_MAX} addresses")));
        }

        if let Some(index) = self.bootstrap_servers.iter().position(|server| split_host_port(server).is_none()) {
            let problem = "expected host:port without a scheme, such as kafka:9092";
            return Err(InvalidResource::new(format!("bootstrap_servers[{index}]"), problem));
        }

        self.tls.map_or(Ok(()), TlsSettings::validate)?;
        match (self.username, self.password) {
            (None, None) if self.sasl_mechanism == KafkaSaslMechanism::default() => Ok(()),
            (None | Some(""), _) => Err(InvalidResource::new("username", "SASL needs a username")),
            (Some(_), None) => Err(InvalidResource::new("password", "SASL needs a password")),
            (Some(_), Some(password)) => password.validate("password"),
        }
    }
}

/// Returns why Kafka does not accept a topic name, if it does not.
#[must_use]
pub fn kafka_topic_problem(name: &str) -> Option<&'static str> {
    let is_valid = (1..=NAME_BYTES_MAX).contains(&name.len())
        && !matches!(name, "." | "..")
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    (!is_valid).then_some("a Kafka topic name has 1 to 249 letters, digits, dots, underscores or hyphens")
}

impl KafkaSinkSettings {
    #[must_use]
    pub fn connection(&self) -> KafkaConnectionSettings<'_> {
        KafkaConnectionSettings {
            bootstrap_servers: &self.bootstrap_servers,
            tls: self.tls.as_ref(),
            username: self.username.as_deref(),
            password: self.password.as_ref(),
            sasl_mechanism: self.sasl_mechanism,
        }
    }
}

impl TargetSettings for KafkaSinkSettings {
    fn validate(&self) -> Result<(), InvalidResource> {
        if self.key_partitions == Some(0) {
            return Err(InvalidResource::new("key_partitions", "must be at least 1"));
        }
        self.connection().validate()
    }

    fn endpoint(&self) -> String {
        self.bootstrap_servers.join(",")
    }
}

impl KafkaSourceSettings {
    #[must_use]
    pub fn connection(&self) -> KafkaConnectionSettings<'_> {
        KafkaConnectionSettings {
            bootstrap_servers: &self.bootstrap_servers,
            tls: self.tls.as_ref(),
            username: self.username.as_deref(),
            password: self.password.as_ref(),
            sasl_mechanism: self.sasl_mechanism,
        }
    }
}

impl TargetSettings for KafkaSourceSettings {
    fn validate(&self) -> Result<(), InvalidResource> {
        self.connection().validate()?;
        if !(1..=TOPICS_MAX).contains(&self.topics.len()) {
            return Err(InvalidResource::new("topics", format!("expected 1 to {TOPICS_MAX} topics")));
        }

        for (index, topic) in self.topics.iter().enumerate() {
            if let Some(problem) = kafka_topic_problem(topic) {
                return Err(InvalidResource::new(format!("topics[{index}]"), problem));
            }
        }

        if self.group_id.as_ref().is_some_and(|id| !(1..=NAME_BYTES_MAX).contains(&id.len())) {
            return Err(InvalidResource::new("group_id", format!("expected 1 to {NAME_BYTES_MAX} bytes")));
        }

        Ok(())
    }

    fn endpoint(&self) -> String {
        self.bootstrap_servers.join(",")
    }
}
