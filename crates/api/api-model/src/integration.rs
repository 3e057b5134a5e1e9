//! The status and dead letters of sinks and sources.

use crate::history::Record;
use crate::messages::Message;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// `accepted` is the sum of `delivered`, `dead`, `pending` and all of `dropped`.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct SinkStatus {
    pub name: String,
    pub endpoint: String,
    /// `connecting`, `connected`, `failing` or `disabled`.
    pub state: String,
    /// Why the sink is failing, and on which nodes.
    pub error: Option<String>,
    /// The names of the nodes on which the sink is failing. Empty for a scoped token.
    #[serde(default)]
    #[schema(required = true)]
    pub failing_nodes: Vec<String>,
    /// The age of the oldest pending record; null if there is none, or if it cannot be read.
    pub oldest_pending_age_ms: Option<u64>,
    pub accepted: u64,
    pub delivered: u64,
    pub dead: u64,
    pub pending: u64,
    pub dropped: SinkDrops,
    /// The size of the pending records and the dead letters.
    pub spool_bytes: u64,
    pub spool_bytes_max: u64,
    /// True if the spool has reached the limit that is in effect.
    pub spool_full: bool,
    /// True while an initial load or a resync has more records to add.
    #[serde(default)]
    #[schema(required = true)]
    pub loading: bool,
    /// The records of which a value has reached no column in PostgreSQL.
    #[serde(default)]
    #[schema(required = true)]
    pub incomplete_rows: u64,
    /// The rows of a status table that differed from the client records, and were corrected.
    #[serde(default)]
    #[schema(required = true)]
    pub repaired_rows: u64,
    /// What was wrong with the target's data in the last minute, such as an output without a column.
    #[serde(default)]
    #[schema(required = true)]
    pub problems: Vec<String>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct SinkDrops {
    pub spool_full: u64,
    /// Dead letters that an operator deleted.
    pub deleted: u64,
    /// Messages that expired before an MQTT sink could send them.
    #[serde(default)]
    #[schema(required = true)]
    pub expired: u64,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct SourceStatus {
    pub name: String,
    pub endpoint: String,
    /// `connecting`, `connected`, `failing` or `disabled`.
    pub state: String,
    pub error: Option<String>,
    /// The name of the node on which the source is failing, if any. Empty for a scoped token.
    #[serde(default)]
    #[schema(required = true)]
    pub failing_nodes: Vec<String>,
    pub published: u64,
    /// Records that could not be published, including those that became dead letters.
    pub dropped: u64,
    /// The current number of dead letters.
    #[serde(default)]
    #[schema(required = true)]
    pub dead: u64,
    /// Dead letters that are queued for a retry. They are not part of `dead`.
    #[serde(default)]
    #[schema(required = true)]
    pub retrying: u64,
    /// Records that a release before 0.7.0 dropped, because the dead letters had no space.
    #[serde(default)]
    #[schema(required = true)]
    pub not_stored: u64,
    /// The size of the dead letters, including the queued ones.
    #[serde(default)]
    #[schema(required = true)]
    pub spool_bytes: u64,
    #[serde(default)]
    #[schema(required = true)]
    pub spool_bytes_max: u64,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct DeadLetters {
    pub dead_letters: Vec<DeadLetter>,
    /// The cursor of the next page; null on the last one.
    pub next: Option<String>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct DeadLetter {
    pub failed_at: u64,
    pub reason: String,
    pub record: Option<Record>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ClearedDeadLetters {
    pub count: u64,
    /// Those that were not handled in time. Repeat the request for them.
    pub remaining: u64,
    /// The cursor that continues the retry of a sink, without the letters that have failed again since it began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
    /// Why a retry could not apply the current rule to some letters.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<RetryWarning>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct RetryWarning {
    pub count: u64,
    pub message: String,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct SourceDeadLetters {
    pub dead_letters: Vec<SourceDeadLetter>,
    /// The cursor of the next page; null on the last one.
    pub next: Option<String>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct SourceDeadLetter {
    pub failed_at: u64,
    pub reason: String,
    /// True if only the start of the record is stored. A retry does not publish it.
    pub truncated: bool,
    pub record: SourceRecord,
}

/// A record as the other system sent it, with its topic there.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct SourceRecord {
    pub key: String,
    /// Set for Kafka, like `offset`.
    pub partition: Option<i32>,
    pub offset: Option<i64>,
    #[serde(flatten)]
    pub message: Message,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct BlockingRecords {
    pub blocking_records: Vec<BlockingRecord>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct BlockingRecord {
    /// Identifies the record in a request to skip it.
    pub position: String,
    /// The target's last answer, or why the target cannot be reached; null if no attempt has failed.
    pub error: Option<String>,
    /// The pending records of the same inbox group, including this one.
    pub pending: u64,
    pub record: Option<Record>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Resync {
    /// At most 1000 client ids. Without any, all clients are exported.
    #[serde(default)]
    pub client_ids: Vec<String>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ConnectionTest {
    /// True if every node that ran the test has connected.
    pub connected: bool,
    pub endpoint: String,
    /// Why the connection failed. It names the nodes, unless it failed on all.
    pub error: Option<String>,
    /// The values that the sink would discard.
    #[serde(default)]
    #[schema(required = true)]
    pub warnings: Vec<String>,
    /// The result of each member, by name.
    #[serde(default)]
    #[schema(required = true)]
    pub nodes: Vec<NodeConnectionTest>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct NodeConnectionTest {
    pub node: String,
    /// Null if the node did not run the test, for example because it is down.
    pub connected: Option<bool>,
    /// Why the connection failed, or why the node did not run the test.
    pub error: Option<String>,
}
