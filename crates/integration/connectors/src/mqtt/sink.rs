//! Publishes records to another broker.

use super::{
    client::Client,
    codec::Outgoing,
    loops::{Loop, LoopDetector, is_from_bridge},
    reason,
    shared::{Failure, Publisher, SharedConnection},
};
use crate::{
    context::Context,
    pipeline::{Exclusive, Pipeline, SEND_TIME_MAX},
    progress::quoted,
};
use async_trait::async_trait;
use rollcall_contracts::is_event_topic;
use rollcall_resources::integration::{
    BatchOutcome, ConnectorError, MqttSinkSettings, MqttVersion, RecordOutcome, Sink, SinkRecord, TargetSettings as _,
    transfer_timeout,
};
use std::{
    collections::{BTreeSet, HashMap, HashSet},
    sync::Arc,
};
use tokio::{
    net::lookup_host,
    time::{Instant, timeout},
};

const IN_FLIGHT_MAX: usize = 256;
/// An MQTT 3.1.1 broker cannot announce its limit. This is the default window of Mosquitto.
const IN_FLIGHT_MAX_V311: usize = 20;
/// No more records are started while this much is in flight.
const IN_FLIGHT_BYTES_MAX: usize = 1024 * 1024;
const SUSPECTS_MAX: usize = 4 * IN_FLIGHT_MAX;
/// After this many temporary failures in a row, the broker as a whole counts as overloaded.
const FAILURES_IN_A_ROW_MAX: usize = 32;
const PAUSE_REASON: &str = "the other broker's MQTT 3 bridge repeats a message, which is paused to test for a loop";
const LOOP_REASON: &str = "the message returned through the other broker's MQTT 3 bridge, and would loop; \
                           bridge these topics on one side only, or use MQTT 5 on both";

/// Returns a sink with its own connection. Its client id ends in the context's instance, and it has no will, so it never
/// disturbs a bridge with the same settings.
#[must_use]
pub fn sink(settings: &MqttSinkSettings, context: Context) -> Box<dyn Sink> {
    let separate = MqttSinkSettings { exact_client_id: false, notification: None, ..settings.clone() };
    sink_with_client(settings, Client::for_sink(&separate, context))
}

#[must_use]
pub fn sink_with_client(settings: &MqttSinkSettings, client: Arc<Client>) -> Box<dyn Sink> {
    Box::new(MqttSink::new(settings, client))
}

/// Returns a sink for stored retained messages. It skips a topic whose retained message has already passed through the
/// connection, because that one may be newer.
#[must_use]
pub fn retained_sink(settings: &MqttSinkSettings, client: Arc<Client>) -> Box<dyn Sink> {
    Box::new(MqttSink { skips_known_topics: true, ..MqttSink::new(settings, client) })
}

struct MqttSink {
    settings: MqttSinkSettings,
    endpoint: String,
    client: Arc<Client>,
    skips_known_topics: bool,
    /// The topics that were in flight when the broker closed the connection. Their records are sent alone.
    suspects: BTreeSet<String>,
    loops: LoopDetector,
    /// The connection for which `loops` knows the broker's addresses.
    resolved_for: Option<u64>,
    has_logged_loop: bool,
}

/// The state of the records that are being sent.
struct Transfer<'a> {
    batch: &'a [SinkRecord],
    pipeline: Pipeline<'a>,
    /// Maps packet ids to the position in the batch and the size.
    in_flight: HashMap<u16, (usize, usize)>,
    /// The positions of the suspects that are not settled.
    suspects: BTreeSet<usize>,
    failures_in_a_row: usize,
    /// No more records are started once it is set.
    error: Option<ConnectorError>,
}

impl Transfer<'_> {
    fn settle(&mut self, index: usize, outcome: RecordOutcome) {
        self.suspects.remove(&index);
        self.pipeline.settle(index, outcome);
    }
}

impl MqttSink {
    fn new(settings: &MqttSinkSettings, client: Arc<Client>) -> Self {
        MqttSink {
            settings: settings.clone(),
            endpoint: settings.endpoint(),
            client,
            skips_known_topics: false,
            suspects: BTreeSet::new(),
            loops: LoopDetector::default(),
            resolved_for: None,
            has_logged_loop: false,
        }
    }

    async fn connect(&self) -> Result<Arc<SharedConnection>, ConnectorError> {
        let connection = self.client.connect().await?;
        if connection.peer.endpoint != self.endpoint {
            let own = &self.endpoint;
            let other = &connection.peer.endpoint;
            return Err(ConnectorError::new(format!("the sink is for {own}, but its source for {other}; use one url")));
        }
        Ok(connection)
    }

    async fn resolve_broker(&mut self, connection: &SharedConnection) {
        if self.resolved_for.replace(connection.number) != Some(connection.number)
            && let Ok(Ok(addresses)) =
                timeout(connection.peer.timeout, lookup_host(connection.peer.address.clone())).await
        {
            self.loops.broker_addresses = addresses.map(|address| address.ip().to_canonical()).collect();
        }
    }

    async fn transfer(
        &mut self,
        publisher: &Publisher<'_>,
        batch: &[SinkRecord],
        exclusive: Exclusive,
        stop_at: Instant,
    ) -> BatchOutcome {
        let mut transfer = Transfer {
            batch,
            pipeline: Pipeline::new(batch, exclusive),
            in_flight: HashMap::new(),
            suspects: (0..batch.len()).filter(|index| self.suspects.contains(&batch[*index].topic)).collect(),
            failures_in_a_row: 0,
            error: None,
        };

        loop {
            if transfer.error.is_none() && Instant::now() < stop_at {
                self.fill_window(publisher, &mut transfer);
            }

            let Some(largest) = transfer.in_flight.values().map(|(_, bytes)| *bytes).max() else { break };
            publisher.set_timeout(transfer_timeout(publisher.connection.peer.timeout, largest));

            match publisher.acknowledgements().await {
                Ok(all) => {
                    for (id, code) in all {
                        self.acknowledged(publisher.connection, &mut transfer, id, code);
                    }
                }
                Err(failure) => {
                    self.closed(&mut transfer, failure);
                    break;
                }
            }
        }

        transfer.pipeline.finish(transfer.error)
    }

    fn fill_window(&mut self, publisher: &Publisher<'_>, transfer: &mut Transfer<'_>) {
        let peer = &publisher.connection.peer;
        let window = match peer.version {
            _ if !transfer.suspects.is_empty() => 1,
            MqttVersion::V5 => peer.limits.receive_maximum.min(IN_FLIGHT_MAX),
            MqttVersion::V311 => IN_FLIGHT_MAX_V311,
        };

        let mut bytes: usize = transfer.in_flight.values().map(|(_, bytes)| *bytes).sum();
        while transfer.in_flight.len() < window
            && bytes < IN_FLIGHT_BYTES_MAX
            && let Some((index, record)) = transfer.pipeline.start()
        {
            match self.publish(publisher, record) {
                Ok(id) => {
                    bytes += record.size();
                    transfer.in_flight.insert(id, (index, record.size()));
                }
                Err(outcome) => transfer.settle(index, outcome),
            }
        }
    }

    /// Returns the packet id, or the outcome of a record that is not sent.
    fn publish(&mut self, publisher: &Publisher<'_>, record: &SinkRecord) -> Result<u16, RecordOutcome> {
        let connection = publisher.connection;
        let topic = self.settings.prefixes.apply(&record.topic);
        if self.skips_known_topics && connection.update(|state| state.retained.contains(&topic)) {
            return Err(RecordOutcome::Delivered);
        }

        let retain = record.record.message.retain && !self.settings.clear_retain;
        let message = Outgoing::of_record(connection.peer.version, record, topic, retain, record.remaining_expiry_s()?)
            .map_err(RecordOutcome::Rejected)?;

        match self.loops.observe(record) {
            Some(Loop::Detected) => return Err(RecordOutcome::Rejected(LOOP_REASON.to_owned())),
            Some(Loop::Paused) => return Err(RecordOutcome::Unavailable(PAUSE_REASON.to_owned())),
            Some(Loop::Suspected) if !self.has_logged_loop => {
                self.has_logged_loop = true;
                let via = &*record.via;
                let address = &*record.record.address;
                tracing::warn!(via, address, "a bridge repeats what this sink sends; check for a loop");
            }
            _ => {}
        }

        let mut limits = connection.peer.limits;
        if let Some(limit) = self.settings.packet_bytes_max {
            limits.packet_bytes = limits.packet_bytes.min(limit as usize);
        }

        publisher.publish(message, limits).map_err(RecordOutcome::Rejected)
    }

    fn acknowledged(&mut self, connection: &SharedConnection, transfer: &mut Transfer<'_>, id: u16, code: u8) {
        let Some((index, _)) = transfer.in_flight.remove(&id) else { return };
        let record = &transfer.batch[index];
        self.suspects.remove(&record.topic);

        if code < reason::FAILURE_MIN {
            if record.record.message.retain && self.settings.resend_retained {
                connection.update(|state| state.retained.insert(&self.settings.prefixes.apply(&record.topic)));
            }
            transfer.failures_in_a_row = 0;
            return transfer.settle(index, RecordOutcome::Delivered);
        }

        let topic = self.settings.prefixes.apply(&record.topic);
        let error = connection.peer.error(format!(
            "refused a message: {}. The topic is {}",
            reason::describe(code),
            quoted(&topic)
        ));

        let outcome = match code {
            reason::NOT_AUTHORIZED if is_event_topic(&topic) => RecordOutcome::Rejected(
                error.message + ", which brokers reserve; give the sink a topic such as bridge/${topic}",
            ),
            reason::NOT_AUTHORIZED => RecordOutcome::Refused(error.message),
            _ if reason::blames_message(code) => RecordOutcome::Rejected(error.message),
            _ => {
                transfer.failures_in_a_row += 1;
                if transfer.failures_in_a_row >= FAILURES_IN_A_ROW_MAX {
                    transfer.error = Some(error.clone());
                }
                RecordOutcome::Unavailable(error.message)
            }
        };
        transfer.settle(index, outcome);
    }

    /// A record is blamed if it was in flight alone, and the broker either names it or has closed on it before.
    fn closed(&mut self, transfer: &mut Transfer<'_>, Failure { error, code }: Failure) {
        let in_flight: Vec<usize> = transfer.in_flight.values().map(|(index, _)| *index).collect();
        match (code.filter(|code| reason::may_blame_message(*code)), &in_flight[..]) {
            (Some(code), &[index]) if reason::blames_message(code) => {
                transfer.settle(index, RecordOutcome::Rejected(error.message));
            }
            (Some(_), &[index]) if self.suspects.contains(&transfer.batch[index].topic) => {
                let topic = quoted(&self.settings.prefixes.apply(&transfer.batch[index].topic));
                let advice = "check the permissions, packet_bytes_max and clear_retain";
                transfer.settle(
                    index,
                    RecordOutcome::Refused(format!("{error} again after a message for {topic}; {advice}")),
                );
            }
            (Some(_), all) => {
                if self.suspects.len() >= SUSPECTS_MAX {
                    self.suspects.clear();
                }
                self.suspects.extend(all.iter().map(|index| transfer.batch[*index].topic.clone()));
                transfer.error = Some(error);
            }
            (None, _) => transfer.error = Some(error),
        }
    }
}

/// Returns the first records, as long as their keys may overtake each other without changing what stays retained.
fn reorderable(batch: &[SinkRecord]) -> &[SinkRecord] {
    let mut keys = HashMap::new();
    let conflict = batch.iter().position(|record| {
        record.record.message.retain && keys.insert(&record.topic, &record.key).is_some_and(|key| *key != record.key)
    });
    &batch[..conflict.unwrap_or(batch.len())]
}

/// A message that overtook a refused one is sent again, so that the newest one arrives last.
fn repeat_overtakers(batch: &[SinkRecord], outcomes: &mut [RecordOutcome]) {
    let mut waiting = HashSet::new();
    let mut retained_topics = HashSet::<&String>::new();
    for (record, outcome) in batch.iter().zip(outcomes) {
        let key = (&record.topic, &record.key);
        let retain = record.record.message.retain;
        let has_overtaken = waiting.contains(&key) || (retain && retained_topics.contains(&record.topic));
        if has_overtaken && *outcome == RecordOutcome::Delivered {
            *outcome = RecordOutcome::Unsettled;
        }

        if !outcome.is_settled() {
            waiting.insert(key);
            if retain {
                retained_topics.insert(&record.topic);
            }
        }
    }
}

#[async_trait]
impl Sink for MqttSink {
    async fn check(&mut self) -> Result<(), ConnectorError> {
        let connection = self.connect().await?;
        connection.publisher().await.ping().await?;
        Ok(())
    }

    async fn send(&mut self, batch: &[SinkRecord]) -> BatchOutcome {
        let connection = match self.connect().await {
            Ok(connection) => connection,
            Err(error) => return BatchOutcome::failed(error),
        };

        if batch.iter().any(is_from_bridge) {
            self.resolve_broker(&connection).await;
        }

        let publisher = connection.publisher().await;
        let peer = &connection.peer;

        // Only an MQTT 5 PUBACK can refuse one message while the connection, and the next message, continue.
        let is_strict = self.settings.strict_order && peer.version == MqttVersion::V5 && peer.limits.supports_qos_1;
        let mut records = Vec::new();
        let stop_at = Instant::now() + SEND_TIME_MAX;
        loop {
            let rest = &batch[records.len()..];
            let (part, exclusive) =
                if is_strict { (reorderable(rest), Exclusive::TopicAndKey) } else { (rest, Exclusive::Nothing) };
            let outcome = self.transfer(&publisher, part, exclusive, stop_at).await;
            let is_last =
                part.len() == rest.len() || outcome.settled() < part.len() || connection.ensure_open().is_err();

            records.extend(outcome.records);
            if is_last {
                repeat_overtakers(batch, &mut records);
                return BatchOutcome { records, error: outcome.error };
            }
        }
    }
}
