//! Stores the routes that other nodes announced, and selects the nodes and inbox groups that receive a message.
//!
//! A node acknowledges a peer's routes only when it can forward messages along them, that is, once it knows that the
//! peer is live. A node that starts a new incarnation invalidates the routes it received earlier, because peers did not
//! wait for its acknowledgements while it was considered dead.
//!
//! A `plain` subscriber is a non-shared one. The `groups` of a match or a delivery are the keys of shared
//! subscriptions, and are unrelated to inbox groups. An *inbox group* is a Raft group that stores the queues (inboxes)
//! of persistent sessions. An *incarnation* is one period in which a node holds its lease. A *pattern route*, such as
//! `devices/{id}/#`, stands for all subscriptions whose filter has the subscriber's client id at that level.

use crate::member_choice;
use rollcall_contracts::{FanOut, NodeDelivery, UnservedGroup, WillRecipients, mutants::Mutant};
use rollcall_inbox::{MemberChoice, Recipients};
use rollcall_mesh::ItemOutcome;
use rollcall_proto::{Route, RouteChange, RoutesDigest, RoutesPart};
use rollcall_routing::{
    Affinity, Group, PeerRoutes, Preference, RouteDigest, RouteMatches, RouteSnapshot, SelectionInput, Strategy,
    UpdateOutcome, UsedShares, hash_of_client,
};
use rollcall_types::{ClientId, Destination, InboxGroup, Incarnation, LogIndex, NodeId, QoS};
use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tokio::sync::Notify;

/// The maximum number of routes accepted from one peer. A peer with more routes receives every message.
const ROUTES_OF_PEER_MAX: usize = 4_000_000;

/// The liveness of a member according to this node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MemberLiveness {
    pub last_incarnation: Incarnation,
    /// Whether the member serves or may serve soon.
    pub alive: bool,
}

#[derive(Default)]
pub(crate) struct RemoteRoutes {
    routes: PeerRoutes,
    /// Selects the node for a shared subscription. Each node is weighted by its number of members.
    strategy: Strategy,
    members: BTreeMap<NodeId, MemberLiveness>,
    me: Incarnation,
    /// This node's incarnation when it received each peer's routes.
    received_in_incarnation: BTreeMap<NodeId, Incarnation>,
    partial_snapshots: BTreeMap<NodeId, PartialSnapshot>,
    /// Notified when a shared subscription is used whose members' loads have not been requested yet.
    pub(crate) share_used: Arc<Notify>,
}

/// A route snapshot whose last part has not arrived yet.
#[derive(Default)]
struct PartialSnapshot {
    next_part: u32,
    routes: Vec<rollcall_routing::Route>,
}

/// How the incarnation in an announcement compares with the sender's known incarnation.
enum IncarnationStatus {
    Current,
    /// This node has not learned of the incarnation yet.
    NotYetKnown,
    Stale,
}

impl RemoteRoutes {
    pub(crate) fn new(strategy: Strategy) -> Self {
        RemoteRoutes { strategy, ..RemoteRoutes::default() }
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.routes.is_empty()
    }

    pub(crate) fn set_local_node(&mut self, me: NodeId) {
        self.routes.set_local_node(me);
    }

    /// Updates the other members and this node's incarnation. Streams to the live members must already exist.
    pub(crate) fn set_members(&mut self, me: Incarnation, members: &BTreeMap<NodeId, MemberLiveness>) {
        let live_incarnations =
            members.iter().map(|(node, member)| (*node, member.alive.then_some(member.last_incarnation))).collect();
        self.routes.set_peers(&live_incarnations);

        // Drop the routes of dead members, so that no message is forwarded to them.
        for (node, member) in members {
            if !member.alive {
                self.routes.fence(*node, member.last_incarnation);
            }
        }

        if me == self.me && me > Incarnation(0) {
            self.assume_no_routes_of_newcomers(members);
        }

        self.members.clone_from(members);
        self.partial_snapshots.retain(|node, _| members.contains_key(node));
        self.received_in_incarnation.retain(|node, _| members.contains_key(node));
        self.me = self.me.max(me);

        // Routes that arrived in an earlier incarnation of this node may have missed changes, so discard them.
        for (node, received_in) in &self.received_in_incarnation {
            if *received_in < self.me {
                self.routes.invalidate(*node);
            }
        }
    }

    /// A peer that registers after this node grants no subscription before this node has acknowledged its route. Until
    /// then it needs no message, and would delay all publishers if its link is bad.
    fn assume_no_routes_of_newcomers(&mut self, members: &BTreeMap<NodeId, MemberLiveness>) {
        for (node, &MemberLiveness { last_incarnation: incarnation, alive }) in members {
            let is_new = self.members.get(node).is_some_and(|before| before.last_incarnation < incarnation);
            let empty = RouteSnapshot { incarnation, sequence: 0, routes: Vec::new() };

            if alive && is_new && self.routes.install(*node, &empty) == UpdateOutcome::InSync {
                self.received_in_incarnation.insert(*node, self.me);
            }
        }
    }

    /// Returns the number of live peers whose routes this node lacks.
    pub(crate) fn unknown_peer_count(&self) -> usize {
        let live = self.members.iter().filter(|(_, member)| member.alive);
        live.filter(|(node, member)| !self.routes.has_routes_of(**node, member.last_incarnation)).count()
    }

    /// Sets the number of local members of a shared subscription.
    pub(crate) fn set_local_members(&mut self, group: &str, count: u32, away: bool, qos_0_only: u32) {
        self.routes.set_local_members(group, count, away, qos_0_only);
    }

    pub(crate) fn set_inbox_routes(&mut self, group: InboxGroup, routes: &[&rollcall_inbox::Route]) {
        for route in routes {
            self.routes.set_inbox_route(group, &route.filter, route.count, route.offline);
        }
    }

    pub(crate) fn set_inbox_index(&mut self, group: InboxGroup, index: LogIndex) {
        self.routes.set_inbox_index(group, index);
    }

    /// Returns the destinations that have QoS 1 or 2 members of a shared subscription, and whether each has a connected
    /// member.
    pub(crate) fn member_destinations(&self, shared: &str) -> Vec<(Destination, bool)> {
        self.routes.group(shared, QoS::AtLeastOnce).into_iter().flat_map(Group::members).collect()
    }

    /// Selects the nodes and inbox groups that receive a message: all that have non-shared subscribers, and one for
    /// each shared subscription with remote members. A peer whose routes are unknown receives every message, but must
    /// skip the shared subscriptions that are served elsewhere.
    pub(crate) fn fan_out(&self, matches: &RouteMatches, topic: &str, qos: QoS, client_hash: u64) -> FanOut {
        // An inbox group that is chosen for a shared subscription selects the member itself, by this rule.
        let inbox_member_choice = || match self.strategy.for_hash(client_hash) {
            Strategy::RoundRobin => MemberChoice::RoundRobin,
            Strategy::Random => MemberChoice::ByHash(rand::random()),
            Strategy::HashOfClient => MemberChoice::ByHash(client_hash),
        };

        // `preferred_turn` is an output of `choose_by_load`. It stays `None` unless the choice was limited to members
        // with capacity. It then holds the round-robin counter or random number that selected among them.
        let preferred_turn = Cell::new(None);
        let choose = |group: &str| self.choose_by_load(group, qos, client_hash, &preferred_turn);
        let mut plan = self.fan_out_with(matches, topic, qos, client_hash, choose, inbox_member_choice);

        // If overloaded members were avoided here, the inbox groups must avoid them too.
        if let Some(turn) = preferred_turn.get() {
            self.avoid_overloaded_inbox_members(&mut plan.inboxes, turn);
        }
        plan
    }

    /// Selects the destination of a shared subscription, and avoids overloaded members if their loads are known. A
    /// *turn* is the number that selects among the members: a counter for round robin, and otherwise a random number.
    /// `preferred_turn` receives it if the choice was limited to the members that have capacity.
    fn choose_by_load(
        &self,
        key: &str,
        qos: QoS,
        client_hash: u64,
        preferred_turn: &Cell<Option<u64>>,
    ) -> Option<Destination> {
        if self.strategy.for_hash(client_hash) == Strategy::HashOfClient {
            // A publisher's messages must keep going to the same member, whatever its load.
            return self.choose(key, qos, client_hash, &BTreeSet::new());
        }

        let destinations = self.routes.destinations(key)?;

        // The members' loads are requested only for shared subscriptions that are in use.
        let is_first_use_since_load_request = destinations.mark_used();
        if is_first_use_since_load_request {
            self.share_used.notify_one();
        }

        let candidates = destinations.for_qos(qos);
        let random = if self.strategy == Strategy::Random { rand::random() } else { 0 };

        // A preference lists the members that have capacity. `turn` selects one of them.
        if destinations.preference().is_some() {
            let turn = if self.strategy == Strategy::Random { random } else { candidates.next_turn() };
            if let Some(destination) = destinations.choose_preferred(qos, turn) {
                preferred_turn.set(Some(turn));
                return Some(destination);
            }
        }

        // There is no preference, or the preferred member has left.
        candidates.choose(self.strategy, SelectionInput { random, client_hash }, &BTreeSet::new())
    }

    /// An inbox group selects the member of a shared subscription from a hash that the sender supplies. For each group
    /// with overloaded members, searches for a hash that selects a member with capacity. `turn` seeds the search.
    #[inline(never)]
    fn avoid_overloaded_inbox_members(&self, inboxes: &mut [(InboxGroup, Recipients)], turn: u64) {
        for (group, recipients) in inboxes {
            // A shared subscription has a preference only while some of its members are overloaded.
            let preferences = recipients.shared.iter().filter_map(|key| self.preference(key));
            if let Some(choice) = member_choice::preferring(preferences, *group, turn) {
                recipients.choice = choice;
            }
        }
    }

    pub(crate) fn take_used_shares(&self, after: &str, members_max: u64) -> UsedShares {
        self.routes.take_used_shares(after, members_max)
    }

    pub(crate) fn preference(&self, key: &str) -> Option<&Preference> {
        self.routes.destinations(key)?.preference()
    }

    pub(crate) fn set_preference(&mut self, key: &str, preference: Option<Preference>) {
        self.routes.set_preference(key, preference);
    }

    /// Like `fan_out`, for an event about one client. The client id determines which node or inbox group receives
    /// the event for each shared subscription, so all nodes that know the same members select the same one.
    pub(crate) fn event_fan_out(
        &self,
        matches: &RouteMatches,
        topic: &str,
        client_id: &ClientId,
        me: NodeId,
    ) -> FanOut {
        let affinity = Affinity::of(client_id.as_str());
        let inbox_member_choice = || MemberChoice::ByHash(hash_of_client(client_id.as_str()));
        let choose = |group: &str| self.routes.choose_by_affinity(group, affinity, me);

        // The broker publishes the event, so there is no publishing client to hash.
        let client_hash = 0;
        self.fan_out_with(matches, topic, QoS::AtLeastOnce, client_hash, choose, inbox_member_choice)
    }

    /// Builds the plan from the matching routes. `choose` selects the destination of a shared subscription. If that is
    /// an inbox group, `inbox_member_choice` returns the rule by which the inbox group selects a member.
    fn fan_out_with(
        &self,
        matches: &RouteMatches,
        topic: &str,
        qos: QoS,
        client_hash: u64,
        choose: impl Fn(&str) -> Option<Destination>,
        inbox_member_choice: impl Fn() -> MemberChoice,
    ) -> FanOut {
        let has_inboxes = !matches.inboxes.is_empty() || !matches.inbox_conditions.is_empty();
        if matches.nodes.is_empty() && matches.groups.is_empty() && !has_inboxes {
            return FanOut::local_only();
        }

        // Every node and inbox group with a non-shared subscriber gets the message.
        let mut local = NodeDelivery { client_hash, ..NodeDelivery::all_subscribers() };
        // The lists are sorted vectors, because a `BTreeMap` would need a large, slow allocation for every message.
        let mut peers: Vec<_> = matches.nodes.iter().map(|node| (*node, NodeDelivery::plain())).collect();
        let plain = |group: &InboxGroup| (*group, Recipients { plain: true, ..Recipients::default() });
        let mut inboxes: Vec<_> = matches.inboxes.iter().map(plain).collect();

        // An inbox group does not evaluate `$where` conditions, so it is sent the ids of those that the message passed.
        for (group, condition) in matches.inbox_conditions.keys() {
            let recipients = recipients_entry(&mut inboxes, *group);
            recipients.plain = true;
            recipients.conditions.push(*condition);
        }

        // Each shared subscription goes to one destination. If that is not this node, its local members are excluded.
        for share_key in &matches.groups {
            match choose(share_key) {
                Some(Destination::Local) => local.groups.push(share_key.clone()),
                Some(Destination::Peer(node)) => {
                    local.except.get_or_insert_default().push(share_key.clone());
                    let delivery = peer_entry(&mut peers, node, NodeDelivery::none);
                    delivery.groups.push(share_key.clone());
                    delivery.client_hash = client_hash;
                }
                Some(Destination::Inboxes(inbox_group)) => {
                    local.except.get_or_insert_default().push(share_key.clone());
                    let recipients = recipients_entry(&mut inboxes, inbox_group);
                    recipients.shared.push(share_key.clone());
                    recipients.choice = inbox_member_choice();
                }
                None => {}
            }
        }

        // A condition may change before the message is applied, so each inbox group is sent the log index up to which
        // this node knew its routes.
        for (group, recipients) in &mut inboxes {
            recipients.routes_index = matches.inbox_indexes.get(group).copied().unwrap_or_default();
        }

        // A peer whose routes are unknown serves all its shared subscriptions, except those that this node knows,
        // because they already have a destination.
        for &node in &matches.unannounced {
            let local_groups = self
                .routes
                .matching_local_groups(topic, qos)
                .filter(|local_group| !matches.groups.contains(*local_group));

            let except = local_groups.chain(&matches.groups).cloned().collect();
            let delivery = peer_entry(&mut peers, node, NodeDelivery::plain);
            delivery.except = Some(except);
            delivery.client_hash = client_hash;
        }
        FanOut { local, peers, inboxes, routes_version: None }
    }

    /// Returns the nodes and inbox groups that may deliver a will of this client on this topic. `$where` conditions are
    /// assumed to pass.
    pub(crate) fn will_recipients(&self, topic: &str, client_id: &ClientId) -> WillRecipients {
        // Two lookups find all routes: every route of a node matches QoS 0, and every route of an inbox group QoS 1.
        let node_matches = self.routes.matching_routes_unresolved(topic, QoS::AtMostOnce);
        let inbox_matches = self.routes.matching_routes_unresolved(topic, QoS::AtLeastOnce);

        // A node's pattern route does not count if the topic names this client, whose subscriptions end with its
        // connection.
        let patterns_of_others = node_matches.patterns.into_iter().filter(|pattern| pattern.client_id != *client_id);
        let pattern_nodes = patterns_of_others.flat_map(|pattern| pattern.nodes);

        // A persistent member of a shared subscription gets a QoS 0 will directly from its node, where a later message
        // from its inbox could overtake the will. So the nodes of such subscriptions count as recipients too.
        let shared_member_nodes = inbox_matches
            .groups
            .iter()
            .filter(|shared| self.has_member_in_inbox(shared))
            .filter_map(|shared| self.routes.group(shared, QoS::AtMostOnce))
            .flat_map(Group::members)
            .filter_map(|(to, _is_connected)| if let Destination::Peer(node) = to { Some(node) } else { None });

        let inboxes_with_conditions = inbox_matches.inbox_conditions.into_keys().map(|(group, _condition)| group);
        let pattern_inboxes = inbox_matches.patterns.into_iter().map(|pattern| (pattern.client_id, pattern.inboxes));
        WillRecipients {
            nodes: pattern_nodes.chain(node_matches.nodes).chain(shared_member_nodes).collect(),
            inboxes: inboxes_with_conditions.chain(inbox_matches.inboxes).collect(),
            pattern_inboxes: pattern_inboxes.collect(),
        }
    }

    fn has_member_in_inbox(&self, shared: &str) -> bool {
        self.member_destinations(shared).iter().any(|(to, _is_connected)| matches!(to, Destination::Inboxes(_)))
    }

    /// Returns the routes that match a topic. Pattern routes are listed apart, because the node of the client that the
    /// topic names has not been looked up yet.
    pub(crate) fn matches_before_lookup(&self, topic: &str, qos: QoS) -> RouteMatches {
        let mut matches = self.routes.matching_routes_unresolved(topic, qos);
        if Mutant::UnknownRoutesMatchNothing.is_on() {
            let unknown = std::mem::take(&mut matches.unannounced);
            matches.nodes.retain(|node| !unknown.contains(node));
        }
        matches
    }

    /// Selects a node or inbox group that has not been tried yet, for a shared-subscription message that could not be
    /// delivered.
    pub(crate) fn choose_next_destination(&self, unserved: &UnservedGroup) -> Option<Destination> {
        self.choose(&unserved.group, QoS::AtLeastOnce, unserved.client_hash, &unserved.tried)
    }

    fn choose(&self, group: &str, qos: QoS, client_hash: u64, tried: &BTreeSet<Destination>) -> Option<Destination> {
        let strategy = self.strategy.for_hash(client_hash);
        let random = if strategy == Strategy::Random { rand::random() } else { 0 };
        self.routes.choose(group, qos, strategy, SelectionInput { random, client_hash }, tried)
    }

    pub(crate) fn apply_change(&mut self, from: NodeId, change: RouteChange) -> ItemOutcome {
        let Some(route) = change.route else { return ItemOutcome::Accepted };
        let incarnation = Incarnation(change.incarnation);
        let change =
            rollcall_routing::RouteChange { incarnation, sequence: change.sequence, route: decode_route(route) };
        self.update_if_current(from, incarnation, |routes| routes.apply(from, &change))
    }

    /// Collects one part of a peer's route snapshot, and replaces the peer's routes when the last part arrives.
    /// `Accepted` acknowledges the part, even if it was discarded. `Restart` makes the peer restart its stream, which
    /// begins with a new snapshot.
    pub(crate) fn apply_snapshot_part(&mut self, from: NodeId, received: RoutesPart) -> ItemOutcome {
        let parts = self.partial_snapshots.entry(from).or_default();
        if received.part == 0 {
            *parts = PartialSnapshot::default();
        }

        // The parts must arrive in order, and stay within the limit on routes.
        let is_acceptable =
            received.part == parts.next_part && parts.routes.len() + received.routes.len() <= ROUTES_OF_PEER_MAX;
        if !is_acceptable {
            // Drop the incomplete snapshot. A peer whose routes are unknown receives every message.
            self.partial_snapshots.remove(&from);
            self.routes.invalidate(from);
            return ItemOutcome::Accepted;
        }

        let incarnation = Incarnation(received.incarnation);

        // Before the snapshot is completed, check that it comes from the peer's current incarnation.
        if received.last {
            match self.incarnation_status(from, incarnation) {
                IncarnationStatus::Current => {}
                IncarnationStatus::NotYetKnown => return ItemOutcome::Restart,
                IncarnationStatus::Stale => {
                    self.partial_snapshots.remove(&from);
                    return ItemOutcome::Accepted;
                }
            }
        }

        let Some(parts) = self.partial_snapshots.get_mut(&from) else { return ItemOutcome::Accepted };
        parts.next_part += 1;
        parts.routes.extend(received.routes.into_iter().map(decode_route));

        if !received.last {
            return ItemOutcome::Accepted;
        }

        let routes = self.partial_snapshots.remove(&from).map(|parts| parts.routes).unwrap_or_default();
        let receiver_incarnation = Incarnation(received.receiver);

        // The snapshot was meant for an earlier incarnation of this node. The sender sends a new one when it learns of
        // the current incarnation.
        if receiver_incarnation < self.me {
            return ItemOutcome::Accepted;
        }

        let snapshot = RouteSnapshot { incarnation, sequence: received.sequence, routes };
        if self.routes.install(from, &snapshot) == UpdateOutcome::InSync {
            self.received_in_incarnation.insert(from, receiver_incarnation);
        }

        ItemOutcome::Accepted
    }

    /// Compares a peer's digest with the local copy of its routes. The peer waits for the result before it acknowledges
    /// its clients' subscriptions.
    pub(crate) fn check_digest(&mut self, from: NodeId, received: RoutesDigest) -> ItemOutcome {
        let incarnation = Incarnation(received.incarnation);
        let received = RouteDigest { incarnation, sequence: received.sequence, digest: received.digest };
        self.update_if_current(from, incarnation, |routes| routes.compare(from, received))
    }

    /// Runs `update` if the announcement comes from the peer's current incarnation. Returns `Restart` if the peer must
    /// restart its stream and send a snapshot: this node does not know the incarnation yet, or its copy of the routes
    /// is wrong.
    fn update_if_current(
        &mut self,
        from: NodeId,
        incarnation: Incarnation,
        update: impl FnOnce(&mut PeerRoutes) -> UpdateOutcome,
    ) -> ItemOutcome {
        match self.incarnation_status(from, incarnation) {
            IncarnationStatus::Current => {}
            IncarnationStatus::NotYetKnown => return ItemOutcome::Restart,
            IncarnationStatus::Stale => return ItemOutcome::Accepted,
        }

        // `has_routes_of` also accepts later incarnations, so 0 matches all of them.
        let any_incarnation = Incarnation(0);
        match update(&mut self.routes) {
            UpdateOutcome::InSync | UpdateOutcome::Stale => ItemOutcome::Accepted,
            // A peer whose routes are unknown receives every message, so a missed change does no harm.
            UpdateOutcome::NeedsSnapshot if !self.routes.has_routes_of(from, any_incarnation) => ItemOutcome::Accepted,
            UpdateOutcome::NeedsSnapshot => ItemOutcome::Restart,
        }
    }

    pub(crate) fn has_ended(&self, node: NodeId, incarnation: Incarnation) -> bool {
        matches!(self.incarnation_status(node, incarnation), IncarnationStatus::Stale)
    }

    fn incarnation_status(&self, from: NodeId, incarnation: Incarnation) -> IncarnationStatus {
        match self.members.get(&from) {
            None => IncarnationStatus::NotYetKnown,
            Some(member) if incarnation > member.last_incarnation => IncarnationStatus::NotYetKnown,
            Some(member) if incarnation < member.last_incarnation || !member.alive => IncarnationStatus::Stale,
            Some(_) => IncarnationStatus::Current,
        }
    }
}

/// Returns the group's entry in a list sorted by group, and inserts one if it is missing.
fn recipients_entry(inboxes: &mut Vec<(InboxGroup, Recipients)>, group: InboxGroup) -> &mut Recipients {
    let index = inboxes.binary_search_by_key(&group, |(group, _)| *group).unwrap_or_else(|index| {
        inboxes.insert(index, (group, Recipients::default()));
        index
    });
    &mut inboxes[index].1
}

/// Returns the node's entry in a list sorted by node, and inserts the result of `new` if it is missing.
fn peer_entry(peers: &mut Vec<(NodeId, NodeDelivery)>, node: NodeId, new: fn() -> NodeDelivery) -> &mut NodeDelivery {
    let position = peers.binary_search_by_key(&node, |(node, _)| *node).unwrap_or_else(|position| {
        peers.insert(position, (node, new()));
        position
    });
    &mut peers[position].1
}

fn decode_route(Route { filter, count, away, qos_0_only }: Route) -> rollcall_routing::Route {
    rollcall_routing::Route { filter, count, offline: away, qos_0_only }
}

#[cfg(test)]
impl RemoteRoutes {
    pub(crate) fn matching_routes(&self, topic: &str, qos: QoS) -> RouteMatches {
        self.routes.matching_routes(topic, qos)
    }

    pub(crate) fn plan_fan_out(&self, topic: &str, qos: QoS, client_hash: u64) -> FanOut {
        self.fan_out(&self.matching_routes(topic, qos), topic, qos, client_hash)
    }

    pub(crate) fn plan_event_fan_out(&self, topic: &str, client_id: &ClientId, me: NodeId) -> FanOut {
        self.event_fan_out(&self.matching_routes(topic, QoS::AtLeastOnce), topic, client_id, me)
    }
}
