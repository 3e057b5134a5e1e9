//! Makes appends idempotent for a sink that is pinned to one group, whose records cannot be stored atomically with the
//! feed offset or packet id in their own group. These types are stored since format 8.

use std::collections::BTreeMap;
use std::num::NonZeroU16;
use std::ops::Range;

use rollcall_types::{ClientId, Epoch, FeedPosition, PartitionId};
use serde::{Deserialize, Serialize};

use super::resync::ResyncUpdate;
use super::{Export, SpoolAppend, SpoolChange, SpoolId, Spools};

/// Clients that never return leave their receipts behind. An evicted receipt can only cause a duplicate.
const RECEIPTS_MAX: usize = 1 << 17;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PinnedChange {
    /// Stores the records of the feed entries that are above their spool's high-water mark.
    Events { partition: PartitionId, entries: Vec<(FeedPosition, Vec<Export>)> },
    /// Stores a page of a resync with the statuses as of `cursor`. Fails if the spool has anything newer.
    Page { partition: PartitionId, cursor: FeedPosition, spool: SpoolId, exports: Vec<Export> },
    /// Applies the progress of a page in the partition's own group, if the revision is the one from before the page.
    Progress { revision: u64, update: ResyncUpdate },
    /// Raises the revision, because outdated events may follow the pages that are stored already.
    InvalidatePages(PartitionId),
    /// Applies a change, and marks what it appends to the spool as retried dead letters.
    Retry { spool: SpoolId, change: Box<SpoolChange> },
}

/// A receipt shows that a QoS 2 message has its records, until the publisher's own group has recorded the packet id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReceiptChange {
    pub client_id: ClientId,
    pub epoch: Epoch,
    pub action: ReceiptAction,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReceiptAction {
    /// Stores the records, unless an earlier connection has left a receipt with this packet id and fingerprint.
    Store { packet_id: NonZeroU16, fingerprint: u64, exports: Vec<Export> },
    /// Removes receipts. It must be applied before the client can reuse the packet ids.
    Release(Vec<NonZeroU16>),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PinnedSpool {
    high_water_marks: BTreeMap<PartitionId, FeedPosition>,
    pages: u64,
    retried: Vec<Range<u64>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PinnedState {
    pub(super) spools: BTreeMap<SpoolId, PinnedSpool>,
    revisions: BTreeMap<PartitionId, u64>,
    /// The connection and the fingerprint of each message.
    receipts: BTreeMap<(ClientId, NonZeroU16), (Epoch, u64)>,
}

impl PinnedState {
    fn high_water_mark(&self, id: &SpoolId, partition: PartitionId) -> Option<FeedPosition> {
        self.spools.get(id)?.high_water_marks.get(&partition).copied()
    }

    fn spool_mut(&mut self, id: &SpoolId) -> &mut PinnedSpool {
        self.spools.entry(id.clone()).or_default()
    }
}

impl Spools {
    /// See [`PinnedChange::Progress`].
    #[must_use]
    pub fn page_revision(&self, partition: PartitionId) -> u64 {
        self.pinned.revisions.get(&partition).copied().unwrap_or_default()
    }

    /// Returns the number of resync pages that other groups have stored in the spool.
    #[must_use]
    pub fn received_pages(&self, id: &SpoolId) -> u64 {
        self.pinned.spools.get(id).map_or(0, |spool| spool.pages)
    }

    /// Returns the offsets of the retried dead letters in the spool with this number.
    #[must_use]
    pub fn retried_offsets(&self, number: u64) -> &[Range<u64>] {
        let id = self.by_id.iter().find(|(_, spool)| spool.number == number).map(|(id, _)| id);
        id.and_then(|id| self.pinned.spools.get(id)).map(|spool| spool.retried.as_slice()).unwrap_or_default()
    }

    pub(super) fn change_pinned(&mut self, change: &PinnedChange, appends: &mut Vec<SpoolAppend>) -> Option<()> {
        match change {
            PinnedChange::Events { partition, entries } => {
                entries
                    .iter()
                    .for_each(|(position, exports)| self.export_once(*partition, *position, exports, appends));
            }
            PinnedChange::Page { partition, cursor, spool, exports } => {
                (self.pinned.high_water_mark(spool, *partition) <= Some(*cursor)).then_some(())?;
                let pinned = self.pinned.spool_mut(spool);
                pinned.high_water_marks.insert(*partition, *cursor);
                pinned.pages += 1;
                exports.iter().for_each(|export| self.export(export, appends));
            }
            PinnedChange::Progress { revision, update } => {
                (self.page_revision(update.partition) == *revision).then_some(())?;
                self.resyncs.apply(update);
            }
            PinnedChange::InvalidatePages(partition) => *self.pinned.revisions.entry(*partition).or_default() += 1,
            PinnedChange::Retry { spool: id, change } => {
                let start = self.by_id.get(id)?.tail.offset;
                self.apply(change, appends)?;
                let spool = self.by_id.get(id)?;
                let retried = &mut self.pinned.spool_mut(id).retried;
                retried.push(start..spool.tail.offset);
                retried.retain(|offsets| offsets.end > spool.head.offset);
            }
        }

        Some(())
    }

    fn export_once(
        &mut self,
        partition: PartitionId,
        position: FeedPosition,
        exports: &[Export],
        appends: &mut Vec<SpoolAppend>,
    ) {
        let mut exports = exports.to_vec();

        // An entry can have several records for one spool, so the marks move only after all are checked.
        for export in &mut exports {
            export.spools.retain(|id| self.pinned.high_water_mark(id, partition) < Some(position));
        }

        for export in &exports {
            self.export(export, appends);
            for id in &export.spools {
                self.pinned.spool_mut(id).high_water_marks.insert(partition, position);
            }
        }
    }

    pub(crate) fn change_receipts(&mut self, change: &ReceiptChange, appends: &mut Vec<SpoolAppend>) {
        let ReceiptChange { client_id, epoch, action } = change;
        let receipts = &mut self.pinned.receipts;
        match action {
            ReceiptAction::Store { packet_id, fingerprint, exports } => {
                let earlier = receipts.insert((client_id.clone(), *packet_id), (*epoch, *fingerprint));
                if receipts.len() > RECEIPTS_MAX {
                    receipts.pop_first();
                }

                if earlier.is_none_or(|(stored_by, stored)| stored_by == *epoch || stored != *fingerprint) {
                    exports.iter().for_each(|export| self.export(export, appends));
                }
            }
            ReceiptAction::Release(packet_ids) => {
                for packet_id in packet_ids {
                    receipts.remove(&(client_id.clone(), *packet_id));
                }
            }
        }
    }
}
