//! The commands in an inbox group's log. These types are stored, so add enum variants only at the end.

use std::num::{NonZeroU16, NonZeroU32};
use std::sync::Arc;

use rollcall_types::{
    ClientId, ClusterTime, Epoch, ExpiryExtension, FeedPosition, InboxGroup, Incarnation, LogIndex, Message, NodeId,
    OperationNumber, Owner, PartitionId, QoS, QueuePolicy, join_condition, split_condition,
};
use serde::{Deserialize, Serialize};

use crate::missed::{FeedRange, RepetitionStep};
use crate::recipients::Recipients;
use crate::sequences::RecordSequence;
use crate::shared_storage::SharedStorage;
use crate::spool::resync::ResyncKind;
use crate::spool::{Export, SpoolChange, pinned::ReceiptChange};
use crate::user_limits::{UserLimits, UserPolicies};

/// The maximum size of an encoded proposal to an inbox group. It is above the largest MQTT packet and below the size
/// limit of calls between nodes.
pub const STEP_BYTES_MAX: usize = 24 << 20;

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

/// One command within a log entry. An entry can hold several, and each has its own outcome.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// A batch of operations from the node that the clients are connected to.
    Batch(Batch),
    /// An idempotent maintenance command that any node may propose.
    Maintenance(InboxMaintenance),
}

/// The client operations that one node sends to an inbox group together. The node sends its next batch only after the
/// response to this one. A retried batch returns the same outcomes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    /// The node and incarnation that send the batch.
    pub owner: Owner,
    /// The batch's sequence number, starting at 1 and counted per node incarnation and inbox group.
    pub number: OperationNumber,
    /// Applied in order.
    pub operations: Vec<Operation>,
}

/// A request to an inbox group from the node that a client is connected to. An operation that names an outdated
/// attachment results in [`crate::Outcome::Stale`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation {
    /// Attaches a connection to its client's inbox.
    Attach(Box<Attach>),
    /// Detaches a closed connection. An expiry interval of 0 also ends the session.
    Detach {
        /// The connection's last report of the messages that it has finished delivering.
        progress: Progress,
        /// The connection sent no message with this number or a higher one.
        sent_below: u64,
        /// The session expiry interval.
        expiry_s: u32,
    },
    /// Adds subscriptions or replaces their options. If a subscription specifies no position from which to copy
    /// retained messages, it keeps its previous position.
    Subscribe(Attachment, Vec<Subscription>),
    Unsubscribe(Attachment, Vec<String>),
    /// Reports which messages the connections have finished delivering. Reports from outdated attachments are ignored
    /// and listed in the outcome.
    Progress(Vec<Progress>),
    /// Appends a message to the inboxes with matching subscriptions.
    Publish(Publish),
    /// Accepts a QoS 2 message published by a client whose inbox is in this group. If the packet id is already
    /// recorded, the message is a duplicate and is only acknowledged again.
    Accept {
        /// The publisher's attachment.
        attachment: Attachment,
        /// The packet id of the PUBLISH, which stays recorded until the client sends PUBREL.
        packet_id: NonZeroU16,
        /// The message with its recipients in this group; `None` if it matches no inbox in any group.
        publish: Option<Publish>,
        /// The recipients in other inbox groups. Those groups copy the message from this group's log.
        other_groups: Vec<(InboxGroup, Recipients)>,
    },
    /// Appends a message to one session regardless of its filters, if the session was last attached at this epoch or
    /// later.
    Send(ClientId, Epoch, DirectMessage),
    /// Copies retained messages into the inbox for a subscription that is still waiting for them, until the inbox is
    /// half full. Skips topics on which a new retained message was published after the SUBSCRIBE.
    CopyRetained {
        /// The subscriber's attachment.
        attachment: Attachment,
        /// Identifies the subscription, which determines the QoS and the subscription id.
        filter: String,
        /// The partition that the messages were read from.
        partition: PartitionId,
        /// The retained messages, ordered by topic. The subscription's copy position advances past each one.
        messages: Vec<Arc<Message>>,
        /// True if these are the last retained messages for the subscription, so that its copy position is removed once
        /// they are all copied.
        is_last: bool,
    },
    /// Imports a part of a session from a node's memory or from a backup.
    Import(Attachment, Box<Import>),
    /// Appends records to spools. Added in storage format 7.
    Export(Box<Exports>),
    /// Records permanently that the group may queue messages which their recipients may not read, because subscriptions
    /// are granted without a permission check. Added in storage format 7.
    RequireReadChecks,
    /// Suspends or resumes subscriptions. Added in storage format 8.
    ChangeSuspensions(Attachment, SuspensionChange),
    /// Appends the records of a QoS 2 message from another group once. Added in storage format 8.
    Receipt(Box<ReceiptChange>),
    /// Added in storage format 8.
    Republish(Box<Republish>),
}

/// An effect of a republished record, which the group applies only once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Republish {
    pub record: RecordSequence,
    pub action: RepublishAction,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RepublishAction {
    /// Appends what the rules made of the message to the spools that do not have it yet.
    Export(Vec<Export>),
    /// Commits a QoS 2 message in the group of its sink, like [`Operation::Accept`]. The spools and the sessions without
    /// an inbox must have it already, because the sink does not repeat it afterwards.
    Publish { publish: Option<Publish>, other_groups: Vec<(InboxGroup, Recipients)> },
}

/// A request to attach a connection to the session that the connection's claim names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attach {
    pub client_id: ClientId,
    /// The epoch of the claim. The attach is rejected if the inbox has seen a later epoch.
    pub epoch: Epoch,
    /// Identifies the session by the epoch at which it started; 0 if it started without an inbox. If the client's
    /// existing session has a different value, that session is ended.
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

/// Precedes the filter of a subscription that is added as suspended, and twice if it keeps its messages. No filter starts with this character.
const SUSPENDED_MARK: char = '\0';

/// The stored form of a [`rollcall_types::Subscription`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subscription {
    /// The full filter, including any `$share/…` prefix, joined with its condition by [`join_condition`]. Conditions
    /// were added in storage format 7.
    pub filter: String,
    /// The granted QoS. A message whose effective QoS is 0 is stored only under [`InboxMaintenance::SetQueueQos0`].
    pub qos: QoS,
    pub no_local: bool,
    pub retain_as_published: bool,
    pub subscription_id: Option<NonZeroU32>,
    /// The position after which retained messages still have to be copied into the inbox; `None` if none remain.
    pub retained: Option<RetainedOffset>,
}

impl Subscription {
    #[must_use]
    pub fn new(subscription: &rollcall_types::Subscription, retained: Option<RetainedOffset>) -> Self {
        let rollcall_types::Subscription { qos, no_local, retain_as_published, subscription_id, .. } = *subscription;
        let filter = join_condition(&subscription.filter, subscription.condition.as_deref()).into_owned();
        Subscription { filter, qos, no_local, retain_as_published, subscription_id, retained }
    }

    #[must_use]
    pub fn has_condition(&self) -> bool {
        split_condition(self.unmarked_filter()).1.is_some()
    }

    /// Makes a command add this subscription as suspended, so that it is never active. Needs storage format 8. Outcomes
    /// and query responses do not carry the mark.
    pub fn mark_suspended(&mut self) {
        self.filter = format!("{SUSPENDED_MARK}{}", self.unmarked_filter());
    }

    /// Like [`Self::mark_suspended`], for a subscription of a backup that keeps its messages. Needs storage format 11.
    pub fn mark_keeping(&mut self) {
        self.filter = format!("{SUSPENDED_MARK}{SUSPENDED_MARK}{}", self.unmarked_filter());
    }

    #[must_use]
    pub fn is_marked_suspended(&self) -> bool {
        self.suspension_marks() > 0
    }

    pub(crate) fn suspension_marks(&self) -> usize {
        self.filter.len() - self.unmarked_filter().len()
    }

    pub(crate) fn unmarked_filter(&self) -> &str {
        self.filter.trim_start_matches(SUSPENDED_MARK)
    }
}

/// Applies [`Subscription::mark_suspended`] to the subscriptions with these filters.
pub fn mark_suspended(subscriptions: &mut [Subscription], filters: &[String]) {
    for one in subscriptions {
        if filters.iter().any(|filter| filter == split_condition(&one.filter).0) {
            one.mark_suspended();
        }
    }
}

impl From<&Subscription> for rollcall_types::Subscription {
    fn from(stored: &Subscription) -> Self {
        let Subscription { qos, no_local, retain_as_published, subscription_id, .. } = *stored;
        let (filter, condition) = split_condition(stored.unmarked_filter());
        let filter = filter.to_owned();
        let condition = condition.map(Arc::from);
        Self { filter, qos, no_local, retain_as_published, subscription_id, condition }
    }
}

/// How far retained messages have been copied for a subscription. The default is the start.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetainedOffset {
    /// The partition to copy from next. The retained messages of all earlier partitions have been copied.
    pub partition: PartitionId,
    /// The last topic copied from this partition.
    pub after: Option<String>,
}

/// The acknowledgements that one connection has received since it last reported to the inbox group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    pub attachment: Attachment,
    /// Delivery is complete for all messages with a number below this one.
    pub finished_below: u64,
    /// The numbers of messages beyond `finished_below` whose delivery completed out of order.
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
    #[serde(deserialize_with = "crate::decoding::value")]
    pub message: Arc<Message>,
    /// The publisher's client id and epoch. The group rejects the publish as stale if it has already seen a later
    /// connection of that client.
    pub publisher: Option<(ClientId, Epoch)>,
    /// An id that detects a duplicate when a QoS 2 message is both published and imported with a session; 0 if not
    /// needed. See also `WILL_ID_TAG`.
    pub id: u64,
    pub to: Recipients,
}

/// A message with the delivery options for one specific session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DirectMessage {
    /// The message's expiry interval starts at the time of the log entry.
    pub message: Arc<Message>,
    /// The QoS of the delivery: 1 or 2.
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
    /// The messages with their numbers, which ascend across all parts of the import. `None` stands for a QoS 2 message
    /// for which only PUBREL remains to be sent.
    pub messages: Vec<(u64, Option<DirectMessage>)>,
    /// Messages with a number below this one were already sent to the client.
    pub sent_below: u64,
    /// Packet ids of the client's own QoS 2 messages that await PUBREL.
    pub awaiting_pubrel: Vec<NonZeroU16>,
    /// True for the last part of the import. The messages that arrived during the import are then appended, without
    /// duplicates, and the operation returns the same outcome as an attach.
    pub is_last: bool,
}

/// A background operation on an inbox group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum InboxMaintenance {
    /// Marks incarnations as dead: detaches their connections and rejects their later batches.
    Fence {
        node: NodeId,
        /// The highest incarnation to fence. All earlier ones are fenced too.
        up_to: Incarnation,
    },
    /// Removes expired sessions and messages from at most this many inboxes.
    Expire(u32),
    SetLimits(InboxLimits),
    /// Copies messages from another inbox group's log or from a partition's feed.
    Ingest(Box<Ingest>),
    /// Removes the messages below this number from the relay queue for the given group, which has copied them.
    Relayed(InboxGroup, u64),
    /// Takes this shared subscription's messages from its offline members and queues them for other members. QoS 2
    /// messages that may have been sent stay. Only earlier releases propose this command; [`Self::Transfer`] replaces
    /// it.
    Reassign(Arc<str>),
    /// Removes the messages below this number from the queue of shared-subscription messages without a member, because
    /// they were reassigned or abandoned.
    RemoveOrphans(u64),
    /// Ends the client's session, unless it was attached at a later epoch.
    Delete(ClientId, Epoch),
    /// Removes a subscription from an offline session. Has no effect if the client is connected or its last connection
    /// had a different epoch.
    Revoke(ClientId, Epoch, String),
    /// Restores a part of a backup.
    Restore(Box<Restore>),
    /// Sets the policy for full queues. The first such command also switches the group to the behavior of storage
    /// format 7, which added this variant and the following ones.
    SetPolicy(QueuePolicy),
    /// Moves queued messages of a shared subscription to other members.
    Transfer(Box<Transfer>),
    /// Removes the parked messages of a shared subscription below this number.
    Unpark(Arc<str>, u64),
    /// Records that the dropping of messages from these sessions' full queues has been logged and published as events.
    DropsReported(Vec<ClientId>),
    Subscribe(Box<OfflineSubscribe>),
    Spool(Box<SpoolChange>),
    /// Sets whether QoS 0 messages are queued for offline clients.
    SetQueueQos0(bool),
    /// Like [`Operation::ChangeSuspensions`], for an offline session. Has no effect if the client is connected or its
    /// last connection had a different epoch. Added in storage format 8.
    ChangeSuspensions(ClientId, Epoch, SuspensionChange),
    /// Replaces the limits per user, unless the group has this revision or a later one. The first such command also
    /// switches the group to the way in which storage format 8 divides its byte limit.
    SetUserLimits {
        /// Also counts the changes of the overrides of `[limits]`, so that a leader can tell that it lacks one.
        revision: u64,
        limits: Arc<UserLimits>,
    },
    /// Sets whether the group announces one pattern instead of the filters that contain their client's id. It applies
    /// to existing subscriptions too. [`Self::SetQueueQos0`] switches it off and keeps it off, because that needs a
    /// route change for each detach. Added in storage format 8.
    SetPatternRoutes(bool),
    /// Records that all nodes have applied the route changes up to this index. Added in storage format 8.
    RoutesConfirmed(LogIndex),
    /// Replaces [`Attach::identity`], unless the session's last connection has a different epoch. Added in storage
    /// format 8.
    SetIdentity(ClientId, Epoch, Vec<u8>),
    /// Extends the sessions that have not expired yet. Added in storage format 10.
    ExtendSessions(ExpiryExtension),
    /// Records the limits of the leader's configuration, which overrides may replace in [`Self::SetLimits`]. The group
    /// tells backends from devices by them, so that a raised limit takes no protection away. Added in storage format 10.
    /// The first such command also switches the group to that format's limit for abandoned devices.
    SetConfiguredLimits(InboxLimits),
    /// Added in storage format 11. The first such command switches the group to that format's limits and suspensions.
    SetStorage(SharedStorage),
    /// Added in storage format 11.
    SetUserPolicies(Arc<UserPolicies>),
    /// Records that the feed has evicted this range before the group read it. Added in storage format 11.
    FeedGap(FeedRange, Vec<ResyncKind>),
    /// Added in storage format 11.
    Repeat(Box<Repetition>),
}

/// One page of repeated wills or events.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Repetition {
    pub step: RepetitionStep,
    /// The last client of the page, or `None` for the last page.
    pub next: Option<ClientId>,
    /// Precedes the messages, for the subscribers that have not got one.
    pub notice: Publish,
    /// The `publisher` of a will is the connection that it belongs to.
    pub messages: Vec<Publish>,
}

/// The filters of the subscriptions to suspend and to resume. Unknown filters are ignored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SuspensionChange {
    pub suspend: Vec<String>,
    pub resume: Vec<String>,
}

impl SuspensionChange {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.suspend.is_empty() && self.resume.is_empty()
    }
}

/// Like [`Operation::Subscribe`], for an offline session. Has no effect if the client is connected or its last
/// connection had a different epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OfflineSubscribe {
    pub client_id: ClientId,
    pub epoch: Epoch,
    pub subscription: Subscription,
    /// The maximum number of subscriptions of the session, or 0 for no limit.
    pub subscriptions_max: u32,
}

/// Moves messages of a shared subscription into the relay queue for a target group, which copies them exactly once.
/// Does nothing while an earlier transfer to that group is in flight.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transfer {
    /// The full filter of the shared subscription.
    pub filter: Arc<str>,
    /// The target group, which may be this group.
    pub to: InboxGroup,
    /// The free capacity of the members in the target group.
    pub capacity: Capacity,
    /// If true, messages in the inboxes of offline members are moved too, after the parked messages. QoS 2 messages
    /// that may have been sent stay.
    pub from_offline: bool,
}

/// Free space in message queues, in messages and bytes. A message fits as long as any space remains, even if it is
/// larger than the remaining bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Capacity {
    pub messages: u64,
    pub bytes: u64,
}

/// Sessions and messages from a backup. Queue limits do not apply to them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restore {
    /// The number of this part of the backup, starting at 0. A repeated part has no effect, and a part is rejected as
    /// stale if an earlier one is missing.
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
    /// The QoS of the delivery: 1 or 2.
    pub qos: QoS,
    pub retain: bool,
    /// The ids of the matching subscriptions.
    pub subscription_ids: Vec<NonZeroU32>,
    /// The shared subscription that matched, if any, or [`Self::KEPT`].
    pub shared: Option<Arc<str>>,
}

impl RestoredDelivery {
    /// Marks a message that a suspended subscription keeps. Added in storage format 11.
    pub const KEPT: &str = "\0";
}

/// Messages copied from a range of another group's log or of a partition's feed. They are applied only if this group's
/// stored offset in that log equals the start of the range. The offset then advances to the end of the range.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ingest {
    pub source: IngestSource,
    /// The copied messages, which are never rejected as stale. If no member of a shared subscription accepts one, it is
    /// kept for another member.
    pub messages: Vec<Publish>,
    /// Claims that started a new session. The client's existing session ends if it was last attached at an earlier
    /// epoch.
    pub new_sessions: Vec<(ClientId, Epoch)>,
    /// The connections whose wills are in `messages`. Publishes from them that arrive later are rejected as stale.
    pub closed_connections: Vec<(ClientId, Epoch)>,
}

/// The log, and the range within it, from which an inbox group copies messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum IngestSource {
    /// The messages that another inbox group has queued for this group.
    Group {
        group: InboxGroup,
        /// The number of the first message in the range. The receiving group's stored offset starts at 0.
        from: u64,
        /// The exclusive end of the range.
        until: u64,
    },
    /// Wills and events from a partition's feed.
    Feed {
        partition: PartitionId,
        /// The feed position that the group must currently have stored; `None` if it has not copied from this feed yet.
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

/// The records of one published message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exports {
    pub exports: Vec<Export>,
    /// See [`crate::Publish::publisher`].
    pub publisher: Option<(ClientId, Epoch)>,
    /// An [`Operation::Accept`] that is applied atomically with the records, and gives the outcome. The records are
    /// skipped if the message is a duplicate.
    pub accept: Option<Operation>,
}
