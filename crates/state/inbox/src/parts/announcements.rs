//! The stored state of pattern routes: the announced patterns, and the routes that some node may not know yet.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rollcall_types::{IdPattern, LogIndex};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::query::Route;

/// Beyond this many unconfirmed routes, all routes count as unconfirmed. The value is a part of storage format 8.
const UNCONFIRMED_ROUTES_MAX: usize = 16_384;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Announcements {
    /// The route keys of the announced patterns.
    pub(crate) patterns: BTreeSet<Arc<str>>,
    /// The log index that added each unconfirmed route, by the hash of its filter. A collision only prolongs a wait.
    unconfirmed: BTreeMap<u64, LogIndex>,
    /// Unconfirmed routes that were added up to this index are not listed. 0 if all are listed.
    unlisted_through: LogIndex,
}

impl Announcements {
    pub(crate) fn new(routes_changed_at: LogIndex) -> Self {
        Announcements { unlisted_through: routes_changed_at, ..Announcements::default() }
    }

    pub(crate) fn record(&mut self, route: &Route, index: LogIndex) {
        let filter = route.filter.as_str();
        if route.count == 0 {
            self.patterns.remove(filter);
            return;
        }

        if IdPattern::from_route_key(filter).is_some() {
            self.patterns.insert(filter.into());
        }

        self.unconfirmed.insert(xxh3_64(filter.as_bytes()), index);
        if self.unconfirmed.len() > UNCONFIRMED_ROUTES_MAX {
            self.unconfirmed.clear();
            self.unlisted_through = index;
        }
    }

    pub(crate) fn confirm(&mut self, through: LogIndex) {
        self.unconfirmed.retain(|_, index| *index > through);
        if self.unlisted_through <= through {
            self.unlisted_through = LogIndex(0);
        }
    }

    pub(crate) fn has_unconfirmed(&self) -> bool {
        !self.unconfirmed.is_empty() || self.unlisted_through > LogIndex(0)
    }

    /// Returns the index up to which a node must apply route changes to know this existing route; 0 if all nodes do.
    pub(crate) fn required_index(&self, filter: &str) -> LogIndex {
        self.unconfirmed.get(&xxh3_64(filter.as_bytes())).copied().unwrap_or(self.unlisted_through)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn routes_beyond_the_limit_stay_unconfirmed() {
        let mut announcements = Announcements::default();
        let last = UNCONFIRMED_ROUTES_MAX as u64 + 1;
        for index in 1..=last {
            announcements.record(&Route { filter: index.to_string(), count: 1, offline: false }, LogIndex(index));
        }

        announcements.confirm(LogIndex(5));
        assert_eq!(announcements.required_index("6"), LogIndex(last));

        announcements.confirm(LogIndex(last));
        assert_eq!((announcements.required_index("6"), announcements.has_unconfirmed()), (LogIndex(0), false));
    }
}
