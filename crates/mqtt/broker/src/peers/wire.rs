//! The wire format of requests and replies between brokers: one version byte, followed by postcard.

use crate::peers::call_batch::CallBatch;
use bytes::Bytes;
use rollcall_cluster::{ProposedPolicies, RevocationList};
use rollcall_contracts::{
    ClientLoss, ConnectionRecord, ConnectionTraffic, DelayedSubscriber, LoginSelector, OverlapUsage, PacketFilter,
    PolicyImpact, RefreshProgress, RefusalQuery, RefusalRecord, RoutingCounts, TopicCounts, TracedPacket,
};
use rollcall_inbox::{Audience, ClientBacklog, CongestedTopic, CongestionQuery, FoundSubscription, SubscriptionSearch};
use rollcall_presence::ReplacedClaim;
use rollcall_resources::integration::NodeTrace;
use rollcall_search::{Matches, Window};
use rollcall_types::{ClientId, Epoch, FeedPosition, InboxGroup, MessageId, NodeId, PartitionId, Subscription};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

pub(crate) fn parse_client_id(client_id: &str) -> Result<ClientId, String> {
    ClientId::new(client_id).map_err(|error| error.to_string())
}

/// The format version that this release writes. Other versions are rejected.
const VERSION: u8 = 1;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum PeerRequest {
    /// Variants are encoded by position, so unused positions stay reserved.
    Reserved0,
    /// Waits until the node `to` has received all messages that the recipient of this request has sent to it.
    Flush {
        to: NodeId,
    },
    Reserved2,
    Reserved3,
    /// Returns the epoch and subscriptions of the client's session. Read-only.
    GetSession {
        client_id: String,
    },
    /// Adds a subscription to the session of the connection with this epoch.
    Subscribe {
        client_id: String,
        epoch: Epoch,
        subscription: Subscription,
    },
    /// Removes a subscription from the session whose last connection had this epoch.
    Unsubscribe {
        client_id: String,
        epoch: Epoch,
        filter: String,
    },
    /// Ends the session and closes its connection, if the epoch of its last connection is at most `up_to`.
    EndSession {
        client_id: String,
        up_to: Epoch,
    },
    /// Lists the filters that have subscribers on the node. Read-only.
    ListInterests {
        prefix: String,
        after: String,
        limit: u32,
        with_members: bool,
    },
    Reserved9,
    Reserved10,
    Reserved11,
    Reserved12,
    /// Waits until the messages that the node has accepted so far are in their inbox groups.
    FlushInboxWrites,
    /// Lists what happened to a message on its way to one client, or to all. Read-only.
    Trace {
        id: MessageId,
        client_id: Option<ClientId>,
    },
    /// Lists recently rejected connections that match the query. Read-only.
    SearchRefusals(RefusalQuery),
    /// Lists the client's open and recently closed connections. Read-only.
    ListConnections(ClientId),
    /// Starts or renews a packet trace, and returns its new packets.
    PollPacketTrace {
        id: u64,
        filter: PacketFilter,
    },
    /// Waits until the node has delivered and retained the due wills up to this position of the partition's feed.
    FlushWills {
        partition: PartitionId,
        through: FeedPosition,
    },
    /// Like `FlushWills`, but only for one client's wills on this topic.
    FlushWill {
        partition: PartitionId,
        through: FeedPosition,
        client_id: ClientId,
        topic: String,
    },
    /// Gives the messages that match these filters an id for a short time, then acts like `Flush`.
    TagMessages {
        filters: Vec<String>,
        to: NodeId,
    },
    /// Lists the suspended subscriptions of the client's session. Read-only.
    ListSuspensions(ClientId),
    /// Counts the node's clients that other policies would affect. Read-only.
    PolicyImpact(ProposedPolicies),
    Reserved23,
    /// Returns the backlogs of the node's congested subscribers and of the listed clients. Read-only.
    ListBacklogs(Audience),
    /// Returns whether the node has an idle recipient of a topic that these filters match. Read-only.
    FindIdleSubscriber {
        filters: Vec<String>,
        except: Vec<ClientId>,
    },
    /// Returns one of these clients whose queue has no space for a source that runs ahead. Read-only.
    FindFullSubscriber(Vec<ClientId>),
    /// Waits until `group` has the node's records so far. Fails unless the node pins the sink to `pinned`.
    FlushExports {
        sink: Arc<str>,
        pinned: Option<InboxGroup>,
        group: InboxGroup,
    },
    /// Counts the node's folded and broadcast subscriptions. Read-only.
    CountRouting,
    /// Routes the waiting messages of the connection with this claim. The reply is `Flushed` if the takeover may proceed,
    /// `Unavailable` while messages or a release are pending, and `None` if the claim's incarnation has ended.
    PrepareTakeover {
        client_id: ClientId,
        claim: ReplacedClaim,
        /// Skips the packets that are ahead of a waiting DISCONNECT.
        discard_backlog: bool,
    },
    /// Returns for how long the client has acknowledged none of its in-flight messages. Read-only.
    GetUnacknowledgedTime(ClientId),
    /// Returns the node's counters of the topic metrics. Read-only.
    CountTopics,
    /// Searches the subscriptions of the node's sessions that have no inbox. Read-only.
    SearchSubscriptions(Box<(SubscriptionSearch, Window)>),
    /// Lists the node's connections whose messages wait longest. Read-only.
    ListDelayedSubscribers {
        delay_ms_min: u64,
        limit: u16,
    },
    /// Returns the counters of the client's open connection. Read-only.
    GetTraffic(ClientId),
    /// Starts, cancels and completes device calls. The reply is the node's incarnation and clock.
    Calls(CallBatch),
    /// Settles which replica dispatches due wills to the shared subscriptions.
    StandbyWills(PartitionId, Box<StandbyRequest>),
    /// Starts the refresh unless the node knows it, and returns its progress.
    RefreshLogins(Box<RefreshRequest>),
    /// Returns the topics for which a republish sink must wait. Read-only.
    ListCongestedTopics(CongestionQuery),
    /// Lists the client's entries in the node's ledger of losses. Read-only.
    ListLosses(ClientId),
    /// Waits until the node has read the wills up to these positions, and has committed its retained messages so far.
    FlushRetained(BTreeMap<PartitionId, FeedPosition>),
    /// Counts the node's connections that the list would close, as a `PolicyImpact`. Read-only.
    RevocationImpact(Box<RevocationList>),
    /// The sender is about to route retained messages that it has not committed yet.
    RetainedStalled(NodeId),
    /// Returns the topics on which a message in flight has a successor, and acts like `Flush`.
    FlushReplaced {
        to: NodeId,
        /// Gives those messages a short time to be delivered first.
        waits: bool,
    },
    /// Returns the connected members of these shared subscriptions on the node. Read-only.
    ListMemberWaits(Vec<Arc<str>>),
    /// Returns who uses the user's previous password on the node. Read-only.
    GetOverlapUsage {
        username: String,
        after: String,
        limit: u16,
    },
    /// Closes the connections of these clients that logged in with a key that their identity no longer has.
    CheckDeviceKeys(Vec<ClientId>),
    /// Returns with which of their keys these clients have logged in. Read-only.
    ListKeysInUse(Vec<ClientId>),
}

/// A connected member of a shared subscription.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MemberWait {
    pub(crate) client_id: ClientId,
    /// The inbox group through which the member receives the subscription's QoS 1 and 2 messages.
    pub(crate) inbox: Option<InboxGroup>,
    /// How long a new message would wait; 0 if the member's window has capacity.
    pub(crate) wait_ms: u64,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StandbyRequest {
    pub(crate) from: NodeId,
    /// Set if the sender leads the partition.
    pub(crate) term: Option<u64>,
    /// The wills that the sender intends to dispatch, and those that it has dispatched.
    pub(crate) wanted: BTreeSet<FeedPosition>,
    pub(crate) done: Vec<FeedPosition>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StandbyReply {
    /// The wanted wills that are dispatched, and those that the replying node is taking or dispatching.
    pub(crate) done: Vec<FeedPosition>,
    pub(crate) busy: Vec<FeedPosition>,
    /// The replying node has requested or taken no will after this position.
    pub(crate) contested_through: FeedPosition,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RefreshRequest {
    pub(crate) id: u64,
    pub(crate) selector: LoginSelector,
    /// The nodes that take part. Each refreshes the sessions that it served last, and the first one also the rest.
    pub(crate) nodes: Vec<NodeId>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum PeerReply {
    /// The session does not exist on this node.
    None,
    Reserved1,
    Flushed,
    Reserved3,
    /// The node cannot determine the session's state right now.
    Unavailable,
    /// The client's session, with the epoch of its last connection.
    Session {
        epoch: Epoch,
        subscriptions: Vec<Subscription>,
    },
    ChangeResult(SessionChangeResult),
    /// One page of filters in sorted order.
    Interests {
        interests: Vec<LocalInterest>,
        has_more: bool,
    },
    Reserved8,
    Reserved9,
    Trace(NodeTrace),
    RefusalRecords(Vec<RefusalRecord>),
    Connections(Vec<ConnectionRecord>),
    PacketTrace(TracePage),
    /// The reason for each suspended filter.
    Suspensions(BTreeMap<String, String>),
    /// The counts, and the inbox groups whose offline sessions they include.
    PolicyImpact(PolicyImpact, Vec<InboxGroup>),
    SlowSubscriber(Option<ClientId>),
    Backlogs(Vec<ClientBacklog>),
    IdleSubscribers(IdleSubscribers),
    Routing(RoutingCounts),
    UnacknowledgedMs(u64),
    TopicCounts(Vec<TopicCounts>),
    FoundSubscriptions(Matches<FoundSubscription>),
    DelayedSubscribers(Matches<DelayedSubscriber>),
    Traffic(Option<ConnectionTraffic>),
    StandbyWills(StandbyReply),
    Refresh(RefreshProgress),
    CongestedTopics(Vec<CongestedTopic>),
    Losses(Vec<ClientLoss>),
    /// The requested partitions whose retained wills the node has stored as their leader.
    RetainedFlushed(Vec<PartitionId>),
    /// The topics on which a replaced retained message is still in flight.
    DelayedTopics(BTreeSet<Arc<str>>),
    /// One list for each requested shared subscription.
    MemberWaits(Vec<Vec<MemberWait>>),
    OverlapUsage(OverlapUsage),
    /// The requested clients that the node has and has checked.
    CheckedClients(Vec<ClientId>),
    /// The position of each connected client's key among those of its identity.
    KeysInUse(Vec<(ClientId, usize)>),
}

/// The recipients on one node that a waiting source delays.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct IdleSubscribers {
    /// An idle client receives the source's messages without a shared subscription. The lists are then empty.
    pub(crate) has_unshared: bool,
    /// The keys of the shared subscriptions with an idle member, and of those with a slow one.
    pub(crate) idle_groups: BTreeSet<Arc<str>>,
    pub(crate) slow_groups: BTreeSet<Arc<str>>,
}

/// The packets that one node traced between two polls.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct TracePage {
    pub packets: Vec<TracedPacket>,
    pub dropped: u64,
}

/// One filter with subscribers on a node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LocalInterest {
    pub filter: String,
    pub subscriptions: u32,
    pub members: Vec<LocalMember>,
}

/// One member of a shared subscription on a node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LocalMember {
    pub client_id: ClientId,
    pub connected: bool,
    pub lag: u32,
}

/// The result of a session change that another node requested.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum SessionChangeResult {
    /// The request succeeded. `changed` is true if it added or removed something.
    Applied {
        changed: bool,
    },
    /// The node has no connection with that epoch.
    NotConnected,
    /// The node has no session with that epoch.
    NoSession,
    NotSubscribed,
    /// The client lacks permission for the subscription.
    NotAuthorized,
    LimitReached,
    /// The request failed temporarily.
    Unavailable {
        may_have_happened: bool,
    },
}

pub(crate) fn encode<T: Serialize>(value: &T) -> Result<Bytes, String> {
    postcard::serialize_with_flavor(value, vec![VERSION]).map(Bytes::from).map_err(|error| error.to_string())
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    match bytes.split_first() {
        Some((&VERSION, rest)) => postcard::from_bytes(rest).map_err(|error| error.to_string()),
        Some((version, _)) => Err(format!("unsupported peer message version {version}")),
        None => Err("empty peer message".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use rollcall_types::QoS;
    use std::num::NonZeroU32;

    /// Nodes of two releases speak with each other.
    #[test]
    fn version_1_encoding_is_stable() {
        let wanted = || Subscription {
            filter: "f".to_owned(),
            qos: QoS::AtLeastOnce,
            no_local: false,
            retain_as_published: true,
            subscription_id: None,
            condition: None,
        };

        let client_id = || "c".to_owned();
        let requests: [(PeerRequest, &[u8]); 7] = [
            (PeerRequest::Flush { to: NodeId(3) }, &[1, 1, 3]),
            (PeerRequest::GetSession { client_id: client_id() }, &[1, 4, 1, b'c']),
            (
                PeerRequest::Subscribe { client_id: client_id(), epoch: Epoch(1), subscription: wanted() },
                &[1, 5, 1, b'c', 1, 1, b'f', 1, 0, 1, 0],
            ),
            (
                PeerRequest::Unsubscribe { client_id: client_id(), epoch: Epoch(1), filter: "f".to_owned() },
                &[1, 6, 1, b'c', 1, 1, b'f'],
            ),
            (PeerRequest::EndSession { client_id: client_id(), up_to: Epoch(1) }, &[1, 7, 1, b'c', 1]),
            (
                PeerRequest::ListInterests {
                    prefix: client_id(),
                    after: String::new(),
                    limit: 300,
                    with_members: true,
                },
                &[1, 8, 1, b'c', 0, 172, 2, 1],
            ),
            (PeerRequest::FlushInboxWrites, &[1, 13]),
        ];

        for (request, bytes) in requests {
            assert_eq!(encode(&request).unwrap(), bytes);
            assert_eq!(decode::<PeerRequest>(bytes).unwrap(), request);
        }

        let found = Subscription {
            filter: "f".to_owned(),
            qos: QoS::ExactlyOnce,
            no_local: true,
            retain_as_published: false,
            subscription_id: NonZeroU32::new(9),
            condition: None,
        };

        let member = LocalMember { client_id: ClientId::new("c").unwrap(), connected: true, lag: 300 };
        let interest = LocalInterest { filter: "f".to_owned(), subscriptions: 1, members: vec![member] };
        let replies: [(PeerReply, &[u8]); 14] = [
            (PeerReply::None, &[1, 0]),
            (PeerReply::Session { epoch: Epoch(1), subscriptions: vec![found] }, &[1, 5, 1, 1, 1, b'f', 2, 1, 0, 1, 9]),
            (PeerReply::Flushed, &[1, 2]),
            (PeerReply::RefusalRecords(Vec::new()), &[1, 11, 0]),
            (PeerReply::Unavailable, &[1, 4]),
            (
                PeerReply::Session { epoch: Epoch(300), subscriptions: vec![wanted()] },
                &[1, 5, 172, 2, 1, 1, b'f', 1, 0, 1, 0],
            ),
            (PeerReply::ChangeResult(SessionChangeResult::Applied { changed: true }), &[1, 6, 0, 1]),
            (PeerReply::ChangeResult(SessionChangeResult::NotConnected), &[1, 6, 1]),
            (PeerReply::ChangeResult(SessionChangeResult::NoSession), &[1, 6, 2]),
            (PeerReply::ChangeResult(SessionChangeResult::NotSubscribed), &[1, 6, 3]),
            (PeerReply::ChangeResult(SessionChangeResult::NotAuthorized), &[1, 6, 4]),
            (PeerReply::ChangeResult(SessionChangeResult::LimitReached), &[1, 6, 5]),
            (PeerReply::ChangeResult(SessionChangeResult::Unavailable { may_have_happened: true }), &[1, 6, 6, 1]),
            (
                PeerReply::Interests { interests: vec![interest], has_more: true },
                &[1, 7, 1, 1, b'f', 1, 1, 1, b'c', 1, 172, 2, 1],
            ),
        ];

        for (reply, bytes) in replies {
            assert_eq!(encode(&reply).unwrap(), bytes);
            assert_eq!(decode::<PeerReply>(bytes).unwrap(), reply);
        }

        assert!(decode::<PeerRequest>(&[2, 1, 3]).unwrap_err().contains("version 2"));
        assert!(decode::<PeerRequest>(&[]).is_err() && decode::<PeerRequest>(&[1, 77]).is_err());
    }

    #[test]
    fn the_requests_of_a_waiting_source_keep_their_bytes() {
        let client = || ClientId::new("c").unwrap();
        let audience = || Audience { topics: vec!["t".to_owned()], clients: vec![client()], stalled_after_ms: 300 };
        let find_idle = PeerRequest::FindIdleSubscriber { filters: vec!["f".to_owned()], except: vec![client()] };
        let requests: [(PeerRequest, &[u8]); 3] = [
            (PeerRequest::ListBacklogs(audience()), &[1, 24, 1, 1, b't', 1, 1, b'c', 172, 2]),
            (find_idle, &[1, 25, 1, 1, b'f', 1, 1, b'c']),
            (PeerRequest::FindFullSubscriber(vec![client()]), &[1, 26, 1, 1, b'c']),
        ];

        for (request, bytes) in requests {
            assert_eq!(encode(&request).unwrap(), bytes);
            assert_eq!(decode::<PeerRequest>(bytes).unwrap(), request);
        }

        let backlog = ClientBacklog { messages: 2, bytes: 300, client_id: client(), is_congested: true };
        let [idle_groups, slow_groups] = ["i", "s"].map(|key| BTreeSet::from([Arc::<str>::from(key)]));
        let idle = IdleSubscribers { has_unshared: false, idle_groups, slow_groups };
        let replies: [(PeerReply, &[u8]); 3] = [
            (PeerReply::SlowSubscriber(Some(client())), &[1, 16, 1, 1, b'c']),
            (PeerReply::Backlogs(vec![backlog]), &[1, 17, 1, 2, 172, 2, 1, b'c', 1]),
            (PeerReply::IdleSubscribers(idle), &[1, 18, 0, 1, 1, b'i', 1, 1, b's']),
        ];

        for (reply, bytes) in replies {
            assert_eq!(encode(&reply).unwrap(), bytes);
            assert_eq!(decode::<PeerReply>(bytes).unwrap(), reply);
        }
    }
}
