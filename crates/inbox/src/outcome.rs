//! What the proposer of a step hears.

use std::num::NonZeroU16;
use std::sync::Arc;

use rollcall_types::{ClientId, Epoch, FeedPosition, LogIndex};
use serde::{Deserialize, Serialize};

use crate::command::{Attachment, Subscription};

/// A connection may have sent this many messages that its inbox still holds. Before format 7 the bound was on the distance of
/// their numbers from the first, so one unacknowledged message stopped the connection.
pub const UNREPORTED_MAX: u64 = 4096;

/// The outcome of a step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StepOutcome {
    /// One for each operation.
    Batch(Vec<Outcome>),
    /// The batch's incarnation is over, or its number is neither the last nor the next.
    Refused,
    /// Of housekeeping.
    Housekeeping(Outcome),
}

/// The outcome of an operation, or of housekeeping.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// It is applied.
    Done,
    /// Nothing changed: a later connection is known, or there is no such session or subscription.
    Stale,
    /// The group has no room for another inbox.
    Full,
    /// Of an attach, and of the last import.
    Attached(Box<Attached>),
    /// A node that has followed the routes up to this entry knows these subscriptions.
    Subscribed(LogIndex),
    /// Progress is applied, but for the lines of these former attachments.
    Reported(Vec<Attachment>),
    /// Of a publish, an accept, or a send.
    Queued(Queued),
    /// So many of the retained messages, from the first on, are copied or passed over.
    Copied(u32),
    /// The sessions that a detach, a fence, an expiry or a deletion has ended; may be none.
    Ended(Vec<EndedSession>),
    /// Where the bookmark of another group stands now, whether or not the take counted.
    TakenUntil(u64),
    /// The same of a feed, with the sessions that ended.
    TakenThrough(Option<FeedPosition>, Vec<EndedSession>),
    /// Replaces [`Self::Reported`] in a group with the rules of format 7. It tells the node that [`UNREPORTED_MAX`] is a count.
    ReportedByCount(Vec<Attachment>),
}

/// An inbox as its new connection finds it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attached {
    /// What the connection names from now on.
    pub attachment: Attachment,
    /// The entry. Reads need a replica that has applied it.
    pub index: LogIndex,
    /// The session was there.
    pub resumed: bool,
    /// Its subscriptions.
    pub subscriptions: Vec<Subscription>,
    /// All messages with a lower number are finished. A new inbox begins at 0.
    pub first: u64,
    /// Messages with a lower number may have been sent.
    pub sent: u64,
    /// The number of the next message that comes.
    pub next: u64,
    /// Identifiers of the client's own QoS 2 messages that await PUBREL.
    pub accepted: Vec<NonZeroU16>,
    /// The other session that the client had.
    pub ended: Option<EndedSession>,
}

/// What became of a message in one group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Queued {
    /// Inboxes that have it.
    pub inboxes: u32,
    /// Shared subscriptions of a publish that no member took it for. Those of an accept become orphans.
    pub unserved: Vec<Arc<str>>,
    /// Of the fullest inbox whose client is connected and takes messages: thousandths of the upper half of its limits.
    pub pressure: u32,
}

/// A session that is over.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndedSession {
    /// The client.
    pub client_id: ClientId,
    /// Whose it was.
    pub username: Arc<str>,
    /// Of its last connection.
    pub epoch: Epoch,
    /// How many it had.
    pub subscriptions: u32,
}
