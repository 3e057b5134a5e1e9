//! What enters the log of an inbox group. Stored enums grow only at their end.

use std::num::{NonZeroU16, NonZeroU32};
use std::sync::Arc;

use rollcall_types::{
    ClientId, ClusterTime, Epoch, FeedPosition, InboxGroup, Incarnation, Message, NodeId, OperationNumber, Owner,
    PartitionId, QoS, QueuePolicy,
};
use serde::{Deserialize, Serialize};

/// One connection at one inbox. A group never gives the same one twice.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Attachment(pub u64);

/// One log entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Command {
    /// The leader's time.
    pub now: ClusterTime,
    /// Applied in order.
    pub steps: Vec<Step>,
}

/// A part of an entry, with an outcome of its own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// Of a serving node.
    Batch(Batch),
    /// Of anybody; harmless when repeated.
    Housekeeping(Housekeeping),
}

/// Operations of one node. The next batch leaves when this one is answered, and a repeated one gets the same outcomes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    /// Who sends it.
    pub owner: Owner,
    /// Counts the owner's batches to this group, from 1.
    pub number: OperationNumber,
    /// Applied in order.
    pub operations: Vec<Operation>,
}

/// What a serving node asks. One that names a former attachment is [`crate::Outcome::Stale`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation {
    /// A connection takes the inbox of its client.
    Attach(Box<Attach>),
    /// The connection is over. With expiry 0 the session ends.
    Detach {
        /// The last report.
        progress: Progress,
        /// No message from this number on was sent over this connection.
        sent: u64,
        /// Seconds that the session is kept.
        expiry_s: u32,
    },
    /// Adds subscriptions, or replaces their options. One without a bookmark keeps the bookmark that it had.
    Subscribe(Attachment, Vec<Subscription>),
    /// Removes subscriptions.
    Unsubscribe(Attachment, Vec<String>),
    /// How far readers have come. Lines of former attachments are passed over, and named in the outcome.
    Progress(Vec<Progress>),
    /// A message for the inboxes that want it.
    Publish(Publish),
    /// A QoS 2 message of a client of this group. One whose identifier is noted is only acknowledged again.
    Accept {
        /// The publisher's.
        attachment: Attachment,
        /// Noted until its PUBREL.
        packet_id: NonZeroU16,
        /// With the recipients in this group; `None` when no inbox anywhere wants it.
        publish: Option<Publish>,
        /// Other groups take it from here.
        others: Vec<(InboxGroup, Recipients)>,
    },
    /// A message for the session that was last attached under this epoch or a later one, whatever its filters.
    Send(ClientId, Epoch, Direct),
    /// Retained messages for a subscription with a bookmark, while they fit in the lower half of the inbox. A topic that
    /// had a live retained message since the SUBSCRIBE is passed over.
    CopyRetained {
        /// The subscriber's.
        attachment: Attachment,
        /// The subscription, which gives QoS and identifier.
        filter: String,
        /// Where the messages were read.
        partition: PartitionId,
        /// In the order of their topics. The bookmark moves behind each.
        messages: Vec<Arc<Message>>,
        /// The bookmark goes once these are copied.
        is_last: bool,
    },
    /// A part of a session that comes from a node's memory or from a backup.
    Import(Attachment, Box<Import>),
}

/// A connection, and the session that its claim named.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attach {
    /// The client.
    pub client_id: ClientId,
    /// Of the claim. An inbox that has seen a later one refuses.
    pub epoch: Epoch,
    /// The epoch with which the session began; 0 for one that began without an inbox. Any other session ends.
    pub session: Epoch,
    /// Whose session it is.
    pub username: Arc<str>,
    /// What permissions are checked against while the client is away; the broker's own bytes.
    pub identity: Vec<u8>,
    /// Seconds that the session outlives this connection.
    pub expiry_s: u32,
    /// A new inbox awaits [`Operation::Import`], and sets aside what matches meanwhile. A later attach finds no session
    /// in one that still awaits.
    pub imports: bool,
}

/// One subscription.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subscription {
    /// The whole filter, `$share/…` included.
    pub filter: String,
    /// Granted. A message that comes to QoS 0 for a session enters no inbox.
    pub qos: QoS,
    /// The client's own messages are left out.
    pub no_local: bool,
    /// The RETAIN flag comes through.
    pub retain_as_published: bool,
    /// The identifier that the client gave.
    pub subscription_id: Option<NonZeroU32>,
    /// Retained messages are still owed from here on.
    pub retained: Option<RetainedBookmark>,
}

/// How far retained messages are copied; the default is the beginning.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetainedBookmark {
    /// Earlier partitions are done.
    pub partition: PartitionId,
    /// The last topic copied of this one.
    pub after: Option<String>,
}

/// What has happened at one connection since its last report.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The connection's.
    pub attachment: Attachment,
    /// All messages with a lower number are finished.
    pub below: u64,
    /// Later ones that are finished, too.
    pub finished: Vec<u64>,
    /// Messages whose PUBREC came. Only PUBREL is owed for them.
    pub received: Vec<u64>,
    /// Identifiers of the client's own messages whose PUBREL came.
    pub released: Vec<NonZeroU16>,
}

/// A message, and which subscriptions of the group it is for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Publish {
    /// Its expiry counts from the entry's time.
    pub message: Arc<Message>,
    /// The connection that sent it. What comes behind a message of a later connection of the client is stale.
    pub publisher: Option<(ClientId, Epoch)>,
    /// Identifies a QoS 2 message that an import may bring, too; 0 for none.
    pub id: u64,
    /// In this group.
    pub to: Recipients,
}

/// Subscriptions of one group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recipients {
    /// All that match and are not shared.
    pub plain: bool,
    /// One member of each of these shared subscriptions: one with room, and a connected one first.
    pub shared: Vec<Arc<str>>,
    /// Which member.
    pub choice: Choice,
}

/// How a member of a shared subscription is chosen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Choice {
    /// One after the other.
    #[default]
    InTurn,
    /// The same number gives the same member while that one stays.
    ByHash(u64),
    /// For the messages of a [`Transfer`]. They are never dropped: those without a member are parked. Since format 7.
    Transferred,
    /// No member in the cluster had capacity. One is chosen anyway, and the queue policy applies to it. Since format 7.
    Overflow,
}

/// A message as one session is to get it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Direct {
    /// Its expiry counts from the entry's time.
    pub message: Arc<Message>,
    /// 1 or 2.
    pub qos: QoS,
    /// The RETAIN flag.
    pub retain: bool,
    /// Of the subscriptions that matched.
    pub subscription_ids: Vec<NonZeroU32>,
    /// The shared subscription that it came by.
    pub shared: Option<Arc<str>>,
    /// As in [`Publish`].
    pub id: u64,
}

/// Messages that a session had before its inbox. No limit drops them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Import {
    /// In ascending order of their numbers, over all parts. `None`: only PUBREL is owed.
    pub messages: Vec<(u64, Option<Direct>)>,
    /// Messages with a lower number were sent.
    pub sent: u64,
    /// Identifiers of the client's own QoS 2 messages that await PUBREL.
    pub accepted: Vec<NonZeroU16>,
    /// What was set aside follows, without the messages that came both ways. The outcome is that of an attach.
    pub is_last: bool,
}

/// What keeps a group in order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Housekeeping {
    /// These incarnations are over: their connections are detached, and their batches refused.
    Fence {
        /// The node.
        node: NodeId,
        /// This incarnation and all earlier ones.
        up_to: Incarnation,
    },
    /// Removes sessions and messages whose time is over, so many inboxes at most.
    Expire(u32),
    /// The limits from now on.
    Limit(InboxLimits),
    /// Messages of another log.
    Take(Box<Take>),
    /// Another group has taken what waited for it below this number.
    Relayed(InboxGroup, u64),
    /// Members of this shared subscription that are away give up their messages, which become orphans. What may have been
    /// sent at QoS 2 stays. Only earlier releases propose it; [`Self::Transfer`] replaces it.
    Reassign(Arc<str>),
    /// The orphans below this number have found a member, or are given up.
    Adopted(u64),
    /// Ends the client's session, unless it was attached under a later epoch.
    Delete(ClientId, Epoch),
    /// Takes a subscription from a session that is away. Stale when it is connected, or was last under another epoch.
    Revoke(ClientId, Epoch, String),
    /// A part of a backup.
    Restore(Box<Restore>),
    /// Sets the queue policy. The first one also switches the group to the rules of format 7. Since that format, as the rest.
    Policy(QueuePolicy),
    /// Moves waiting messages of a shared subscription towards other members.
    Transfer(Box<Transfer>),
    /// Removes the parked messages of a shared subscription below this number.
    Unpark(Arc<str>, u64),
    /// The drops of these sessions have been logged and published as events.
    DropsReported(Vec<ClientId>),
}

/// Moves messages of a shared subscription into the relay to a group, which delivers them exactly once. Does nothing while an
/// earlier transfer to that group is in flight.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transfer {
    /// The whole filter.
    pub filter: Arc<str>,
    /// May be this group.
    pub to: InboxGroup,
    /// What the members of that group can take.
    pub capacity: Capacity,
    /// After the parked messages, also move those of offline members, except QoS 2 messages that may have been sent.
    pub from_offline: bool,
}

/// Free space in queues. The last message may exceed the bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Capacity {
    /// Messages.
    pub messages: u64,
    /// Their bytes.
    pub bytes: u64,
}

/// Sessions and messages of a backup. No limit drops them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restore {
    /// Counts the parts, from 0. A repeated part changes nothing, and one behind a gap is stale.
    pub number: u64,
    /// They are away, and nothing was sent to them.
    pub sessions: Vec<RestoredSession>,
    /// For sessions of this part or an earlier one. Their expiry counts from the entry's time.
    pub messages: Vec<(Arc<Message>, Vec<RestoredDelivery>)>,
}

/// A session of a backup. It counts as one that began without an inbox.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoredSession {
    /// The client.
    pub client_id: ClientId,
    /// Whose it is.
    pub username: Arc<str>,
    /// As in [`Attach`].
    pub identity: Vec<u8>,
    /// Of its last connection.
    pub epoch: Epoch,
    /// The node of that connection.
    pub node: NodeId,
    /// Seconds that it outlives a connection.
    pub expiry_s: u32,
    /// How long it is still kept.
    pub expires_in_ms: u64,
    /// Its subscriptions.
    pub subscriptions: Vec<Subscription>,
}

/// How one session is to get a message of a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoredDelivery {
    /// The client.
    pub client_id: ClientId,
    /// 1 or 2.
    pub qos: QoS,
    /// The RETAIN flag.
    pub retain: bool,
    /// Of the subscriptions that matched.
    pub subscription_ids: Vec<NonZeroU32>,
    /// The shared subscription that it came by.
    pub shared: Option<Arc<str>>,
}

/// Messages from another log. It counts only where the bookmark stands at its beginning, and moves it to its end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Take {
    /// Which part of which log.
    pub source: Source,
    /// Never stale. What no member of a shared subscription takes becomes an orphan.
    pub messages: Vec<Publish>,
    /// Claims that began a new session: a session of the client that was last attached before ends.
    pub begun: Vec<(ClientId, Epoch)>,
    /// Connections whose wills are among the messages. What they publish afterwards is stale.
    pub over: Vec<(ClientId, Epoch)>,
}

/// A part of another log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Source {
    /// The QoS 2 messages that another group holds for this one.
    Group {
        /// That group.
        group: InboxGroup,
        /// The number of the first; the bookmark begins at 0.
        from: u64,
        /// The number behind the last.
        until: u64,
    },
    /// Wills and events of a partition.
    Feed {
        /// That partition.
        partition: PartitionId,
        /// The bookmark; `None` before the first take.
        after: Option<FeedPosition>,
        /// The last position that was read.
        through: FeedPosition,
    },
}

/// What a group keeps at most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InboxLimits {
    /// Messages of one inbox. A connected client has [`crate::UNREPORTED_MAX`] more.
    pub messages: u32,
    /// Bytes of one inbox.
    pub bytes: u64,
    /// Bytes of the whole group.
    pub group_bytes: u64,
}
