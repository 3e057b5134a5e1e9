//! The message and connection histories, and the recipients of a message.

use crate::events::PresenceEventData;
use crate::messages::Message;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;

/// A message with its envelope.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct Record {
    pub id: String,
    /// When the broker received the message.
    pub at: u64,
    pub client_id: String,
    pub username: String,
    /// The publisher's IP address; empty if it is not known.
    pub address: String,
    #[serde(flatten)]
    pub message: Message,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct Messages {
    pub messages: Vec<Record>,
    /// The cursor of the next page; null on the last one. A page may be short or empty and still have one.
    pub next: Option<String>,
    /// Where the records begin, if that is after the requested start. Null on later pages.
    #[serde(default)]
    pub records_begin_at: Option<u64>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct Connections {
    /// Connects and disconnects, oldest first, in the format of `$events/client_connected` and `client_disconnected`.
    #[schema(value_type = Vec<PresenceEventData>)]
    pub events: Vec<Value>,
    pub next: Option<String>,
    /// Where the records begin, if that is after the requested start. Null on later pages.
    #[serde(default)]
    pub records_begin_at: Option<u64>,
    /// How much of the requested time the history covers. This field and the next two are null on later pages, and if
    /// the history covers none of that time or is too long to search in one request.
    pub covered_ms: Option<u64>,
    pub online_ms: Option<u64>,
    /// From 0 to 1. It is an estimate if a node has failed.
    pub online_share: Option<f64>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct Trace {
    pub message: Record,
    pub recipients: Vec<Recipient>,
    /// Nodes that did not respond. Their clients are missing.
    pub unanswered: Vec<String>,
    /// Nodes that may have forgotten steps, or have more than they returned.
    pub incomplete: Vec<String>,
    /// True if persistent sessions may have queued the message without being listed. `client_id` asks for one of them.
    #[serde(default)]
    pub omits_waiting_sessions: bool,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct Recipient {
    pub client_id: String,
    /// The furthest step: `acknowledged`, `refused`, `sent`, `queued` or `dropped`. A client that the request names and
    /// that has no step gets `not_sent`, or `unknown` if a node is in `unanswered` or `incomplete`.
    pub result: String,
    /// For `dropped`: `queue_full`, `client_offline`, `over_quota` or `too_large`. For `not_sent` and `unknown`, what
    /// the client's current session suggests.
    pub reason: Option<String>,
    /// True if the reason is a guess from the current session, and not a recorded step.
    #[serde(default)]
    pub reason_is_inferred: bool,
    pub steps: Vec<TraceStep>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct TraceStep {
    pub at: u64,
    pub node: String,
    pub event: String,
    pub reason: Option<String>,
}

/// The main fields of an item of [`Connections::events`].
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct RecordedEvent {
    pub clientid: Option<String>,
    pub timestamp: Option<u64>,
    pub event: Option<String>,
    pub node: Option<String>,
    pub peername: Option<String>,
    pub reason: Option<String>,
}
