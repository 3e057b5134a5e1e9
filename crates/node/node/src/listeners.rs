//! Opens and closes the MQTT listeners at the start and end of each serving term.

use async_trait::async_trait;
use rollcall_broker::Broker;
use rollcall_mqtt_listener::{ListenerConfig, MqttListeners};
use rollcall_serving::Listeners;
use std::sync::Arc;

/// The MQTT listeners. Their workers start with the first serving term and run until the node shuts down.
pub(crate) struct NodeListeners {
    config: ListenerConfig,
    broker: Arc<Broker>,
    running: Option<MqttListeners>,
}

impl NodeListeners {
    pub(crate) fn new(config: ListenerConfig, broker: Arc<Broker>) -> Self {
        NodeListeners { config, broker, running: None }
    }
}

#[async_trait]
impl Listeners for NodeListeners {
    async fn open(&mut self) -> Result<(), String> {
        if let Some(listeners) = &self.running {
            return listeners.open().await.map(drop).map_err(|error| error.to_string());
        }
        let started = MqttListeners::start(self.config.clone(), Arc::clone(&self.broker)).await;
        self.running = Some(started.map_err(|error| error.to_string())?);
        Ok(())
    }

    async fn close(&mut self) {
        if let Some(listeners) = &self.running {
            listeners.close().await;
        }
    }

    async fn shutdown(&mut self) {
        if let Some(listeners) = self.running.take() {
            listeners.shutdown().await;
        }
    }
}
