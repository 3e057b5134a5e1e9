//! Schedules the wills of disconnected clients. Each will is keyed by its due time and its connection's epoch, so that
//! it fires only once.
//!
//! `disconnect.rs` decides whether a disconnect triggers the will.

use crate::{PartitionState, Transition, record::Presence, split_will_owner};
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

/// A client's will that has not been published or cancelled yet.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PendingWill {
    pub will: Will,
    /// When the will is due; `None` while the client is connected.
    pub due: Option<ClusterTime>,
}

impl PartitionState {
    /// Returns the will of the client's connection, or the will that is scheduled after its disconnect.
    #[must_use]
    pub fn will_of(&self, client_id: &str) -> Option<PendingWill> {
        let record = self.record(client_id)?;
        let as_given = |will: &Will| Will { message: split_will_owner(will).0, delay_s: will.delay_s };
        if let Some(will) = record.will() {
            return Some(PendingWill { will: as_given(will), due: None });
        }
        let due = record.will_due()?;
        let waiting = self.wills.by_due.get(&(due, record.epoch()))?;
        Some(PendingWill { will: as_given(&waiting.will), due: Some(due) })
    }

    /// Moves up to `limit` due wills to the feed, earliest first.
    pub(crate) fn fire_wills(&mut self, limit: u32) {
        for _ in 0..limit {
            let Some((epoch, waiting)) = self.wills.take_due(self.timeline.time) else { break };
            let ScheduledWill { client_id, owner, will } = waiting;
            if let Some(record) = self.records.get_mut(client_id.as_str()).filter(|record| record.epoch == epoch)
                && let Presence::Offline { will_due, .. } = &mut record.presence
            {
                *will_due = None;
            }
            self.timeline.record(&client_id, (epoch, owner), Transition::WillDue(will), None);
        }
    }
}
