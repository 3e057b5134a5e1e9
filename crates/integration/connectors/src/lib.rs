//! The sinks and sources: clients for PostgreSQL, Kafka, RocketMQ, HTTP endpoints and other MQTT brokers.
//!
//! Each implements a trait of [`rollcall_resources::integration`]. They keep no backlog and do not retry: the caller does.

#![forbid(unsafe_code)]

mod context;
mod dial;
pub mod http;
pub mod kafka;
pub mod mqtt;
mod pipeline;
pub mod postgres;
pub mod probe;
mod progress;
pub mod rocketmq;
mod secrets;

pub use context::Context;
pub use rollcall_outbound_proxy::Proxies;
pub use secrets::LoadedSecrets;

use rollcall_resources::integration::{Sink, SinkTarget, Source, SourceTarget};

/// Creates the connector for a target. It connects when it is first used. Returns `None` if the target is this cluster.
/// `integration` (`sink_task.rs`) itself creates the connectors that share state between inbox groups or requests.
#[must_use]
pub fn sink(target: &SinkTarget, context: Context) -> Option<Box<dyn Sink>> {
    Some(match target {
        SinkTarget::Http(settings) => http::sink(settings, context),
        SinkTarget::Kafka(settings) => kafka::sink(settings, context),
        SinkTarget::Mqtt(settings) => mqtt::sink(settings, context),
        SinkTarget::Postgres(settings) => postgres::sink(settings, context),
        SinkTarget::RocketMq(settings) => rocketmq::sink(settings, context),
        SinkTarget::Republish(_) => return None,
    })
}

/// Creates the consumer for a source. It connects when it is first used.
#[must_use]
pub fn source(target: &SourceTarget, context: Context) -> Box<dyn Source> {
    match target {
        SourceTarget::Kafka(settings) => kafka::source(settings, context),
        SourceTarget::Mqtt(settings) => mqtt::source(settings, context),
        SourceTarget::RocketMq(settings) => rocketmq::source(settings, context),
    }
}
