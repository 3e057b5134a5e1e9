//! What a new cluster's partition takes over from a backup of another's: clients that are known and that nobody holds,
//! and an epoch counter ahead of all that were ever issued.
//!
//! What does not belong here: in which order parts of a backup come and which count (the log's shell), and the file.

use crate::{PartitionState, Record, record::Presence, transitions::will::WaitingWill};
use rollcall_types::{ClientId, Epoch, Incarnation, NodeId, Will};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Epochs that a restored partition leaves out. The cluster that is gone went on after the backup was taken, and
/// readers keep the highest epoch they saw: what comes now has to be above it. More claims than one partition makes in
/// years, and below 2^53 it happens two million times.
pub const RESTORED_EPOCHS_SKIPPED: u64 = 1 << 32;

/// One client out of a backup, offline.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RestoredClient {
    client_id: ClientId,
    record: Record,
    /// The will that its record says is due.
    will: Option<Box<Will>>,
}

impl PartitionState {
    /// The clients as another cluster takes them over, in real time, and the last epoch given out. Whoever was online is lost with its
    /// node, at the time of the backup, with all that this entails.
    pub fn into_restored(mut self) -> (Epoch, impl Iterator<Item = RestoredClient>) {
        let online = self.records.values().filter(|record| record.online());
        let nodes: BTreeSet<NodeId> = online.map(|record| record.owner.node).collect();
        for node in nodes {
            self.fence(node, Incarnation(u64::MAX));
        }
        let PartitionState { last_epoch, records, mut wills, real_time, .. } = self;
        let clients = records.into_all().map(move |(client_id, mut record)| {
            let waiting = record.will_due().and_then(|due| wills.take(due, record.epoch));
            record.session = Epoch(0);
            // The new cluster's time begins with what clocks say.
            if let Presence::Offline { at, will_due, .. } = &mut record.presence {
                *at = real_time.at(*at);
                *will_due = will_due.map(|due| real_time.at(due));
            }
            RestoredClient { client_id, record, will: waiting.map(|waiting| waiting.will) }
        });
        (last_epoch, clients)
    }

    /// Whether no client was ever here.
    #[must_use]
    pub fn is_untouched(&self) -> bool {
        self.last_epoch == Epoch(0) && self.records.is_empty()
    }

    /// Takes over clients, and epochs after `last_epoch`. Nothing of it enters the feed: nobody comes or goes by it. A
    /// client that is online, which no backup has, is left out.
    pub fn restore(&mut self, last_epoch: Epoch, clients: Vec<RestoredClient>) {
        let ahead = Epoch(last_epoch.0.saturating_add(RESTORED_EPOCHS_SKIPPED));
        self.last_epoch = self.last_epoch.max(ahead);
        for RestoredClient { client_id, mut record, will } in clients {
            let (epoch, owner) = (record.epoch, record.owner);
            let Presence::Offline { at, will_due, .. } = &mut record.presence else { continue };
            let at = *at;
            if let Some(due) = self.records.get(client_id.as_str()).and_then(|before| before.will_due()) {
                let _ = self.wills.take(due, epoch);
            }
            match (*will_due, will) {
                (Some(due), Some(will)) => {
                    self.wills.wait(due, epoch, WaitingWill { client_id: client_id.clone(), owner, will });
                }
                _ => *will_due = None,
            }
            self.last_epoch = self.last_epoch.max(epoch);
            if record.is_forgettable() {
                self.forgetting.note_offline(at);
            }
            self.records.insert(client_id, record);
        }
    }
}
