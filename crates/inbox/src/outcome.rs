//! The results that the state machine returns to the proposer of a step.

use std::num::NonZeroU16;
use std::sync::Arc;

use rollcall_types::{ClientId, Epoch, FeedPosition, LogIndex};
use serde::{Deserialize, Serialize};

use crate::command::{Attachment, Subscription};

/// Maximum number of messages that a connection may have sent while they are still in its inbox. Before format 7, the
/// limit applied to the distance from the first message number, so one unacknowledged message stalled the connection.
pub const UNREPORTED_MAX: u64 = 4096;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StepOutcome {
    /// One outcome per operation.
    Batch(Vec<Outcome>),
    /// The batch's incarnation is fenced, or its number is neither the last applied one nor the next one.
    Refused,
    Maintenance(Outcome),
}

/// The outcome of an operation or a maintenance step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    Done,
    /// Nothing changed: a later connection is known, or there is no such session or subscription.
    Stale,
    /// The group has no capacity for another inbox.
    Full,
    /// The outcome of an attach, or of the last part of an import.
    Attached(Box<AttachResult>),
    /// A node knows the new subscriptions once it has applied the group's routes up to this entry.
    Subscribed(LogIndex),
    /// The progress reports were applied, except those of the listed outdated attachments.
    Reported(Vec<Attachment>),
    /// The outcome of a publish, an accept or a send.
    Queued(EnqueueResult),
    /// The number of retained messages, counted from the first, that were copied or skipped.
    Copied(u32),
    /// The sessions that a detach, a fence, an expiry or a deletion ended; may be empty.
    Ended(Vec<EndedSession>),
    /// The current ingest offset for the source group, whether or not the ingest was applied.
    GroupOffset(u64),
    /// The current ingest offset for the source feed, and the sessions that the ingest ended.
    FeedOffset(Option<FeedPosition>, Vec<EndedSession>),
    /// Replaces [`Self::Reported`] in a group with the rules of format 7. It tells the node that [`UNREPORTED_MAX`] is a count.
    ReportedByCount(Vec<Attachment>),
}

/// The state of an inbox when a new connection attaches.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttachResult {
    /// The id that the connection uses in its later operations.
    pub attachment: Attachment,
    /// The index of the attach entry. Reads must use a replica that has applied it.
    pub index: LogIndex,
    /// True if an existing session was resumed.
    pub resumed: bool,
    pub subscriptions: Vec<Subscription>,
    /// All messages with a lower number are finished. A new inbox starts at 0.
    pub first: u64,
    /// Messages with a lower number may have been sent.
    pub sent_below: u64,
    /// The number that the next appended message will get.
    pub next: u64,
    /// Packet ids of the client's own QoS 2 messages that await PUBREL.
    pub awaiting_pubrel: Vec<NonZeroU16>,
    /// The client's previous session, if this attach ended it.
    pub ended: Option<EndedSession>,
}

/// The result of queueing a message in one group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EnqueueResult {
    /// Number of inboxes that received the message.
    pub inboxes: u32,
    /// The shared subscriptions in which no member accepted the message. Empty for an accept, where such messages
    /// become orphans.
    pub unserved: Vec<Arc<str>>,
    /// The backpressure from the fullest inbox whose client is connected and making progress: 0 up to half of the
    /// inbox's limit, and 1000 at the limit.
    pub pressure: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndedSession {
    pub client_id: ClientId,
    pub username: Arc<str>,
    /// Epoch of the session's last connection.
    pub epoch: Epoch,
    /// Number of subscriptions that the session had.
    pub subscriptions: u32,
}
