//! One step of following a group's routes: what a replica answers to a cursor, and what the follower makes of it.
//!
//! When the changes behind the cursor are no longer kept, all routes are loaded in pages. Each page replaces only its own range
//! of filters, so a route that stays is never missing. Changes come along with the pages, so a long load does not fall behind.

use rollcall_inbox::{InboxState, Route, RouteChanges};
use rollcall_types::LogIndex;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, ops::Bound};

/// Routes on a page, and about as many changes beside it.
const ROUTES_PER_UPDATE: usize = 1024;
/// Most bytes of either. A filter has at most 64 KiB.
const UPDATE_BYTES_MAX: usize = 1 << 20;
/// What an encoded route takes beside its filter, at most.
const ROUTE_BYTES: usize = 9;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Cursor {
    /// Changes up to this entry are followed.
    pub(super) index: LogIndex,
    /// Routes behind this filter are yet to be loaded.
    pub(super) loading: Option<String>,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Update {
    pub(super) changes: RouteChanges,
    page: Option<Page>,
}

/// The next routes behind a filter, in order. An empty page is the last.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Page {
    after: String,
    routes: Vec<Route>,
}

impl Update {
    /// From a state that is applied at least up to the cursor.
    pub(super) fn read(state: &InboxState, applied: LogIndex, cursor: &Cursor) -> Update {
        let none = RouteChanges { through: applied, routes: Vec::new() };
        let (changes, loading) = match changes(state, cursor.index) {
            None => (none, Some(String::new())),
            // The state knows nothing of Raft's own entries.
            Some(changes) if changes.routes.is_empty() => (none, cursor.loading.clone()),
            Some(changes) => (changes, cursor.loading.clone()),
        };
        let page = loading.map(|after| {
            let mut routes = state.routes(&after, ROUTES_PER_UPDATE);
            routes.truncate(fitting(&routes));
            Page { after, routes }
        });
        Update { changes, page }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.changes.routes.is_empty() && self.page.is_none()
    }
}

/// `None` also when the changes of a single entry do not fit.
fn changes(state: &InboxState, after: LogIndex) -> Option<RouteChanges> {
    let tries = [ROUTES_PER_UPDATE, 1].into_iter();
    tries.map_while(|most| state.route_changes(after, most)).find(|found| fitting(&found.routes) == found.routes.len())
}

/// How many of the first routes fit in an update.
fn fitting(routes: &[Route]) -> usize {
    let mut bytes = 0;
    let fits = |route: &&Route| {
        bytes += route.filter.len() + ROUTE_BYTES;
        bytes <= UPDATE_BYTES_MAX
    };
    routes.iter().take_while(fits).count()
}

/// What a follower has of one group.
#[derive(Default)]
pub(super) struct Followed {
    pub(super) cursor: Cursor,
    /// In order, to find those that a page no longer has.
    filters: BTreeSet<Box<str>>,
}

impl Followed {
    /// Moves the cursor, and returns the routes to set, in order.
    pub(super) fn apply(&mut self, Update { changes, page }: Update) -> Vec<Route> {
        let mut routes = changes.routes;
        self.cursor.index = self.cursor.index.max(changes.through);
        self.note(&routes);
        if let Some(Page { after, routes: mut page }) = page {
            self.cursor.loading = page.last().map(|last| last.filter.clone());
            let until = self.cursor.loading.as_deref();
            let gone: Vec<Route> = self
                .filters
                .range::<str, _>((Bound::Excluded(after.as_str()), Bound::Unbounded))
                .map(|filter| &**filter)
                .take_while(|filter| until.is_none_or(|until| *filter <= until))
                .filter(|filter| page.binary_search_by_key(filter, |route| route.filter.as_str()).is_err())
                .map(|filter| Route { filter: filter.to_owned(), count: 0, away: false })
                .collect();
            page.extend(gone);
            self.note(&page);
            routes.append(&mut page);
        }
        routes
    }

    fn note(&mut self, routes: &[Route]) {
        for Route { filter, count, .. } in routes {
            if *count == 0 {
                self.filters.remove(filter.as_str());
            } else {
                self.filters.insert(filter.as_str().into());
            }
        }
    }
}
