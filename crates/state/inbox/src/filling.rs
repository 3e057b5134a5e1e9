//! Tells all nodes which topics lead to a queue that is over half full, so that only their publishers check for room.
//!
//! The group announces the filters of such an inbox like routes, under [`FILLING_PREFIX`].

use std::collections::BTreeSet;
use std::sync::Arc;

use rollcall_types::{QoS, split_shared};
use serde::{Deserialize, Serialize};

use crate::parts::inbox::{Slot, Slots};
use crate::query::Route;

/// Precedes a topic filter in [`Route::filter`], if it leads to a queue that is filling. No filter starts like this.
pub const FILLING_PREFIX: &str = "\0filling\0";
/// With more inboxes or filters, the group announces `#`. Every log entry checks the listed inboxes again.
const LISTED_MAX: usize = 512;

/// This type is stored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Filling {
    inboxes: BTreeSet<Slot>,
    /// The route keys that the nodes have been sent.
    announced: BTreeSet<Arc<str>>,
    /// True if the announced routes may be outdated. False between log entries.
    #[serde(skip)]
    has_changed: bool,
}

impl Filling {
    pub(crate) fn insert(&mut self, slot: Slot) {
        self.has_changed |= self.inboxes.len() < LISTED_MAX && self.inboxes.insert(slot);
    }

    /// Call this when the inbox's subscriptions have changed.
    pub(crate) fn invalidate(&mut self, slot: Slot) {
        self.has_changed |= self.inboxes.contains(&slot);
    }

    pub(crate) fn remove(&mut self, slot: Slot) {
        self.has_changed |= self.inboxes.remove(&slot);
    }

    pub(crate) fn routes_after(&self, after: &str) -> impl Iterator<Item = Route> {
        self.announced.iter().filter(move |key| ***key > *after).map(|key| route(key, 1))
    }

    pub(crate) fn inboxes(&self) -> impl Iterator<Item = Slot> {
        self.inboxes.iter().copied()
    }

    /// Adds the routes that have changed to `changes`. Call it at the end of each log entry.
    pub(crate) fn announce(&mut self, inboxes: &Slots, changes: &mut Vec<Route>) {
        if !std::mem::take(&mut self.has_changed) {
            return;
        }

        // New routes come first, so that a node that has applied only a part of the changes still checks.
        let wanted = self.wanted_routes(inboxes);
        changes.extend(wanted.difference(&self.announced).map(|key| route(key, 1)));
        changes.extend(self.announced.difference(&wanted).map(|key| route(key, 0)));
        self.announced = wanted;
    }

    fn wanted_routes(&self, inboxes: &Slots) -> BTreeSet<Arc<str>> {
        let slots = &self.inboxes;
        let key = |filter: &str| Arc::from(format!("{FILLING_PREFIX}{filter}"));

        let mut keys = BTreeSet::new();
        for inbox in slots.iter().filter_map(|slot| inboxes.get(*slot)) {
            for filter in inbox.subscriptions.iter().filter(|one| one.qos != QoS::AtMostOnce).map(|one| one.filter()) {
                keys.insert(key(split_shared(filter).map_or(filter, |(_, topics)| topics)));
            }

            // No point-to-point topic can name a client id with a wildcard.
            if !inbox.client_id.as_str().contains(['+', '#']) {
                keys.insert(key(&format!("+/p2p/{}", inbox.client_id.as_str())));
            }

            if keys.len() > LISTED_MAX {
                return [key("#")].into();
            }
        }

        if slots.len() < LISTED_MAX { keys } else { [key("#")].into() }
    }
}

fn route(key: &str, count: u32) -> Route {
    Route { filter: key.to_owned(), count, offline: false }
}
