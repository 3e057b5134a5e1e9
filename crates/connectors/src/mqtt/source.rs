//! Receives messages from another broker through a persistent session.

use super::{
    codec::{self, Delivery, Incoming},
    connection::Connection,
    reason,
};
use crate::context::Context;
use async_trait::async_trait;
use futures_util::FutureExt as _;
use rollcall_contracts::integration::{
    ConnectorError, MqttSourceSettings, MqttVersion, Source, SourceRecord, VIA_PROPERTY,
};
use rollcall_types::split_shared;
use std::time::Duration;
use tokio::{
    sync::oneshot,
    task::JoinSet,
    time::{Instant, timeout_at},
};

/// How long `receive` waits for a message before it tests the connection and returns an empty batch.
const IDLE_TIMEOUT: Duration = Duration::from_secs(2);
const BATCH_RECORDS_MAX: usize = 512;
const BATCH_BYTES_MAX: usize = 4 * 1024 * 1024;
/// A broker has no more packet ids than this.
const UNACKNOWLEDGED_MAX: usize = u16::MAX as usize;

#[must_use]
pub fn source(settings: &MqttSourceSettings, context: Context) -> Box<dyn Source> {
    let default_id = || format!("rollcall-{}-{}-source", context.cluster_id, context.name);
    Box::new(MqttSource {
        settings: settings.clone(),
        client_id: settings.client_id.clone().unwrap_or_else(default_id),
        echo_prefix: format!("{}/", context.cluster_id),
        context,
        parked: None,
        is_subscribed: false,
        unacknowledged: Vec::new(),
    })
}

struct MqttSource {
    settings: MqttSourceSettings,
    context: Context,
    client_id: String,
    echo_prefix: String,
    parked: Option<Parked>,
    is_subscribed: bool,
    /// Packet ids, in the order of arrival, which is the order that PUBACKs must have.
    unacknowledged: Vec<u16>,
}

/// A task that owns the connection between two calls and keeps it alive. Dropping this aborts the task.
struct Parked {
    resume: oneshot::Sender<()>,
    task: JoinSet<Result<Connection, ConnectorError>>,
}

impl Parked {
    fn new(mut connection: Connection) -> Self {
        let (resume, resumed) = oneshot::channel();
        let mut task = JoinSet::new();
        task.spawn(async move {
            tokio::select! {
                biased;
                error = connection.keep_alive() => return Err(error),
                _ = resumed => {}
            }
            Ok(connection)
        });
        Parked { resume, task }
    }

    async fn resume(self) -> Result<Connection, ConnectorError> {
        let Parked { resume, mut task } = self;
        drop(resume);
        let finished = task.join_next().await.and_then(Result::ok);
        finished.unwrap_or_else(|| Err(ConnectorError::new("the task of the MQTT connection has stopped")))
    }
}

impl MqttSource {
    /// Subscribes in a resumed session too: the filters may have changed, or the last SUBSCRIBE may have failed.
    async fn connect(&mut self) -> Result<Connection, ConnectorError> {
        self.is_subscribed = false;
        self.unacknowledged.clear();
        let (settings, expiry_s) = (self.settings.connection(), Some(self.settings.session_expiry_s));
        let mut connection = if self.settings.bridge && settings.version == MqttVersion::V311 {
            Connection::open_bridge(&settings, &self.context, &self.client_id, expiry_s).await?
        } else {
            Connection::open(&settings, &self.context, &self.client_id, expiry_s).await?
        };
        codec::subscribe(settings.version, &self.settings.filters, &mut connection.output)
            .map_err(ConnectorError::new)?;
        Ok(connection)
    }

    /// Returns the first record, or `None` once the broker has shown that the idle connection works.
    async fn wait_for_record(&mut self, connection: &mut Connection) -> Result<Option<SourceRecord>, ConnectorError> {
        let idle_at = Instant::now() + IDLE_TIMEOUT;
        while Instant::now() < idle_at
            && let Ok(packet) = timeout_at(idle_at, connection.next()).await
        {
            if let Some(record) = self.handle(connection, packet?)? {
                return Ok(Some(record));
            }
        }
        connection.ping();
        let deadline = Instant::now() + connection.timeout;
        loop {
            let expected = if self.is_subscribed { "PINGRESP" } else { "SUBACK" };
            let packet =
                timeout_at(deadline, connection.next()).await.map_err(|_| connection.timed_out(expected))??;
            let record = self.handle(connection, packet)?;
            if record.is_some() || self.is_subscribed {
                return Ok(record);
            }
        }
    }

    /// Adds the records that have already arrived.
    fn complete_batch(
        &mut self,
        connection: &mut Connection,
        first: SourceRecord,
    ) -> Result<Vec<SourceRecord>, ConnectorError> {
        let mut bytes = size(&first);
        let mut batch = vec![first];
        for _ in 1..BATCH_RECORDS_MAX {
            if bytes >= BATCH_BYTES_MAX {
                break;
            }
            let Some(packet) = connection.next().now_or_never() else { break };
            if let Some(record) = self.handle(connection, packet?)? {
                bytes += size(&record);
                batch.push(record);
            }
        }
        Ok(batch)
    }

    fn handle(
        &mut self,
        connection: &mut Connection,
        packet: Incoming,
    ) -> Result<Option<SourceRecord>, ConnectorError> {
        match packet {
            Incoming::Publish(delivery) => {
                let is_skipped = self.skips(connection, &delivery);
                match delivery.id {
                    None => {}
                    // The caller need not acknowledge an empty batch, so skipped messages alone must not fill the window.
                    Some(id) if is_skipped && self.unacknowledged.is_empty() => {
                        connection.output.extend_from_slice(&codec::puback(id));
                    }
                    Some(id) if self.unacknowledged.len() < UNACKNOWLEDGED_MAX => self.unacknowledged.push(id),
                    Some(_) => return Err(connection.error("sent more messages than it has packet ids")),
                }
                return Ok((!is_skipped).then_some(delivery.record));
            }
            Incoming::SubAck(body) => {
                for (filter, code) in self.settings.filters.iter().rev().zip(body.into_iter().rev()) {
                    if code >= reason::FAILURE_MIN {
                        return Err(
                            connection.error(format!("refused the filter {filter}: {}", reason::describe(code)))
                        );
                    }
                    if code == 0 {
                        tracing::warn!(source = %self.context.name, filter, "the broker granted only QoS 0; messages can be lost");
                    }
                }
                self.is_subscribed = true;
            }
            Incoming::PingResp => {}
            other => return Err(connection.unexpected(&other)),
        }
        Ok(None)
    }

    fn skips(&self, connection: &Connection, delivery: &Delivery) -> bool {
        let record = &delivery.record;
        let is_echo = record
            .properties
            .user
            .iter()
            .any(|(name, value)| name == VIA_PROPERTY && value.starts_with(&self.echo_prefix));
        // MQTT 3.1.1 answers every SUBSCRIBE with the retained messages, and sets the flag only on those,
        // except for a bridge.
        let is_replay =
            connection.version == MqttVersion::V311 && !connection.is_bridge && record.retain && !delivery.duplicate;
        // The session still has the subscriptions of earlier settings, and MQTT cannot list them.
        let is_wanted = || self.settings.filters.iter().any(|filter| may_match(filter, &record.topic));
        is_echo || (connection.session_present && (is_replay || !is_wanted()))
    }
}

#[async_trait]
impl Source for MqttSource {
    async fn receive(&mut self) -> Result<Vec<SourceRecord>, ConnectorError> {
        let mut connection = match self.parked.take() {
            Some(parked) => parked.resume().await?,
            None => self.connect().await?,
        };
        let batch = match self.wait_for_record(&mut connection).await? {
            Some(first) => self.complete_batch(&mut connection, first)?,
            None => Vec::new(),
        };
        self.parked = Some(Parked::new(connection));
        Ok(batch)
    }

    async fn acknowledge(&mut self) -> Result<(), ConnectorError> {
        let Some(parked) = self.parked.take() else { return Ok(()) };
        let mut connection = parked.resume().await?;
        connection.output.extend(self.unacknowledged.drain(..).flat_map(codec::puback));
        connection.flush().await?;
        self.parked = Some(Parked::new(connection));
        Ok(())
    }
}

fn size(record: &SourceRecord) -> usize {
    let user: usize = record.properties.user.iter().map(|(name, value)| name.len() + value.len()).sum();
    record.topic.len() + record.payload.len() + user
}

/// Returns false only if the filter cannot match. Brokers give their own meaning to prefixes such as `$queue/`.
fn may_match(filter: &str, topic: &str) -> bool {
    let filter = split_shared(filter).map_or(filter, |(_, filter)| filter);
    if filter.starts_with('$') {
        return true;
    }
    let mut levels = topic.split('/');
    for pattern in filter.split('/') {
        if pattern == "#" {
            return true;
        }
        if !levels.next().is_some_and(|level| pattern == "+" || pattern == level) {
            return false;
        }
    }
    levels.next().is_none()
}
