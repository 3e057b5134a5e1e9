//! Stores the routes that other nodes announced, and selects the nodes and inbox groups that receive a message.
//!
//! A node acknowledges a peer's routes only when it can forward messages along them, that is, once it knows that the
//! peer is live. A node that starts a new incarnation invalidates the routes it received earlier, because peers did not
//! wait for its acknowledgements while it was considered dead.

use rollcall_contracts::{FanOut, NodeDelivery, Unserved};
use rollcall_inbox::{Choice, Recipients};
use rollcall_mesh::Taken;
use rollcall_proto::{Route, RouteChange, RoutesDigest, RoutesPart};
use rollcall_routing::{
    Affinity, Draw, Group, PeerRoutes, RouteDigest, RouteSnapshot, Strategy, UpdateOutcome, hash_of_client,
};
use rollcall_types::{ClientId, Home, InboxGroup, Incarnation, NodeId, QoS};
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of routes accepted from one peer. A peer with more routes receives every message.
const ROUTES_OF_PEER_MAX: usize = 4_000_000;

/// The liveness of a member according to this node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Standing {
    pub last: Incarnation,
    /// Whether the member serves or may serve soon.
    pub alive: bool,
}

#[derive(Default)]
pub(crate) struct RemoteRoutes {
    routes: PeerRoutes,
    /// Selects the node for a shared subscription. Each node is weighted by its number of members.
    strategy: Strategy,
    members: BTreeMap<NodeId, Standing>,
    me: Incarnation,
    /// This node's incarnation when it received each peer's routes.
    received_as: BTreeMap<NodeId, Incarnation>,
    parts: BTreeMap<NodeId, Parts>,
}

/// A route snapshot whose last part has not arrived yet.
#[derive(Default)]
struct Parts {
    next: u32,
    routes: Vec<rollcall_routing::Route>,
}

/// How the incarnation in an announcement compares with the sender's known incarnation.
enum Counts {
    Yes,
    /// This node has not learned of the incarnation yet.
    NotYet,
    Over,
}

impl RemoteRoutes {
    pub(crate) fn new(strategy: Strategy) -> Self {
        RemoteRoutes { strategy, ..RemoteRoutes::default() }
    }

    pub(crate) fn identify(&mut self, me: NodeId) {
        self.routes.identify(me);
    }

    /// Updates the other members and this node's incarnation. Streams to the live members must already exist.
    pub(crate) fn set_members(&mut self, me: Incarnation, members: &BTreeMap<NodeId, Standing>) {
        let alive = members.iter().map(|(node, standing)| (*node, standing.alive.then_some(standing.last))).collect();
        self.routes.set_peers(&alive);
        for (node, standing) in members {
            if !standing.alive {
                self.routes.fence(*node, standing.last);
            }
        }
        self.members.clone_from(members);
        self.parts.retain(|node, _| members.contains_key(node));
        self.received_as.retain(|node, _| members.contains_key(node));
        self.me = self.me.max(me);
        for (node, received_as) in &self.received_as {
            if *received_as < self.me {
                self.routes.unlearn(*node);
            }
        }
    }

    /// Sets the number of local members of a shared subscription.
    pub(crate) fn set_own(&mut self, group: &str, count: u32, away: bool, qos_0_only: u32) {
        self.routes.set_own(group, count, away, qos_0_only);
    }

    pub(crate) fn set_of_inboxes(&mut self, group: InboxGroup, routes: &[rollcall_inbox::Route]) {
        for route in routes {
            self.routes.set_of_inboxes(group, &route.filter, route.count, route.away);
        }
    }

    pub(crate) fn member_homes(&self, shared: &str) -> Vec<(Home, bool)> {
        self.routes.group(shared, QoS::AtLeastOnce).into_iter().flat_map(Group::members).collect()
    }

    /// Selects the destinations of a message: all that have non-shared subscribers, and one for each shared
    /// subscription with remote members. A peer whose routes are unknown receives every message, but must skip the
    /// shared subscriptions that other destinations serve.
    pub(crate) fn spread(&self, topic: &str, qos: QoS, client_hash: u64) -> FanOut {
        let member = || match self.strategy {
            Strategy::RoundRobin => Choice::InTurn,
            Strategy::Random => Choice::ByHash(rand::random()),
            Strategy::HashOfClient => Choice::ByHash(client_hash),
        };
        self.spread_by(topic, qos, client_hash, |group| self.choose(group, qos, client_hash, &BTreeSet::new()), member)
    }

    /// Like `spread`, for an event about one client. The client id determines the destination of each shared
    /// subscription, so all nodes that know the same members select the same one.
    pub(crate) fn spread_about(&self, topic: &str, about: &ClientId, me: NodeId) -> FanOut {
        let of = Affinity::of(about.as_str());
        let member = || Choice::ByHash(hash_of_client(about.as_str()));
        self.spread_by(topic, QoS::AtLeastOnce, 0, |group| self.routes.keeper(group, of, me), member)
    }

    fn spread_by(
        &self,
        topic: &str,
        qos: QoS,
        client_hash: u64,
        choose: impl Fn(&str) -> Option<Home>,
        member: impl Fn() -> Choice,
    ) -> FanOut {
        let interested = self.routes.interested(topic, qos);
        if interested.nodes.is_empty() && interested.groups.is_empty() && interested.inboxes.is_empty() {
            return FanOut::here();
        }
        let mut here = NodeDelivery { client_hash, ..NodeDelivery::whole() };
        let mut peers: BTreeMap<NodeId, NodeDelivery> =
            interested.nodes.iter().map(|node| (*node, NodeDelivery::plain())).collect();
        let plain = |group: &InboxGroup| (*group, Recipients { plain: true, ..Recipients::default() });
        let mut inboxes: Vec<_> = interested.inboxes.iter().map(plain).collect();
        for group in &interested.groups {
            match choose(group) {
                Some(Home::Here) => here.groups.push(group.clone()),
                Some(Home::Peer(node)) => {
                    here.except.get_or_insert_default().push(group.clone());
                    let part = peers.entry(node).or_insert_with(NodeDelivery::none);
                    part.groups.push(group.clone());
                    part.client_hash = client_hash;
                }
                Some(Home::Inboxes(home)) => {
                    here.except.get_or_insert_default().push(group.clone());
                    let recipients = recipients_in(&mut inboxes, home);
                    recipients.shared.push(group.clone());
                    recipients.choice = member();
                }
                None => {}
            }
        }
        for node in interested.unannounced {
            let own = self.routes.own_groups(topic, qos).filter(|own| !interested.groups.contains(*own));
            let except = own.chain(&interested.groups).cloned().collect();
            let part = peers.entry(node).or_insert_with(NodeDelivery::plain);
            (part.except, part.client_hash) = (Some(except), client_hash);
        }
        FanOut { here, peers: peers.into_iter().collect(), inboxes, view: None }
    }

    /// Returns the nodes that have non-shared subscribers for the topic.
    pub(crate) fn wanting(&self, topic: &str, qos: QoS) -> BTreeSet<NodeId> {
        self.routes.interested(topic, qos).nodes
    }

    /// Selects an untried destination for a shared subscription's message that could not be delivered.
    pub(crate) fn choose_again(&self, unserved: &Unserved) -> Option<Home> {
        self.choose(&unserved.group, QoS::AtLeastOnce, unserved.client_hash, &unserved.tried)
    }

    fn choose(&self, group: &str, qos: QoS, client_hash: u64, tried: &BTreeSet<Home>) -> Option<Home> {
        let random = if self.strategy == Strategy::Random { rand::random() } else { 0 };
        self.routes.choose(group, qos, self.strategy, Draw { random, client_hash }, tried)
    }

    pub(crate) fn change(&mut self, from: NodeId, change: RouteChange) -> Taken {
        let Some(route) = change.route else { return Taken::Yes };
        let incarnation = Incarnation(change.incarnation);
        let change = rollcall_routing::RouteChange { incarnation, sequence: change.sequence, route: route_of(route) };
        self.taken(from, incarnation, |routes| routes.apply(from, &change))
    }

    pub(crate) fn part(&mut self, from: NodeId, received: RoutesPart) -> Taken {
        let parts = self.parts.entry(from).or_default();
        if received.part == 0 {
            *parts = Parts::default();
        }
        let fits = received.part == parts.next && parts.routes.len() + received.routes.len() <= ROUTES_OF_PEER_MAX;
        if !fits {
            // Drop the incomplete snapshot. A peer whose routes are unknown receives every message.
            self.parts.remove(&from);
            return Taken::Yes;
        }
        let incarnation = Incarnation(received.incarnation);
        if received.last {
            match self.counts(from, incarnation) {
                Counts::Yes => {}
                Counts::NotYet => return Taken::StartOver,
                Counts::Over => {
                    self.parts.remove(&from);
                    return Taken::Yes;
                }
            }
        }
        let Some(parts) = self.parts.get_mut(&from) else { return Taken::Yes };
        parts.next += 1;
        parts.routes.extend(received.routes.into_iter().map(route_of));
        if !received.last {
            return Taken::Yes;
        }
        let routes = self.parts.remove(&from).map(|parts| parts.routes).unwrap_or_default();
        let receiver = Incarnation(received.receiver);
        // The snapshot was meant for an earlier incarnation of this node. The sender sends a new one when it learns of
        // the current incarnation.
        if receiver < self.me {
            return Taken::Yes;
        }
        let snapshot = RouteSnapshot { incarnation, sequence: received.sequence, routes };
        if self.routes.install(from, &snapshot) == UpdateOutcome::Known {
            self.received_as.insert(from, receiver);
        }
        Taken::Yes
    }

    /// Compares a peer's digest with the local copy of its routes. The peer waits for the result before it acknowledges
    /// its clients' subscriptions.
    pub(crate) fn digest(&mut self, from: NodeId, received: RoutesDigest) -> Taken {
        let incarnation = Incarnation(received.incarnation);
        let received = RouteDigest { incarnation, sequence: received.sequence, digest: received.digest };
        self.taken(from, incarnation, |routes| routes.compare(from, received))
    }

    fn taken(&mut self, from: NodeId, of: Incarnation, update: impl FnOnce(&mut PeerRoutes) -> UpdateOutcome) -> Taken {
        match self.counts(from, of) {
            Counts::Yes => {}
            Counts::NotYet => return Taken::StartOver,
            Counts::Over => return Taken::Yes,
        }
        match update(&mut self.routes) {
            UpdateOutcome::Known | UpdateOutcome::Over => Taken::Yes,
            // A peer whose routes are unknown receives every message, so a missed change does no harm.
            UpdateOutcome::Missing if !self.routes.knows(from, Incarnation(0)) => Taken::Yes,
            UpdateOutcome::Missing => Taken::StartOver,
        }
    }

    fn counts(&self, from: NodeId, of: Incarnation) -> Counts {
        match self.members.get(&from) {
            None => Counts::NotYet,
            Some(standing) if of > standing.last => Counts::NotYet,
            Some(standing) if of < standing.last || !standing.alive => Counts::Over,
            Some(_) => Counts::Yes,
        }
    }
}

/// Returns the group's entry in a list sorted by group, and inserts one if it is missing.
fn recipients_in(inboxes: &mut Vec<(InboxGroup, Recipients)>, group: InboxGroup) -> &mut Recipients {
    let place = inboxes.binary_search_by_key(&group, |(group, _)| *group).unwrap_or_else(|place| {
        inboxes.insert(place, (group, Recipients::default()));
        place
    });
    &mut inboxes[place].1
}

fn route_of(Route { filter, count, away, qos_0_only }: Route) -> rollcall_routing::Route {
    rollcall_routing::Route { filter, count, away, qos_0_only }
}
