//! Schedules the wills of disconnected clients. Each will is keyed by its due time and its connection's epoch, so that
//! it fires only once.

use rollcall_types::{ClientId, ClusterTime, Epoch, Owner, Will};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The scheduled wills, ordered by due time. Each client has at most one, so there are never more wills than client
/// records.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct WillSchedule {
    pub(crate) by_due: BTreeMap<(ClusterTime, Epoch), ScheduledWill>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct ScheduledWill {
    pub(crate) client_id: ClientId,
    pub(crate) owner: Owner,
    pub(crate) will: Box<Will>,
}

impl WillSchedule {
    pub(crate) fn schedule(&mut self, due: ClusterTime, epoch: Epoch, will: ScheduledWill) {
        self.by_due.insert((due, epoch), will);
    }

    /// Removes a will before it is due, because it was cancelled or its session ended.
    pub(crate) fn take(&mut self, due: ClusterTime, epoch: Epoch) -> Option<ScheduledWill> {
        self.by_due.remove(&(due, epoch))
    }

    /// Removes and returns the earliest will that is due at `now`.
    pub(crate) fn take_due(&mut self, now: ClusterTime) -> Option<(Epoch, ScheduledWill)> {
        let first = self.by_due.first_entry().filter(|entry| entry.key().0 <= now)?;
        let ((_, epoch), will) = first.remove_entry();
        Some((epoch, will))
    }

    pub(crate) fn next_due(&self) -> Option<ClusterTime> {
        self.by_due.first_key_value().map(|((due, _), _)| *due)
    }
}
