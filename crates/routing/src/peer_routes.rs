//! The routes of the other nodes and of the inbox groups as this node knows them, and who wants a message.
//!
//! A peer whose routes are not known is taken to want everything: a node that has just started must not lose what it
//! accepts. Each peer's routes belong to one incarnation; a newer one starts afresh, and a fenced one's are dropped.

use crate::{
    Affinity, Draw, Group, Route, RouteChange, RouteDigest, RouteSnapshot, Strategy, SubscriptionTable, filter_matches,
    homes::Homes,
    routes::{Members, hash_of},
    split_shared,
};
use rollcall_types::{Home, InboxGroup, Incarnation, NodeId, QoS};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The outcome of a peer's announcement.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[must_use]
pub enum UpdateOutcome {
    /// It is known now, or was already.
    Known,
    /// Something before it is missing or differs: ask for all routes.
    Missing,
    /// It is of an incarnation that is over.
    Over,
}

/// The routes of all peers and inbox groups.
#[derive(Clone, Debug, Default)]
pub struct PeerRoutes {
    peers: BTreeMap<NodeId, Peer>,
    /// With whether only messages of QoS 0 are wanted.
    table: SubscriptionTable<Interest, bool>,
    /// Each with the whole text of its shared group, if it is shared.
    inboxes: SubscriptionTable<(InboxGroup, Option<Arc<str>>), ()>,
    /// Members by home, this node's included.
    groups: BTreeMap<Arc<str>, Homes>,
    me: NodeId,
}

/// Who has a route: a node, for itself or as home of some members of a shared group (named by its whole text).
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Interest {
    node: NodeId,
    group: Option<Arc<str>>,
}

#[derive(Clone, Debug, Default)]
struct Peer {
    /// The incarnation that serves, or may soon.
    alive: Option<Incarnation>,
    /// Incarnations up to this one are over.
    fenced: Incarnation,
    incarnation: Incarnation,
    /// Number of the last change; `None` until its routes were announced.
    sequence: Option<u64>,
    digest: u64,
    shared: BTreeMap<Arc<str>, Members>,
}

/// Who of the other nodes and the inbox groups wants a message.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Interested {
    /// Nodes with plain subscriptions, or whose routes are not known.
    pub nodes: BTreeSet<NodeId>,
    /// Those of them whose routes are not known.
    pub unannounced: BTreeSet<NodeId>,
    /// Inbox groups with plain subscriptions.
    pub inboxes: BTreeSet<InboxGroup>,
    /// Shared groups with members there, by their whole text.
    pub groups: BTreeSet<Arc<str>>,
}

impl PeerRoutes {
    /// No peers.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Which node this is, so that all choose alike by the hash of a client.
    pub fn identify(&mut self, me: NodeId) {
        self.me = me;
    }

    /// The peers there are, with the incarnations that serve, or may soon. What others announced is dropped, earlier
    /// incarnations are over, and one that serves wants everything until it announces.
    pub fn set_peers(&mut self, peers: &BTreeMap<NodeId, Option<Incarnation>>) {
        let gone: Vec<NodeId> = self.peers.keys().filter(|node| !peers.contains_key(node)).copied().collect();
        for node in gone {
            self.forget(node);
            self.peers.remove(&node);
        }
        for (node, alive) in peers {
            self.peers.entry(*node).or_default().alive = *alive;
            if let Some(Incarnation(alive)) = *alive {
                self.fence(*node, Incarnation(alive.saturating_sub(1)));
            }
        }
    }

    /// Incarnations of a node up to this one are over: their routes are dropped, and nothing is kept for them.
    pub fn fence(&mut self, node: NodeId, up_to: Incarnation) {
        let Some(peer) = self.peers.get_mut(&node) else { return };
        peer.fenced = peer.fenced.max(up_to);
        if peer.incarnation <= up_to {
            self.forget(node);
        }
    }

    /// What is known of a peer counts no more: it wants everything until it announces all its routes again.
    pub fn unlearn(&mut self, node: NodeId) {
        self.forget(node);
    }

    /// Applies one change announced by a peer.
    pub fn apply(&mut self, from: NodeId, change: &RouteChange) -> UpdateOutcome {
        let Some(peer) = self.peers.get_mut(&from) else { return UpdateOutcome::Over };
        if change.incarnation < peer.incarnation || change.incarnation <= peer.fenced {
            return UpdateOutcome::Over;
        }
        let Some(sequence) = peer.sequence.filter(|_| change.incarnation == peer.incarnation) else {
            return UpdateOutcome::Missing;
        };
        if change.sequence <= sequence {
            return UpdateOutcome::Known;
        }
        if change.sequence > sequence + 1 {
            return UpdateOutcome::Missing;
        }
        peer.sequence = Some(change.sequence);
        self.set(from, &change.route);
        UpdateOutcome::Known
    }

    /// Installs a snapshot of a peer's routes.
    pub fn install(&mut self, from: NodeId, snapshot: &RouteSnapshot) -> UpdateOutcome {
        let Some(peer) = self.peers.get(&from) else { return UpdateOutcome::Over };
        let older = snapshot.incarnation == peer.incarnation && peer.sequence.is_some_and(|s| s > snapshot.sequence);
        if snapshot.incarnation < peer.incarnation || snapshot.incarnation <= peer.fenced {
            return UpdateOutcome::Over;
        }
        if older {
            return UpdateOutcome::Known;
        }
        self.forget(from);
        if let Some(peer) = self.peers.get_mut(&from) {
            peer.incarnation = snapshot.incarnation;
            peer.sequence = Some(snapshot.sequence);
        }
        for route in &snapshot.routes {
            self.set(from, route);
        }
        UpdateOutcome::Known
    }

    /// Compares a peer's digest with its known routes. Changes in flight do not matter: announcements arrive in order.
    pub fn compare(&self, from: NodeId, received: RouteDigest) -> UpdateOutcome {
        let Some(peer) = self.peers.get(&from) else { return UpdateOutcome::Over };
        if received.incarnation < peer.incarnation || received.incarnation <= peer.fenced {
            return UpdateOutcome::Over;
        }
        let known = peer.sequence.map(|sequence| (peer.incarnation, sequence, peer.digest));
        match known {
            Some((incarnation, sequence, _)) if incarnation == received.incarnation && sequence > received.sequence => {
                UpdateOutcome::Known
            }
            Some(known) if known == (received.incarnation, received.sequence, received.digest) => UpdateOutcome::Known,
            _ => UpdateOutcome::Missing,
        }
    }

    /// Whether the peer's routes are known, in this incarnation or a later one.
    #[must_use]
    pub fn knows(&self, node: NodeId, incarnation: Incarnation) -> bool {
        self.peers.get(&node).is_some_and(|peer| peer.sequence.is_some() && peer.incarnation >= incarnation)
    }

    /// Who wants a message with this topic.
    #[must_use]
    pub fn interested(&self, topic: &str, qos: QoS) -> Interested {
        let unknown = |(node, peer): (&NodeId, &Peer)| {
            let unannounced = peer.sequence.is_none() && peer.alive.is_some_and(|alive| alive > peer.fenced);
            unannounced.then_some(*node)
        };
        let unannounced: BTreeSet<NodeId> = self.peers.iter().filter_map(unknown).collect();
        let mut interested = Interested { nodes: unannounced.clone(), unannounced, ..Interested::default() };
        if qos != QoS::AtMostOnce && !self.inboxes.is_empty() {
            self.inboxes.for_each_match(topic, |(inboxes, group), ()| {
                match group {
                    None => interested.inboxes.insert(*inboxes),
                    Some(group) => interested.groups.insert(Arc::clone(group)),
                };
            });
        }
        if self.table.is_empty() {
            return interested;
        }
        self.table.for_each_match(topic, |interest, qos_0_only| match &interest.group {
            _ if *qos_0_only && qos != QoS::AtMostOnce => {}
            None => {
                interested.nodes.insert(interest.node);
            }
            Some(group) => {
                interested.groups.insert(Arc::clone(group));
            }
        });
        interested
    }

    /// The members of a shared group on this node, as announced to peers; 0: none any more. Other filters change nothing.
    pub fn set_own(&mut self, group: &str, count: u32, away: bool, qos_0_only: u32) {
        if split_shared(group).is_some() {
            self.set_members(&group.into(), Home::Here, Members { count, away, qos_0_only });
        }
    }

    /// A route of an inbox group from now on; with a count of 0 it goes.
    pub fn set_of_inboxes(&mut self, inboxes: InboxGroup, filter: &str, count: u32, away: bool) {
        let (group, filter) = split_shared(filter).map_or((None, filter), |(_, bare)| (Some(Arc::from(filter)), bare));
        if let Some(group) = &group {
            self.set_members(group, Home::Inboxes(inboxes), Members { count, away, qos_0_only: 0 });
        }
        if count == 0 {
            self.inboxes.remove(&(inboxes, group), filter);
        } else {
            self.inboxes.add((inboxes, group), filter, ());
        }
    }

    /// The shared groups with members on this node that a message with this topic is for. Looks at every group there is.
    pub fn own_groups(&self, topic: &str, qos: QoS) -> impl Iterator<Item = &Arc<str>> {
        let matches = move |group: &str| split_shared(group).is_some_and(|(_, filter)| filter_matches(filter, topic));
        self.groups
            .iter()
            .filter(move |(text, group)| matches(text) && group.at(qos).has(&Home::Here))
            .map(|(text, _)| text)
    }

    /// The members of a shared group by home, for messages of this QoS.
    #[must_use]
    pub fn group(&self, group: &str, qos: QoS) -> Option<&Group<Home>> {
        self.groups.get(group).map(|homes| homes.at(qos))
    }

    /// Chooses a home for a shared group among those with members that were not tried for this message.
    #[must_use]
    pub fn choose(
        &self,
        group: &str,
        qos: QoS,
        strategy: Strategy,
        draw: Draw,
        tried: &BTreeSet<Home>,
    ) -> Option<Home> {
        let node = |home: &Home| name_of(*home, self.me);
        self.group(group, qos)?.choose_ranked(strategy, draw, tried, node)
    }

    /// The home whose members of a shared group get all that is about one client; `me` is this node.
    #[must_use]
    pub fn keeper(&self, group: &str, of: Affinity, me: NodeId) -> Option<Home> {
        let name = |home: &Home| name_of(*home, me);
        self.group(group, QoS::AtLeastOnce)?.keeper(of, name)
    }

    fn set(&mut self, node: NodeId, route: &Route) {
        let Some(peer) = self.peers.get_mut(&node) else { return };
        let members = Members { count: route.count, away: route.away, qos_0_only: route.qos_0_only };
        let Some((_, filter)) = split_shared(&route.filter) else {
            let (interest, filter) = (Interest { node, group: None }, &route.filter);
            let before = self.table.options_of(&interest, filter).copied().map(Members::plain).unwrap_or_default();
            peer.digest ^= hash_of(filter, before) ^ hash_of(filter, members);
            if members.total() == 0 {
                self.table.remove(&interest, filter);
            } else {
                self.table.add(interest, filter, members.count == 0);
            }
            return;
        };
        let text: Arc<str> = route.filter.as_str().into();
        let before = match members.total() {
            0 => peer.shared.remove(&text),
            _ => peer.shared.insert(Arc::clone(&text), members),
        };
        peer.digest ^= hash_of(&text, before.unwrap_or_default()) ^ hash_of(&text, members);
        let interest = Interest { node, group: Some(Arc::clone(&text)) };
        if members.total() == 0 {
            self.table.remove(&interest, filter);
        } else {
            self.table.add(interest, filter, members.count == 0);
        }
        self.set_members(&text, Home::Peer(node), members);
    }

    fn set_members(&mut self, text: &Arc<str>, home: Home, members: Members) {
        let group = self.groups.entry(Arc::clone(text)).or_default();
        group.set(home, members);
        if group.is_empty() {
            self.groups.remove(text);
        }
    }

    /// Drops what is known of a peer's routes.
    fn forget(&mut self, node: NodeId) {
        let Some(peer) = self.peers.get_mut(&node) else { return };
        let shared = std::mem::take(&mut peer.shared);
        peer.sequence = None;
        peer.digest = 0;
        self.table.remove_all(&Interest { node, group: None });
        for text in shared.into_keys() {
            self.set_members(&text, Home::Peer(node), Members::default());
            self.table.remove_all(&Interest { node, group: Some(text) });
        }
    }
}

/// What all nodes call a home.
fn name_of(home: Home, me: NodeId) -> u64 {
    match home {
        Home::Here => me.0,
        Home::Peer(node) => node.0,
        Home::Inboxes(group) => u64::MAX - u64::from(group.0),
    }
}
