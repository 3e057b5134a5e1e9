//! Looks up pending wills, and fires those that are due.
//!
//! `disconnect.rs` decides whether a disconnect triggers the will.

use crate::{
    PartitionState, Transition, record::Presence, set_will_owner, split_will_owner, will_schedule::ScheduledWill,
};
use rollcall_types::{ClientId, ClusterTime, Epoch, Will};
use serde::{Deserialize, Serialize};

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

    /// Returns `None` if the connection with this epoch has no pending will.
    pub(crate) fn change_will_owner(&mut self, client_id: &ClientId, epoch: Epoch, owner: &[u8]) -> Option<()> {
        let record = self.records.get_mut(client_id.as_str()).filter(|record| record.epoch == epoch)?;
        let will = match &mut record.presence {
            Presence::Online { will, .. } | Presence::Returned { will, .. } => will.as_mut()?,
            Presence::Offline { will_due, .. } => &mut self.wills.by_due.get_mut(&((*will_due)?, epoch))?.will,
        };
        will.message = split_will_owner(will).0;
        set_will_owner(will, owner);
        Some(())
    }

    /// Moves up to `limit` due wills to the feed, earliest first.
    pub(crate) fn fire_wills(&mut self, limit: u32) {
        for _ in 0..limit {
            // A reissued will precedes the will of the connection that was lost with its publisher.
            if self.reissue_will() {
                continue;
            }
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
