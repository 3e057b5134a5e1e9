//! What the nodes remember about one client.

use rollcall_types::{Message, NodeId};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The open and the recently closed connections of one client, from all nodes.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ClientActivity {
    /// Newest first, each with its node; `None` means the local node.
    pub connections: Vec<(Option<NodeId>, ConnectionRecord)>,
    pub unresponsive_nodes: Vec<NodeId>,
    /// The number of messages at which a persistent session's queue is full.
    pub queue_messages_max: u32,
    /// The size at which a persistent session's queue is full.
    pub queue_bytes_max: u64,
    /// For how long the open connection has acknowledged none of its in-flight messages; 0 if that is unknown.
    pub unacknowledged_ms: u64,
    /// The counters of the newest open connection.
    pub traffic: Option<ConnectionTraffic>,
    /// Several nodes may have an entry for the same reason.
    pub losses: Vec<crate::ClientLoss>,
}

/// What a connection has transferred since its CONNECT was accepted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ConnectionTraffic {
    pub received: PacketCounts,
    pub sent: PacketCounts,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct PacketCounts {
    pub messages: u64,
    pub packets: u64,
    pub bytes: u64,
}

/// One connection. Times are milliseconds since the Unix epoch.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ConnectionRecord {
    pub address: String,
    /// Empty for an anonymous client.
    pub username: String,
    /// 3 for MQTT 3.1, 4 for MQTT 3.1.1 and 5 for MQTT 5.0.
    pub protocol_version: u8,
    pub keep_alive_s: u16,
    pub connected_at_ms: u64,
    /// `None` while the connection is open.
    pub end: Option<ConnectionEnd>,
    /// Messages that were sent to the client and not acknowledged yet.
    pub in_flight: u32,
    /// Messages for the client that this node dropped because the session's in-memory queue was full.
    pub dropped_messages: u64,
    /// The latest kinds of permitted messages from the client that reached no subscriber.
    pub undelivered: Vec<UndeliveredMessages>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ConnectionEnd {
    pub at_ms: u64,
    /// The disconnect reason, as in events and metrics.
    pub reason: String,
}

/// Messages of one connection that reached no subscriber for the same cause.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct UndeliveredMessages {
    /// A stable name, such as `no_subscriber` or `over_quota`.
    pub cause: String,
    /// The topic of the last message.
    pub topic: String,
    /// A complete sentence that names the topic.
    pub why: String,
    pub times: u32,
    pub at_ms: u64,
}

/// The start of a persistent session's queue.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct QueuedMessages {
    /// Oldest first, including those in flight.
    pub messages: Vec<Arc<Message>>,
    pub total: u32,
    /// The number of the message at which the rest begins.
    pub next: Option<u64>,
}
