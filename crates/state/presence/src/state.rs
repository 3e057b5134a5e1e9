//! The replicated state of one partition, and how a snapshot stores and restores it.
//!
//! A snapshot is the serialized struct, followed by sections for the fields that were added later. Changes begin at
//! [`PartitionState::apply`] in `transitions/mod.rs`, and the queries are in `query.rs`.

use crate::{
    ConnectionDetails, LastWills, OwedWills, PartitionLimits, Record, TakeoverWills, Transition, Watches,
    displaced::{RETENTION_MS, RevokedClaims, StoredRevocations},
    expiry_scan::ExpiryScan,
    history::WillIndex,
    records::Records,
    timeline::Timeline,
    will_schedule::WillSchedule,
};
use rollcall_types::{ClusterTime, Epoch, Incarnation, NodeId, OperationNumber, Owner, PartitionId, RealTime};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, sync::Arc};

/// The state machine of one partition: it records the owner of each client id.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PartitionState {
    pub(crate) partition: PartitionId,
    pub(crate) timeline: Timeline,
    /// The epoch counter, which equals the epoch of the last applied claim.
    pub(crate) last_epoch: Epoch,
    pub(crate) records: Records,
    /// The number of online records.
    pub(crate) online: u64,
    /// The sequence number of the last applied operation of each incarnation that is not fenced.
    pub(crate) numbers: BTreeMap<Owner, OperationNumber>,
    /// The highest fenced incarnation of each node.
    pub(crate) fences: BTreeMap<NodeId, Incarnation>,
    pub(crate) wills: WillSchedule,
    pub(crate) forgetting: ExpiryScan,
    #[serde(skip)]
    pub(crate) ended_by_others: RevokedClaims,
    #[serde(skip)]
    pub(crate) due_wills: WillIndex,
    /// The mapping from cluster time to wall-clock time. Unless it is empty, snapshots store it in a separate section
    /// after the other fields.
    #[serde(skip)]
    pub(crate) real_time: RealTime,
    /// Snapshots store the watches in a separate section.
    #[serde(skip)]
    pub(crate) watches: Watches,
    /// Snapshots store these in a separate section too.
    #[serde(skip)]
    pub(crate) takeover_wills: TakeoverWills,
}

/// [`Record::session`] of every record, in the order of client ids. Since format version 6. A snapshot stores
/// these separately, so that a client record has the same encoding in every format version since 2.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SessionEpochs(Vec<Epoch>);

impl PartitionState {
    /// Creates the empty state that precedes the first log entry.
    #[must_use]
    pub fn new(partition: PartitionId, limits: PartitionLimits) -> PartitionState {
        PartitionState {
            partition,
            timeline: Timeline::new(limits),
            last_epoch: Epoch(0),
            records: Records::default(),
            online: 0,
            numbers: BTreeMap::new(),
            fences: BTreeMap::new(),
            wills: WillSchedule::default(),
            forgetting: ExpiryScan::default(),
            ended_by_others: RevokedClaims::default(),
            due_wills: WillIndex::default(),
            real_time: RealTime::default(),
            watches: Watches::default(),
            takeover_wills: TakeoverWills::default(),
        }
    }

    /// Sets the mapping from cluster time to wall-clock time that was stored with the snapshot.
    #[must_use]
    pub fn with_real_time(self, real_time: RealTime) -> PartitionState {
        PartitionState { real_time, ..self }
    }

    /// Returns the epoch at which each client's session began, for a snapshot, or `None` if all are 0. Scans all
    /// records.
    #[must_use]
    pub fn session_epochs(&self) -> Option<SessionEpochs> {
        let epochs: Vec<Epoch> = self.records.values().map(Record::session).collect();
        epochs.iter().any(|epoch| epoch.0 > 0).then_some(SessionEpochs(epochs))
    }

    /// Applies the session epochs from a snapshot. Returns `None` unless there is exactly one epoch per record.
    #[must_use]
    pub fn with_session_epochs(mut self, SessionEpochs(epochs): SessionEpochs) -> Option<PartitionState> {
        if epochs.len() != self.records.len() {
            return None;
        }
        let mut epochs = epochs.into_iter();
        self.records.for_each_mut(|_, record| record.session = epochs.next().unwrap_or_default());
        Some(self)
    }

    /// Sets the watches that were stored with the snapshot.
    pub fn set_watches(&mut self, watches: Watches) {
        self.watches = watches;
    }

    /// Replaces the unconfirmed wills with those from a snapshot.
    pub fn set_takeover_wills(&mut self, wills: TakeoverWills) {
        self.takeover_wills = wills;
    }

    #[must_use]
    pub fn owed_wills(&self) -> &OwedWills {
        &self.timeline.owed_wills
    }

    /// Replaces the owed wills with those from a snapshot.
    pub fn set_owed_wills(&mut self, wills: OwedWills) {
        self.timeline.owed_wills = wills;
    }

    #[must_use]
    pub fn last_wills(&self) -> &LastWills {
        &self.timeline.last_wills
    }

    /// Replaces the last wills with those from a snapshot.
    pub fn set_last_wills(&mut self, mut wills: LastWills) {
        wills.restore(&self.timeline.feed);
        self.timeline.last_wills = wills;
    }

    /// Returns the revoked claims that a snapshot must store, because the feed may have evicted them.
    #[must_use]
    pub fn stored_revocations(&self) -> Option<StoredRevocations> {
        self.watches.is_active().then_some(())?;
        self.ended_by_others.to_stored(self.timeline.time)
    }

    /// Replaces the index of revoked claims with the one from a snapshot.
    pub fn set_revocations(&mut self, stored: StoredRevocations) {
        self.ended_by_others = RevokedClaims::from_stored(stored);
    }

    /// Rebuilds the index of revoked claims from the feed. Call this after loading a snapshot.
    #[must_use]
    pub fn with_revoked_claims_rebuilt(mut self) -> PartitionState {
        let since = ClusterTime(self.timeline.time.0.saturating_sub(RETENTION_MS));
        let entries = &self.timeline.feed.entries;
        for entry in entries.iter().rev().take_while(|entry| entry.at >= since).collect::<Vec<_>>().into_iter().rev() {
            if let Transition::Disconnected(reason) = entry.transition {
                self.ended_by_others.record(entry.at, &entry.client_id, (entry.epoch, entry.owner), reason);
            }
        }

        self
    }

    /// Makes each connection's record and feed entries share one [`ConnectionDetails`] allocation. Call this after
    /// deserializing, which creates separate copies.
    #[must_use]
    pub fn with_shared_details(mut self) -> PartitionState {
        let mut known: BTreeMap<Epoch, ConnectionDetails> = BTreeMap::new();
        for entry in self.timeline.feed.entries.iter_mut() {
            let entry = Arc::make_mut(entry);
            let Some(own) = &mut entry.facts else { continue };
            let on_record = self.records.get(entry.client_id.as_str()).filter(|record| record.epoch == entry.epoch);
            let shared = match on_record {
                Some(record) => &record.facts,
                None => known.entry(entry.epoch).or_insert_with(|| own.clone()),
            };

            // The feed entry and the record share connection details only if they are equal: the record may have
            // changed since the entry was appended.
            if *shared == *own {
                *own = shared.clone();
            }
        }

        self
    }
}
