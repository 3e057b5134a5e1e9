//! The peers this node keeps links to, as set by the caller.

use crate::links::peer::Peer;
use parking_lot::RwLock;
use rollcall_types::NodeId;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tokio::sync::Notify;

/// All peers, by id.
#[derive(Default)]
pub(crate) struct Peers {
    by_id: RwLock<BTreeMap<NodeId, Arc<Peer>>>,
    /// There are others than before.
    pub(crate) changed: Notify,
}

impl Peers {
    pub(crate) fn get(&self, id: NodeId) -> Option<Arc<Peer>> {
        self.by_id.read().get(&id).cloned()
    }

    pub(crate) fn ids(&self) -> BTreeSet<NodeId> {
        self.by_id.read().keys().copied().collect()
    }

    /// Starts each new peer and stops those that are not wanted. Returns who came or went.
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
                peer.move_to(&address);
                continue;
            }
            by_id.insert(id, start(id, address));
        }
        &before ^ &by_id.keys().copied().collect()
    }
}
