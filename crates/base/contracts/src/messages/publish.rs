//! Interfaces for forwarding messages between the brokers of different nodes.

use crate::{CallError, KeepAliveError, RoutePropagation, WillGuard, WillRecipients};
use async_trait::async_trait;
use futures_util::future::{BoxFuture, Either, Ready, ready};
use rollcall_inbox::Recipients;
use rollcall_routing::{ConditionCheck, IgnoreConditions, PatternMatch, Preference, UsedShares};
use rollcall_types::{ClientId, Destination, Epoch, InboxGroup, Incarnation, Message, NodeId, NodeName, QoS};
use std::{collections::BTreeSet, fmt, pin::Pin, sync::Arc, time::Duration};

/// Selects the subscribers that one node delivers a message to. A shared group is identified by its
/// [`rollcall_types::share_key`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeDelivery {
    /// Whether the node delivers to its non-shared subscribers.
    pub plain: bool,
    /// The shared subscriptions for which the receiving node must deliver the message, to one member each. The message
    /// has already passed their conditions.
    pub groups: Vec<Arc<str>>,
    /// If set, the node also delivers to every other shared subscription that has members on it, except those in this
    /// list.
    pub except: Option<Vec<Arc<str>>>,
    /// Hash of the publisher's client id, for shared groups that choose a member by hash; 0 if unknown.
    pub client_hash: u64,
    /// Identifies the message, so that a session that moves between nodes can deduplicate a QoS 2 message that it
    /// receives on both. 0 if no deduplication is needed.
    pub id: u64,
    /// The publisher's client id, which `$where` conditions can read. `None` for messages from the broker itself.
    pub publisher: Option<ClientId>,
    /// The message follows a pattern route, which does not prove that it has a subscriber. The node reports if it has
    /// none.
    pub is_tentative: bool,
    /// Set for the will of a takeover: the sender's incarnation. A reconnect does not wait for a fenced node, so the
    /// receiver discards the will once that incarnation has ended.
    pub will_incarnation: Option<Incarnation>,
}

impl NodeDelivery {
    /// Selects all non-shared subscribers and all shared groups.
    #[must_use]
    #[inline]
    pub const fn all_subscribers() -> Self {
        NodeDelivery {
            plain: true,
            groups: Vec::new(),
            except: Some(Vec::new()),
            client_hash: 0,
            id: 0,
            publisher: None,
            is_tentative: false,
            will_incarnation: None,
        }
    }

    /// Selects only the non-shared subscribers.
    #[must_use]
    pub const fn plain() -> Self {
        NodeDelivery {
            plain: true,
            groups: Vec::new(),
            except: None,
            client_hash: 0,
            id: 0,
            publisher: None,
            is_tentative: false,
            will_incarnation: None,
        }
    }

    /// Selects no subscribers. A message that is sent with this selection is only a placeholder for a will, and later
    /// QoS 0 messages must not be delivered before that will.
    #[must_use]
    pub const fn none() -> Self {
        NodeDelivery {
            plain: false,
            groups: Vec::new(),
            except: None,
            client_hash: 0,
            id: 0,
            publisher: None,
            is_tentative: false,
            will_incarnation: None,
        }
    }

    /// Returns true if the node must deliver to this shared group.
    #[must_use]
    pub fn includes_group(&self, group: &str) -> bool {
        let is = |named: &Arc<str>| **named == *group;
        self.groups.iter().any(is) || self.except.as_ref().is_some_and(|except| !except.iter().any(is))
    }
}

/// The nodes that must receive a message: one per shared subscription, and every node that has non-shared subscribers.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FanOut {
    /// The subscribers that the local node delivers to.
    pub local: NodeDelivery,
    /// The other nodes that must receive the message.
    pub peers: Vec<(NodeId, NodeDelivery)>,
    /// The inbox groups with matching subscriptions, in ascending order. The broker proposes the message to them
    /// itself; [`PeerPublisher::publish`] and [`PeerPublisher::has_no_remote_targets`] ignore them.
    pub inboxes: Vec<(InboxGroup, Recipients)>,
    /// The version of the routing table from which the recipients were chosen. Nodes that add a matching subscription
    /// after that version, but before the message is queued, also receive the message. With `None`, no recipients are
    /// added.
    pub routes_version: Option<u64>,
}

impl FanOut {
    /// Creates a fan-out that delivers only on this node.
    #[must_use]
    #[inline]
    pub const fn local_only() -> Self {
        FanOut { local: NodeDelivery::all_subscribers(), peers: Vec::new(), inboxes: Vec::new(), routes_version: None }
    }

    /// Sets the message id for the local node and all peers.
    #[must_use]
    pub fn with_message_id(mut self, id: u64) -> Self {
        self.local.id = id;
        self.peers.iter_mut().for_each(|(_, part)| part.id = id);
        self
    }

    /// Sets [`NodeDelivery::is_tentative`] for the local node and all peers.
    #[must_use]
    #[inline]
    pub fn with_tentative(mut self, is_tentative: bool) -> Self {
        self.local.is_tentative = is_tentative;
        self.peers.iter_mut().for_each(|(_, part)| part.is_tentative = is_tentative);
        self
    }

    /// Sets the publisher for the local node and all peers.
    #[must_use]
    #[inline]
    pub fn with_publisher(mut self, publisher: &ClientId) -> Self {
        self.local.publisher = Some(publisher.clone());
        self.peers.iter_mut().for_each(|(_, part)| part.publisher = Some(publisher.clone()));
        self
    }
}

/// A shared group in which no member has accepted the message yet.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UnservedGroup {
    /// The group's full filter.
    pub group: Arc<str>,
    /// The nodes and inbox groups that have already failed to deliver the message.
    pub tried: BTreeSet<Destination>,
    /// Hash of the publisher's client id; see [`NodeDelivery::client_hash`].
    pub client_hash: u64,
}

/// Forwards the broker's messages to other nodes over the mesh. Messages from one caller reach each peer in the order
/// of the calls.
pub trait PeerPublisher: Send + Sync + 'static {
    /// Computes which nodes and inbox groups receive a message, using all routes announced before this call.
    /// `client_hash` is the hash of the publisher's client id (see [`NodeDelivery`]). QoS 0 messages are never routed
    /// to inbox groups. `check` evaluates the conditions of shared subscriptions and of subscriptions in inboxes. If
    /// it [is incomplete](ConditionCheck::is_incomplete) afterwards, the result must not be used.
    fn plan_fan_out(&self, topic: &str, qos: QoS, client_hash: u64, check: &dyn ConditionCheck) -> FanOut;

    /// Like [`Self::plan_fan_out`], which includes every node that announced a matching pattern. Here `narrow` may remove
    /// destinations from each match. If it returns false or `check` is incomplete, the result is `None` and the call has
    /// had no effect. `narrow` must not block or change routes.
    fn plan_narrowed_fan_out(
        &self,
        topic: &str,
        qos: QoS,
        client_hash: u64,
        check: &dyn ConditionCheck,
        _narrow: &dyn Fn(&mut PatternMatch) -> bool,
    ) -> Option<FanOut> {
        Some(self.plan_fan_out(topic, qos, client_hash, check))
    }

    /// Returns the clients that the topic names through the pattern routes of other nodes and of inbox groups.
    fn pattern_matches(&self, _topic: &str, _qos: QoS) -> Vec<PatternMatch> {
        Vec::new()
    }

    /// Computes which nodes and inbox groups receive a QoS 1 or 2 event about one client. All nodes that know the same
    /// members of a shared subscription choose the same node for it, so the subscription receives that client's events
    /// in order.
    fn plan_event_fan_out(&self, topic: &str, about: &ClientId, check: &dyn ConditionCheck) -> FanOut;

    /// Returns the destinations of this client's will, ignoring conditions. A node's pattern route does not count if the
    /// topic names the client itself, whose subscriptions end with its connection.
    fn will_recipients(&self, topic: &str, client_id: &ClientId) -> WillRecipients {
        let peers = self.plan_fan_out(topic, QoS::AtMostOnce, 0, &IgnoreConditions).peers;
        let inboxes = self.plan_event_fan_out(topic, client_id, &IgnoreConditions).inboxes;
        WillRecipients {
            nodes: peers.into_iter().filter(|(_, part)| part.plain).map(|(node, _)| node).collect(),
            inboxes: inboxes.into_iter().filter(|(_, to)| to.plain).map(|(group, _)| group).collect(),
            pattern_inboxes: Vec::new(),
        }
    }

    /// Chooses another node or inbox group for a QoS 1 or 2 message that no member of a shared subscription accepted;
    /// `None` if all have been tried.
    fn choose_next_destination(&self, unserved: &UnservedGroup) -> Option<Destination>;

    /// Returns the nodes and inbox groups that have QoS 1 or 2 members of this shared subscription, and whether each
    /// has a connected member.
    fn member_destinations(&self, shared: &str) -> Vec<(Destination, bool)>;

    /// Waits until this node has routed messages to shared subscriptions whose members' loads it needs. Returns those
    /// after the key `after`, with at most `members_max` members in all.
    fn wait_for_used_shares<'a>(&'a self, _after: &'a str, _members_max: u64) -> BoxFuture<'a, UsedShares> {
        Box::pin(std::future::pending())
    }

    /// Sets which members of a shared subscription are passed over, until the next call or a change of its members.
    fn set_preference(&self, _shared: &str, _preference: Option<Preference>) {}

    /// Returns false while this incarnation still waits for its peers' routes. A message could then reach several
    /// members of a shared subscription.
    fn has_peer_routes(&self, _incarnation: Incarnation) -> bool {
        true
    }

    /// Returns `None` if this node has loaded the current routes of all inbox groups during its serving term. Otherwise
    /// returns a future that the caller must await before routing a QoS 1 or 2 message; it resolves to false on
    /// timeout. Do not call this in a loop: a node without a serving term returns a new future on every call.
    fn inbox_routes_pending(&self) -> Option<RoutePropagation>;

    /// Returns true if a message on this topic may be for a persistent queue that is over half full.
    fn leads_to_filling_queue(&self, _topic: &str) -> bool {
        false
    }

    /// Sends a QoS 0 message to the given peers, in order per peer. Never blocks: if a peer's queue is full, the
    /// message is dropped and counted.
    fn publish_to_peers(&self, message: Arc<Message>, peers: Vec<(NodeId, NodeDelivery)>);

    /// Like [`Self::publish_to_peers`], but returns the peers' responses.
    fn publish_to_peers_with_acks(&self, message: Arc<Message>, peers: Vec<(NodeId, NodeDelivery)>) -> PendingAcks {
        self.publish_to_peers(message, peers);
        PendingAcks::none()
    }

    /// Sends a QoS 1 or 2 message. Resolves once the message is queued for every peer in the fan-out and for peers that
    /// subscribed in the meantime; this wait is the publisher's backpressure. To preserve order, the caller must await
    /// it before sending the publisher's next message. The caller acknowledges the message once [`PendingAcks::acks`]
    /// resolves.
    fn publish(self: Arc<Self>, message: Arc<Message>, spread: FanOut) -> EnqueueFuture;

    /// Like [`publish`](PeerPublisher::publish), but a peer that subscribed in the meantime must pass the guard first.
    fn publish_guarded(
        self: Arc<Self>,
        message: Arc<Message>,
        spread: FanOut,
        _guard: Option<Arc<dyn WillGuard>>,
    ) -> EnqueueFuture {
        self.publish(message, spread)
    }

    /// Returns true if the fan-out includes no other node and no node has subscribed since it was computed. The caller
    /// can then skip [`publish`](PeerPublisher::publish).
    fn has_no_remote_targets(&self, spread: &FanOut) -> bool;
}

/// Resolves when the message is queued for every peer, which is usually immediate.
pub type EnqueueFuture = Either<Ready<PendingAcks>, Pin<Box<dyn Future<Output = PendingAcks> + Send>>>;

/// The outstanding acknowledgements for a message that was queued for other nodes.
#[must_use = "the publisher must be acknowledged only after the peers have accepted the message"]
pub struct PendingAcks {
    /// Number of nodes that the message was addressed to.
    pub nodes: usize,
    /// Resolves when each peer has accepted the message or is no longer live, so the lease of an unresponsive peer
    /// bounds the wait. Check this node's lease afterwards: if it expired, the other nodes may have treated this node
    /// as dead.
    pub acks: Pin<Box<dyn Future<Output = PeerAcks> + Send>>,
}

/// The combined responses of the other nodes to a message.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct PeerAcks {
    /// The shared groups for which the chosen node did not deliver the message.
    pub unserved: Vec<UnservedGroup>,
    /// True if any peer reported [`LocalDeliveryOutcome::rejected`].
    pub rejected: bool,
    /// True if there were peers, and each reported [`LocalDeliveryOutcome::unmatched`].
    pub unmatched: bool,
}

impl PendingAcks {
    /// Returns an empty set of pending acknowledgements, for a message that goes to no other node.
    pub fn none() -> Self {
        PendingAcks { nodes: 0, acks: Box::pin(ready(PeerAcks::default())) }
    }

    /// Wraps the value in a future that is already complete.
    pub fn into_ready(self) -> EnqueueFuture {
        Either::Left(ready(self))
    }
}

impl fmt::Debug for PendingAcks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PendingAcks").field("nodes", &self.nodes).finish_non_exhaustive()
    }
}

/// Sends requests for a single client over the mesh to the node that owns its claim.
#[async_trait]
pub trait OwnerLinks: Send + Sync + 'static {
    /// Delivers a message to the client. Returns true if the connection with this epoch accepted it. A caller that
    /// may repeat the message gives it a deduplication `id`.
    async fn deliver_to_owner(
        &self,
        node: &NodeName,
        client_id: &ClientId,
        epoch: Epoch,
        message: Arc<Message>,
        id: Option<u64>,
    ) -> Result<bool, CallError>;

    /// Changes the keep-alive of the connection with this epoch. Returns [`KeepAliveError::NotConnected`] if there is
    /// no such connection.
    async fn change_keep_alive(
        &self,
        node: &NodeName,
        client_id: &ClientId,
        epoch: Epoch,
        keep_alive_s: u16,
    ) -> Result<(), KeepAliveError>;
}

/// The result of delivering a message to the selected subscribers on one node.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct LocalDeliveryOutcome {
    /// The requested shared groups in which no local member accepted the message. Empty for QoS 0, which is not
    /// retried.
    pub unserved: Vec<Arc<str>>,
    /// How long to delay the publisher's acknowledgement, because a QoS 1 or 2 subscriber is slow.
    pub ack_delay: Option<Duration>,
    /// A queue was full, and the queue policy is `reject`.
    pub rejected: bool,
    /// The delivery was [tentative](NodeDelivery::is_tentative), and no subscription matched.
    pub unmatched: bool,
}

/// Delivers forwarded messages and due wills to this node's subscribers. Implemented by the broker.
pub trait DeliveryTarget: Send + Sync + 'static {
    /// Delivers to the matching sessions on this node only. Never blocks. If a QoS 1 or 2 subscriber is slow, returns
    /// how long to delay the publisher's acknowledgement so that the subscriber's queue does not overflow.
    fn deliver_local(&self, message: Arc<Message>) -> Option<Duration>;

    /// Delivers to the local subscribers that `part` selects; other nodes deliver to the rest. Never blocks.
    fn deliver_part(&self, message: Arc<Message>, part: &NodeDelivery) -> LocalDeliveryOutcome;

    /// Like [`Self::deliver_part`], for a message that another node sent at least `age` ago.
    fn deliver_forwarded(&self, message: Arc<Message>, part: &NodeDelivery, _age: Duration) -> LocalDeliveryOutcome {
        self.deliver_part(message, part)
    }

    /// Calls `deliver_next`, which delivers at most one message, until it returns false. The messages may share work.
    fn deliver_together(&self, deliver_next: &mut dyn FnMut() -> bool) {
        while deliver_next() {}
    }
}
