//! Client locations, and the watches that let a node cache them. The outcome of a claim lists the client's watchers, so
//! that the new owner can notify them. A watch lasts until its incarnation removes it or is fenced.

use crate::{ClaimHistory, PartitionState, Record};
use rollcall_types::{ClientId, NodeId, Owner};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Where a client's subscriptions are. The default is the location of an unknown client.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Location {
    /// `None` if the client is offline.
    pub node: Option<NodeId>,
    pub may_have_inbox: bool,
}

/// A change to the watches of the incarnation that proposes it. The clients need not have a record.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum WatchChange {
    Add(Vec<ClientId>),
    Remove(Vec<ClientId>),
}

/// The clients that each incarnation watches. Each node limits its own watches. Since format version 8.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Watches {
    pub(crate) by_watcher: BTreeMap<Owner, BTreeSet<ClientId>>,
    pub(crate) is_active: bool,
}

impl Watches {
    /// Returns true after the first watch or claim with a history. From then on, nodes rely on being notified of new
    /// claims, even by a node that does not use pattern routes itself.
    #[must_use]
    pub fn is_active(&self) -> bool {
        self.is_active
    }

    #[must_use]
    pub fn watchers_of(&self, client_id: &str) -> Vec<Owner> {
        self.by_watcher.iter().filter(|(_, clients)| clients.contains(client_id)).map(|(watcher, _)| *watcher).collect()
    }

    pub(crate) fn apply(&mut self, watcher: Owner, change: WatchChange) {
        self.is_active = true;
        let watched = self.by_watcher.entry(watcher).or_default();
        match change {
            WatchChange::Add(clients) => watched.extend(clients),
            WatchChange::Remove(clients) => {
                for client_id in &clients {
                    watched.remove(client_id);
                }
            }
        }
        if watched.is_empty() {
            self.by_watcher.remove(&watcher);
        }
    }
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
