//! Warns about an MQTT sink that does less than a bridge does.

use crate::ResourceWarning;
use crate::integration::{CompiledSink, CompiledSource, MqttVersion, SinkTarget, SourceTarget, Sources};

pub(super) fn of_sink(name: &str, sink: &CompiledSink, sources: &Sources) -> Vec<ResourceWarning> {
    let SinkTarget::Mqtt(mqtt) = &sink.target else { return Vec::new() };
    let mut warnings = Vec::new();

    if mqtt.single_connection.is_none() && mqtt.pinned_to(name).is_none() && !mqtt.clear_retain {
        let message = "one client's retained message can overtake another's; set this field to true, or to \
                       false to keep one connection per inbox group";
        warnings.push(ResourceWarning::new("unordered_retained", "single_connection", message));
    }

    let version_at_same_broker = |source: &CompiledSource| match &source.target {
        SourceTarget::Mqtt(settings) if source.endpoint() == sink.endpoint => Some(settings.version),
        _ => None,
    };

    for (source_name, source) in sources.iter() {
        match (mqtt.source.as_deref(), version_at_same_broker(source)) {
            (Some(used), None) if used == &**source_name => {
                let message = format!("{used} is not an MQTT source with the same url, so the sink sends nothing");
                warnings.push(ResourceWarning::new("source_mismatch", "source", message));
            }
            (None, Some(version)) if [version, mqtt.version].contains(&MqttVersion::V311) => {
                let message = format!(
                    "with MQTT 3.1.1, messages that match the filters of the source {source_name} come back; name that \
                     source in this field, and set its field bridge"
                );
                warnings.push(ResourceWarning::new("bridge_echo", "source", message));
            }
            _ => {}
        }
    }

    warnings
}
