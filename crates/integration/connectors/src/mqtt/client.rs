//! One client id at another broker. It has at most one connection, which it opens on demand.

use super::{
    codec::Outgoing,
    connection::{ConnectOptions, Connection},
    exact_id, reason,
    shared::SharedConnection,
};
use crate::context::Context;
use parking_lot::Mutex;
use rollcall_resources::integration::{ConnectorError, MqttSinkSettings, MqttSourceSettings};
use std::sync::Arc;
use tokio::sync::Mutex as AsyncMutex;

/// A source and any number of sinks can share it.
pub struct Client {
    pub(super) context: Context,
    current: Mutex<Current>,
    /// The number of connections so far. It is locked while one is opened.
    connects: AsyncMutex<u64>,
}

struct Current {
    options: ConnectOptions,
    connection: Option<Arc<SharedConnection>>,
}

impl Client {
    fn new(options: ConnectOptions, context: Context) -> Arc<Self> {
        Arc::new(Client {
            context,
            current: Mutex::new(Current { options, connection: None }),
            connects: AsyncMutex::new(0),
        })
    }

    #[must_use]
    pub fn for_sink(settings: &MqttSinkSettings, context: Context) -> Arc<Self> {
        let default_id = || format!("rollcall-{}-{}", context.cluster_id, context.name);
        let prefix = settings.client_id.clone().unwrap_or_else(default_id);
        let client_id = if settings.exact_client_id { prefix } else { format!("{prefix}-{}", context.instance) };
        Client::new(
            ConnectOptions { settings: settings.connection(), client_id, session_expiry_s: None, is_bridge: false },
            context,
        )
    }

    #[must_use]
    pub fn for_source(settings: &MqttSourceSettings, context: Context) -> Arc<Self> {
        Client::new(source_options(settings, &context), context)
    }

    /// Returns a client with another id, no session and no will, which can connect while this one is connected.
    pub(super) fn for_test(&self) -> Arc<Self> {
        let mut options = self.current.lock().options.clone();
        options.client_id += "-test";
        options.session_expiry_s = None;
        options.settings.notification = None;
        Client::new(options, self.context.clone())
    }

    /// Tests the connection with the client's own id. This disconnects any other client with that id.
    pub async fn check_exact_id(&self) -> Result<(), ConnectorError> {
        let options = self.current.lock().options.clone();
        exact_id::check(options, &self.context).await
    }

    /// Applies the source's current settings, and closes the connection if they affect it.
    pub fn reconfigure(&self, settings: &MqttSourceSettings) {
        let options = source_options(settings, &self.context);
        let mut current = self.current.lock();
        if current.options != options {
            current.options = options;
            if let Some(connection) = current.connection.take() {
                connection.close("the settings have changed");
            }
        }
    }

    /// Returns a number that changes with each reconnect, or `None` while the client is disconnected.
    #[must_use]
    pub fn connection_number(&self) -> Option<u64> {
        self.open_connection().map(|connection| connection.number)
    }

    fn open_connection(&self) -> Option<Arc<SharedConnection>> {
        self.current.lock().connection.clone().filter(|connection| connection.ensure_open().is_ok())
    }

    pub(super) async fn connect(&self) -> Result<Arc<SharedConnection>, ConnectorError> {
        let mut connects = self.connects.lock().await;
        if let Some(connection) = self.open_connection() {
            return Ok(connection);
        }

        *connects += 1;
        let options = self.current.lock().options.clone();
        let connection = Arc::new(SharedConnection::new(Connection::open(&options, &self.context).await?, *connects));

        if let Some(notification) = options.settings.notification.clone() {
            self.notify(&connection, Outgoing::connected(notification))
                .await
                .map_err(|error| ConnectorError::new(format!("cannot publish to notification.topic: {error}")))?;
        }

        let mut current = self.current.lock();
        if current.options != options {
            connection.close("the settings have changed");
        }

        current.connection = Some(connection.clone());
        Ok(connection)
    }

    async fn notify(&self, connection: &SharedConnection, message: Outgoing) -> Result<(), ConnectorError> {
        let publisher = connection.publisher().await;
        publisher.publish(message, connection.peer.limits).map_err(ConnectorError::new)?;
        if let [(_, code @ reason::FAILURE_MIN..)] = publisher.acknowledgements().await?[..] {
            let reason = reason::describe(code);
            tracing::warn!(connector = %self.context.name, reason, "the broker refused the state notification");
        }
        Ok(())
    }
}

fn source_options(settings: &MqttSourceSettings, context: &Context) -> ConnectOptions {
    let default_id = || format!("rollcall-{}-{}-source", context.cluster_id, context.name);
    ConnectOptions {
        settings: settings.connection(),
        client_id: settings.client_id.clone().unwrap_or_else(default_id),
        session_expiry_s: (!settings.clean_session).then_some(settings.session_expiry_s),
        is_bridge: settings.bridge,
    }
}
