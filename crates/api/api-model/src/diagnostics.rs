//! Client details, denials, and the lines of live streams.

use crate::clients::ClientPresence;
use crate::messages::{Message, Will};
use crate::sessions::{Queue, Session};
use crate::subscriptions::Subscription;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ClientDetails {
    pub client_id: String,
    /// True if the client id has a device identity.
    #[serde(default)]
    pub registered: bool,
    pub presence: Option<ClientPresence>,
    pub connection: Option<OpenConnection>,
    pub session: Option<Session>,
    pub subscriptions: Vec<Subscription>,
    pub will: Option<Will>,
    pub queue: Option<Queue>,
    pub refusals: Vec<Refusal>,
    /// The open and the recently closed connections, newest first.
    pub connections: Vec<RecentConnection>,
    /// What is wrong with this client, newest first.
    pub findings: Vec<Finding>,
    /// The parts and nodes that did not respond. With `presence`, the client's status is unknown, not offline.
    pub unavailable: Vec<String>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct OpenConnection {
    pub node: String,
    pub address: String,
    /// Empty for an anonymous client.
    pub username: String,
    pub protocol_version: u8,
    pub keep_alive: u16,
    pub connected_at: u64,
    /// Messages that were sent to the client and not acknowledged yet.
    pub in_flight: u32,
    /// What the node has received from the client after its CONNECT. Absent if the node did not report it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub received: Option<Traffic>,
    /// What the node has sent to the client on this connection.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sent: Option<Traffic>,
}

#[derive(Clone, Copy, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct Traffic {
    /// The number of PUBLISH packets.
    pub messages: u64,
    pub packets: u64,
    /// The size of all MQTT packets.
    pub bytes: u64,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct RecentConnection {
    pub node: String,
    pub address: String,
    pub connected_at: u64,
    /// Null while the connection is open.
    pub disconnected_at: Option<u64>,
    /// The disconnect reason; null while the connection is open.
    pub reason: Option<String>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct Finding {
    /// A stable name, such as `bad_credentials`, `publish_denied`, `queue_full` or `no_subscriber`.
    pub cause: String,
    pub message: String,
    /// When it last happened; null for a state, or if the time is unknown.
    pub at: Option<u64>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct Refusals {
    pub refusals: Vec<Refusal>,
    /// The value of `cursor` for the next page; null on the last page.
    #[serde(default)]
    pub cursor: Option<String>,
    /// Nodes that did not respond. Their denials are missing from the result.
    pub unanswered: Vec<String>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct Refusal {
    /// When the most recent denial in this entry happened, as Unix time in milliseconds on its node.
    pub at: u64,
    /// The number of similar denials merged into this entry.
    pub times: u32,
    pub node: String,
    pub address: String,
    /// The client id from the CONNECT packet; null if no CONNECT was received.
    pub client_id: Option<String>,
    pub username: Option<String>,
    /// The category, such as `refused` (by the broker), `tls`, `invalid`, `connect_timeout`, `proxy_header` or
    /// `wait_for_eviction`.
    pub cause: String,
    pub why: String,
    /// `connect`, `will`, `publish`, `subscribe` or `packet`.
    #[serde(default)]
    #[schema(required = true)]
    pub action: String,
    /// The exact cause, such as `bad_credentials`, `publish_denied` or `packet_too_large`.
    #[serde(default)]
    #[schema(required = true)]
    pub code: String,
    /// The topic or filter of the most recent denial.
    pub topic: Option<String>,
    /// The policy or block rule that decided.
    pub rule: Option<String>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct PacketLine {
    pub at: u64,
    pub node: String,
    pub client_id: String,
    pub address: String,
    pub direction: String,
    pub packet: String,
    pub summary: String,
    pub topic: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub payload: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub payload_base64: Option<String>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct MessageLine {
    pub at: u64,
    #[serde(flatten)]
    pub message: Message,
}

/// A line of a live stream that is about the stream itself.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct Notice {
    /// `started`, `dropped`, `unanswered` or `ended`.
    pub notice: String,
    pub message: String,
}

/// One line of a packet trace.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(untagged)]
pub enum PacketTraceLine {
    Notice(Notice),
    Packet(Box<PacketLine>),
}
