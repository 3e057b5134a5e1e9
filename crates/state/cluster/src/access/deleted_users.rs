//! Records when each user name was last deleted, to distinguish a user from an earlier user with the same name. A
//! client's identity stores this time at login. If the time is greater later, the client's user has been deleted.

use crate::USERS_MAX;
use rollcall_types::{ClusterTime, WallTime};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The number of names to retain; the oldest deletion is dropped first. All replicas must use the same value.
const DELETED_USERS_MAX: usize = USERS_MAX;

/// The last deletion time of each user name. It is a real-world time, because a log index would not keep growing after
/// a backup is restored.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct DeletedUsers(BTreeMap<String, ClusterTime>);

impl DeletedUsers {
    #[must_use]
    pub fn last_deletion(&self, username: &str) -> Option<ClusterTime> {
        self.0.get(username).copied()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Frees the space for all names in one pass. At the limit, `record` alone would scan the map for each name.
    pub(crate) fn record_all(&mut self, names: &BTreeSet<String>, now: WallTime) {
        let added = names.iter().filter(|name| self.last_deletion(name).is_none()).count();
        let excess = (self.0.len() + added).saturating_sub(DELETED_USERS_MAX);
        if excess > 0 {
            let mut others: Vec<(ClusterTime, &String)> =
                self.0.iter().filter(|(name, _)| !names.contains(*name)).map(|(name, at)| (*at, name)).collect();
            others.sort_by_key(|(at, _)| *at);

            let oldest: Vec<String> = others.into_iter().take(excess).map(|(_, name)| name.clone()).collect();
            for name in &oldest {
                self.0.remove(name);
            }
        }

        for name in names {
            self.record(name, now);
        }
    }

    pub(crate) fn record(&mut self, username: &str, now: WallTime) {
        let before = self.last_deletion(username);
        let now = ClusterTime(now.unix_ms());
        if before.is_none()
            && self.0.len() >= DELETED_USERS_MAX
            && let Some(oldest) = self.0.iter().min_by_key(|(_, at)| **at).map(|(name, _)| name.clone())
        {
            self.0.remove(&oldest);
        }

        self.0.insert(username.to_owned(), before.map_or(now, |before| now.max(before.plus_ms(1))));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_deletion_of_a_name_is_later_than_the_last_even_if_the_clock_is_not() {
        let mut deleted = DeletedUsers::default();
        for (now, recorded) in [(100, 100), (100, 101), (5, 102), (200, 200)] {
            deleted.record("ada", WallTime::from_unix_ms(now));
            assert_eq!(deleted.last_deletion("ada"), Some(ClusterTime(recorded)));
        }
        assert_eq!(deleted.last_deletion("bob"), None);
    }

    #[test]
    fn the_oldest_deletion_is_dropped_at_the_limit() {
        let mut deleted = DeletedUsers::default();
        for number in 0..=DELETED_USERS_MAX as u64 {
            deleted.record(&number.to_string(), WallTime::from_unix_ms(number));
        }
        assert_eq!((deleted.0.len(), deleted.last_deletion("0")), (DELETED_USERS_MAX, None));

        deleted.record_all(&["1", "a", "b"].map(String::from).into(), WallTime::from_unix_ms(0));
        let times = ["1", "2", "3", "4", "a", "b"].map(|name| deleted.last_deletion(name).map(|at| at.0));
        assert_eq!(times, [Some(2), None, None, Some(4), Some(0), Some(0)]);
    }
}
