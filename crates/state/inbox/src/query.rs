//! The request and response types for reading the state of an inbox group.

use std::num::NonZeroU32;
use std::ops::Range;
use std::sync::Arc;

use rollcall_search::{Matches, Window};
use rollcall_types::{ClientId, ConditionId, Epoch, FeedPosition, InboxGroup, LogIndex, NodeId, PartitionId, QoS};
use serde::{Deserialize, Serialize};

use crate::command::{Attachment, Capacity, Subscription};
use crate::recipients::Recipients;
use crate::search::{FoundSubscription, PersistentSession, SessionSearch, SubscriptionSearch};
use crate::shared_storage::StorageUsage;
use crate::spool::{Spool, SpoolId, coverage::Coverage, placement::Placement};

/// The position of a message in the group's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LogPosition {
    pub index: LogIndex,
    /// The message's index in [`crate::Command::messages`].
    pub ordinal: u32,
}

/// Selects the queue to read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reader {
    /// The inbox that a connection is attached to.
    Connection(Attachment),
    /// A client's inbox, whether the client is connected or not.
    Client(ClientId),
    /// The relay queue of messages for another group.
    Group(InboxGroup),
    /// The queue of shared-subscription messages that are waiting to be assigned to another member.
    Orphans,
    /// The parked messages of one shared subscription. Added in storage format 7.
    Parked(Arc<str>),
    /// The messages that a client's suspended subscription keeps. Added in storage format 11.
    Kept(ClientId, Arc<str>),
}

/// A request to read a queue from a given message number.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InboxReadRequest {
    pub reader: Reader,
    /// The first message number to read.
    pub from: u64,
    pub max_messages: u32,
    /// Maximum size of the page in bytes. The first message is returned even if it exceeds this limit.
    pub max_bytes: u32,
}

/// A page of an inbox. `M` is either a message or its log position.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page<M> {
    /// The messages in ascending number order. A missing number means that the message is no longer queued.
    pub items: Vec<Item<M>>,
    /// The message number at which the next read starts.
    pub next: u64,
    pub has_more: bool,
    /// Number of `$events/` messages dropped from the full inbox since the connection attached.
    pub missed_events: u32,
}

/// One message of an inbox.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Item<M> {
    /// The message's number in the inbox.
    pub number: u64,
    /// `None` for a QoS 2 message for which only PUBREL remains to be sent.
    pub message: Option<M>,
    /// The QoS of this delivery, which may be lower than that of the publish.
    pub qos: QoS,
    /// The RETAIN flag of this delivery.
    pub retain: bool,
    /// The ids of the matching subscriptions.
    pub subscription_ids: Vec<NonZeroU32>,
    /// The shared subscription that matched, if any.
    pub shared: Option<Arc<str>>,
    /// The remaining expiry interval; 0 if the message has expired.
    pub expires_in_ms: Option<u64>,
    /// For a message relayed to another group: its recipients in that group and its deduplication id.
    pub relay: Option<Box<(Recipients, u64)>>,
}

/// The connections of one node whose inboxes received messages, or that were detached.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangedAttachments {
    /// The last entry that this result covers.
    pub through: LogIndex,
    /// The attachments of the affected connections. `None` if the changes are no longer retained, so the caller must
    /// check all its connections.
    pub attachments: Option<Vec<Attachment>>,
}

/// How a group announces its active QoS 1 and 2 subscriptions, including those of offline clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SubscriptionRouting {
    /// The number of subscriptions that a pattern route stands for.
    pub folded: u64,
    /// The number of subscriptions whose own filter is sent to all nodes.
    pub broadcast: u64,
}

/// A filter whose subscriptions in the group queue messages.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Route {
    /// The filter or share key, joined with its condition by [`rollcall_types::join_condition`], or the route key of a
    /// [`rollcall_types::IdPattern`].
    pub filter: String,
    /// The route's subscriber count: 0 if the route was removed, and always 1 for a non-shared filter. For a shared
    /// filter, it is the number of connected members, or of all members if none is connected.
    pub count: u32,
    /// True for a shared filter that has no connected member, and for a non-shared filter that also queues QoS 0
    /// messages because it has an offline subscriber.
    pub offline: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouteChanges {
    /// The last entry that this result covers.
    pub through: LogIndex,
    /// The routes in log order, each with its value at the time of the change.
    pub routes: Vec<Route>,
}

/// A read-only query of a group's state. Pages are also limited in bytes, so only an empty page marks the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Query {
    Session(ClientId),
    /// Lists up to the given number of sessions after this client id, in id order.
    Sessions(Option<ClientId>, u32),
    /// Lists the filters of all subscriptions in sorted order.
    Filters {
        prefix: String,
        /// The page starts after this filter.
        after: String,
        limit: u32,
        /// Maximum number of members to list per shared subscription.
        member_limit: u32,
    },
    /// Returns the position up to which the group has copied a partition's feed.
    FeedOffset(PartitionId),
    /// Returns the highest backpressure among the subscribers of a topic.
    Pressure(String),
    /// Returns how full the queues are that a message would enter. This variant and the following ones were added in
    /// storage format 7.
    Fill(Box<FillQuery>),
    /// Returns the capacity of a shared subscription's members for a [`crate::Transfer`].
    MemberCapacity(Arc<str>),
    /// Returns the range of message numbers in each of these queues.
    NumberRanges(Vec<Reader>),
    /// Returns how many messages each of these sessions has dropped because its queue was full.
    Dropped(Vec<ClientId>),
    Spools,
    /// Returns the offsets between which a history's records from this range of Unix times lie.
    History {
        spool: SpoolId,
        from_ms: u64,
        to_ms: u64,
    },
    /// Returns the filters of a session's suspended subscriptions. Added in storage format 8.
    SuspendedFilters(ClientId),
    /// Returns whether a shared subscription has a QoS 1 or 2 member, even a suspended one. Added in storage format 8.
    HasMembers(Arc<str>),
    /// Returns the gaps of the connection history. Added in storage format 8.
    Coverage,
    /// Returns a connected client that is consuming but has a congested queue. Added in storage format 8.
    SlowSubscriber(Box<Audience>),
    /// Returns whether a sink has an unfinished resync. Added in storage format 8.
    HasResync(Arc<str>),
    /// Returns the backlogs of the congested subscribers and of the listed clients. Added in storage format 8.
    Backlogs(Box<Audience>),
    /// Returns the placement of a sink. Added in storage format 8.
    Placement(Arc<str>),
    /// Runs the step of a search that starts after this client id. Added in storage format 8.
    SearchSessions(Box<(SessionSearch, Window)>, Option<ClientId>),
    /// Like `SearchSessions`. Added in storage format 8.
    SearchSubscriptions(Box<(SubscriptionSearch, Window)>, Option<ClientId>),
    /// Like `HasResync`, but an initial load with this fingerprint counts before it is requested. Added in storage
    /// format 8.
    IsLoading(Arc<str>, Option<u64>),
    /// Returns the topics that have a [`Query::SlowSubscriber`]. Added in storage format 8.
    CongestedTopics(Box<CongestionQuery>),
    /// Returns whether the connection's inbox has these subscriptions, unchanged and active. Added in storage format 9.
    HasSubscriptions(Attachment, Vec<Subscription>),
    /// Returns what the group uses of the session storage. Added in storage format 11.
    StorageUsage,
}

/// The recipients of some messages: the subscribers of their topics, and the clients that they address directly.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Audience {
    pub topics: Vec<String>,
    pub clients: Vec<ClientId>,
    /// Leaves out the clients that have consumed nothing for this long.
    pub stalled_after_ms: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CongestionQuery {
    /// Each topic, with the client that it addresses directly.
    pub topics: Vec<(String, Option<ClientId>)>,
    /// Leaves out the clients that have consumed nothing for this long.
    pub stalled_after_ms: u64,
}

/// A topic with a recipient that is consuming or has just disconnected, and whose queue is more than half full.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CongestedTopic {
    pub topic: String,
    /// The first such recipient by id.
    pub client_id: ClientId,
    /// The fill level of the fullest queue, from 0 (half full) to 1000 (full).
    pub pressure: u32,
}

impl CongestedTopic {
    /// Combines the congested recipients of a topic, given with their pressures.
    #[must_use]
    pub fn of(topic: &str, recipients: impl IntoIterator<Item = (ClientId, u32)>) -> Option<Self> {
        let (client_id, pressure) = recipients.into_iter().reduce(|a, b| (a.0.min(b.0), a.1.max(b.1)))?;
        Some(CongestedTopic { topic: topic.to_owned(), client_id, pressure })
    }
}

/// The QoS 1 and 2 messages in a client's queue.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ClientBacklog {
    pub messages: u64,
    pub bytes: u64,
    pub client_id: ClientId,
    /// The client is connected and consuming, and its queue is more than half full.
    pub is_congested: bool,
}

impl ClientBacklog {
    const LISTED_MAX: usize = 1024;

    /// Bounds a response. It keeps the shortest queues, because a source can still keep those from overflowing.
    #[must_use]
    pub fn shortest(mut backlogs: Vec<Self>) -> Vec<Self> {
        backlogs.sort_unstable();
        backlogs.dedup();
        backlogs.truncate(Self::LISTED_MAX);
        backlogs
    }
}

/// Describes a message that is about to be published, without its payload.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FillQuery {
    pub target: FillTarget,
    /// The message size from [`crate::counted_bytes`].
    pub bytes: u32,
}

/// Selects the queues that a [`FillQuery`] checks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FillTarget {
    /// The fullest session with a matching non-shared subscription.
    Topic(String),
    /// The emptiest member of this shared subscription.
    Shared(Arc<str>),
    Client(ClientId),
    /// Like `Topic`, for a message that passed these conditions.
    TopicWithConditions(String, Vec<ConditionId>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum FillLevel {
    /// The queue is far from all limits.
    Low,
    /// The queue is near a limit, but the message fits.
    High,
    /// The message does not fit.
    Full,
}

/// The free capacity of a shared subscription's members in one group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberCapacity {
    /// The capacity that connected members can use without causing backpressure.
    pub connected: Capacity,
    /// The capacity of all members, up to their limits.
    pub all: Capacity,
}

/// Messages of a shared subscription that are waiting for another member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SharedBacklog {
    /// The full filter of the shared subscription.
    pub filter: Arc<str>,
    /// True if some of the waiting messages are parked. Those that are not parked are in the inboxes of offline
    /// members.
    pub has_parked: bool,
}

/// A session whose full queue has started to drop messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Overflow {
    pub client_id: ClientId,
    pub username: Arc<str>,
    /// Epoch of the session's last connection.
    pub epoch: Epoch,
    /// Total number of messages dropped from this session.
    pub dropped: u64,
}

/// The response to a [`Query`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum InboxQueryResponse {
    /// The response to both [`Query::Session`] and [`Query::Sessions`].
    Sessions(Vec<SessionView>),
    Filters(Vec<FilterSubscribers>),
    /// The position up to which the group has copied the feed; `None` if it has not copied from it yet.
    FeedOffset(Option<FeedPosition>),
    /// See [`crate::EnqueueResult::pressure`].
    Pressure(u32),
    Fill(FillLevel),
    MemberCapacity(MemberCapacity),
    /// For each queue, the range from its first unfinished message number to its next number. Empty if the queue does
    /// not exist.
    NumberRanges(Vec<Range<u64>>),
    /// One count per requested session; 0 if the session does not exist.
    Dropped(Vec<u64>),
    Spools(Vec<(SpoolId, Spool)>),
    History {
        number: u64,
        offsets: Range<u64>,
        earliest_ms: Option<u64>,
    },
    SuspendedFilters(Vec<String>),
    HasMembers(bool),
    Coverage(Coverage),
    SlowSubscriber(Option<ClientId>),
    HasResync(bool),
    Backlogs(Vec<ClientBacklog>),
    Placement(Option<Placement>),
    /// The matches of one step, and the client id after which the next step starts.
    FoundSessions(Matches<PersistentSession>, Option<ClientId>),
    FoundSubscriptions(Matches<FoundSubscription>, Option<ClientId>),
    CongestedTopics(Vec<CongestedTopic>),
    /// The index of [`crate::Outcome::Subscribed`], or `None` if the subscriptions must be written.
    HasSubscriptions(Option<LogIndex>),
    StorageUsage(StorageUsage),
}

/// The details of a session that are shown to operators.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionView {
    pub client_id: ClientId,
    pub username: Arc<str>,
    /// See [`crate::Attach::identity`].
    pub identity: Vec<u8>,
    /// The epoch at which the session started.
    pub session: Epoch,
    /// Epoch of the session's last connection.
    pub epoch: Epoch,
    /// Node of the session's last connection.
    pub node: NodeId,
    /// `None` while the client is connected.
    pub expires_in_ms: Option<u64>,
    /// The session expiry interval.
    pub expiry_s: u32,
    pub subscriptions: Vec<Subscription>,
    /// Number of queued messages whose delivery is not complete.
    pub messages: u32,
    /// Total size of the queued messages whose delivery is not complete.
    pub bytes: u64,
}

impl PersistentSession {
    /// Builds the summary from the session's state in its inbox group and its number of dropped messages.
    #[must_use]
    pub fn new(view: SessionView, dropped_messages: u64) -> Self {
        PersistentSession {
            client_id: view.client_id,
            username: view.username,
            subscriptions: view.subscriptions.len(),
            queued_messages: view.messages,
            queued_bytes: view.bytes,
            dropped_messages,
            expiry_s: view.expiry_s,
            expires_in_ms: view.expires_in_ms,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FilterSubscribers {
    /// The filter, or the [`rollcall_types::share_key`] of a shared subscription.
    pub filter: String,
    /// The number of offline sessions per node of their last connection.
    pub offline: Vec<(NodeId, u32)>,
    /// The members of a shared subscription, whether connected or not.
    pub members: Vec<Member>,
}

/// A member of a shared subscription.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub client_id: ClientId,
    /// Node of the member's last connection.
    pub node: NodeId,
    pub connected: bool,
    /// Number of unfinished messages that the member received through this subscription.
    pub lag: u32,
}

/// A group's current size, and its drop counters since it was created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InboxStats {
    pub sessions: u64,
    pub offline_sessions: u64,
    pub offline_subscriptions: u64,
    /// Number of queued messages, counted once per inbox.
    pub messages: u64,
    /// The bytes that count against [`crate::InboxLimits::group_bytes`].
    pub bytes: u64,
    /// Messages dropped because an inbox was full.
    pub dropped_full: u64,
    /// Messages that expired while their client was offline.
    pub dropped_expired: u64,
}
