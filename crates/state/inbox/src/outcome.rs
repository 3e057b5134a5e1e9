//! The results that the inbox state machine returns to the proposer of a command.

use std::num::NonZeroU16;
use std::sync::Arc;

use rollcall_types::{ClientId, Epoch, FeedPosition, LogIndex};
use serde::{Deserialize, Serialize};

use crate::command::{Attachment, Subscription};

/// Maximum number of messages that a connection may have sent to its client while they are still in the inbox. Before
/// storage format 7, this limited the distance from the oldest message's number instead, so one unacknowledged message
/// stalled the connection.
pub const UNREPORTED_MAX: u64 = 4096;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StepOutcome {
    /// One outcome per operation.
    Batch(Vec<Outcome>),
    /// The batch was rejected: its incarnation is fenced, or its number is neither the last applied one nor the next
    /// one.
    Refused,
    Maintenance(Outcome),
}

/// The outcome of a client operation or a maintenance command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    Done,
    /// Nothing changed: a later connection is known, or there is no such session or subscription.
    Stale,
    /// The group has no capacity for another inbox, or an offline session has none for another subscription.
    Full,
    /// The outcome of an attach, or of the last part of an import.
    Attached(Box<AttachResult>),
    /// The subscriptions were stored. A node routes messages to them once it has applied the group's route changes up
    /// to this log index, which is 0 if all nodes are known to have the routes.
    Subscribed(LogIndex),
    /// The reports of delivered messages were applied, except those from the listed outdated attachments.
    Reported(Vec<Attachment>),
    /// The result of an operation that queues a message: `Publish`, `Accept` or `Send`.
    Queued(EnqueueResult),
    /// The number of retained messages, counted from the first, that were copied or skipped.
    Copied(u32),
    /// The sessions that a detach, a fence, an expiry or a deletion ended; may be empty.
    Ended(Vec<EndedSession>),
    /// The offset up to which this group has copied another group's messages. Returned whether or not the copy command
    /// was applied.
    GroupOffset(u64),
    /// The position up to which this group has copied a partition's feed, and the sessions that the copy command ended.
    FeedOffset(Option<FeedPosition>, Vec<EndedSession>),
    /// Replaces [`Self::Reported`] from storage format 7 on. It tells the node that [`UNREPORTED_MAX`] limits the count
    /// of sent messages, not the range of their numbers.
    ReportedByCount(Vec<Attachment>),
    /// Replaces `Attached` as the outcome of an attach after [`crate::Operation::RequireReadChecks`]. The connection
    /// must check the client's permission for each message.
    AttachedWithReadChecks(Box<AttachResult>),
    /// The outcome of an attach to an inbox that has suspended subscriptions. Added in storage format 8.
    AttachedWithSuspensions {
        attached: Box<AttachResult>,
        /// See [`Self::AttachedWithReadChecks`].
        requires_read_checks: bool,
        /// The filters of the suspended subscriptions.
        suspended: Vec<String>,
    },
    /// Replaces [`Self::Queued`] for a `Publish` that matched no subscription. Added in storage format 8.
    Unmatched,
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
    /// The number of the first message whose delivery is not complete. A new inbox starts at 0.
    pub first: u64,
    /// Messages with a number below this one may already have been sent to the client.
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
    /// The shared subscriptions in which no member accepted the message. Empty for an `Accept` operation, where the
    /// group itself keeps such a message for another member.
    pub unserved: Vec<Arc<str>>,
    /// The backpressure from the fullest inbox whose client is connected and acknowledging messages: 0 up to half of
    /// the inbox's limit, and 1000 at the limit.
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
