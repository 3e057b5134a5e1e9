//! The set of peers to which this node maintains links.

use crate::links::peer::Peer;
use parking_lot::RwLock;
use rollcall_types::NodeId;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tokio::sync::Notify;

#[derive(Default)]
pub(crate) struct Peers {
    by_id: RwLock<BTreeMap<NodeId, Arc<Peer>>>,
    /// Notified when the set of peers is updated.
    pub(crate) changed: Notify,
}

impl Peers {
    pub(crate) fn get(&self, id: NodeId) -> Option<Arc<Peer>> {
        self.by_id.read().get(&id).cloned()
    }

    pub(crate) fn ids(&self) -> BTreeSet<NodeId> {
        self.by_id.read().keys().copied().collect()
    }

    /// Starts new peers, stops removed peers and updates addresses. Returns the ids that were added or removed.
    pub(crate) fn set(
        &self,
        wanted: BTreeMap<NodeId, String>,
        start: impl Fn(NodeId, String) -> Arc<Peer>,
    ) -> BTreeSet<NodeId> {
        let mut by_id = self.by_id.write();
        let before: BTreeSet<NodeId> = by_id.keys().copied().collect();
        by_id.retain(|id, peer| {
            let keep = wanted.contains_key(id);
            if !keep {
                peer.stop.cancel();
            }
            keep
        });

        for (id, address) in wanted {
            if let Some(peer) = by_id.get(&id) {
                peer.set_address(&address);
                continue;
            }
            by_id.insert(id, start(id, address));
        }

        &before ^ &by_id.keys().copied().collect()
    }
}
