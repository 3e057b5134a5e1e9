//! Route updates: how a replica builds one for a cursor, and how a node applies it.
//!
//! If the replica no longer has the changes after the cursor, the node reloads all routes in pages. Each page replaces
//! only its own range of filters, so an unchanged route is never missing. New changes are sent along with the pages, so
//! a long reload does not fall behind.
//!
//! A pattern route, such as `devices/{id}/#`, can replace the routes of many filters, or be replaced by them. The old
//! and the new routes can be on different pages, so a reload removes non-shared routes only with its last page.

use rollcall_inbox::{InboxState, Route, RouteChanges};
use rollcall_types::{LogIndex, split_shared};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, ops::Bound};

/// The maximum number of routes per page, and the approximate maximum number of changes sent with it.
const ROUTES_PER_UPDATE: usize = 1024;
/// The maximum size of a page of routes in one update. The same limit applies separately to the update's route changes.
/// A filter is at most 64 KiB.
const UPDATE_BYTES_MAX: usize = 1 << 20;
/// The maximum encoded size of a route, excluding its filter.
const ROUTE_OVERHEAD_BYTES: usize = 9;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RouteCursor {
    /// The log index up to which route changes have been applied.
    pub(super) index: LogIndex,
    /// During a full reload, the last filter loaded. The routes after it are still to be loaded.
    pub(super) reload_after: Option<String>,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RouteUpdate {
    pub(super) changes: RouteChanges,
    page: Option<RoutePage>,
}

/// The next routes after the filter `after`, sorted by filter. An empty page ends the reload.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct RoutePage {
    after: String,
    routes: Vec<Route>,
}

impl RouteUpdate {
    /// Builds the update for `cursor`. The state must be applied at least up to the cursor's index.
    pub(super) fn read(state: &InboxState, applied: LogIndex, cursor: &RouteCursor) -> RouteUpdate {
        let no_changes = RouteChanges { through: applied, routes: Vec::new() };
        // `page_start` is the filter after which the next page of a full reload starts, or `None` if no reload is
        // needed.
        let (changes, page_start) = match changes_after(state, cursor.index) {
            // The changes after the cursor are unavailable, so a full reload starts at the first filter.
            None => (no_changes, Some(String::new())),
            // No route changed. `applied` can be higher than `changes.through`, because it includes Raft's own entries.
            Some(changes) if changes.routes.is_empty() => (no_changes, cursor.reload_after.clone()),
            Some(changes) => (changes, cursor.reload_after.clone()),
        };

        // A page shows the current routes, so it is sent only if `changes` reaches the group's latest route change.
        // Otherwise the page could omit a removed route before the node has received the change that adds the route's
        // replacement.
        let has_all_changes = changes.through >= state.routes_changed_at();
        let page = page_start.filter(|_| has_all_changes).map(|after| {
            let mut routes = state.routes(&after, ROUTES_PER_UPDATE);
            routes.truncate(count_fitting(&routes));
            RoutePage { after, routes }
        });

        RouteUpdate { changes, page }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.changes.routes.is_empty() && self.page.is_none()
    }
}

/// Returns the route changes after a log index. Returns `None` if they are no longer stored, or if the changes of a
/// single entry exceed the size limit.
fn changes_after(state: &InboxState, after: LogIndex) -> Option<RouteChanges> {
    // Try the usual number of changes first. If they are too large, try a limit of 1, which returns all changes of one
    // log entry, because `route_changes` never splits an entry.
    for changes_max in [ROUTES_PER_UPDATE, 1] {
        let changes = state.route_changes(after, changes_max)?;
        if count_fitting(&changes.routes) == changes.routes.len() {
            return Some(changes);
        }
    }

    None
}

/// Returns how many of the leading routes fit within the size limit of an update.
fn count_fitting(routes: &[Route]) -> usize {
    let mut bytes = 0;
    let fits = |route: &&Route| {
        bytes += route.filter.len() + ROUTE_OVERHEAD_BYTES;
        bytes <= UPDATE_BYTES_MAX
    };
    routes.iter().take_while(fits).count()
}

/// No member of a group without a leader can receive anything, so the members elsewhere come first.
fn borrowed_route(filter: &str) -> Route {
    Route { filter: filter.to_owned(), count: 1, offline: split_shared(filter).is_some() }
}

/// This node's cursor and known filters for the routes of one inbox group.
#[derive(Default)]
pub(super) struct FollowedRoutes {
    pub(super) cursor: RouteCursor,
    /// The known filters. They are sorted so that a reloaded page reveals which filters were removed.
    filters: BTreeSet<Box<str>>,
    /// The routes to remove from the routing table when the reload ends.
    deferred_removals: BTreeSet<String>,
    /// The filters from another node. They stay in the routing table until the cursor has reached that node's index.
    borrowed: BTreeSet<Box<str>>,
    borrowed_through: LogIndex,
}

impl FollowedRoutes {
    /// Advances the cursor and returns the routes to set in the routing table, in order.
    pub(super) fn apply(&mut self, RouteUpdate { changes, page }: RouteUpdate) -> Vec<Route> {
        let mut routes = changes.routes;
        self.cursor.index = self.cursor.index.max(changes.through);
        self.record_filters(&routes);

        if let Some(RoutePage { after, routes: mut page_routes }) = page {
            // An empty page sets this to `None`, which ends the reload.
            self.cursor.reload_after = page_routes.last().map(|last| last.filter.clone());

            let removals = self.removals_implied_by_page(&after, &page_routes);
            page_routes.extend(removals);
            self.record_filters(&page_routes);
            routes.append(&mut page_routes);
        }

        self.defer_removals_during_reload(&mut routes);
        self.keep_borrowed(&mut routes);
        routes
    }

    /// Returns the index that the known filters reflect, and a page of those after `after`. Returns `None` while the
    /// filters are incomplete.
    pub(super) fn lend(&self, after: &str) -> Option<(LogIndex, Vec<String>)> {
        let is_borrowing = !self.borrowed.is_empty() && self.cursor.index < self.borrowed_through;
        let filters = if is_borrowing { &self.borrowed } else { &self.filters };
        if !is_borrowing && self.cursor.reload_after.is_some() {
            return None;
        }

        let later = filters.range::<str, _>((Bound::Excluded(after), Bound::Unbounded));
        let mut page = Vec::from_iter(later.take(ROUTES_PER_UPDATE).map(|filter| borrowed_route(filter)));
        page.truncate(count_fitting(&page));

        Some((self.cursor.index.max(self.borrowed_through), page.into_iter().map(|route| route.filter).collect()))
    }

    /// Adds all filters that another node knows at an index, and returns the routes to set in the routing table.
    pub(super) fn borrow(&mut self, through: LogIndex, filters: Vec<String>) -> Vec<Route> {
        if self.has_reached(through) {
            return Vec::new();
        }

        let unknown = filters.iter().filter(|filter| !self.filters.contains(filter.as_str()));
        let routes = unknown.map(|filter| borrowed_route(filter)).collect();

        self.borrowed.extend(filters.into_iter().map(String::into_boxed_str));
        self.borrowed_through = self.borrowed_through.max(through);
        routes
    }

    fn has_reached(&self, index: LogIndex) -> bool {
        self.cursor.index >= index && self.cursor.reload_after.is_none()
    }

    /// An older change may remove a filter that was added again before it was lent.
    fn keep_borrowed(&mut self, routes: &mut Vec<Route>) {
        if !self.has_reached(self.borrowed_through) {
            return routes.retain(|route| route.count > 0 || !self.borrowed.contains(route.filter.as_str()));
        }

        let ended = std::mem::take(&mut self.borrowed).into_iter().filter(|filter| !self.filters.contains(filter));
        routes.extend(ended.map(|filter| Route { filter: filter.into(), count: 0, offline: false }));
    }

    /// Returns a removal (a route with a count of 0) for each known filter that lies in the page's range but is missing
    /// from the page. The range starts after the filter `after` and ends at the page's last filter. The range of an
    /// empty page has no end.
    fn removals_implied_by_page(&self, after: &str, page: &[Route]) -> Vec<Route> {
        let last_filter = page.last().map(|last| last.filter.as_str());
        self.filters
            .range::<str, _>((Bound::Excluded(after), Bound::Unbounded))
            .map(|filter| &**filter)
            .take_while(|filter| last_filter.is_none_or(|last_filter| *filter <= last_filter))
            .filter(|filter| page.binary_search_by_key(filter, |route| route.filter.as_str()).is_err())
            .map(|filter| Route { filter: filter.to_owned(), count: 0, offline: false })
            .collect()
    }

    /// During a reload, takes the removals of non-shared routes out of `routes`. After the reload, adds them back,
    /// except for filters that have been added again. The module comment explains why.
    fn defer_removals_during_reload(&mut self, routes: &mut Vec<Route>) {
        let is_reloading = self.cursor.reload_after.is_some();
        if is_reloading {
            let removals = routes.extract_if(.., |route| route.count == 0 && split_shared(&route.filter).is_none());
            self.deferred_removals.extend(removals.map(|route| route.filter));
        } else {
            let deferred = std::mem::take(&mut self.deferred_removals).into_iter();
            let still_absent = deferred.filter(|filter| !self.filters.contains(filter.as_str()));
            routes.extend(still_absent.map(|filter| Route { filter, count: 0, offline: false }));
        }
    }

    /// Updates the known filters. A route with a count of 0 is a removal.
    fn record_filters(&mut self, routes: &[Route]) {
        for Route { filter, count, .. } in routes {
            if *count == 0 {
                self.filters.remove(filter.as_str());
            } else {
                self.filters.insert(filter.as_str().into());
            }
        }
    }
}
