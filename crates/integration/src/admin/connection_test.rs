//! Tests the settings of a sink or source on a connection of its own.

use crate::Integration;
use rollcall_connectors::Context;
use rollcall_contracts::integration::{ConnectorError, ConnectorSettings, SinkTarget, SourceTarget};
use std::{sync::Arc, time::Duration};
use tokio::time::timeout;

/// Longer than the connectors' default timeouts, whose errors are more specific.
const TEST_TIMEOUT: Duration = Duration::from_secs(12);

pub(super) async fn run(node: &Integration, name: &str, settings: ConnectorSettings) -> Result<(), ConnectorError> {
    let (config, settings) = (&node.config, connection_owner(node, settings)?);
    let context = Context {
        cluster_id: config.cluster_id.clone(),
        name: name.into(),
        // No inbox group has this number, so the test does not take over the session of a running connector.
        instance: u16::MAX,
        secrets_dir: config.secrets_dir.clone(),
        discovered: Arc::default(),
    };
    let check = async {
        match settings {
            ConnectorSettings::Sink(sink) => rollcall_connectors::sink(&sink.target, context).check().await,
            ConnectorSettings::Source(source) => rollcall_connectors::source(&source.target, context).check().await,
        }
    };
    timeout(TEST_TIMEOUT, check).await.unwrap_or_else(|_| {
        let seconds = TEST_TIMEOUT.as_secs();
        Err(ConnectorError::new(format!("no response within {seconds} s. Check the address and the TLS settings")))
    })
}

/// An MQTT sink with `source` connects with that source's settings, and not with its own.
fn connection_owner(node: &Integration, settings: ConnectorSettings) -> Result<ConnectorSettings, ConnectorError> {
    if let ConnectorSettings::Sink(sink) = &settings
        && let SinkTarget::Mqtt(target) = &sink.target
        && let Some(name) = &target.source
    {
        let source = node.sources.load().get(name.as_str()).cloned();
        return source
            .filter(|source| matches!(source.target, SourceTarget::Mqtt(_)) && source.endpoint() == sink.endpoint)
            .map(ConnectorSettings::Source)
            .ok_or_else(|| ConnectorError::new(format!("there is no MQTT source {name} with the same url")));
    }
    Ok(settings)
}
