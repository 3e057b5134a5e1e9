//! Tells all nodes which topics lead to a queue that is over half full, so that only their publishers check for room.
//!
//! The group announces the filters of such an inbox like routes, under [`FILLING_PREFIX`].

use std::collections::BTreeSet;
use std::sync::Arc;

use rollcall_types::{QoS, QueuePolicy, split_shared};
use serde::{Deserialize, Serialize};

use crate::limits::storage::QueueLoad;
use crate::parts::inbox::{Inbox, Slot};
use crate::query::Route;
use crate::state::InboxState;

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
}

impl InboxState {
    /// Removes the inboxes that have room again, and announces the changes. Call it at the end of each log entry.
    pub(crate) fn update_filling(&mut self) {
        let budget = self.budget();

        // An inbox stays listed down to a quarter, so that one at half does not change the routes with every entry.
        let has_room = |inbox: &Inbox| {
            let mut queues = [Some(QueueLoad::of(inbox)), budget.kept_load(inbox)].into_iter().flatten();
            budget.policy_of(inbox) != Some(QueuePolicy::Wait)
                || queues.all(|queue| budget.is_below_half(queue.doubled(), 0))
        };

        let listed = self.stored.filling.inboxes.iter().copied();
        let relieved: Vec<Slot> = listed.filter(|slot| self.stored.inboxes.get(*slot).is_none_or(has_room)).collect();
        relieved.into_iter().for_each(|slot| self.stored.filling.remove(slot));
        if !std::mem::take(&mut self.stored.filling.has_changed) {
            return;
        }

        // New routes come first, so that a node that has applied only a part of the changes still checks.
        let wanted = self.filling_routes();
        let announced = &self.stored.filling.announced;
        self.routing.filters.changes.extend(wanted.difference(announced).map(|key| route(key, 1)));
        self.routing.filters.changes.extend(announced.difference(&wanted).map(|key| route(key, 0)));
        self.stored.filling.announced = wanted;
    }

    fn filling_routes(&self) -> BTreeSet<Arc<str>> {
        let slots = &self.stored.filling.inboxes;
        let key = |filter: &str| Arc::from(format!("{FILLING_PREFIX}{filter}"));

        let mut keys = BTreeSet::new();
        for inbox in slots.iter().filter_map(|slot| self.stored.inboxes.get(*slot)) {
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
