//! The items of the live streams: packet traces and subscriptions.

use rollcall_types::NodeId;
use serde::{Deserialize, Serialize};

/// Maximum number of payload bytes that a packet trace shows.
pub const TRACED_PAYLOAD_BYTES_MAX: usize = 256;

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LiveEvent<T> {
    Item(T),
    /// This many items were dropped, because they arrived faster than they were read.
    Dropped(u64),
    /// The node has stopped responding, so its items are missing. Reported once per outage.
    Unanswered(NodeId),
    /// The node has ended the stream for this reason. No event follows.
    Ended(String),
}

/// Why a live stream did not start.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum LiveStreamError {
    #[error("{0}")]
    InvalidFilter(String),
    #[error("too many packet traces are running")]
    TooMany,
    /// The node is not serving, or the other nodes did not confirm the subscription in time.
    #[error("the node cannot start the stream at the moment")]
    Unavailable,
}

/// Selects the packets that match every field that is set.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct PacketFilter {
    pub client_id: Option<String>,
    /// A topic filter. It selects PUBLISH packets by topic, and SUBSCRIBE and UNSUBSCRIBE packets by filter.
    pub topic: Option<String>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TracedPacket {
    /// Milliseconds since the Unix epoch.
    pub at_ms: u64,
    pub client_id: String,
    pub address: String,
    /// True if the client sent the packet.
    pub is_inbound: bool,
    /// The packet type in capitals, or `CLOSED` when the connection ends.
    pub packet: String,
    /// The packet's fields as `name=value` pairs. Never contains a password.
    pub summary: String,
    pub topic: Option<String>,
    /// The first [`TRACED_PAYLOAD_BYTES_MAX`] bytes of a PUBLISH packet's payload.
    pub payload: Option<Vec<u8>>,
}
