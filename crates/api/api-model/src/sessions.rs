//! Persistent sessions and their queues.

use crate::messages::Message;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct Sessions {
    pub sessions: Vec<Session>,
    /// The value of `after` for the next page; null on the last page.
    pub next: Option<String>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct Session {
    pub client_id: String,
    /// The client's user name; empty for an anonymous client.
    pub username: String,
    /// Whether a connection holds the session. To check presence, use the status query instead.
    pub connected: bool,
    pub subscriptions: usize,
    /// QoS 1 and 2 messages that the client has not acknowledged.
    pub queued_messages: u32,
    pub queued_bytes: u64,
    /// The number of messages dropped because the session's queue was full.
    // `None` only from an older node, which does not count them.
    #[schema(value_type = u64, required = true)]
    pub dropped_messages: Option<u64>,
    /// The session expiry interval in seconds; 4294967295 means that the session never expires.
    #[schema(value_type = u64)]
    pub expiry_s: u32,
    /// Milliseconds until the session expires; null while the client is connected, or if the session never expires.
    pub expires_in_ms: Option<u64>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct Queue {
    /// Oldest first, including those in flight. Payloads are truncated to 4 KiB.
    pub messages: Vec<QueuedMessage>,
    /// The number of messages in the whole queue.
    pub total: u32,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct QueuedMessage {
    #[serde(flatten)]
    pub message: Message,
    /// The size of the whole payload.
    pub bytes: usize,
}
