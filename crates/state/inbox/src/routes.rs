//! An inbox group's routes: the topic filters that tell the nodes which messages to send to the group.

use std::collections::BTreeSet;
use std::ops::Bound::{Excluded, Unbounded};

use rollcall_types::{ConditionId, LogIndex, QoS, split_condition};

use crate::query::{Route, RouteChanges};
use crate::state::InboxState;

/// Maximum total size of the topic filters in the list of recent route changes.
const WINDOW_BYTES_MAX: usize = 4 << 20;

impl InboxState {
    /// Returns a sorted page of the routes after this filter.
    #[must_use]
    pub fn routes(&self, after: &str, max: usize) -> Vec<Route> {
        let behind = self.filters.subscribers.range::<str, _>((Excluded(after), Unbounded));
        let qos_0 = self.filters.routes_qos_0;
        let routed =
            behind.filter(|(_, users)| users.has_route(qos_0)).map(|(filter, users)| users.route(filter, qos_0));
        let mut routes: Vec<_> =
            routed.take(max).chain(self.filters.conditional.routes_after(after).take(max)).collect();
        routes.extend(self.filters.patterns.routes_after(after));
        routes.sort_by(|one, other| one.filter.cmp(&other.filter));
        routes.truncate(max);
        routes
    }

    /// Returns the index of the last entry that changed a route.
    #[must_use]
    pub fn routes_changed_at(&self) -> LogIndex {
        self.stored.routes_changed_at
    }

    /// Returns the route changes after an entry, or `None` if they are no longer retained. The limit is approximate,
    /// because the changes of one entry are never split.
    #[must_use]
    pub fn route_changes(&self, after: LogIndex, max: usize) -> Option<RouteChanges> {
        let (mut through, mut routes) = (after, Vec::new());
        for (index, route) in self.route_window.after(after)? {
            if *index != through && routes.len() >= max.max(1) {
                return Some(RouteChanges { through, routes });
            }
            through = *index;
            routes.push(route.clone());
        }
        Some(RouteChanges { through: after.max(self.stored.index), routes })
    }

    /// Returns true if a non-shared subscription without a condition matches the topic and can queue a message.
    #[must_use]
    pub fn has_plain_match(&self, topic: &str) -> bool {
        let mut found = false;
        self.filters.plain.for_each_match(topic, |slot, options| {
            found |= options.qos != QoS::AtMostOnce || self.accepts_qos_0(*slot, self.stored.index);
        });
        found
    }

    /// Returns the sorted ids of the conditions of the non-shared QoS 1 and 2 subscriptions that match the topic.
    #[must_use]
    pub fn conditions_for(&self, topic: &str) -> Vec<ConditionId> {
        let mut ids = BTreeSet::new();
        self.filters.conditional.table.for_each_match(topic, |_, (options, accepted)| {
            ids.extend((options.qos != QoS::AtMostOnce).then_some(accepted.current));
        });
        ids.into_iter().collect()
    }

    /// Returns true if a shared subscription with a QoS 1 or 2 member matches the topic.
    #[must_use]
    pub fn has_shared_match(&self, topic: &str) -> bool {
        let mut found = false;
        self.filters.shared.for_each_match(topic, |filter, ()| {
            found |= self.filters.subscribers.get(filter).is_some_and(|users| users.is_routed());
        });
        found
    }

    pub(crate) fn record_route_changes(&mut self) {
        for route in std::mem::take(&mut self.filters.changes) {
            self.stored.routes_changed_at = self.stored.index;
            if let Some(announcements) = &mut self.stored.announcements {
                announcements.record(&route, self.stored.index);
            }
            if route.count == 0 {
                self.stored.round_robin_cursors.remove(split_condition(&route.filter).0);
            }
            self.route_window_bytes += route.filter.len();
            if let Some(oldest) = self.route_window.push(self.stored.index, route) {
                self.route_window_bytes -= oldest.filter.len();
            }
            while self.route_window_bytes > WINDOW_BYTES_MAX
                && let Some(oldest) = self.route_window.pop()
            {
                self.route_window_bytes -= oldest.filter.len();
            }
        }
    }
}
