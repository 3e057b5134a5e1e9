//! The interface through which operators inspect sinks, sources and the history from any node.

use super::{CompiledSink, CompiledSource, ConnectorError, DeadLetter, Health, SourceDeadLetter};
use async_trait::async_trait;
use rollcall_contracts::AlarmKind;
use rollcall_types::{ClientId, MessageId, NodeId, Record};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, ops::AddAssign, sync::Arc};

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum IntegrationError {
    #[error("no such sink or source")]
    NotFound,
    #[error("the history is off")]
    HistoryOff,
    #[error("the cursor is invalid")]
    InvalidCursor,
    #[error("an inbox group did not respond")]
    Unavailable,
    #[error("no blocking record has this position")]
    NotBlocking,
    #[error("too many connection tests are in progress")]
    TooManyTests,
    #[error("no rules send connects, disconnects or alerts to this sink")]
    NoStatusRule,
    #[error("an earlier change of the sink is still in progress")]
    ChangePending,
    #[error("the target cannot confirm that it lacks the record")]
    TargetUnavailable,
}

/// A sink's state, summed over all inbox groups. `accepted` is the sum of all other counts of records.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SinkStatus {
    pub is_enabled: bool,
    pub endpoint: String,
    pub health: Health,
    /// The names of the nodes on which the sink fails.
    pub failing_nodes: Vec<String>,
    pub accepted: u64,
    pub delivered: u64,
    pub pending: u64,
    pub dead: u64,
    pub dropped_spool_full: u64,
    pub dropped_deleted: u64,
    pub dropped_expired: u64,
    /// The size of the pending records and the dead letters.
    pub spool_bytes: u64,
    pub spool_bytes_max: u64,
    pub is_full: bool,
    /// An initial load or a resync has more records to add.
    pub is_loading: bool,
    /// `None` if nothing is pending, or if the age is unknown.
    pub oldest_pending_age_ms: Option<u64>,
    /// The delivered records of which a value has reached no column.
    pub incomplete_rows: u64,
    pub repaired_rows: u64,
    /// What is wrong with the target's data although records are delivered, each with the alarm that it raises.
    pub problems: Vec<(AlarmKind, String)>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SourceStatus {
    pub is_enabled: bool,
    pub endpoint: String,
    pub health: Health,
    /// The names of the nodes on which the source fails.
    pub failing_nodes: Vec<String>,
    pub published: u64,
    /// Includes the records that became dead letters.
    pub dropped: u64,
    pub dead: u64,
    /// The dead letters that are queued for a retry.
    pub retrying: u64,
    /// The dropped records for which the dead letters had no space.
    pub not_stored: u64,
    /// The size of the dead letters, including the queued ones.
    pub spool_bytes: u64,
    pub spool_bytes_max: u64,
}

/// The oldest pending record of one inbox group, while it fails or waits.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BlockingRecord {
    /// The record's stream and sequence number. No other record of the sink ever has the same position.
    pub position: String,
    /// The target's last answer, or why the target cannot be reached.
    pub error: Option<String>,
    /// The pending records of the group, including this one.
    pub pending: u64,
    /// `None` if the record cannot be decoded.
    pub record: Option<Record>,
}

/// The settings for a connection test.
pub enum ConnectorSettings {
    Sink(Arc<CompiledSink>),
    Source(Arc<CompiledSource>),
}

/// The result of a connection test on one node. Nodes exchange it as JSON.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TestOutcome {
    /// Has the test's warnings.
    Connected(Vec<String>),
    Failed(String),
    /// The node did not run the test, for this reason.
    NotTested(String),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeTest {
    pub node: String,
    pub outcome: TestOutcome,
}

/// What a rule did with the messages on its topics. Nodes exchange it as JSON.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct RuleCounts {
    pub matched: u64,
    pub filtered: u64,
    pub failed: u64,
    /// The Unix time in milliseconds and the cause of the last failure.
    #[serde(default)]
    pub last_error: Option<(u64, String)>,
}

impl AddAssign for RuleCounts {
    fn add_assign(&mut self, other: Self) {
        self.matched += other.matched;
        self.filtered += other.filtered;
        self.failed += other.failed;
        self.last_error = self.last_error.take().max(other.last_error);
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ClusterRuleCounts {
    pub rules: BTreeMap<String, RuleCounts>,
    /// The names of the members whose counts are missing.
    pub unanswered: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DeadLetterAction {
    Retry,
    Delete,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ClearedDeadLetters {
    pub count: u64,
    /// Those that were not handled in time.
    pub remaining: u64,
    /// Continues a retry, without the letters that have failed again since it began.
    pub next: Option<String>,
    /// Why a retry could not apply the current rule, and for how many letters.
    pub warnings: BTreeMap<String, u64>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Page<T> {
    pub items: Vec<T>,
    /// The cursor of the next page. A page may be short or empty and still have one.
    pub next: Option<String>,
}

pub struct HistoryQuery {
    /// Unix times, both inclusive.
    pub from_ms: u64,
    pub to_ms: u64,
    pub filter: Arc<dyn Fn(&Record) -> bool + Send + Sync>,
    /// Applies only to messages.
    pub newest_first: bool,
    pub cursor: Option<String>,
    pub limit: usize,
}

#[derive(Clone, PartialEq, Debug)]
pub struct ConnectionHistory {
    /// The client's connect and disconnect events.
    pub events: Page<Record>,
    /// Where the records begin, if that is after the requested start. `None` on later pages.
    pub begin_ms: Option<u64>,
    /// The part of the requested time that the history covers, and for how much of it the client was online. `None` on
    /// later pages, and if the history covers none of it or is too long to search in one request.
    pub covered_and_online_ms: Option<(u64, u64)>,
}

#[async_trait]
pub trait IntegrationAdmin: Send + Sync + 'static {
    async fn sink_status(&self, name: &str) -> Result<SinkStatus, IntegrationError>;

    async fn source_status(&self, name: &str) -> Result<SourceStatus, IntegrationError>;

    /// Sums what each member has counted since it started, for every stored rule.
    async fn rule_counts(&self) -> ClusterRuleCounts;

    /// Connects from every member without sending or consuming a record. `body` is the stored form of the settings.
    /// This node's result is the first.
    async fn test_connection(
        &self,
        name: &str,
        settings: ConnectorSettings,
        body: &str,
    ) -> Result<Vec<NodeTest>, IntegrationError>;

    /// Sends one record from this node, without a spool or a retry. Only for HTTP sinks.
    async fn send_test_record(
        &self,
        name: &str,
        sink: &CompiledSink,
        record: Record,
    ) -> Result<Result<(), ConnectorError>, IntegrationError>;

    async fn blocking_records(&self, sink: &str) -> Result<Vec<BlockingRecord>, IntegrationError>;

    /// Moves a record to the dead letters, if it is still the oldest pending record of its group.
    async fn skip_record(&self, sink: &str, position: &str) -> Result<(), IntegrationError>;

    /// Starts exporting the current status of these clients to a sink, or that of all clients if the list is empty.
    async fn resync(&self, sink: &str, client_ids: Vec<ClientId>) -> Result<(), IntegrationError>;

    async fn dead_letters(
        &self,
        sink: &str,
        cursor: Option<&str>,
        limit: usize,
    ) -> Result<Page<DeadLetter>, IntegrationError>;

    /// Retries or deletes the dead letters that exist now, for a limited time.
    async fn clear_dead_letters(
        &self,
        sink: &str,
        action: DeadLetterAction,
        cursor: Option<&str>,
    ) -> Result<ClearedDeadLetters, IntegrationError>;

    async fn source_dead_letters(
        &self,
        source: &str,
        cursor: Option<&str>,
        limit: usize,
    ) -> Result<Page<SourceDeadLetter>, IntegrationError>;

    /// As [`IntegrationAdmin::clear_dead_letters`], for a source.
    async fn clear_source_dead_letters(
        &self,
        source: &str,
        action: DeadLetterAction,
    ) -> Result<ClearedDeadLetters, IntegrationError>;

    /// Waits, with a timeout, until all inbox groups have followed the previous change of a sink.
    async fn wait_until_writable(&self, sink: &str) -> Result<(), IntegrationError>;

    /// Waits, with a timeout, until the spools of a deleted resource are removed, so that a new one with the same name
    /// starts empty. Returns at once for a kind that has none.
    async fn wait_until_removed(&self, kind: &str, name: &str);

    /// Returns matching messages, oldest first.
    async fn messages(&self, query: HistoryQuery) -> Result<Page<Record>, IntegrationError>;

    /// Returns the Unix time before which the message history has no records, or lacks some.
    async fn messages_begin_ms(&self) -> Result<u64, IntegrationError>;

    async fn connections(
        &self,
        client_id: &ClientId,
        query: HistoryQuery,
    ) -> Result<ConnectionHistory, IntegrationError>;
}

/// What happened to a message on its way to one client. This enum is sent between nodes, so add variants only at the end.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum TraceEvent {
    Queued,
    Sent,
    Acknowledged,
    /// The client answered with an error code.
    Refused,
    QueueFull,
    ClientOffline,
    OverQuota,
    TooLarge,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TraceStep {
    pub at_ms: u64,
    pub client_id: ClientId,
    pub event: TraceEvent,
}

/// What one node remembers of a message.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NodeTrace {
    pub steps: Vec<TraceStep>,
    /// False if the node has restarted or discarded steps since the publish, or has more than fit into a response.
    pub is_complete: bool,
}

#[async_trait]
pub trait MessageTraces: Send + Sync + 'static {
    /// Asks all live nodes for the steps of a message, for one client or all. The node is `None` for this one, and the
    /// trace is `None` if the node did not respond.
    async fn trace(&self, id: MessageId, client_id: Option<&ClientId>) -> Vec<(Option<NodeId>, Option<NodeTrace>)>;
}
