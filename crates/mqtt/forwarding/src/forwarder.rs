//! Sends messages and route announcements to the other nodes, over one ordered stream per peer.
//!
//! A message goes to every node that announced a matching route, and to every node that has not announced its routes
//! yet. There is a stream to each live node, that is, each node that serves or may serve soon. Items queued for a
//! fenced node are dropped. `receiver.rs` handles incoming items, and `stream_items.rs` defines their encoding.
//!
//! A *receipt* is a peer's acknowledgement of one stream item, with its response if it has one. An *incarnation* is one
//! period in which a node holds its lease. A *digest* is a checksum of all routes that a node has announced.
//!
//! An *inbox group* is a Raft group that stores the queues (inboxes) of persistent sessions. A *pattern route*, such as
//! `devices/{id}/#`, stands for all subscriptions whose filter has the subscriber's client id at that level. A `plain`
//! subscriber is a non-shared one.

use crate::{
    feed_routes,
    local_routes::LocalRoutes,
    peer_acks::{needs_responsive_peer, pending_acks},
    remote_routes::MemberLiveness,
    routes::Routes,
    stream_items::EncodedMessage,
};
use bytes::Bytes;
use futures_util::future::{BoxFuture, Either, join_all};
use rollcall_contracts::{
    EnqueueFuture, EventKind, FanOut, FeedRoutes, InboxRouteProgress, NodeDelivery, PeerPublisher, PendingAcks,
    RouteAnnouncer, RoutePropagation, UnservedGroup, WillGuard, WillRecipients,
};
use rollcall_mesh::{EnqueueError, OutgoingStreams, PendingReceipt, StreamTransport};
use rollcall_routing::{ConditionCheck, PatternMatch, Preference, Strategy, UsedShares};
use rollcall_types::{ClientId, Destination, IdPattern, InboxGroup, Incarnation, LogIndex, Message, NodeId, QoS};
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// How often this node sends a digest of its routes, which the peers compare with their copies.
pub const ROUTE_DIGEST_INTERVAL: Duration = Duration::from_secs(10);
/// How long a starting node waits for its peers' routes before it serves clients anyway.
const PEER_ROUTES_TIMEOUT: Duration = Duration::from_secs(5);
const PEER_ROUTES_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Forwards this node's publishes to the nodes with matching subscribers, and announces this node's routes.
pub struct Forwarder {
    streams: OutgoingStreams,
    routes: Arc<Routes>,
    inboxes: Arc<dyn InboxRouteProgress>,
    ready_incarnation: watch::Sender<Incarnation>,
    /// The latest incarnation whose wait for its peers' routes has ended.
    routed_incarnation: AtomicU64,
    me: NodeId,
}

impl Forwarder {
    /// `strategy` selects the member of a shared subscription that receives each message. Each of the `summaries` is
    /// announced in place of the filters that it covers.
    pub fn new(
        me: NodeId,
        mesh: Arc<dyn StreamTransport>,
        strategy: Strategy,
        summaries: Vec<String>,
        inboxes: Arc<dyn InboxRouteProgress>,
    ) -> Self {
        let routes = Arc::new(Routes::new(strategy, summaries));
        routes.remote.write().set_local_node(me);
        Forwarder {
            streams: OutgoingStreams::new(mesh, routes.clone()),
            routes,
            inboxes,
            ready_incarnation: watch::Sender::default(),
            routed_incarnation: AtomicU64::new(0),
            me,
        }
    }

    /// Returns the route table, which the stream receiver and the inbox route followers update.
    pub fn routes(&self) -> Arc<Routes> {
        self.routes.clone()
    }

    /// Applies a membership change: opens streams to the live members, and sends this node's routes to those that lack
    /// them. `own_incarnation` is this node's live incarnation, if it has one.
    pub fn set_members(&self, own_incarnation: Option<Incarnation>, members: &BTreeMap<NodeId, MemberLiveness>) {
        let streams = &self.streams;
        let own_incarnation = own_incarnation.unwrap_or_default();
        let live: BTreeMap<NodeId, Incarnation> = members
            .iter()
            .filter(|(_, member)| member.alive)
            .map(|(node, member)| (*node, member.last_incarnation))
            .collect();

        // The order of these steps matters. `set_live` comes first, because a new stream's first items contain the
        // incarnations. The remote routes come last, because this node may acknowledge a peer's routes only once it has
        // a stream to that peer.
        let peers_needing_snapshot = self.routes.local.lock().set_live(own_incarnation, &live);
        let peers_with_old_stream = streams.peers();
        streams.set_peers(&live.into_keys().collect());
        self.routes.remote.write().set_members(own_incarnation, members);

        // Another thread may have announced routes before the new streams were open. The acknowledgements of that
        // announcement do not include the new peers, so they must not count.
        let mut local_routes = self.routes.local.lock();
        local_routes.outdate_acks();

        // A new stream starts with a snapshot by itself. An existing stream must be sent one.
        for node in peers_needing_snapshot.into_iter().filter(|node| peers_with_old_stream.contains(node)) {
            for part in local_routes.snapshot_parts(node) {
                // If the peer's queue is full, this part of the route snapshot is dropped. The peer then detects a gap
                // at the next route change, and the stream restarts.
                let _ = streams.try_send_without_receipt(node, part);
            }
        }

        drop(local_routes);

        // Wake the callers of `wait_until_ready`.
        self.ready_incarnation.send_if_modified(|ready| {
            let is_newer = *ready < own_incarnation;
            if is_newer {
                *ready = own_incarnation;
            }
            is_newer
        });
    }

    /// Waits until forwarding is set up for this incarnation, which means that all members that registered earlier are
    /// known, and usually their routes too.
    pub async fn wait_until_ready(&self, incarnation: Incarnation) {
        // This cannot fail, because `self` owns the sender.
        let _ = self.ready_incarnation.subscribe().wait_for(|ready| *ready >= incarnation).await;

        // A peer whose routes are unknown gets every message, and delivers it to its own members of shared
        // subscriptions. With two such peers, a shared subscription could receive a message twice.
        let at_most_one_peer_unknown = async {
            while self.routes.remote.read().unknown_peer_count() > 1 {
                tokio::time::sleep(PEER_ROUTES_POLL_INTERVAL).await;
            }
        };
        if tokio::time::timeout(PEER_ROUTES_TIMEOUT, at_most_one_peer_unknown).await.is_err() {
            tracing::warn!("several nodes have not sent their routes yet; serving clients anyway");
        }
        self.routed_incarnation.fetch_max(incarnation.0, Ordering::SeqCst);
    }

    /// Returns the other nodes that serve or may serve soon.
    pub(crate) fn live_peers(&self) -> Vec<NodeId> {
        self.streams.peers().into_iter().collect()
    }

    /// Waits until the node has acknowledged all items queued for it so far. Returns false if it is no longer live.
    pub(crate) async fn flush(&self, node: NodeId) -> bool {
        // The stream is ordered, so the acknowledgement of an empty item covers all earlier items.
        let Ok(receipt) = self.streams.send(node, Bytes::new()).await else { return false };
        receipt.wait_for_ack().await
    }

    /// Periodically sends a route digest to the peers, so that any divergence is detected and repaired.
    pub async fn send_digests_periodically(&self, every: Duration, stop: CancellationToken) {
        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                () = tokio::time::sleep(every) => self.announce_change(|local_routes| Some(local_routes.digest())),
            }
        }
    }

    /// Adds a subscription without announcing it, to simulate a fault.
    #[cfg(test)]
    pub(crate) fn add_route_unannounced(&self, filter: &str) {
        assert!(self.routes.local.lock().add(filter, false).is_some());
    }

    /// Closes all streams and discards their queued items.
    pub async fn shutdown(&self) {
        self.streams.shutdown().await;
    }

    /// Queues an item for a peer, waiting for capacity. Returns `None` if the peer is no longer live.
    async fn send(&self, to: NodeId, item: Bytes) -> Option<PendingReceipt> {
        self.streams.send(to, item).await.ok()
    }

    /// Called after a message was queued for `peers`, with one entry of `receipts` for each. Also sends it to every
    /// peer that has announced a matching route since `routes_version`, and returns the pending acknowledgements of all
    /// peers.
    ///
    /// A session may be moving to such a peer, and would otherwise miss the message. If the route arrives after this
    /// check, the session still gets the message from its queue on its old node.
    #[allow(clippy::too_many_arguments)]
    async fn send_to_new_routes(
        &self,
        message: &Message,
        encoded: &EncodedMessage,
        local: &NodeDelivery,
        routes_version: Option<u64>,
        guard: Option<Arc<dyn WillGuard>>,
        mut peers: Vec<(NodeId, NodeDelivery)>,
        mut receipts: Vec<Option<PendingReceipt>>,
    ) -> PendingAcks {
        if !self.routes_changed_since(routes_version) {
            return pending_acks(message.qos, peers, receipts);
        }

        // Pattern routes are ignored here, because sessions that move between nodes do not use them.
        let nodes = self.routes.remote.read().matches_before_lookup(&message.topic, message.qos).nodes;
        for node in nodes {
            let has_message = peers.iter().any(|(peer, recipients)| *peer == node && recipients.plain);
            if has_message {
                continue;
            }

            // If the publisher's previous connection left a will, the node must deliver that will before this message.
            // The wait resolves to false if the message must not be sent to the node.
            if let Some(will_wait) = guard.clone().and_then(|guard| guard.wait_for(&message.topic, vec![node]))
                && !will_wait.await
            {
                continue;
            }

            // The node delivers to its non-shared subscribers. `local`, this node's own part of the plan, supplies only
            // the two fields that describe the message.
            let recipients =
                NodeDelivery { id: local.id, will_incarnation: local.will_incarnation, ..NodeDelivery::plain() };
            receipts.push(self.send(node, encoded.item_for(&recipients)).await);
            peers.push((node, recipients));
        }

        pending_acks(message.qos, peers, receipts)
    }

    /// Several inbox groups may announce the same pattern, but only one stores the inbox of the client that the topic
    /// names. Removes the other groups from the match.
    fn remove_other_inbox_groups(&self, pattern_match: &mut PatternMatch) {
        if !pattern_match.inboxes.is_empty()
            && let Some(client_group) = self.inboxes.group_of(&pattern_match.client_id)
        {
            pattern_match.inboxes.retain(|group| *group == client_group);
        }
    }

    /// Returns true if a peer has announced routes since the given version.
    fn routes_changed_since(&self, version: Option<u64>) -> bool {
        version.is_some_and(|version| version != self.routes.version())
    }

    /// Runs `change` on this node's routes. If it returns an encoded item, queues that item for every peer.
    fn announce_change(&self, change: impl FnOnce(&mut LocalRoutes) -> Option<Bytes>) {
        // Queue under the lock, so that changes are sent in sequence order.
        let mut local_routes = self.routes.local.lock();
        if let Some(item) = change(&mut local_routes) {
            for peer in self.streams.peers() {
                // If the queue is full, the peer detects the missing change at the next change or digest.
                let _ = self.streams.try_send_batched(peer, item.clone());
            }
        }
    }
}

impl RouteAnnouncer for Forwarder {
    fn route_added(&self, filter: &str, qos_0_only: bool) {
        self.announce_change(|local_routes| local_routes.add(filter, qos_0_only));
    }

    fn route_removed(&self, filter: &str, qos_0_only: bool) {
        self.announce_change(|local_routes| local_routes.remove(filter, qos_0_only));
    }

    fn folded_route_added(&self, filter: &str, pattern: &IdPattern, qos_0_only: bool) {
        self.announce_change(|local_routes| local_routes.add_folded(filter, pattern, qos_0_only));
    }

    fn folded_route_removed(&self, filter: &str, pattern: &IdPattern, qos_0_only: bool) {
        self.announce_change(|local_routes| local_routes.remove_folded(filter, pattern, qos_0_only));
    }

    fn is_acknowledged(&self, filter: &str, pattern: Option<&IdPattern>) -> bool {
        self.routes.local.lock().is_acknowledged(filter, pattern)
    }

    fn set_member_count(&self, group: &str, count: u32, away: bool, qos_0_only: u32) {
        self.announce_change(|local_routes| {
            self.routes.remote.write().set_local_members(group, count, away, qos_0_only);
            local_routes.set_members(group, count, away, qos_0_only)
        });
    }

    fn announced_routes(&self, prefix: &str, after: &str, max: usize) -> Vec<(String, u32)> {
        self.routes.local.lock().routes_after(prefix, after, max)
    }

    fn wait_for_inbox_routes(&self, group: InboxGroup, index: LogIndex) -> RoutePropagation {
        self.inboxes.wait_until_applied(group, index)
    }

    /// Returns a future that resolves to true once every live peer has applied this node's current routes, or at once
    /// to false if a peer's queue is full. Returns `None` if there is nothing to wait for.
    fn announce(&self) -> Option<RoutePropagation> {
        let streams = &self.streams;
        let local_routes = self.routes.local.lock();
        // There is nothing to wait for if the peers have acknowledged all routes, or if there are no peers.
        let version = local_routes.unacknowledged_version()?;
        let peers = streams.peers();
        if peers.is_empty() {
            return None;
        }

        // The streams are ordered, so a peer that acknowledges this digest has applied all earlier route changes.
        let digest = local_routes.digest();
        let mut ack_futures = Vec::with_capacity(peers.len());
        for peer in peers {
            match streams.try_send_batched(peer, digest.clone()) {
                Ok(receipt) => ack_futures.push(receipt.wait_for_ack()),
                // The peer is no longer live.
                Err(EnqueueError::NoStream) => {}
                Err(EnqueueError::Full) => return Some(Box::pin(std::future::ready(false))),
            }
        }

        let routes = self.routes.clone();
        Some(Box::pin(async move {
            // A wait also ends when its peer is no longer live. The announcement still succeeds then, but the version
            // is not recorded as acknowledged.
            if join_all(ack_futures).await.into_iter().all(|is_acknowledged| is_acknowledged) {
                routes.local.lock().record_acknowledged(version);
            }
            true
        }))
    }
}

impl FeedRoutes for Forwarder {
    fn are_complete(&self, incarnation: Incarnation) -> bool {
        *self.ready_incarnation.borrow() >= incarnation && self.inboxes.pending().is_none()
    }

    fn will_readers(&self, client_id: &ClientId, will: &Message) -> Vec<Destination> {
        feed_routes::will_readers(&self.routes.remote.read(), client_id, will)
    }

    fn event_readers(&self, kind: EventKind) -> Vec<Destination> {
        feed_routes::event_readers(&self.routes.remote.read(), kind)
    }
}

impl PeerPublisher for Forwarder {
    fn plan_fan_out(&self, topic: &str, qos: QoS, client_hash: u64, check: &dyn ConditionCheck) -> FanOut {
        self.plan_narrowed_fan_out(topic, qos, client_hash, check, &|_| true).unwrap_or_else(FanOut::local_only)
    }

    /// Selects the destinations of a message. For each matching pattern route, `narrow` removes the destinations that
    /// do not have the client, and returns false if it cannot tell without a lookup. The result is then `None`, as it
    /// is if `check` could not evaluate every condition.
    fn plan_narrowed_fan_out(
        &self,
        topic: &str,
        qos: QoS,
        client_hash: u64,
        check: &dyn ConditionCheck,
        narrow: &dyn Fn(&mut PatternMatch) -> bool,
    ) -> Option<FanOut> {
        let narrow_fully = |pattern_match: &mut PatternMatch| {
            self.remove_other_inbox_groups(pattern_match);

            // A match without any remaining destination needs no lookup.
            if has_destination(pattern_match) { narrow(pattern_match) } else { true }
        };
        self.routes
            .plan(topic, qos, check, narrow_fully, |remote, matches| remote.fan_out(matches, topic, qos, client_hash))
    }

    fn pattern_matches(&self, topic: &str, qos: QoS) -> Vec<PatternMatch> {
        let mut patterns = self.routes.remote.read().matches_before_lookup(topic, qos).patterns;
        patterns.retain_mut(|pattern_match| {
            self.remove_other_inbox_groups(pattern_match);
            has_destination(pattern_match)
        });
        patterns
    }

    /// Selects the destinations of an event, such as a connect or a disconnect, of the client `about`.
    fn plan_event_fan_out(&self, topic: &str, about: &ClientId, check: &dyn ConditionCheck) -> FanOut {
        // An event goes to every node that announced a matching pattern. Returning true means that no lookup is needed.
        let narrow = |pattern_match: &mut PatternMatch| {
            self.remove_other_inbox_groups(pattern_match);
            true
        };

        let planned = self.routes.plan(topic, QoS::AtLeastOnce, check, narrow, |remote, matches| {
            remote.event_fan_out(matches, topic, about, self.me)
        });
        planned.unwrap_or_else(FanOut::local_only)
    }

    fn will_recipients(&self, topic: &str, client_id: &ClientId) -> WillRecipients {
        self.routes.remote.read().will_recipients(topic, client_id)
    }

    fn choose_next_destination(&self, unserved: &UnservedGroup) -> Option<Destination> {
        self.routes.remote.read().choose_next_destination(unserved)
    }

    fn member_destinations(&self, shared: &str) -> Vec<(Destination, bool)> {
        self.routes.remote.read().member_destinations(shared)
    }

    /// Waits until a shared subscription is *used*: this node has routed a message to it since it was last returned, or
    /// is avoiding an overloaded member. The caller then requests the members' loads (how long their messages wait).
    ///
    /// Returns one page of those subscriptions: the keys that sort after `after`, with at most `members_max` members in
    /// total.
    fn wait_for_used_shares<'a>(&'a self, after: &'a str, members_max: u64) -> BoxFuture<'a, UsedShares> {
        let share_used = self.routes.remote.read().share_used.clone();
        Box::pin(async move {
            let mut after = after;
            loop {
                let used = self.routes.remote.read().take_used_shares(after, members_max);
                if !used.shares.is_empty() {
                    return used;
                }

                // If the search began at the first key, nothing is in use, so wait. Otherwise wrap around at once.
                if after.is_empty() {
                    share_used.notified().await;
                }
                after = "";
            }
        })
    }

    /// Sets which members of a shared subscription are preferred because they have capacity.
    fn set_preference(&self, shared: &str, preference: Option<Preference>) {
        // Avoid the write lock if possible, because taking it invalidates every thread's cache of routes.
        let is_unchanged = self.routes.remote.read().preference(shared) == preference.as_ref();
        if !is_unchanged {
            self.routes.remote.write().set_preference(shared, preference);
        }
    }

    fn has_peer_routes(&self, incarnation: Incarnation) -> bool {
        self.routed_incarnation.load(Ordering::SeqCst) >= incarnation.0
    }

    fn inbox_routes_pending(&self) -> Option<RoutePropagation> {
        self.inboxes.pending()
    }

    fn leads_to_filling_queue(&self, topic: &str) -> bool {
        self.routes.filling.matches(topic)
    }

    /// Queues a QoS 0 message for each peer without waiting. If a peer's queue is full, that peer misses the message.
    fn publish_to_peers(&self, message: Arc<Message>, peers: Vec<(NodeId, NodeDelivery)>) {
        // Encoding reads only fields that are equal for all peers, so the first peer stands for all.
        let Some((_, first_recipients)) = peers.first() else { return };
        let Some(encoded) = EncodedMessage::encode(&message, first_recipients) else { return };
        for (peer, recipients) in peers {
            if self.streams.try_send_without_receipt(peer, encoded.item_for(&recipients)) == Err(EnqueueError::Full) {
                count_full_queue_drop();
            }
        }
    }

    /// Like `publish_to_peers`, but returns the peers' pending responses.
    fn publish_to_peers_with_acks(&self, message: Arc<Message>, peers: Vec<(NodeId, NodeDelivery)>) -> PendingAcks {
        // Encoding reads only fields that are equal for all peers, so the first peer stands for all.
        let Some((_, first_recipients)) = peers.first() else { return PendingAcks::none() };
        let Some(encoded) = EncodedMessage::encode(&message, first_recipients) else { return PendingAcks::none() };

        let mut receipts = Vec::with_capacity(peers.len());
        for (peer, recipients) in &peers {
            let queued = self.streams.try_send(*peer, encoded.item_for(recipients));
            if matches!(queued, Err(EnqueueError::Full)) {
                count_full_queue_drop();
            }
            receipts.push(queued.ok());
        }

        pending_acks(message.qos, peers, receipts)
    }

    fn publish(self: Arc<Self>, message: Arc<Message>, fan_out: FanOut) -> EnqueueFuture {
        self.publish_guarded(message, fan_out, None)
    }

    /// Queues a message for the peers in `fan_out`. The future resolves once it is queued for all of them, and yields
    /// their pending acknowledgements. `guard` delays the message for a peer that subscribes in the meantime, until
    /// that peer has delivered the will of the publisher's previous connection.
    fn publish_guarded(
        self: Arc<Self>,
        message: Arc<Message>,
        fan_out: FanOut,
        guard: Option<Arc<dyn WillGuard>>,
    ) -> EnqueueFuture {
        if self.has_no_remote_targets(&fan_out) {
            return PendingAcks::none().into_ready();
        }
        let FanOut { local, peers, routes_version, .. } = fan_out;

        // Encoding reads only fields that are equal for all nodes, so this node's part of the plan stands for all.
        let Some(encoded) = EncodedMessage::encode(&message, &local) else {
            return PendingAcks::none().into_ready();
        };

        // Usually every stream has capacity, and the message is queued without a wait.
        let mut receipts = Vec::with_capacity(peers.len());
        let mut delayed = Vec::new();
        for (index, (peer, recipients)) in peers.iter().enumerate() {
            let must_respond = needs_responsive_peer(message.qos, recipients);
            let queued = (!must_respond).then(|| self.streams.try_send(*peer, encoded.item_for(recipients)));
            if matches!(queued, None | Some(Err(EnqueueError::Full))) {
                delayed.push((index, *peer, encoded.item_for(recipients), must_respond));
            }
            receipts.push(queued.and_then(Result::ok));
        }
        if delayed.is_empty() && !self.routes_changed_since(routes_version) {
            return pending_acks(message.qos, peers, receipts).into_ready();
        }

        // The result is not ready (`Either::Right`). Wait for the delayed peers concurrently, and then send to the peers
        // that have subscribed in the meantime.
        Either::Right(Box::pin(async move {
            let this = &self;
            let sends = delayed.into_iter().map(|(index, peer, item, must_respond)| async move {
                let is_gone = must_respond && !this.flush(peer).await;
                (index, if is_gone { None } else { this.send(peer, item).await })
            });
            for (index, queued) in join_all(sends).await {
                receipts[index] = queued;
            }

            self.send_to_new_routes(&message, &encoded, &local, routes_version, guard, peers, receipts).await
        }))
    }

    fn has_no_remote_targets(&self, fan_out: &FanOut) -> bool {
        fan_out.peers.is_empty() && !self.routes_changed_since(fan_out.routes_version)
    }
}

fn has_destination(pattern_match: &PatternMatch) -> bool {
    !pattern_match.nodes.is_empty() || !pattern_match.inboxes.is_empty()
}

fn count_full_queue_drop() {
    metrics::counter!("rollcall_messages_dropped_total", "reason" => "peer_queue_full").increment(1);
}
