//! Records when each user name was last deleted, to distinguish a user from an earlier user with the same name. A
//! client's identity stores this time at login. If the time is greater later, the client's user has been deleted.

use crate::{ClusterState, state::USERS_MAX};
use rollcall_types::ClusterTime;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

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

    pub(crate) fn record(&mut self, username: &str, now: ClusterTime) {
        let before = self.last_deletion(username);
        if before.is_none()
            && self.0.len() >= DELETED_USERS_MAX
            && let Some(oldest) = self.0.iter().min_by_key(|(_, at)| **at).map(|(name, _)| name.clone())
        {
            self.0.remove(&oldest);
        }
        self.0.insert(username.to_owned(), before.map_or(now, |before| now.max(before.plus_ms(1))));
    }
}

impl ClusterState {
    /// Returns the user deletions recorded since the cluster adopted format version 7.
    #[must_use]
    pub fn deleted_users(&self) -> &DeletedUsers {
        &self.deleted_users
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_deletion_of_a_name_is_later_than_the_last_even_if_the_clock_is_not() {
        let mut deleted = DeletedUsers::default();
        for (now, recorded) in [(100, 100), (100, 101), (5, 102), (200, 200)] {
            deleted.record("ada", ClusterTime(now));
            assert_eq!(deleted.last_deletion("ada"), Some(ClusterTime(recorded)));
        }
        assert_eq!(deleted.last_deletion("bob"), None);
    }

    #[test]
    fn the_oldest_deletion_is_dropped_at_the_limit() {
        let mut deleted = DeletedUsers::default();
        for number in 0..=DELETED_USERS_MAX as u64 {
            deleted.record(&number.to_string(), ClusterTime(number));
        }
        assert_eq!((deleted.0.len(), deleted.last_deletion("0")), (DELETED_USERS_MAX, None));
    }
}
