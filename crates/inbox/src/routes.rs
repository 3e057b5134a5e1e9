//! An inbox group's routes: the topic filters that tell the nodes which messages to send to the group.

use std::ops::Bound::{Excluded, Unbounded};

use rollcall_types::{LogIndex, QoS};

use crate::query::{Route, RouteChanges};
use crate::state::InboxState;

/// Maximum total size of the topic filters in the list of recent route changes.
const WINDOW_BYTES_MAX: usize = 4 << 20;

impl InboxState {
    /// Returns a sorted page of the routes after this filter.
    #[must_use]
    pub fn routes(&self, after: &str, max: usize) -> Vec<Route> {
        let behind = self.filters.subscribers.range::<str, _>((Excluded(after), Unbounded));
        behind.filter(|(_, users)| users.is_routed()).take(max).map(|(filter, users)| users.route(filter)).collect()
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

    /// Returns true if a non-shared QoS 1 or 2 subscription matches the topic.
    #[must_use]
    pub fn has_plain_match(&self, topic: &str) -> bool {
        let mut found = false;
        self.filters.plain.for_each_match(topic, |_, options| found |= options.qos != QoS::AtMostOnce);
        found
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
            if route.count == 0 {
                self.stored.round_robin_cursors.remove(route.filter.as_str());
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
