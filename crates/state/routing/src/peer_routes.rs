//! This node's view of the routes (subscribed topic filters) of other nodes and of inbox groups. It determines where a
//! message is forwarded.
//!
//! A peer whose routes are unknown is assumed to match every topic, so that a node that has just started does not lose
//! the messages it accepts. A peer's routes belong to one incarnation: a newer incarnation replaces them, and a fence
//! drops them.
//!
//! A `group` of type `InboxGroup` is a Raft group that stores inboxes. A `group` that is a string is the key of a
//! shared subscription.
//!
//! A condition is a `$where` expression that a message must satisfy. A pattern route stands for many filters that
//! differ only in a client id. A topic that matches it names one client, and only that client's node and inbox group
//! need the message.

use crate::{
    Affinity, ConditionCache, Group, Preference, Route, RouteChange, RouteDigest, RouteMatches, RouteSnapshot,
    SelectionInput, Strategy, SubscriptionCondition, SubscriptionTable,
    destinations::{GroupDestinations, UsedShares},
    filter_matches,
    pattern_routes::PatternRoutes,
    route_table::RouteTable,
    routes::{Members, route_hash},
    split_shared,
};
use rollcall_types::{
    ConditionId, Destination, IdPattern, InboxGroup, Incarnation, LogIndex, NodeId, QoS, split_condition,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    sync::Arc,
};

/// The result of processing a peer's route announcement.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[must_use]
pub enum UpdateOutcome {
    /// The announcement was applied, or was already known.
    InSync,
    /// An earlier change is missing or the routes differ. The caller must request a full snapshot.
    NeedsSnapshot,
    /// The announcement comes from an ended incarnation or an unknown node.
    Stale,
}

/// The routes of all peers and inbox groups.
#[derive(Clone, Debug, Default)]
pub struct PeerRoutes {
    peers: BTreeMap<NodeId, Peer>,
    /// The peers' non-shared routes. The value is true if the route matches only QoS 0 messages.
    nodes: RouteTable<NodeId, bool>,
    /// The same for shared subscriptions, whose key includes the full filter.
    shared_on_nodes: SubscriptionTable<(NodeId, Arc<str>), bool>,
    /// The inbox groups' non-shared routes. The value is true if the route also matches QoS 0 messages.
    inboxes: RouteTable<InboxGroup, bool>,
    /// True once a route in `inboxes` has matched QoS 0. Until then, such messages skip that table.
    has_qos_0_inboxes: bool,
    shared_in_inboxes: SubscriptionTable<(InboxGroup, Arc<str>), ()>,
    /// For each shared subscription, the number of members on each node (including this one) and in each inbox group.
    groups: BTreeMap<Arc<str>, GroupDestinations>,
    /// The inbox groups' routes for non-shared subscriptions that have a condition.
    conditional_inboxes: SubscriptionTable<(InboxGroup, ConditionId), Arc<SubscriptionCondition>>,
    /// The log index up to which each inbox group's routes are known.
    inbox_indexes: BTreeMap<InboxGroup, LogIndex>,
    /// The conditions of the entries in `groups` that have one.
    group_conditions: BTreeMap<Arc<str>, Arc<SubscriptionCondition>>,
    patterns: PatternRoutes,
    cache: ConditionCache,
    me: NodeId,
}

#[derive(Clone, Debug, Default)]
struct Peer {
    /// The incarnation that is serving or about to serve.
    alive: Option<Incarnation>,
    /// Incarnations up to and including this one have ended.
    fenced: Incarnation,
    /// The incarnation that sent the last installed snapshot.
    incarnation: Incarnation,
    /// Sequence number of the last applied change; `None` until the peer has announced its routes.
    sequence: Option<u64>,
    /// The XOR of the hashes of the peer's routes.
    digest: u64,
    /// The peer's member counts, by the key of the shared subscription.
    shared: BTreeMap<Arc<str>, Members>,
}

impl PeerRoutes {
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets this node's id, which hash-based selection needs to give the same result on all nodes.
    pub fn set_local_node(&mut self, me: NodeId) {
        self.me = me;
    }

    /// Sets the peers, each with its live incarnation if it has one. Drops the routes of unlisted nodes, and fences the
    /// incarnations before each live one. A live peer matches every topic until it announces its routes.
    pub fn set_peers(&mut self, peers: &BTreeMap<NodeId, Option<Incarnation>>) {
        let unlisted: Vec<NodeId> = self.peers.keys().filter(|node| !peers.contains_key(node)).copied().collect();
        for node in unlisted {
            self.drop_routes(node);
            self.peers.remove(&node);
        }

        for (node, alive) in peers {
            self.peers.entry(*node).or_default().alive = *alive;
            if let Some(Incarnation(current)) = *alive {
                self.fence(*node, Incarnation(current.saturating_sub(1)));
            }
        }
    }

    /// Marks the node's incarnations up to and including `up_to` as ended. Their routes are dropped, and they match no
    /// messages.
    pub fn fence(&mut self, node: NodeId, up_to: Incarnation) {
        let Some(peer) = self.peers.get_mut(&node) else { return };
        peer.fenced = peer.fenced.max(up_to);
        if peer.incarnation <= up_to {
            self.drop_routes(node);
        }
    }

    /// Discards a peer's routes. The peer matches every topic until it sends a new snapshot.
    pub fn invalidate(&mut self, node: NodeId) {
        self.drop_routes(node);
    }

    /// Applies one change announced by a peer.
    pub fn apply(&mut self, from: NodeId, change: &RouteChange) -> UpdateOutcome {
        let Some(peer) = self.peers.get_mut(&from) else { return UpdateOutcome::Stale };
        if change.incarnation < peer.incarnation || change.incarnation <= peer.fenced {
            return UpdateOutcome::Stale;
        }

        // A change can be applied only on top of a snapshot from the same incarnation.
        let Some(last_applied) = peer.sequence else { return UpdateOutcome::NeedsSnapshot };
        if change.incarnation != peer.incarnation {
            return UpdateOutcome::NeedsSnapshot;
        }

        if change.sequence <= last_applied {
            return UpdateOutcome::InSync;
        }

        if change.sequence > last_applied + 1 {
            return UpdateOutcome::NeedsSnapshot;
        }

        peer.sequence = Some(change.sequence);
        self.set_peer_route(from, &change.route);
        UpdateOutcome::InSync
    }

    /// Installs a snapshot of a peer's routes.
    pub fn install(&mut self, from: NodeId, snapshot: &RouteSnapshot) -> UpdateOutcome {
        let Some(peer) = self.peers.get(&from) else { return UpdateOutcome::Stale };
        if snapshot.incarnation < peer.incarnation || snapshot.incarnation <= peer.fenced {
            return UpdateOutcome::Stale;
        }

        let has_newer_routes = snapshot.incarnation == peer.incarnation
            && peer.sequence.is_some_and(|applied| applied > snapshot.sequence);
        if has_newer_routes {
            return UpdateOutcome::InSync;
        }

        self.drop_routes(from);
        if let Some(peer) = self.peers.get_mut(&from) {
            peer.incarnation = snapshot.incarnation;
            peer.sequence = Some(snapshot.sequence);
        }

        for route in &snapshot.routes {
            self.set_peer_route(from, route);
        }

        UpdateOutcome::InSync
    }

    /// Compares the hash that a peer sent of its routes with this node's copy of them. In-flight changes cause no
    /// mismatch, because hashes and changes arrive in the order in which they were sent.
    pub fn compare(&self, from: NodeId, received: RouteDigest) -> UpdateOutcome {
        let Some(peer) = self.peers.get(&from) else { return UpdateOutcome::Stale };
        if received.incarnation < peer.incarnation || received.incarnation <= peer.fenced {
            return UpdateOutcome::Stale;
        }

        let Some(last_applied) = peer.sequence else { return UpdateOutcome::NeedsSnapshot };
        if peer.incarnation != received.incarnation {
            return UpdateOutcome::NeedsSnapshot;
        }

        // A digest from before the last applied change or snapshot cannot be compared, so it is ignored.
        let is_digest_outdated = last_applied > received.sequence;
        let is_identical = last_applied == received.sequence && peer.digest == received.digest;
        if is_digest_outdated || is_identical { UpdateOutcome::InSync } else { UpdateOutcome::NeedsSnapshot }
    }

    /// Returns true if the peer's routes are known for this incarnation or a later one.
    #[must_use]
    pub fn has_routes_of(&self, node: NodeId, incarnation: Incarnation) -> bool {
        self.peers.get(&node).is_some_and(|peer| peer.sequence.is_some() && peer.incarnation >= incarnation)
    }

    /// Returns the other nodes, inbox groups and shared subscriptions that match a message with this topic and QoS,
    /// before conditions are applied. A pattern route matches for every destination that announced it.
    #[must_use]
    pub fn matching_routes(&self, topic: &str, qos: QoS) -> RouteMatches {
        let mut matches = self.matching_routes_unresolved(topic, qos);
        matches.include_all_announcers();
        matches
    }

    /// Like [`Self::matching_routes`], but returns the matching pattern routes separately in
    /// [`RouteMatches::patterns`]. The caller must look up the clients that they name, or add every destination that
    /// announced them.
    #[must_use]
    pub fn matching_routes_unresolved(&self, topic: &str, qos: QoS) -> RouteMatches {
        // A serving peer that has not announced its routes yet matches every topic.
        let node_if_unannounced = |(node, peer): (&NodeId, &Peer)| {
            let is_serving = peer.alive.is_some_and(|alive| alive > peer.fenced);
            (is_serving && peer.sequence.is_none()).then_some(*node)
        };

        let unannounced: BTreeSet<NodeId> = self.peers.iter().filter_map(node_if_unannounced).collect();
        let mut matches = RouteMatches { nodes: unannounced.clone(), unannounced, ..RouteMatches::default() };

        self.add_inbox_matches(topic, qos, &mut matches);
        self.add_peer_matches(topic, qos, &mut matches);

        // If an inbox group's pattern route also matches QoS 0, the closure records up to which log index this node
        // knows the group's routes. The group uses it to recognize a message routed before a client went offline.
        matches.patterns = self.patterns.matches(topic, qos, |inbox_group| {
            let known_index = self.inbox_indexes.get(&inbox_group).copied().unwrap_or_default();
            matches.inbox_indexes.insert(inbox_group, known_index);
        });

        // Add the conditions of the matching shared subscriptions, which the caller evaluates.
        let key_and_condition =
            |share_key: &Arc<str>| Some((Arc::clone(share_key), Arc::clone(self.group_conditions.get(share_key)?)));
        if !self.group_conditions.is_empty() {
            matches.group_conditions = matches.groups.iter().filter_map(key_and_condition).collect();
        }

        matches
    }

    /// Returns true if no topic can match, because there is no other node and no inbox has a subscription.
    #[must_use]
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.peers.is_empty()
            && self.inboxes.is_empty()
            && self.shared_in_inboxes.is_empty()
            && self.conditional_inboxes.is_empty()
            && self.patterns.is_empty()
    }

    /// Adds the inbox groups whose routes match. If a match depends on a QoS 0 route or a condition, also records the
    /// log index up to which this node knows the group's routes. The group uses that index to recognize a message that
    /// was routed before a client went offline or a condition changed.
    fn add_inbox_matches(&self, topic: &str, qos: QoS, matches: &mut RouteMatches) {
        let known_index_of = |group| self.inbox_indexes.get(&group).copied().unwrap_or_default();

        // An inbox receives QoS 0 messages only through a route that queues them for an offline client.
        if qos != QoS::AtMostOnce || self.has_qos_0_inboxes {
            self.inboxes.for_each_match(topic, |group, queues_qos_0| {
                if queues_qos_0 {
                    matches.inbox_indexes.insert(group, known_index_of(group));
                }
                if queues_qos_0 || qos != QoS::AtMostOnce {
                    matches.inboxes.insert(group);
                }
            });
        }

        if qos == QoS::AtMostOnce {
            return;
        }

        // Shared and conditional subscriptions in inboxes receive only QoS 1 and 2 messages.
        self.shared_in_inboxes.for_each_match(topic, |(_, share_key), ()| {
            matches.groups.insert(Arc::clone(share_key));
        });
        self.conditional_inboxes.for_each_match(topic, |key, condition| {
            matches.inbox_conditions.insert(*key, Arc::clone(condition));
            let (inbox_group, _) = *key;
            matches.inbox_indexes.insert(inbox_group, known_index_of(inbox_group));
        });
    }

    /// Adds the peers whose non-shared routes match, and the matching shared subscriptions that have members on peers.
    fn add_peer_matches(&self, topic: &str, qos: QoS, matches: &mut RouteMatches) {
        let accepts_qos = |qos_0_only: bool| !qos_0_only || qos == QoS::AtMostOnce;
        self.nodes.for_each_match(topic, |node, qos_0_only| {
            if accepts_qos(qos_0_only) {
                matches.nodes.insert(node);
            }
        });
        self.shared_on_nodes.for_each_match(topic, |(_, share_key), qos_0_only| {
            if accepts_qos(*qos_0_only) {
                matches.groups.insert(Arc::clone(share_key));
            }
        });
    }

    /// Sets this node's member counts for a shared subscription, as announced to peers. Counts of 0 remove the node.
    /// Ignores non-shared filters.
    pub fn set_local_members(&mut self, group: &str, count: u32, offline: bool, qos_0_only: u32) {
        let (group, condition) = split_condition(group);
        if split_shared(group).is_some() {
            self.set_members(&group.into(), condition, Destination::Local, Members { count, offline, qos_0_only });
        }
    }

    /// Sets a route of an inbox group. `count` is its number of subscriptions, and 0 removes the route. For a shared
    /// filter, `offline` means that no member is connected. For any other filter, it means that the route also matches
    /// QoS 0 messages, which are queued for offline clients.
    pub fn set_inbox_route(&mut self, inbox_group: InboxGroup, filter: &str, count: u32, offline: bool) {
        let (filter, condition) = split_condition(filter);

        // The value of a non-shared route without a condition. `None` removes the route.
        let queues_qos_0 = (count > 0).then_some(offline);

        if let Some((_, topic_filter)) = split_shared(filter) {
            let share_key = Arc::from(filter);
            self.set_members(
                &share_key,
                condition,
                Destination::Inboxes(inbox_group),
                Members { count, offline, qos_0_only: 0 },
            );

            if count == 0 {
                self.shared_in_inboxes.remove(&(inbox_group, share_key), topic_filter);
            } else {
                self.shared_in_inboxes.add((inbox_group, share_key), topic_filter, ());
            }
        } else if let Some(condition_text) = condition {
            let key = (inbox_group, ConditionId::of(condition_text));
            if count == 0 {
                self.conditional_inboxes.remove(&key, filter);
            } else {
                self.conditional_inboxes.add(key, filter, self.cache.compile(condition_text));
            }
        } else if let Some(pattern) = IdPattern::from_route_key(filter) {
            self.patterns.set_inboxes(inbox_group, pattern, queues_qos_0);
        } else {
            self.has_qos_0_inboxes |= queues_qos_0 == Some(true);
            self.inboxes.set(inbox_group, filter, queues_qos_0);
        }
    }

    /// Records that all route changes of the inbox group up to this log entry are set.
    pub fn set_inbox_index(&mut self, group: InboxGroup, index: LogIndex) {
        self.inbox_indexes.insert(group, index);
    }

    /// Returns the shared subscriptions that match the topic and have members on this node. Scans all shared
    /// subscriptions.
    pub fn matching_local_groups(&self, topic: &str, qos: QoS) -> impl Iterator<Item = &Arc<str>> {
        let matches = move |group: &str| split_shared(group).is_some_and(|(_, filter)| filter_matches(filter, topic));
        self.groups
            .iter()
            .filter(move |(text, group)| matches(text) && group.for_qos(qos).contains(&Destination::Local))
            .map(|(text, _)| text)
    }

    /// Returns the nodes and inbox groups whose members of a shared subscription can receive messages with this QoS.
    #[must_use]
    pub fn group(&self, group: &str, qos: QoS) -> Option<&Group<Destination>> {
        self.groups.get(group).map(|destinations| destinations.for_qos(qos))
    }

    #[must_use]
    pub fn destinations(&self, group: &str) -> Option<&GroupDestinations> {
        self.groups.get(group)
    }

    /// Returns the shared subscriptions for which this node must request the members' loads (how long their messages
    /// wait), beginning after the key `after`. A subscription qualifies if it has routed a message since it was last
    /// returned, or if it currently skips an overloaded member. Clears the used mark of each returned subscription.
    ///
    /// The returned subscriptions have at most `members_max` members in total. One that has more on its own is never
    /// returned.
    #[must_use]
    pub fn take_used_shares(&self, after: &str, members_max: u64) -> UsedShares {
        let mut used = UsedShares::default();
        let mut total_members = 0;

        let groups = self.groups.range::<str, _>((Bound::Excluded(after), Bound::Unbounded));
        for (key, group) in groups.filter(|(_, group)| group.is_used() || group.preference.is_some()) {
            // The QoS 0 destinations are the nodes, and a node's weight is its number of members.
            let member_count = group.for_qos(QoS::AtMostOnce).weight();

            // A subscription that needs no loads, or is too large, is skipped and stays marked as used. That is
            // intended: a message wakes the task that calls this function only if the mark was not yet set.
            if !group.needs_loads() || member_count > members_max {
                continue;
            }

            total_members += member_count;
            if total_members > members_max {
                used.has_more = true;
                break;
            }

            group.clear_used();
            used.shares.push((key.clone(), group.nodes().collect()));
        }
        used
    }

    pub fn set_preference(&mut self, group: &str, preference: Option<Preference>) {
        if let Some(group) = self.groups.get_mut(group) {
            group.preference = preference.map(Box::new);
        }
    }

    /// Selects a node or inbox group that has members of the shared subscription and is not in `tried`.
    #[must_use]
    pub fn choose(
        &self,
        group: &str,
        qos: QoS,
        strategy: Strategy,
        input: SelectionInput,
        tried: &BTreeSet<Destination>,
    ) -> Option<Destination> {
        let id_of = |destination: &Destination| cluster_wide_id(*destination, self.me);
        self.group(group, qos)?.choose_ranked(strategy, input, tried, id_of)
    }

    /// Selects the node or inbox group that receives all of a shared subscription's messages about one client. `me` is
    /// this node.
    #[must_use]
    pub fn choose_by_affinity(&self, group: &str, affinity: Affinity, me: NodeId) -> Option<Destination> {
        let id_of = |destination: &Destination| cluster_wide_id(*destination, me);
        self.group(group, QoS::AtLeastOnce)?.choose_by_affinity(affinity, id_of)
    }

    /// Adds, changes or removes one route of a peer, and updates this node's digest of that peer's routes.
    fn set_peer_route(&mut self, node: NodeId, route: &Route) {
        let Some(peer) = self.peers.get_mut(&node) else { return };
        let members = Members { count: route.count, offline: route.offline, qos_0_only: route.qos_0_only };
        let (key, condition) = split_condition(&route.filter);

        let Some((_, filter)) = split_shared(key) else {
            // The route is not shared. The table stores only whether it is limited to QoS 0, which is the case if
            // `count` is 0. The value `None` removes the route.
            let qos_0_only = (members.total() > 0).then_some(members.count == 0);
            let previous = match IdPattern::from_route_key(&route.filter) {
                Some(pattern) => self.patterns.set_node(node, pattern, qos_0_only),
                None => self.nodes.set(node, &route.filter, qos_0_only),
            };

            // The digest is the XOR of all route hashes, so this removes the old hash and adds the new one.
            let previous = previous.map(Members::non_shared).unwrap_or_default();
            peer.digest ^= route_hash(&route.filter, previous) ^ route_hash(&route.filter, members);
            return;
        };

        // The route is a shared subscription, so its member counts are stored.
        let share_key: Arc<str> = key.into();
        let previous = match members.total() {
            0 => peer.shared.remove(&share_key),
            _ => peer.shared.insert(Arc::clone(&share_key), members),
        };
        peer.digest ^= route_hash(&share_key, previous.unwrap_or_default()) ^ route_hash(&share_key, members);

        let table_key = (node, Arc::clone(&share_key));
        if members.total() == 0 {
            self.shared_on_nodes.remove(&table_key, filter);
        } else {
            let qos_0_only = members.count == 0;
            self.shared_on_nodes.add(table_key, filter, qos_0_only);
        }

        self.set_members(&share_key, condition, Destination::Peer(node), members);
    }

    /// Sets the member counts of a shared subscription on one node or in one inbox group. The subscription and its
    /// condition are removed when it has no members anywhere.
    fn set_members(
        &mut self,
        share_key: &Arc<str>,
        condition: Option<&str>,
        destination: Destination,
        members: Members,
    ) {
        let group = self.groups.entry(Arc::clone(share_key)).or_default();
        group.set(destination, members);
        if group.is_empty() {
            self.groups.remove(share_key);
            self.group_conditions.remove(share_key);
        } else if let Some(condition) = condition {
            self.group_conditions.entry(Arc::clone(share_key)).or_insert_with(|| self.cache.compile(condition));
        }
    }

    /// Drops all known routes of a peer.
    fn drop_routes(&mut self, node: NodeId) {
        let Some(peer) = self.peers.get_mut(&node) else { return };
        let shared = std::mem::take(&mut peer.shared);
        peer.sequence = None;
        peer.digest = 0;
        self.nodes.remove_all(node);
        self.patterns.remove_node(node);

        for share_key in shared.into_keys() {
            let no_members = Members::default();
            self.set_members(&share_key, None, Destination::Peer(node), no_members);
            self.shared_on_nodes.remove_all(&(node, share_key));
        }
    }
}

/// Returns an id for a node or inbox group. Every node computes the same id.
fn cluster_wide_id(destination: Destination, me: NodeId) -> u64 {
    match destination {
        Destination::Local => me.0,
        Destination::Peer(node) => node.0,
        // Inbox groups count down from the highest id, to stay apart from the node ids.
        Destination::Inboxes(group) => u64::MAX - u64::from(group.0),
    }
}
