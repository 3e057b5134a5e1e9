//! What is asked of a group's state, and the answers.

use std::num::NonZeroU32;
use std::ops::Range;
use std::sync::Arc;

use rollcall_types::{ClientId, Epoch, FeedPosition, InboxGroup, LogIndex, NodeId, PartitionId, QoS};
use serde::{Deserialize, Serialize};

use crate::command::{Attachment, Capacity, Recipients, Subscription};

/// Where a message stands in the group's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Place {
    /// The entry.
    pub index: LogIndex,
    /// Among [`crate::Command::messages`].
    pub ordinal: u32,
}

/// Whose inbox is read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reader {
    /// A connection's.
    Connection(Attachment),
    /// A client's, connected or not.
    Client(ClientId),
    /// What waits here for another group.
    Group(InboxGroup),
    /// Messages of shared subscriptions that need another member.
    Orphans,
    /// Since format 7, the same for one shared subscription.
    Parked(Arc<str>),
}

/// The one question of all readers: what is in this inbox from a number on?
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ask {
    /// Which inbox.
    pub reader: Reader,
    /// The first number.
    pub from: u64,
    /// Most messages.
    pub messages: u32,
    /// Most bytes; the first message may have more.
    pub bytes: u32,
}

/// A part of an inbox. `M` is a message, or its place.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page<M> {
    /// In ascending order. A number that is missing is finished.
    pub items: Vec<Item<M>>,
    /// Where to read on.
    pub next: u64,
    /// More is there.
    pub more: bool,
    /// Events that found no room since the connection attached.
    pub missed_events: u32,
}

/// One message of an inbox.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Item<M> {
    /// Its number in the inbox.
    pub number: u64,
    /// `None`: only PUBREL is owed.
    pub message: Option<M>,
    /// Of the delivery.
    pub qos: QoS,
    /// Of the delivery.
    pub retain: bool,
    /// Of the subscriptions that matched.
    pub subscription_ids: Vec<NonZeroU32>,
    /// The shared subscription that it came by.
    pub shared: Option<Arc<str>>,
    /// What is left of its expiry; 0 when it has expired.
    pub expires_in_ms: Option<u64>,
    /// For another group: its recipients there, and the id of the publish.
    pub relay: Option<Box<(Recipients, u64)>>,
}

/// Connections of one node whose inboxes got messages, or that have lost their inboxes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Changed {
    /// Up to this entry.
    pub through: LogIndex,
    /// `None`: it is not known any more which.
    pub attachments: Option<Vec<Attachment>>,
}

/// A filter of subscriptions with QoS 1 or 2.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Route {
    /// The whole filter.
    pub filter: String,
    /// 0: nobody has it any more. 1 for a plain one; of a shared one the connected members, or else all.
    pub count: u32,
    /// No member of a shared one is connected.
    pub away: bool,
}

/// Routes that changed, in order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouteChanges {
    /// Up to this entry.
    pub through: LogIndex,
    /// Each as it then was.
    pub routes: Vec<Route>,
}

/// A question of operators. Pages are bounded in bytes, too; only an empty one is the last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Query {
    /// One session.
    Session(ClientId),
    /// So many sessions behind this client id, in order.
    Sessions(Option<ClientId>, u32),
    /// The filters of all subscriptions, in order.
    Filters {
        /// They begin with this.
        prefix: String,
        /// Behind this one.
        after: String,
        /// So many.
        most: u32,
        /// So many members of each shared one are named.
        members: u32,
    },
    /// How far a partition's feed is taken.
    Bookmark(PartitionId),
    /// How hard the subscribers of a topic are pressed.
    Pressure(String),
    /// How full the queues are that a message would enter. Since format 7, as the rest.
    Fill(Box<FillQuery>),
    /// What the members of a shared subscription can take of a [`crate::Transfer`].
    MemberCapacity(Arc<str>),
    /// The message numbers of these queues.
    Numbers(Vec<Reader>),
    /// How many messages each of these sessions has lost to a full queue.
    Dropped(Vec<ClientId>),
}

/// A message that is about to be published, without its payload.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FillQuery {
    /// Whose queues count.
    pub target: FillTarget,
    /// As [`crate::counted_bytes`] returns it.
    pub bytes: u32,
}

/// The queues of a [`FillQuery`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FillTarget {
    /// The fullest of all sessions that subscribe to this topic without sharing.
    Topic(String),
    /// The emptiest of the members of this shared subscription.
    Shared(Arc<str>),
    /// One session.
    Client(ClientId),
}

/// How full a queue is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Fill {
    /// It is far from all limits.
    Low,
    /// It is near a limit, and the message fits.
    High,
    /// The message does not fit.
    Full,
}

/// What the members of a shared subscription in one group can take.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberCapacity {
    /// The connected ones, without slowing their publishers down.
    pub connected: Capacity,
    /// All of them, up to their limits.
    pub all: Capacity,
}

/// Messages of a shared subscription that wait for another member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SharedBacklog {
    /// The whole filter.
    pub filter: Arc<str>,
    /// Some are in no inbox. The others are in the inboxes of offline members.
    pub has_parked: bool,
}

/// A session whose queue has begun to drop messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Overflow {
    /// The client.
    pub client_id: ClientId,
    /// Its user.
    pub username: Arc<str>,
    /// Of its last connection.
    pub epoch: Epoch,
    /// Messages that the session has lost so far.
    pub dropped: u64,
}

/// The answer to a [`Query`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// To both questions about sessions.
    Sessions(Vec<SessionView>),
    /// Filters.
    Filters(Vec<FilterUse>),
    /// `None` before the first take.
    Bookmark(Option<FeedPosition>),
    /// As in [`crate::Queued`].
    Pressure(u32),
    /// To the query of the same name, as the next.
    Fill(Fill),
    /// Of one shared subscription.
    MemberCapacity(MemberCapacity),
    /// For each queue, from its first unfinished message to the next that comes. Empty if there is no such queue.
    Numbers(Vec<Range<u64>>),
    /// For each session; 0 if there is none.
    Dropped(Vec<u64>),
}

/// A session as operators see it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionView {
    /// The client.
    pub client_id: ClientId,
    /// Whose it is.
    pub username: Arc<str>,
    /// As in [`crate::Attach`].
    pub identity: Vec<u8>,
    /// The epoch with which it began.
    pub session: Epoch,
    /// Of its last connection.
    pub epoch: Epoch,
    /// The node of that connection.
    pub node: NodeId,
    /// How long it is still kept; `None` while the client is connected.
    pub expires_in_ms: Option<u64>,
    /// Seconds that it outlives a connection.
    pub expiry_s: u32,
    /// Its subscriptions.
    pub subscriptions: Vec<Subscription>,
    /// Messages that are not finished.
    pub messages: u32,
    /// Their bytes.
    pub bytes: u64,
}

/// Who has one filter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FilterUse {
    /// The whole filter.
    pub filter: String,
    /// Sessions that are away, by the node of their last connection.
    pub away: Vec<(NodeId, u32)>,
    /// Members of a shared one, connected or not.
    pub members: Vec<Member>,
}

/// A member of a shared subscription.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The client.
    pub client_id: ClientId,
    /// The node of its last connection.
    pub node: NodeId,
    /// It is connected.
    pub connected: bool,
    /// Its unfinished messages of this subscription.
    pub lag: u32,
}

/// What a group holds, and what it has dropped since its founding.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    /// Inboxes of sessions.
    pub sessions: u64,
    /// Those without a connection.
    pub sessions_away: u64,
    /// Their subscriptions.
    pub subscriptions_away: u64,
    /// Messages in all inboxes, once for each.
    pub messages: u64,
    /// What counts against [`crate::InboxLimits::group_bytes`].
    pub bytes: u64,
    /// Messages that found an inbox full.
    pub dropped_full: u64,
    /// Messages that expired while their client was away.
    pub dropped_expired: u64,
}
