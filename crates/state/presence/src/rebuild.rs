//! Rebuilds what a snapshot does not store: shared allocations and the index of revoked claims.

use crate::{
    ConnectionDetails, PartitionState, Transition,
    displaced::{RETENTION_MS, RevokedClaims, StoredRevocations},
};
use rollcall_types::{ClusterTime, Epoch};
use std::{collections::BTreeMap, sync::Arc};

impl PartitionState {
    /// Makes each connection's record and feed entries share one [`ConnectionDetails`] allocation. Call this after
    /// deserializing, which creates separate copies.
    #[must_use]
    pub fn with_shared_details(mut self) -> PartitionState {
        let mut known: BTreeMap<Epoch, ConnectionDetails> = BTreeMap::new();
        for entry in &mut self.timeline.feed.entries {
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
}
