//! The interfaces that each kind of external system implements.

use async_trait::async_trait;
use rollcall_types::{MessageProperties, QoS, Record, RetainedVersion};
use serde::{Deserialize, Serialize};
use std::{
    borrow::Cow,
    sync::Arc,
    time::{Duration, Instant},
};

/// The user property that lists a sink through which a message has passed, as `<cluster id>/<sink name>`. No rule sends a
/// message through the same sink twice, which ends every loop between brokers.
pub const VIA_PROPERTY: &str = "rollcall-via";

/// The prefixes of the headers that describe a record. A user property with such a name is renamed.
const RESERVED_PREFIXES: [&str; 2] = ["mqtt-", "rollcall-"];

/// The typical size of the headers that describe a record.
const ENVELOPE_BYTES: usize = 256;
/// The lowest rate at which a record of any size is sent without a timeout.
const BYTES_PER_SECOND_MIN: usize = 4 << 10;

/// Returns the timeout for a wait that includes a transfer. It allows for the largest record only: a batch that takes
/// too long can be split, but a record cannot.
#[must_use]
pub fn transfer_timeout(base: Duration, largest_record_bytes: usize) -> Duration {
    base + Duration::from_secs((largest_record_bytes / BYTES_PER_SECOND_MIN) as u64)
}

/// Why an external system cannot be used at the moment. The caller retries with backoff.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{message}")]
pub struct ConnectorError {
    /// What failed and what to check, for operators. It must not contain a secret.
    pub message: String,
    /// The delay that the other side asked for.
    pub retry_after: Option<Duration>,
    /// The delay may apply to all records, even if only some have failed.
    pub is_rate_limit: bool,
}

impl ConnectorError {
    pub fn new(message: impl Into<String>) -> Self {
        ConnectorError { message: message.into(), retry_after: None, is_rate_limit: false }
    }
}

/// One record for a sink, with the sink's templates applied.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SinkRecord {
    /// Names the series that `sequence` counts in. Both are the same when a record is sent again.
    pub stream: Arc<str>,
    pub sequence: u64,
    /// The value of [`VIA_PROPERTY`] for this sink.
    pub via: Arc<str>,
    /// The topic in the target. Empty for a target without topics. Clients control parts of it, so it may be invalid.
    pub topic: String,
    pub key: String,
    /// Its payload is the value to send.
    pub record: Record,
    /// Set for an HTTP sink with variables in its URL or headers.
    pub request: Option<super::RequestParts>,
    /// False if the rule selected an alert, or an event other than a disconnect.
    pub may_report_disconnect: bool,
    /// When the cluster made the record, by this node's monotonic clock.
    pub received_at: Instant,
}

impl SinkRecord {
    /// Returns what remains of the message's expiry interval, if it has one. Fails if the message has expired.
    pub fn remaining_expiry_s(&self) -> Result<Option<u32>, RecordOutcome> {
        let Some(expiry_s) = self.record.message.properties.expiry_s else { return Ok(None) };
        let waited_s = u32::try_from(self.received_at.elapsed().as_secs()).unwrap_or(u32::MAX);
        // An interval of 0 still allows an immediate delivery.
        if waited_s < expiry_s.max(1) { Ok(Some(expiry_s - waited_s)) } else { Err(RecordOutcome::Expired) }
    }

    /// Estimates the number of bytes that sending the record takes.
    #[must_use]
    pub fn size(&self) -> usize {
        let message = &self.record.message;
        let properties = &self.record.message.properties;
        let user = properties.user.iter().flat_map(|(name, value)| [name, value]);
        let optional = properties.content_type.iter().chain(&properties.response_topic);
        let texts = [&self.topic, &self.key, &message.topic].into_iter().chain(user).chain(optional);
        let binary = message.payload.len() + properties.correlation_data.as_ref().map_or(0, Vec::len);
        ENVELOPE_BYTES + binary + texts.map(String::len).sum::<usize>()
    }

    /// Returns the fields of the envelope, followed by the user properties and this sink's [`VIA_PROPERTY`]. Names may
    /// repeat. Clients control the values, and the names of user properties.
    #[must_use]
    pub fn headers(&self) -> Vec<(Cow<'_, str>, Cow<'_, str>)> {
        let Record { id, client_id, username, address, message } = &self.record;
        let own: [(&str, Cow<'_, str>); 10] = [
            ("mqtt-message-id", id.to_string().into()),
            ("mqtt-client-id", client_id.as_str().into()),
            ("mqtt-username", (&**username).into()),
            ("mqtt-address", (&**address).into()),
            ("mqtt-topic", message.topic.as_str().into()),
            ("mqtt-qos", ["0", "1", "2"][message.qos as usize].into()),
            ("mqtt-retain", if message.retain { "true" } else { "false" }.into()),
            ("mqtt-time", id.time().unix_ms().to_string().into()),
            ("rollcall-stream", (&*self.stream).into()),
            ("rollcall-sequence", self.sequence.to_string().into()),
        ];

        own.into_iter().map(|(name, value)| (name.into(), value)).chain(self.user_properties()).collect()
    }

    /// Returns the user properties and this sink's [`VIA_PROPERTY`]. One whose name could pass for a field of the
    /// envelope gets the prefix `user-`.
    pub fn user_properties(&self) -> impl Iterator<Item = (Cow<'_, str>, Cow<'_, str>)> {
        let stored = self.record.message.properties.user.iter();
        let user = stored.filter(|(name, _)| name != super::BridgedPayload::PROPERTY).map(|(name, value)| {
            let has_prefix =
                |prefix: &&str| name.get(..prefix.len()).is_some_and(|start| start.eq_ignore_ascii_case(prefix));
            let is_reserved = name != VIA_PROPERTY && RESERVED_PREFIXES.iter().any(has_prefix);
            (if is_reserved { format!("user-{name}").into() } else { name.as_str().into() }, value.as_str().into())
        });

        user.chain([(VIA_PROPERTY.into(), (&*self.via).into())])
    }
}

/// The result of sending one record. The texts are for operators, and must not contain a secret.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub enum RecordOutcome {
    /// It was not sent, or has no response. It is sent again.
    #[default]
    Unsettled,
    Delivered,
    /// No retry can deliver it. It becomes a dead letter.
    Rejected(String),
    /// The target responded to this record with an error that may pass. Only the records with its topic and key wait.
    /// It becomes a dead letter if it keeps failing while the target accepts others.
    Refused(String),
    /// A part of the target is down, such as the record's partition. Only the records with its topic and key wait. It
    /// never becomes a dead letter.
    Unavailable(String),
    /// Its Message Expiry Interval has passed. It is dropped and counted.
    Expired,
    /// The receiver that the text names has no space yet. Records with the same text queue up behind each other, and are
    /// offered again without a backoff. A sink whose requests continue in the background must not return it.
    Congested(String),
}

impl RecordOutcome {
    /// Returns true if the record is not sent again.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        matches!(self, RecordOutcome::Delivered | RecordOutcome::Rejected(_) | RecordOutcome::Expired)
    }
}

/// The result of sending a batch. It must have an error, or an outcome for at least one record.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct BatchOutcome {
    /// By position in the batch. Records beyond its end are unsettled.
    pub records: Vec<RecordOutcome>,
    /// Set if the whole target failed or timed out. The caller backs off, and sends a smaller batch next.
    pub error: Option<ConnectorError>,
}

impl BatchOutcome {
    #[must_use]
    pub fn delivered(count: usize) -> Self {
        BatchOutcome { records: vec![RecordOutcome::Delivered; count], error: None }
    }

    /// Returns the number of settled records at the start of the batch.
    #[must_use]
    pub fn settled(&self) -> usize {
        self.records.iter().take_while(|outcome| outcome.is_settled()).count()
    }

    /// Returns the positions of the rejected records, with the reasons.
    #[must_use]
    pub fn rejected(&self) -> Vec<(usize, String)> {
        let rejected = self.records.iter().enumerate().filter_map(|(position, outcome)| match outcome {
            RecordOutcome::Rejected(reason) => Some((position, reason.clone())),
            _ => None,
        });
        rejected.collect()
    }

    /// Returns the outcome of a batch of which nothing was settled.
    #[must_use]
    pub fn failed(error: ConnectorError) -> Self {
        BatchOutcome { error: Some(error), ..BatchOutcome::default() }
    }
}

/// A connection to a target. It connects when it is first used, and again after a failure. Every call has a timeout.
/// A call may be cancelled at any point; the sink is then dropped.
#[async_trait]
pub trait Sink: Send {
    /// Connects and authenticates if necessary, without sending a record. Called while there is nothing to send.
    async fn check(&mut self) -> Result<(), ConnectorError>;

    /// Called before a send or check. The records of the stream before this sequence number have left the spools.
    fn set_removed_before(&mut self, _stream: &str, _sequence: u64) {}

    /// These records of the stream have left the spools as dead letters or by expiry, and are never sent again.
    fn note_discarded(&mut self, _sequences: &[u64]) {}

    /// Sends a non-empty batch. The first copy of a record must never reach the target before the first copies of all
    /// earlier records with the same topic and key, except for those that are rejected.
    async fn send(&mut self, batch: &[SinkRecord]) -> BatchOutcome;
}

/// One message from an external system. Dead letters store it, so add no serialized fields.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct SourceRecord {
    /// The topic in the external system.
    pub topic: String,
    pub key: String,
    pub payload: Vec<u8>,
    /// Set if the external system has a QoS.
    pub qos: Option<QoS>,
    pub retain: bool,
    /// Headers are user properties.
    pub properties: MessageProperties,
    /// The partition and the offset in Kafka, for the log.
    pub offset: Option<(i32, i64)>,
    /// Set when a record to retain first becomes a dead letter, which stores it separately. Connectors leave it unset.
    #[serde(skip)]
    pub retained_version: Option<RetainedVersion>,
}

/// What the source loop knows from earlier connections.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SourceOptions {
    /// The source has received before, on any node and possibly with other settings.
    pub has_started: bool,
    /// The maximum size of one fetch, which is lowered after a timeout. A single record may be larger.
    pub fetch_bytes_max: usize,
}

impl Default for SourceOptions {
    fn default() -> Self {
        SourceOptions { has_started: false, fetch_bytes_max: 1 << 20 }
    }
}

/// The failures that do not stop a source.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SourceReport {
    /// Why a part of the source, such as one topic, cannot be read. It is repeated for as long as it applies.
    pub problem: Option<String>,
    /// The number of records that the external system removed before they were read, since the last report.
    pub lost: u64,
}

/// A consumer of an external system. After an error or a cancelled call it is dropped. A new one, possibly on another
/// node, then receives everything that was not acknowledged.
#[async_trait]
pub trait Source: Send {
    /// Tests the settings without side effects: it joins no group, commits nothing and takes over no session.
    async fn check(&mut self) -> Result<(), ConnectorError>;

    /// Called once, before the first receive.
    fn configure(&mut self, _options: SourceOptions) {}

    /// Called after every receive, even a failed one.
    fn take_report(&mut self) -> SourceReport {
        SourceReport::default()
    }

    /// Returns the next records, in order. Connects first if necessary. Returns an empty batch after a few seconds
    /// without a record, but only if the connection works.
    async fn receive(&mut self) -> Result<Vec<SourceRecord>, ConnectorError>;

    /// Returns those of the other system's topics that certainly have no retained message now.
    async fn find_cleared(&mut self, _topics: &[String]) -> Result<Vec<String>, ConnectorError> {
        Ok(Vec::new())
    }

    /// Acknowledges all records that were received so far. Minutes may have passed since.
    async fn acknowledge(&mut self) -> Result<(), ConnectorError>;
}
