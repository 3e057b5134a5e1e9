//! The commands in an inbox group's log. These types are stored, so add enum variants only at the end.

use std::num::{NonZeroU16, NonZeroU32};
use std::sync::Arc;

use rollcall_types::{
    ClientId, ClusterTime, Epoch, FeedPosition, InboxGroup, Incarnation, Message, NodeId, OperationNumber, Owner,
    PartitionId, QoS, QueuePolicy,
};
use serde::{Deserialize, Serialize};

/// Identifies the binding of one connection to one inbox. A group never reuses an id.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Attachment(pub u64);

/// One log entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Command {
    /// The leader's cluster time.
    pub now: ClusterTime,
    /// Applied in order.
    pub steps: Vec<Step>,
}

/// A part of a log entry that has its own outcome.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// Client operations from a serving node.
    Batch(Batch),
    /// An idempotent step that any node may propose.
    Maintenance(InboxMaintenance),
}

/// The operations of one node. The node sends its next batch only after the response to this one. A retried batch
/// returns the same outcomes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    /// The node and incarnation that send the batch.
    pub owner: Owner,
    /// The sequence number of the owner's batches to this group, starting at 1.
    pub number: OperationNumber,
    /// Applied in order.
    pub operations: Vec<Operation>,
}

/// A request from a serving node. An operation that names an outdated attachment results in [`crate::Outcome::Stale`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation {
    /// Attaches a connection to its client's inbox.
    Attach(Box<Attach>),
    /// Detaches a closed connection. An expiry interval of 0 also ends the session.
    Detach {
        /// The connection's final progress report.
        progress: Progress,
        /// The connection sent no message with this number or a higher one.
        sent_below: u64,
        /// The session expiry interval.
        expiry_s: u32,
    },
    /// Adds subscriptions or replaces their options. A subscription without a retained offset keeps its previous
    /// offset.
    Subscribe(Attachment, Vec<Subscription>),
    Unsubscribe(Attachment, Vec<String>),
    /// Reports delivery progress. Reports from outdated attachments are ignored and listed in the outcome.
    Progress(Vec<Progress>),
    /// Appends a message to the inboxes with matching subscriptions.
    Publish(Publish),
    /// Accepts a QoS 2 message from a client of this group. A duplicate of a recorded packet id is only acknowledged
    /// again.
    Accept {
        /// The publisher's attachment.
        attachment: Attachment,
        /// Recorded until the client sends PUBREL.
        packet_id: NonZeroU16,
        /// The message with its recipients in this group; `None` if it matches no inbox in any group.
        publish: Option<Publish>,
        /// The recipients in other groups. Those groups ingest the message from this group's log.
        other_groups: Vec<(InboxGroup, Recipients)>,
    },
    /// Appends a message to one session regardless of its filters, if the session was last attached at this epoch or
    /// later.
    Send(ClientId, Epoch, DirectMessage),
    /// Copies retained messages for a subscription that has a retained offset, until the inbox is half full. Skips
    /// topics on which a new retained message was published after the SUBSCRIBE.
    CopyRetained {
        /// The subscriber's attachment.
        attachment: Attachment,
        /// Identifies the subscription, which determines the QoS and the subscription id.
        filter: String,
        /// The partition that the messages were read from.
        partition: PartitionId,
        /// Ordered by topic. The retained offset advances past each message.
        messages: Vec<Arc<Message>>,
        /// If true, the retained offset is removed once all these messages are copied.
        is_last: bool,
    },
    /// Imports a part of a session from a node's memory or from a backup.
    Import(Attachment, Box<Import>),
}

/// A request to attach a connection to the session that its claim specifies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attach {
    pub client_id: ClientId,
    /// The epoch of the claim. The attach is rejected if the inbox has seen a later epoch.
    pub epoch: Epoch,
    /// The epoch at which the session started; 0 if it started without an inbox. An existing session with a different
    /// value is ended.
    pub session: Epoch,
    pub username: Arc<str>,
    /// Opaque broker data that is used to check permissions while the client is offline.
    pub identity: Vec<u8>,
    /// The session expiry interval.
    pub expiry_s: u32,
    /// If true, a new inbox waits for [`Operation::Import`] and buffers matching messages until then. A later attach
    /// does not resume an inbox that is still waiting.
    pub expects_import: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subscription {
    /// The full filter, including any `$share/…` prefix.
    pub filter: String,
    /// The granted QoS. A message whose effective QoS is 0 is not stored in the inbox.
    pub qos: QoS,
    pub no_local: bool,
    pub retain_as_published: bool,
    pub subscription_id: Option<NonZeroU32>,
    /// If set, the retained messages after this offset still have to be copied.
    pub retained: Option<RetainedOffset>,
}

/// How far retained messages have been copied for a subscription. The default is the start.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetainedOffset {
    /// All earlier partitions are complete.
    pub partition: PartitionId,
    /// The last topic copied from this partition.
    pub after: Option<String>,
}

/// The delivery progress of one connection since its last report.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    pub attachment: Attachment,
    /// All messages with a lower number are finished.
    pub finished_below: u64,
    /// Messages with higher numbers that finished out of order.
    pub finished: Vec<u64>,
    /// Messages for which PUBREC was received. Only their PUBREL is pending.
    pub received: Vec<u64>,
    /// Packet ids of the client's own messages for which PUBREL was received.
    pub released: Vec<NonZeroU16>,
}

/// A message and its recipients in one group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Publish {
    /// The message's expiry interval starts at the time of the log entry.
    pub message: Arc<Message>,
    /// The publisher's client id and epoch. The publish is stale if the group has already seen a later connection of
    /// that client.
    pub publisher: Option<(ClientId, Epoch)>,
    /// Deduplicates a QoS 2 message that an import may also contain; 0 if not needed.
    pub id: u64,
    pub to: Recipients,
}

/// Selects the subscriptions of one group that receive a message.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recipients {
    /// Whether all matching non-shared subscriptions receive the message.
    pub plain: bool,
    /// One member of each of these shared subscriptions receives the message. The member must have capacity, and
    /// connected members are preferred.
    pub shared: Vec<Arc<str>>,
    pub choice: MemberChoice,
}

/// How a member of a shared subscription is chosen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberChoice {
    #[default]
    RoundRobin,
    /// The same hash selects the same member as long as that member remains subscribed.
    ByHash(u64),
    /// Used for the messages of a [`Transfer`]. They are never dropped: if no member can accept them, they are parked.
    /// Since format 7.
    Transferred,
    /// No member in the cluster had capacity. One is chosen anyway, and the queue policy applies to it. Since format 7.
    Overflow,
}

/// A message with the delivery options for one specific session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DirectMessage {
    /// The message's expiry interval starts at the time of the log entry.
    pub message: Arc<Message>,
    /// 1 or 2.
    pub qos: QoS,
    pub retain: bool,
    /// The ids of the matching subscriptions.
    pub subscription_ids: Vec<NonZeroU32>,
    /// The shared subscription that matched, if any.
    pub shared: Option<Arc<str>>,
    /// See [`Publish::id`].
    pub id: u64,
}

/// Messages that a session had before its inbox was created. Queue limits do not apply to them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Import {
    /// In ascending number order across all parts of the import. `None` means that only PUBREL is pending.
    pub messages: Vec<(u64, Option<DirectMessage>)>,
    /// Messages with a lower number were sent.
    pub sent_below: u64,
    /// Packet ids of the client's own QoS 2 messages that await PUBREL.
    pub awaiting_pubrel: Vec<NonZeroU16>,
    /// If true, the messages buffered during the import are appended next, without duplicates, and the outcome is that
    /// of an attach.
    pub is_last: bool,
}

/// A background operation on an inbox group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum InboxMaintenance {
    /// Marks incarnations as dead: detaches their connections and rejects their later batches.
    Fence {
        node: NodeId,
        /// This incarnation and all earlier ones.
        up_to: Incarnation,
    },
    /// Removes expired sessions and messages from at most this many inboxes.
    Expire(u32),
    SetLimits(InboxLimits),
    /// Copies messages from another log.
    Ingest(Box<Ingest>),
    /// Removes the relayed messages below this number, because the given group has ingested them.
    Relayed(InboxGroup, u64),
    /// Turns the messages of this shared subscription's offline members into orphans, except QoS 2 messages that may
    /// have been sent. Only earlier releases propose this step; [`Self::Transfer`] replaces it.
    Reassign(Arc<str>),
    /// Removes the orphans below this number, because they were reassigned or abandoned.
    RemoveOrphans(u64),
    /// Ends the client's session, unless it was attached at a later epoch.
    Delete(ClientId, Epoch),
    /// Removes a subscription from an offline session. Stale if the client is connected or its last epoch differs.
    Revoke(ClientId, Epoch, String),
    /// Restores a part of a backup.
    Restore(Box<Restore>),
    /// Sets the queue policy. The first such step also switches the group to the rules of format 7. This variant and
    /// the following ones exist since format 7.
    SetPolicy(QueuePolicy),
    /// Moves queued messages of a shared subscription to other members.
    Transfer(Box<Transfer>),
    /// Removes the parked messages of a shared subscription below this number.
    Unpark(Arc<str>, u64),
    /// The drops of these sessions have been logged and published as events.
    DropsReported(Vec<ClientId>),
}

/// Moves messages of a shared subscription into the relay queue for a group, which ingests them exactly once. Does
/// nothing while an earlier transfer to that group is in flight.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transfer {
    /// The full filter of the shared subscription.
    pub filter: Arc<str>,
    /// The target group, which may be this group.
    pub to: InboxGroup,
    /// The free capacity of the members in the target group.
    pub capacity: Capacity,
    /// After the parked messages, also move those of offline members, except QoS 2 messages that may have been sent.
    pub from_offline: bool,
}

/// Free space in queues. The last message that fits may exceed the remaining bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Capacity {
    pub messages: u64,
    pub bytes: u64,
}

/// Sessions and messages from a backup. Queue limits do not apply to them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restore {
    /// The part number, starting at 0. A repeated part has no effect, and a part after a gap is stale.
    pub number: u64,
    /// The sessions are restored as offline, with no message marked as sent.
    pub sessions: Vec<RestoredSession>,
    /// Messages for sessions in this part or an earlier one. Their expiry interval starts at the time of the log entry.
    pub messages: Vec<(Arc<Message>, Vec<RestoredDelivery>)>,
}

/// A session from a backup. It is treated as a session that started without an inbox.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoredSession {
    pub client_id: ClientId,
    pub username: Arc<str>,
    /// See [`Attach::identity`].
    pub identity: Vec<u8>,
    /// Epoch of the session's last connection.
    pub epoch: Epoch,
    /// Node of the session's last connection.
    pub node: NodeId,
    /// The session expiry interval.
    pub expiry_s: u32,
    pub expires_in_ms: u64,
    pub subscriptions: Vec<Subscription>,
}

/// The options with which one session receives a restored message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoredDelivery {
    pub client_id: ClientId,
    /// 1 or 2.
    pub qos: QoS,
    pub retain: bool,
    /// The ids of the matching subscriptions.
    pub subscription_ids: Vec<NonZeroU32>,
    /// The shared subscription that matched, if any.
    pub shared: Option<Arc<str>>,
}

/// Messages copied from a range of another log. The step is applied only if the stored offset equals the start of the
/// range, and it advances the offset to the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ingest {
    pub source: IngestSource,
    /// These publishes are never stale. A message that no member of a shared subscription accepts becomes an orphan.
    pub messages: Vec<Publish>,
    /// Claims that started a new session. The client's existing session ends if it was last attached at an earlier
    /// epoch.
    pub new_sessions: Vec<(ClientId, Epoch)>,
    /// Connections whose wills are among the messages. Their later publishes are stale.
    pub closed_connections: Vec<(ClientId, Epoch)>,
}

/// A range of another log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum IngestSource {
    /// The messages that another inbox group has queued for this group.
    Group {
        group: InboxGroup,
        /// The first message number. The stored offset starts at 0.
        from: u64,
        /// The exclusive end of the range.
        until: u64,
    },
    /// Wills and events from a partition's feed.
    Feed {
        partition: PartitionId,
        /// The expected stored offset; `None` for the first ingest.
        after: Option<FeedPosition>,
        /// The last position that was read.
        through: FeedPosition,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InboxLimits {
    /// Maximum number of messages per inbox. A connected client may have [`crate::UNREPORTED_MAX`] more.
    pub messages: u32,
    /// Maximum bytes per inbox.
    pub bytes: u64,
    /// Maximum bytes for the whole group.
    pub group_bytes: u64,
}
