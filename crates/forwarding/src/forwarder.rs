//! Messages and routes to the other nodes, on the ordered stream of each pair.
//!
//! A message goes to the nodes that announced a route for it, and to those that have not announced yet. There is a stream to each
//! node that serves, or may soon: what waits for one that is fenced concerns nobody any more. What comes from the others
//! is `receiver.rs`, what the items look like `stream_items.rs`.

use crate::{
    local_routes::LocalRoutes,
    remote_routes::{RemoteRoutes, Standing},
    stream_items::{Items, failed_groups, is_rejection},
};
use bytes::Bytes;
use futures_util::future::{Either, join_all};
use parking_lot::{Mutex, RwLock};
use rollcall_contracts::{
    Announced, FanOut, InboxRouteProgress, InboxRouteSink, NodeDelivery, PeerAcks, PeerPublisher, PendingAcks,
    Queueing, RouteBoard, Unserved,
};
use rollcall_mesh::{Mesh, NotQueued, OutgoingStreams, Sent, StreamOpening, Taken};
use rollcall_proto::{RouteChange, RoutesDigest, RoutesPart};
use rollcall_routing::Strategy;
use rollcall_types::{ClientId, Home, InboxGroup, Incarnation, LogIndex, Message, NodeId, QoS};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// How often the other nodes compare what they know of this node's routes.
pub const COMPARE_EVERY: Duration = Duration::from_secs(10);

/// Most routes of an inbox group that are set while publishers wait.
const ROUTES_PER_LOCK: usize = 128;

/// Forwards this node's publishes to the nodes that want them, and announces its routes to them.
pub struct Forwarder {
    streams: OutgoingStreams,
    routes: Arc<Routes>,
    inboxes: Arc<dyn InboxRouteProgress>,
    begun: watch::Sender<Incarnation>,
    me: NodeId,
}

/// Local and remote routes. Where both are locked, `own` comes first.
#[derive(Default)]
pub struct Routes {
    own: Mutex<LocalRoutes>,
    remote: RwLock<RemoteRoutes>,
    /// Grows whenever a peer has announced something new.
    view: AtomicU64,
}

impl Routes {
    fn new(strategy: Strategy) -> Self {
        Routes { remote: RwLock::new(RemoteRoutes::new(strategy)), ..Routes::default() }
    }

    fn view(&self) -> u64 {
        self.view.load(Ordering::SeqCst)
    }

    pub(crate) fn change(&self, from: NodeId, change: RouteChange) -> Taken {
        self.news(|remote| remote.change(from, change))
    }

    pub(crate) fn part(&self, from: NodeId, part: RoutesPart) -> Taken {
        self.news(|remote| remote.part(from, part))
    }

    /// A peer compares.
    pub(crate) fn digest(&self, from: NodeId, digest: RoutesDigest) -> Taken {
        self.remote.write().digest(from, digest)
    }

    fn news(&self, update: impl FnOnce(&mut RemoteRoutes) -> Taken) -> Taken {
        let mut remote = self.remote.write();
        let taken = update(&mut remote);
        self.view.fetch_add(1, Ordering::SeqCst);
        taken
    }
}

impl InboxRouteSink for Routes {
    fn set_inbox_routes(&self, group: InboxGroup, routes: &[rollcall_inbox::Route]) {
        for routes in routes.chunks(ROUTES_PER_LOCK) {
            self.remote.write().set_of_inboxes(group, routes);
        }
    }
}

impl StreamOpening for Routes {
    fn opening(&self, to: NodeId) -> Vec<Bytes> {
        self.own.lock().whole(to)
    }
}

impl Forwarder {
    /// Members of shared groups are chosen by this strategy.
    pub fn new(me: NodeId, mesh: Arc<Mesh>, strategy: Strategy, inboxes: Arc<dyn InboxRouteProgress>) -> Self {
        let routes = Arc::new(Routes::new(strategy));
        routes.remote.write().identify(me);
        Forwarder {
            streams: OutgoingStreams::new(mesh, routes.clone()),
            routes,
            inboxes,
            begun: watch::Sender::default(),
            me,
        }
    }

    /// The routes, for handling peers' announcements and following the inbox groups.
    pub fn routes(&self) -> Arc<Routes> {
        self.routes.clone()
    }

    /// The other members, and the incarnation of this node that serves, or may soon.
    pub fn set_members(&self, me: Option<Incarnation>, members: &BTreeMap<NodeId, Standing>) {
        let streams = &self.streams;
        let me = me.unwrap_or_default();
        let live: BTreeMap<NodeId, Incarnation> = members
            .iter()
            .filter(|(_, standing)| standing.alive)
            .map(|(node, standing)| (*node, standing.last))
            .collect();
        // What a stream opens with names the incarnations, and what is confirmed needs the stream: in this order.
        let need_snapshot = self.routes.own.lock().set_live(me, &live);
        let open = streams.peers();
        streams.set_peers(&live.into_keys().collect());
        self.routes.remote.write().set_members(me, members);
        let own = self.routes.own.lock();
        for node in need_snapshot.into_iter().filter(|node| open.contains(node)) {
            for part in own.whole(node) {
                // Where there is no room, the next change shows a gap, and the stream begins anew.
                let _ = streams.try_send_without_receipt(node, part);
            }
        }
        drop(own);
        self.begun.send_if_modified(|begun| std::mem::replace(begun, me.max(*begun)) < me);
    }

    /// Waits until messages go where clients of this incarnation want them: all members that came before are known.
    pub async fn begun(&self, incarnation: Incarnation) {
        // The sender lives as long as this.
        let _ = self.begun.subscribe().wait_for(|begun| *begun >= incarnation).await;
    }

    /// The other nodes that serve, or may soon.
    pub(crate) fn live(&self) -> Vec<NodeId> {
        self.streams.peers().into_iter().collect()
    }

    /// Returns once the node has taken what was queued for it before, or is live no more.
    pub(crate) async fn flush(&self, node: NodeId) {
        if let Ok(sent) = self.streams.send(node, Bytes::new()).await {
            let _ = sent.taken().await;
        }
    }

    /// Has the other nodes compare every so often, so that no difference lasts.
    pub async fn compare_now_and_then(&self, every: Duration, stop: CancellationToken) {
        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                () = tokio::time::sleep(every) => self.announce_change(|own| Some(own.digest())),
            }
        }
    }

    /// Adds a subscription without announcing it, to simulate a fault.
    #[cfg(test)]
    pub(crate) fn route_added_unheard(&self, filter: &str) {
        assert!(self.routes.own.lock().add(filter, false).is_some());
    }

    /// Ends all streams; what waits is lost.
    pub async fn shutdown(&self) {
        self.streams.shutdown().await;
    }

    /// Queues a message for a peer, waiting for room. `None` when the peer is live no more.
    async fn send(&self, to: NodeId, item: Bytes) -> Option<Sent> {
        self.streams.send(to, item).await.ok()
    }

    /// To those that came to want a message while it was queued for others. A session may be moving, and its new node may
    /// know already that this one has heard of it. Whoever comes later still finds the message in the queue of the old one.
    async fn to_latecomers(
        &self,
        message: &Message,
        items: &Items,
        id: u64,
        view: Option<u64>,
        (mut peers, mut sent): (Vec<(NodeId, NodeDelivery)>, Vec<Option<Sent>>),
    ) -> PendingAcks {
        if self.has_news(view) {
            let wanting = self.routes.remote.read().wanting(&message.topic, message.qos);
            for node in wanting {
                if !peers.iter().any(|(peer, part)| *peer == node && part.plain) {
                    let part = NodeDelivery { id, ..NodeDelivery::plain() };
                    sent.push(self.send(node, items.for_part(&part)).await);
                    peers.push((node, part));
                }
            }
        }
        charge(peers, sent)
    }

    /// A peer has announced something new since then.
    fn has_news(&self, view: Option<u64>) -> bool {
        view.is_some_and(|view| view != self.routes.view())
    }

    fn announce_change(&self, change: impl FnOnce(&mut LocalRoutes) -> Option<Bytes>) {
        // Queued under the lock, so that changes leave in the order of their numbers.
        let mut own = self.routes.own.lock();
        if let Some(item) = change(&mut own) {
            for peer in self.streams.peers() {
                let _ = self.streams.try_send_without_receipt(peer, item.clone());
            }
        }
    }
}

impl RouteBoard for Forwarder {
    fn route_added(&self, filter: &str, qos_0_only: bool) {
        self.announce_change(|own| own.add(filter, qos_0_only));
    }

    fn route_removed(&self, filter: &str, qos_0_only: bool) {
        self.announce_change(|own| own.remove(filter, qos_0_only));
    }

    fn members(&self, group: &str, count: u32, away: bool, qos_0_only: u32) {
        self.announce_change(|own| {
            self.routes.remote.write().set_own(group, count, away, qos_0_only);
            own.set_members(group, count, away, qos_0_only)
        });
    }

    fn announced_routes(&self, prefix: &str, after: &str, most: usize) -> Vec<(String, u32)> {
        self.routes.own.lock().following(prefix, after, most)
    }

    fn inbox_routes_known(&self, group: InboxGroup, index: LogIndex) -> Announced {
        self.inboxes.known(group, index)
    }

    fn announce(&self) -> Option<Announced> {
        let streams = &self.streams;
        let own = self.routes.own.lock();
        let peers = streams.peers();
        if peers.is_empty() {
            return None;
        }
        let item = own.digest();
        let mut sent = Vec::with_capacity(peers.len());
        for peer in peers {
            match streams.try_send(peer, item.clone()) {
                Ok(one) => sent.push(one.taken()),
                // It is live no more.
                Err(NotQueued::Gone) => {}
                Err(NotQueued::Full) => return Some(Box::pin(std::future::ready(false))),
            }
        }
        Some(Box::pin(async move {
            join_all(sent).await;
            true
        }))
    }
}

impl PeerPublisher for Forwarder {
    fn spread(&self, topic: &str, qos: QoS, client_hash: u64) -> FanOut {
        // Looked at first: what comes between is looked at again.
        let view = Some(self.routes.view());
        FanOut { view, ..self.routes.remote.read().spread(topic, qos, client_hash) }
    }

    fn spread_about(&self, topic: &str, about: &ClientId) -> FanOut {
        let view = Some(self.routes.view());
        FanOut { view, ..self.routes.remote.read().spread_about(topic, about, self.me) }
    }

    fn choose_again(&self, unserved: &Unserved) -> Option<Home> {
        self.routes.remote.read().choose_again(unserved)
    }

    fn member_homes(&self, shared: &str) -> Vec<(Home, bool)> {
        self.routes.remote.read().member_homes(shared)
    }

    fn inbox_routes_pending(&self) -> Option<Announced> {
        self.inboxes.pending()
    }

    fn publish_to_peers(&self, message: Arc<Message>, peers: Vec<(NodeId, NodeDelivery)>) {
        if peers.is_empty() {
            return;
        }
        let Some(items) = Items::of(&message) else { return };
        for (peer, part) in peers {
            if self.streams.try_send_without_receipt(peer, items.for_part(&part)) == Err(NotQueued::Full) {
                metrics::counter!("rollcall_messages_dropped_total", "reason" => "peer_queue_full").increment(1);
            }
        }
    }

    fn publish(self: Arc<Self>, message: Arc<Message>, spread: FanOut) -> Queueing {
        if self.concerns_nobody(&spread) {
            return PendingAcks::none().queued();
        }
        let FanOut { here, peers, view, .. } = spread;
        let Some(items) = Items::of(&message) else { return PendingAcks::none().queued() };
        let mut sent = Vec::with_capacity(peers.len());
        let mut without_room = Vec::new();
        for (place, (peer, part)) in peers.iter().enumerate() {
            let item = items.for_part(part);
            let queued = self.streams.try_send(*peer, item.clone());
            if matches!(queued, Err(NotQueued::Full)) {
                without_room.push((place, *peer, item));
            }
            sent.push(queued.ok());
        }
        if without_room.is_empty() && !self.has_news(view) {
            return charge(peers, sent).queued();
        }
        Either::Right(Box::pin(async move {
            let waited = without_room.into_iter().map(|(place, peer, item)| {
                let sending = self.send(peer, item);
                async move { (place, sending.await) }
            });
            for (place, queued) in join_all(waited).await {
                sent[place] = queued;
            }
            self.to_latecomers(&message, &items, here.id, view, (peers, sent)).await
        }))
    }

    fn concerns_nobody(&self, spread: &FanOut) -> bool {
        spread.peers.is_empty() && !self.has_news(spread.view)
    }
}

/// Queued for these peers, where they are live still.
fn charge(peers: Vec<(NodeId, NodeDelivery)>, sent: Vec<Option<Sent>>) -> PendingAcks {
    PendingAcks { nodes: peers.len(), taken: Box::pin(acks(peers, sent)) }
}

/// Resolves once every peer has answered or is live no more.
async fn acks(peers: Vec<(NodeId, NodeDelivery)>, sent: Vec<Option<Sent>>) -> PeerAcks {
    let (mut unserved, mut rejected) = (Vec::new(), false);
    for ((peer, part), sent) in peers.into_iter().zip(sent) {
        let answer = match sent {
            Some(sent) => sent.answer().await,
            None => None,
        };
        rejected |= answer.as_ref().is_some_and(is_rejection);
        let client_hash = part.client_hash;
        let failed = failed_groups(part, answer.as_ref()).into_iter();
        let tried = || BTreeSet::from([Home::Peer(peer)]);
        unserved.extend(failed.map(|group| Unserved { group, tried: tried(), client_hash }));
    }
    PeerAcks { unserved, rejected }
}
