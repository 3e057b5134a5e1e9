//! Tests the settings of a sink or source on a connection of its own.

use crate::IntegrationConfig;
use rollcall_connectors::Context;
use rollcall_contracts::integration::{ConnectorError, ConnectorSettings};
use std::{sync::Arc, time::Duration};
use tokio::time::timeout;

/// Longer than the connectors' default timeouts, whose errors are more specific.
const TEST_TIMEOUT: Duration = Duration::from_secs(12);

pub(super) async fn run(
    config: &IntegrationConfig,
    name: &str,
    settings: ConnectorSettings,
) -> Result<(), ConnectorError> {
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
