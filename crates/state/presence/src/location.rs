//! Queries for a client's location, and for the nodes that may have cached it.

use crate::{ClaimHistory, PartitionState, Record, Watches};
use rollcall_types::{ClientId, NodeId};
use serde::{Deserialize, Serialize};

/// Where a client's subscriptions are. The default is the location of an unknown client.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Location {
    /// `None` if the client is offline.
    pub node: Option<NodeId>,
    pub may_have_inbox: bool,
}

impl Location {
    fn of(record: &Record) -> Self {
        // A session that was resumed with an expiry of 0 keeps its inbox until the connection ends.
        let is_resumed = record.online() && record.session() != record.epoch();
        Location { node: record.status().node, may_have_inbox: record.session_expiry_s() > 0 || is_resumed }
    }
}

impl PartitionState {
    #[must_use]
    pub fn watches(&self) -> &Watches {
        &self.watches
    }

    /// Sets the watches that were stored with the snapshot.
    pub fn set_watches(&mut self, watches: Watches) {
        self.watches = watches;
    }

    /// Returns the former owners and the watchers that may assume an outdated location of the client, if there are any.
    /// The result lists no wills.
    #[must_use]
    pub fn observers_of(&self, client_id: &ClientId) -> Option<ClaimHistory> {
        self.watches.is_active.then_some(())?;
        let mut revoked = self.ended_by_others.recent_at(client_id, self.timeline.time);
        revoked.retain(|claim| !self.is_fenced(claim.owner));
        let watchers = self.watches.watchers_of(client_id.as_str());
        (!revoked.is_empty() || !watchers.is_empty()).then(|| ClaimHistory {
            revoked,
            watchers,
            ..ClaimHistory::default()
        })
    }

    /// Returns the location of each client, in the order of `client_ids`.
    #[must_use]
    pub fn locations(&self, client_ids: &[ClientId]) -> Vec<Location> {
        self.records
            .get_all(client_ids)
            .into_iter()
            .map(|record| record.map(Location::of).unwrap_or_default())
            .collect()
    }
}
