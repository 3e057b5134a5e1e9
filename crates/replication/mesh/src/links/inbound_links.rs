//! Tracks the current inbound link of each peer. A new link replaces the previous one.

use parking_lot::Mutex;
use rollcall_types::NodeId;
use std::{
    collections::HashMap,
    sync::atomic::{AtomicU64, Ordering},
};
use tokio_util::sync::CancellationToken;

/// The side that opened a link's underlying connection.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum DialledBy {
    Peer,
    ThisNode,
}

/// The newest inbound link for each peer and connection direction.
#[derive(Default)]
pub(crate) struct InboundLinks {
    newest: Mutex<HashMap<(NodeId, DialledBy), InboundLinkHandle>>,
    next_serial: AtomicU64,
}

/// A handle for stopping an inbound link and waiting until it has stopped.
#[derive(Clone)]
pub(crate) struct InboundLinkHandle {
    /// Distinguishes this link from others of the same peer.
    pub(crate) serial: u64,
    /// Cancelling this token closes the link.
    pub(crate) stop: CancellationToken,
    /// Cancelled after all of the link's handlers have stopped.
    pub(crate) stopped: CancellationToken,
}

impl InboundLinks {
    /// Registers a new link and cancels the peer's previous one. Returns the handles of both.
    pub(crate) fn register(
        &self,
        from: (NodeId, DialledBy),
        ended: &CancellationToken,
    ) -> (InboundLinkHandle, Option<InboundLinkHandle>) {
        let serial = self.next_serial.fetch_add(1, Ordering::Relaxed);
        let place = InboundLinkHandle { serial, stop: ended.child_token(), stopped: CancellationToken::new() };
        let former = self.newest.lock().insert(from, place.clone());
        if let Some(former) = &former {
            former.stop.cancel();
        }
        (place, former)
    }

    /// Removes the link, unless a newer link has replaced it.
    pub(crate) fn unregister(&self, from: (NodeId, DialledBy), serial: u64) {
        let mut newest = self.newest.lock();
        if newest.get(&from).is_some_and(|place| place.serial == serial) {
            newest.remove(&from);
        }
    }

    pub(crate) fn close_all(&self) {
        for (_, place) in self.newest.lock().drain() {
            place.stop.cancel();
        }
    }
}
