//! Decides whether a revocation list may replace the stored one.

use crate::{ClusterOutcome, ClusterRefusal, RevocationList, RevocationListUpdate, RevocationLists};

/// The maximum number of lists. All replicas must use the same value.
const LISTS_MAX: u32 = 256;
/// The maximum number of serials in all lists, which bounds snapshots. All replicas must use the same value.
const TOTAL_SERIALS_MAX: u32 = 500_000;

impl RevocationLists {
    /// Returns the list that the update would store.
    pub fn plan(&self, update: &RevocationListUpdate) -> Result<RevocationList, ClusterRefusal> {
        let stored = self.get(&update.list.id);
        let list = match (update.base, stored) {
            (None, _) => update.list.clone(),
            (Some(tag), Some(stored)) if tag == stored.tag => update.list.relative_to(stored),
            (Some(_), _) => return Err(ClusterRefusal::ConditionFailed),
        };
        if stored.is_some_and(|stored| *stored != list && list.is_older_than(stored)) {
            return Err(ClusterRefusal::OlderRevocationList);
        }

        if stored.is_none() && self.0.len() >= LISTS_MAX as usize {
            return Err(ClusterRefusal::TooMany { limit: LISTS_MAX });
        }

        let others: usize = self.iter().filter(|other| other.id != list.id).map(|other| other.serials.count()).sum();
        if others + list.serials.count() > TOTAL_SERIALS_MAX as usize {
            return Err(ClusterRefusal::TooMany { limit: TOTAL_SERIALS_MAX });
        }

        Ok(list)
    }

    pub(crate) fn put(&mut self, update: &RevocationListUpdate) -> Result<ClusterOutcome, ClusterRefusal> {
        let list = self.plan(update)?;
        if self.get(&list.id) == Some(&list) {
            return Ok(ClusterOutcome::Unchanged);
        }
        self.0.insert(list.id.clone(), list);
        Ok(ClusterOutcome::Done)
    }
}
