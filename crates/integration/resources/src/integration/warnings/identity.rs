//! Warns about sinks and sources that use the same client id or consumer group at the same server.

use crate::ResourceWarning;
use crate::integration::{CompiledSink, CompiledSource, SinkTarget, Sinks, SourceTarget, Sources};
use rollcall_types::InboxGroup;

const CLIENT_ID: &str = "client_id";

/// How a server identifies an enabled sink or source.
struct Identity {
    /// For example, `source plant`.
    owner: String,
    /// Differs for each protocol.
    field: &'static str,
    servers: Vec<String>,
    ids: Vec<String>,
}

impl Identity {
    /// A default client id is unique, because it contains the sink's name.
    fn of_sink(name: &str, sink: &CompiledSink) -> Option<Self> {
        let SinkTarget::Mqtt(mqtt) = &sink.target else { return None };
        let id = mqtt.client_id.as_ref().filter(|_| sink.enabled && mqtt.source.is_none())?;
        let ids = if mqtt.exact_client_id {
            vec![id.clone()]
        } else {
            (0..InboxGroup::COUNT_MAX).map(|group| format!("{id}-{group}")).collect()
        };

        Some(Identity { owner: format!("sink {name}"), field: CLIENT_ID, servers: vec![sink.endpoint.clone()], ids })
    }

    fn of_source(name: &str, source: &CompiledSource) -> Option<Self> {
        source.enabled.then_some(())?;

        let (field, servers, id) = match &source.target {
            SourceTarget::Kafka(kafka) => ("group_id", kafka.bootstrap_servers.clone(), kafka.group_id.clone()?),
            SourceTarget::Mqtt(mqtt) => (CLIENT_ID, vec![source.endpoint()], mqtt.client_id.clone()?),
            SourceTarget::RocketMq(rocketmq) => {
                let group = format!("{}%{}", rocketmq.namespace, rocketmq.consumer_group);
                ("consumer_group", vec![rocketmq.endpoint.clone()], group)
            }
        };

        Some(Identity { owner: format!("source {name}"), field, servers, ids: vec![id] })
    }

    fn conflicts_with(&self, other: &Self) -> bool {
        self.owner != other.owner
            && self.field == other.field
            && self.ids.iter().any(|id| other.ids.contains(id))
            && self.servers.iter().any(|own| other.servers.iter().any(|server| server.eq_ignore_ascii_case(own)))
    }

    fn check(&self, sinks: &Sinks, sources: &Sources) -> Option<ResourceWarning> {
        let of_sinks = sinks.iter().filter_map(|(name, sink)| Identity::of_sink(name, sink));
        let of_sources = sources.iter().filter_map(|(name, source)| Identity::of_source(name, source));
        let other = of_sources.chain(of_sinks).find(|other| self.conflicts_with(other))?;

        let (code, problem) = if self.field == CLIENT_ID {
            ("shared_client_id", "client id at this broker, which allows only one connection for it")
        } else {
            ("shared_group", "consumer group, so each may get only part of its messages")
        };
        let message = format!("the {} has the same {problem}; give each its own", other.owner);
        Some(ResourceWarning::new(code, self.field, message))
    }
}

pub(super) fn of_sink(name: &str, sink: &CompiledSink, sinks: &Sinks, sources: &Sources) -> Option<ResourceWarning> {
    Identity::of_sink(name, sink)?.check(sinks, sources)
}

pub(super) fn of_source(
    name: &str,
    source: &CompiledSource,
    sinks: &Sinks,
    sources: &Sources,
) -> Option<ResourceWarning> {
    Identity::of_source(name, source)?.check(sinks, sources)
}
