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
    pub dropped_messages: u64,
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
    /// The value of `cursor` for the next page; null on the last page.
    #[serde(default)]
    pub cursor: Option<String>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct QueuedMessage {
    #[serde(flatten)]
    pub message: Message,
    /// The size of the whole payload.
    pub bytes: usize,
}

/// The maximum length of [`RemovedSessions::examples`].
pub const REMOVAL_EXAMPLES_MAX: usize = 5;

/// Selects the sessions of offline clients. A session must match every criterion.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct GivenSessionRemoval {
    /// A pattern of client ids, with `*` and `?`.
    pub client_id: Option<String>,
    /// A pattern of user names, with `*` and `?`.
    pub username: Option<String>,
    /// The minimum time since the client disconnected.
    pub offline_for_s: Option<u32>,
    /// Allows a selection that covers every offline session.
    #[serde(default)]
    pub all: bool,
    /// Only counts the sessions.
    #[serde(default)]
    pub dry_run: bool,
    /// The `as_of` value of the dry run. It excludes the sessions that match only since then.
    pub as_of: Option<u64>,
    /// The `next` value of the previous step.
    pub after: Option<String>,
}

/// The result of one step of a removal.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct RemovedSessions {
    /// The number of sessions that this step removed, or would remove.
    pub sessions: u64,
    /// The messages in their queues. A message counts once for each queue.
    pub queued_messages: u64,
    pub queued_bytes: u64,
    /// The number of matching sessions whose client had returned, or that had already ended.
    pub skipped: u64,
    /// The client ids of up to five of the removed sessions.
    pub examples: Vec<String>,
    /// The value of `as_of` for the following steps, and for the removal after a dry run.
    pub as_of: u64,
    /// The value of `after` for the next step; null after the last step.
    pub next: Option<String>,
}
