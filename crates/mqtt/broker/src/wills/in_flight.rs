//! Tracks the wills that this node is still publishing in the background.

use parking_lot::Mutex;
use rollcall_types::ClientId;
use std::{
    collections::{BTreeMap, btree_map::Entry},
    sync::Arc,
};
use tokio_util::sync::CancellationToken;

/// For each client, the number of guards and a token that is cancelled when the last one is dropped.
#[derive(Clone, Default)]
pub(super) struct InFlightWills(Arc<Mutex<BTreeMap<ClientId, (usize, CancellationToken)>>>);

pub(super) struct InFlightGuard(InFlightWills, ClientId);

impl InFlightWills {
    pub(super) fn begin(&self, client_id: &ClientId) -> InFlightGuard {
        self.0.lock().entry(client_id.clone()).or_default().0 += 1;
        InFlightGuard(self.clone(), client_id.clone())
    }

    pub(super) fn contains(&self, client_id: &ClientId) -> bool {
        self.0.lock().contains_key(client_id)
    }

    pub(super) async fn wait_for(&self, client_id: &ClientId) {
        let done = self.0.lock().get(client_id).map(|(_, done)| done.clone());
        if let Some(done) = done {
            done.cancelled().await;
        }
    }

    /// Waits for the clients that have a will in flight now.
    pub(super) async fn wait_for_all(&self) {
        let all: Vec<_> = self.0.lock().values().map(|(_, done)| done.clone()).collect();
        for done in all {
            done.cancelled().await;
        }
    }
}

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        if let Entry::Occupied(mut entry) = self.0.0.lock().entry(self.1.clone()) {
            entry.get_mut().0 -= 1;
            if entry.get().0 == 0 {
                entry.remove().1.cancel();
            }
        }
    }
}
