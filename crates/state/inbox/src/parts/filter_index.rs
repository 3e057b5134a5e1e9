//! Indexes the subscriptions of all inboxes by filter, for topic matching, shared subscription membership and routes.

use std::collections::BTreeMap;
use std::sync::Arc;

use rollcall_filters::{FilterTable, SubscriptionTable};
use rollcall_types::{ClientId, ConditionId, LogIndex, NodeId, QoS, join_condition, split_shared};

use super::conditions::{AcceptedConditions, ConditionIndex};
use super::filter_map::FilterMap;
use super::inbox::Slot;
use super::node_counts::NodeCounts;
use super::options::Options;
use super::patterns::{PatternIndex, pattern_route};
use super::subscribed::{StoredSubscription, Suspension};
use crate::query::Route;

#[derive(Clone, Debug, Default)]
pub(crate) struct FilterIndex {
    /// The non-shared subscriptions without a condition.
    pub(crate) plain: FilterTable<Slot, Options>,
    pub(crate) conditional: ConditionIndex,
    /// Maps a topic to the keys of the matching shared subscriptions.
    pub(crate) shared: SubscriptionTable<Arc<str>, ()>,
    pub(crate) subscribers: FilterMap<Subscribers>,
    pub(crate) patterns: PatternIndex,
    /// The number of QoS 1 and 2 subscriptions that have a route.
    pub(crate) routed_subscriptions: u64,
    pub(crate) offline_subscriptions: u64,
    pub(crate) offline_suspended: u64,
    /// The number of suspended QoS 1 and 2 members of each shared subscription.
    pub(crate) suspended_members: BTreeMap<Arc<str>, u32>,
    /// True if non-shared filters with an offline subscriber have a route for QoS 0 messages.
    pub(crate) routes_qos_0: bool,
    /// Route changes that have not been moved yet to the group's list of recent route changes.
    pub(crate) changes: Vec<Route>,
}

/// The subscribers of one filter.
#[derive(Clone, Debug, Default)]
pub(crate) struct Subscribers {
    pub(crate) all: u32,
    /// `routed` counts the QoS 1 or 2 subscribers, and `routed_connected` counts those of them that are connected.
    /// Non-shared subscriptions with a condition are not counted, because they have routes of their own.
    routed: u32,
    routed_connected: u32,
    /// The number of routed subscribers that a pattern route stands for.
    folded: u32,
    /// The number of offline subscribers, grouped by the node of their last connection.
    pub(crate) offline: NodeCounts,
    pub(crate) members: Option<Box<Members>>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Members {
    condition: Option<Box<str>>,
    pub(crate) connected: BTreeMap<Slot, Options>,
    pub(crate) offline: BTreeMap<Slot, Options>,
}

/// A subscription, and the client's last node if the client is offline.
pub(crate) type IndexedSubscription<'a> = (&'a StoredSubscription, Option<NodeId>);

impl FilterIndex {
    pub(crate) fn with_seed(seed: u64) -> FilterIndex {
        let plain = FilterTable::with_seed(seed);
        let shared = SubscriptionTable::with_seed(seed);
        FilterIndex { plain, shared, conditional: ConditionIndex::with_seed(seed), ..FilterIndex::default() }
    }

    /// Reuses the existing allocation of an equal filter string.
    pub(crate) fn intern(&self, filter: &mut Arc<str>) {
        if let Some((known, _)) = self.subscribers.get_key_value(filter) {
            *filter = known.clone();
        }
    }

    /// Adds, changes or removes a subscription. A change is atomic, so the filter's route never disappears temporarily.
    /// `old` and `new` must have the same key.
    pub(crate) fn replace(
        &mut self,
        slot: Slot,
        client_id: &ClientId,
        old: Option<IndexedSubscription<'_>>,
        new: Option<IndexedSubscription<'_>>,
    ) {
        let old = old.filter(|old| !self.count_if_suspended(*old, -1));
        let new = new.filter(|new| !self.count_if_suspended(*new, 1));
        let Some((either, _)) = new.or(old) else { return };
        let mut key = either.key();

        if either.condition().is_some() {
            self.intern(&mut key);
        }

        let filter = &key;

        // New routes come first, so that a node that has applied only a part of the changes still has a route.
        self.changes.extend(new.and_then(|(new, _)| self.conditional.add_route(new)));

        let shared = split_shared(filter).map(|(_, topics)| topics);
        let users = self.subscribers.get_or_insert_with(filter, || {
            if let Some(topics) = shared {
                self.shared.add(filter.clone(), topics, ());
            }
            let members = || Box::new(Members { condition: either.condition().map(Box::from), ..Members::default() });
            Subscribers { members: shared.map(|_| members()), ..Subscribers::default() }
        });

        let before = users.route_state(self.routes_qos_0);
        for (listed, step) in [(old, -1), (new, 1)] {
            let Some((subscribed, away_from)) = listed else { continue };
            let is_routed = subscribed.qos != QoS::AtMostOnce && (shared.is_some() || subscribed.condition().is_none());
            users.adjust_counts(is_routed, subscribed.is_suspended(), away_from, step);

            if subscribed.qos != QoS::AtMostOnce {
                self.routed_subscriptions = self.routed_subscriptions.saturating_add_signed(step.into());
            }

            if away_from.is_some() {
                self.offline_subscriptions = self.offline_subscriptions.saturating_add_signed(step.into());
            }
        }

        let may_fold = |listed: Option<IndexedSubscription<'_>>| listed.is_some_and(|(one, _)| one.may_fold());
        let step = i32::from(may_fold(new)) - i32::from(may_fold(old));
        let pattern = if step == 0 { None } else { self.patterns.pattern_of(client_id, filter) };
        if pattern.as_ref().is_some_and(|pattern| self.patterns.count(pattern, filter, step)) {
            users.folded = users.folded.saturating_add_signed(step);
        }

        if let Some(members) = &mut users.members {
            members.connected.remove(&slot);
            members.offline.remove(&slot);
            if let Some((subscribed, away_from)) = new {
                let is_absent = away_from.is_some() || subscribed.is_suspended();
                let among = if is_absent { &mut members.offline } else { &mut members.connected };
                among.insert(slot, Options::of(subscribed, Some(filter)));
            }
        } else {
            let has_condition = |(subscribed, _): IndexedSubscription<'_>| subscribed.condition().is_some();
            match old.map(has_condition).filter(|had| Some(*had) != new.map(has_condition)) {
                Some(true) => self.conditional.table.remove(&slot, filter),
                Some(false) => self.plain.remove(&slot, filter),
                None => false,
            };

            if let Some((subscribed, _)) = new {
                let options = Options::of(subscribed, None);
                match AcceptedConditions::of(subscribed) {
                    Some(accepted) => self.conditional.table.add(slot, filter, (options, accepted)),
                    None => self.plain.add(slot, filter, options),
                };
            }
        }

        // An unchanged route is announced again, because the client's QoS 0 messages are queued only from nodes that
        // have seen a route change since its detach.
        let is_offline = self.routes_qos_0 && shared.is_none() && matches!(new, Some((_, Some(_))));
        if is_offline || users.route_state(self.routes_qos_0) != before {
            self.changes.push(users.route(filter, self.routes_qos_0));
        }

        self.changes.extend(old.and_then(|(old, _)| self.conditional.remove_route(old)));
        if users.all == 0 {
            self.subscribers.remove(filter);
            self.shared.remove_all(filter);
        }

        if let Some(pattern) = pattern {
            self.update_pattern_route(&pattern);
        }
    }

    /// Announces or withdraws a pattern after its number of subscriptions has changed.
    pub(crate) fn update_pattern_route(&mut self, pattern: &Arc<str>) {
        if self.patterns.withdraw_if_unused(pattern) {
            self.changes.push(pattern_route(pattern, 0));
        } else if let Some(filters) = self.patterns.announce_if_due(pattern) {
            self.changes.push(pattern_route(pattern, 1));
            for filter in filters {
                let removal = self.fold(&filter);
                self.changes.extend(removal);
            }
        }
    }

    /// Counts one subscriber of the filter as folded. Returns the removal of its route if no other one needs it.
    pub(crate) fn fold(&mut self, filter: &str) -> Option<Route> {
        let users = self.subscribers.get_mut(filter)?;
        users.folded += 1;
        (!users.has_route(self.routes_qos_0)).then(|| users.route(filter, self.routes_qos_0))
    }

    /// Announces the filters of all folded subscriptions, and then withdraws the patterns.
    pub(crate) fn unfold_all(&mut self) {
        for (filter, users) in self.subscribers.iter_mut() {
            if std::mem::take(&mut users.folded) > 0 {
                self.changes.push(users.route(filter, self.routes_qos_0));
            }
        }
        let patterns = std::mem::take(&mut self.patterns);
        self.changes.extend(patterns.routes_after("").map(|route| Route { count: 0, ..route }));
    }

    /// Returns true for a suspended subscription that is only counted: it has no route and matches nothing.
    fn count_if_suspended(&mut self, (subscribed, last_node): IndexedSubscription<'_>, step: i32) -> bool {
        if subscribed.is_suspended() && last_node.is_some() {
            self.offline_suspended = self.offline_suspended.saturating_add_signed(step.into());
        }

        if subscribed.suspension != Suspension::Discarding {
            return false;
        }

        if last_node.is_some() {
            self.offline_subscriptions = self.offline_subscriptions.saturating_add_signed(step.into());
        }

        if subscribed.is_shared() && subscribed.qos != QoS::AtMostOnce {
            let key = subscribed.key();
            let count = self.suspended_members.remove(&key).unwrap_or(0).saturating_add_signed(step);
            self.suspended_members.extend((count > 0).then_some((key, count)));
        }

        true
    }

    /// See [`crate::Query::HasMembers`].
    pub(crate) fn has_members(&self, key: &str) -> bool {
        self.suspended_members.contains_key(key) || self.subscribers.get(key).is_some_and(Subscribers::is_routed)
    }

    pub(crate) fn set_routes_qos_0(&mut self, is_on: bool) {
        self.routes_qos_0 = is_on;
        let affected =
            self.subscribers.iter().filter(|(_, users)| users.members.is_none() && !users.offline.is_empty());
        self.changes.extend(affected.map(|(filter, users)| users.route(filter, is_on)));
    }

    /// Visits the non-shared subscriptions that receive a message with this topic that passed these conditions.
    pub(crate) fn for_each_plain_match(
        &self,
        topic: &str,
        passed: &[ConditionId],
        routes_index: LogIndex,
        mut visit: impl FnMut(Slot, &Options),
    ) {
        self.plain.for_each_match(topic, |slot, options| visit(*slot, options));
        if !self.conditional.table.is_empty() {
            self.conditional.table.for_each_match(topic, |slot, (options, accepted)| {
                if accepted.accepts(passed, routes_index) {
                    visit(*slot, options);
                }
            });
        }
    }

    /// Returns a suspended member that keeps the messages of the shared subscription.
    pub(crate) fn keeping_member(&self, filter: &str) -> Option<(Slot, &Options)> {
        self.members(filter)?.offline.iter().map(|(slot, options)| (*slot, options)).find(|(_, one)| one.is_suspended)
    }

    pub(crate) fn members(&self, filter: &str) -> Option<&Members> {
        self.subscribers.get(filter)?.members.as_deref()
    }
}

impl Subscribers {
    pub(crate) fn is_routed(&self) -> bool {
        self.routed > 0
    }

    pub(crate) fn has_route(&self, routes_qos_0: bool) -> bool {
        self.route_state(routes_qos_0).0 > 0
    }

    pub(crate) fn route(&self, filter: &str, routes_qos_0: bool) -> Route {
        let (count, offline) = self.route_state(routes_qos_0);
        let condition = self.members.as_ref().and_then(|members| members.condition.as_deref());
        Route { filter: join_condition(filter, condition).into_owned(), count, offline }
    }

    fn route_state(&self, routes_qos_0: bool) -> (u32, bool) {
        match (&self.members, self.routed_connected) {
            (None, _) if routes_qos_0 && !self.offline.is_empty() => (1, true),
            (None, _) => (u32::from(self.routed > self.folded), false),
            (Some(_), 0) => (self.routed, self.is_routed()),
            (Some(_), connected) => (connected, false),
        }
    }

    fn adjust_counts(&mut self, is_routed: bool, is_suspended: bool, away_from: Option<NodeId>, step: i32) {
        let add = |count: &mut u32| *count = count.saturating_add_signed(step);
        add(&mut self.all);
        if is_routed {
            add(&mut self.routed);
            if away_from.is_none() && !is_suspended {
                add(&mut self.routed_connected);
            }
        }

        if let Some(node) = away_from {
            self.offline.adjust(node, step);
        }
    }
}
