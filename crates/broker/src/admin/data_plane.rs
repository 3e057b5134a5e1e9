//! Implements the HTTP data plane: publishing without an MQTT connection, and changing a client's keep-alive.

use crate::{admin::clients::ClientAdmin, publish::Publisher};
use async_trait::async_trait;
use rollcall_contracts::{DataPlane, HttpPublisher, KeepAliveError, PublishAccepted, PublishError};
use rollcall_types::{ClientId, Message};
use std::sync::Arc;

/// Serves the HTTP data plane.
pub struct HttpDataPlane {
    publisher: Arc<Publisher>,
    clients: Arc<ClientAdmin>,
}

impl HttpDataPlane {
    pub(crate) fn new(publisher: &Arc<Publisher>, clients: &Arc<ClientAdmin>) -> Arc<Self> {
        Arc::new(HttpDataPlane { publisher: publisher.clone(), clients: clients.clone() })
    }
}

#[async_trait]
impl DataPlane for HttpDataPlane {
    /// Publishes a message. HTTP callers get the outcome for QoS 0 too, so a retained message is committed first at
    /// every QoS.
    async fn publish(self: Arc<Self>, from: HttpPublisher, message: Message) -> Result<PublishAccepted, PublishError> {
        self.publisher.publish_from_http(from, message).await
    }

    async fn change_keep_alive(&self, client_id: &ClientId, keep_alive_s: u16) -> Result<(), KeepAliveError> {
        self.clients.change_keep_alive(client_id, keep_alive_s).await
    }
}
