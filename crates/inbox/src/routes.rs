//! Which topics the group wants, for the nodes that bring it messages.

use std::ops::Bound::{Excluded, Unbounded};

use rollcall_types::{LogIndex, QoS};

use crate::query::{Route, RouteChanges};
use crate::state::InboxState;

/// Bytes of the filters among the changes that are kept.
const WINDOW_BYTES_MAX: usize = 4 << 20;

impl InboxState {
    /// All routes behind this filter, in order.
    #[must_use]
    pub fn routes(&self, after: &str, most: usize) -> Vec<Route> {
        let behind = self.filters.users.range::<str, _>((Excluded(after), Unbounded));
        behind.filter(|(_, users)| users.is_routed()).take(most).map(|(filter, users)| users.route(filter)).collect()
    }

    /// Whole entries behind this one, about so many routes. `None` when they are not kept any more.
    #[must_use]
    pub fn route_changes(&self, after: LogIndex, most: usize) -> Option<RouteChanges> {
        let (mut through, mut routes) = (after, Vec::new());
        for (index, route) in self.route_window.after(after)? {
            if *index != through && routes.len() >= most.max(1) {
                return Some(RouteChanges { through, routes });
            }
            through = *index;
            routes.push(route.clone());
        }
        Some(RouteChanges { through: after.max(self.stored.index), routes })
    }

    /// Whether a subscription of QoS 1 or 2 that is not shared matches the topic.
    #[must_use]
    pub fn wants(&self, topic: &str) -> bool {
        let mut found = false;
        self.filters.plain.for_each_match(topic, |_, options| found |= options.qos != QoS::AtMostOnce);
        found
    }

    /// Whether a shared subscription with a member of QoS 1 or 2 matches the topic.
    #[must_use]
    pub fn wants_shared(&self, topic: &str) -> bool {
        let mut found = false;
        self.filters.shared.for_each_match(topic, |filter, ()| {
            found |= self.filters.users.get(filter).is_some_and(|users| users.is_routed());
        });
        found
    }

    pub(crate) fn note_route_changes(&mut self) {
        for route in std::mem::take(&mut self.filters.changes) {
            self.stored.routes_changed_at = self.stored.index;
            if route.count == 0 {
                self.stored.turns.remove(route.filter.as_str());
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
