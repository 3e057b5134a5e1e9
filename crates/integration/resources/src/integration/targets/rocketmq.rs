//! The settings for Apache RocketMQ 5.

use super::{TargetSettings, host_port::split_host_port};
use crate::{
    InvalidResource,
    integration::{Secret, TlsSettings},
};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

const TOPICS_MAX: usize = 16;
const TOPIC_BYTES_MAX: usize = 127;
const NAME_BYTES_MAX: usize = 255;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RocketMqSinkSettings {
    /// The gRPC address of the RocketMQ proxy, as `host:port`.
    pub endpoint: String,
    /// Enables TLS. `{}` trusts the public certificate authorities.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<TlsSettings>,
    /// The user name. Enables authentication.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub access_key: Option<String>,
    /// The password of the access key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_key: Option<Secret>,
    /// The namespace of topics and groups, for hosted services that have one.
    #[serde(default)]
    #[schema(default = "")]
    pub namespace: String,
    /// Sends several messages per request to a normal topic. All brokers must be newer than 5.3.3.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[schema(default = false)]
    pub batch_requests: bool,
    /// The sink's topic if it has no variables. Set when the sink is compiled.
    #[serde(skip)]
    pub fixed_topic: Option<String>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RocketMqSourceSettings {
    /// The gRPC address of the RocketMQ proxy, as `host:port`.
    pub endpoint: String,
    /// Enables TLS. `{}` trusts the public certificate authorities.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<TlsSettings>,
    /// The user name. Enables authentication.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub access_key: Option<String>,
    /// The password of the access key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_key: Option<Secret>,
    /// The namespace of topics and groups, for hosted services that have one.
    #[serde(default)]
    #[schema(default = "")]
    pub namespace: String,
    /// The RocketMQ topics to consume.
    #[schema(min_items = 1, max_items = 16)]
    pub topics: Vec<String>,
    /// An existing consumer group.
    pub consumer_group: String,
}

/// The settings that a sink and a source share. Serde cannot both flatten them and reject unknown fields.
#[derive(Clone, Copy, Debug)]
pub struct RocketMqConnectionSettings<'a> {
    pub endpoint: &'a str,
    pub tls: Option<&'a TlsSettings>,
    pub access_key: Option<&'a str>,
    pub secret_key: Option<&'a Secret>,
    pub namespace: &'a str,
}

impl RocketMqConnectionSettings<'_> {
    fn validate(self) -> Result<(), InvalidResource> {
        if split_host_port(self.endpoint).is_none() {
            return Err(InvalidResource::new("endpoint", "expected host:port without a scheme, such as rocketmq:8081"));
        }

        self.tls.map_or(Ok(()), TlsSettings::validate)?;

        // Both are sent in gRPC headers.
        for (field, text) in [("namespace", self.namespace), ("access_key", self.access_key.unwrap_or_default())] {
            if text.len() > NAME_BYTES_MAX || !text.bytes().all(|byte| byte.is_ascii_graphic() && byte != b',') {
                let problem = format!("expected at most {NAME_BYTES_MAX} ASCII characters without spaces or commas");
                return Err(InvalidResource::new(field, problem));
            }
        }

        match (self.access_key, self.secret_key) {
            (None, None) => Ok(()),
            (None | Some(""), _) => Err(InvalidResource::new("access_key", "authentication needs an access key")),
            (Some(_), None) => Err(InvalidResource::new("secret_key", "authentication needs a secret key")),
            (Some(_), Some(secret_key)) => secret_key.validate("secret_key"),
        }
    }
}

fn is_name(name: &str, bytes_max: usize) -> bool {
    (1..=bytes_max).contains(&name.len())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-%|".contains(&byte))
}

/// Returns why RocketMQ does not accept a topic name, if it does not.
#[must_use]
pub fn rocketmq_topic_problem(name: &str) -> Option<&'static str> {
    (!is_name(name, TOPIC_BYTES_MAX)).then_some("a RocketMQ topic name has 1 to 127 letters, digits, _, -, % or |")
}

impl RocketMqSinkSettings {
    #[must_use]
    pub fn connection(&self) -> RocketMqConnectionSettings<'_> {
        RocketMqConnectionSettings {
            endpoint: &self.endpoint,
            tls: self.tls.as_ref(),
            access_key: self.access_key.as_deref(),
            secret_key: self.secret_key.as_ref(),
            namespace: &self.namespace,
        }
    }
}

impl TargetSettings for RocketMqSinkSettings {
    fn validate(&self) -> Result<(), InvalidResource> {
        self.connection().validate()
    }

    fn endpoint(&self) -> String {
        self.endpoint.clone()
    }
}

impl RocketMqSourceSettings {
    #[must_use]
    pub fn connection(&self) -> RocketMqConnectionSettings<'_> {
        RocketMqConnectionSettings {
            endpoint: &self.endpoint,
            tls: self.tls.as_ref(),
            access_key: self.access_key.as_deref(),
            secret_key: self.secret_key.as_ref(),
            namespace: &self.namespace,
        }
    }
}

impl TargetSettings for RocketMqSourceSettings {
    fn validate(&self) -> Result<(), InvalidResource> {
        self.connection().validate()?;
        if !(1..=TOPICS_MAX).contains(&self.topics.len()) {
            return Err(InvalidResource::new("topics", format!("expected 1 to {TOPICS_MAX} topics")));
        }

        for (index, topic) in self.topics.iter().enumerate() {
            if let Some(problem) = rocketmq_topic_problem(topic) {
                return Err(InvalidResource::new(format!("topics[{index}]"), problem));
            }
        }

        if !is_name(&self.consumer_group, NAME_BYTES_MAX) {
            let problem = format!("expected 1 to {NAME_BYTES_MAX} letters, digits, _, -, % or |");
            return Err(InvalidResource::new("consumer_group", problem));
        }

        Ok(())
    }

    fn endpoint(&self) -> String {
        self.endpoint.clone()
    }
}
