//! Which link each peer calls on. A newer one takes the place of the one before.

use parking_lot::Mutex;
use rollcall_types::NodeId;
use std::{
    collections::HashMap,
    sync::atomic::{AtomicU64, Ordering},
};
use tokio_util::sync::CancellationToken;

/// Whose connection a link is on.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum DialledBy {
    Peer,
    ThisNode,
}

/// The links on which peers call: one for each and each way of dialling, the newest.
#[derive(Default)]
pub(crate) struct InboundLinks {
    newest: Mutex<HashMap<(NodeId, DialledBy), Place>>,
    accepted: AtomicU64,
}

/// The ends of one link's life as others see it.
#[derive(Clone)]
pub(crate) struct Place {
    /// Distinguishes this link from others of the same peer.
    pub(crate) serial: u64,
    /// Asks it to end.
    pub(crate) stop: CancellationToken,
    /// Set when all its handlers have ended.
    pub(crate) gone: CancellationToken,
}

impl InboundLinks {
    /// Takes the peer's place; the link that had it is told to end.
    pub(crate) fn take(&self, from: (NodeId, DialledBy), ended: &CancellationToken) -> (Place, Option<Place>) {
        let serial = self.accepted.fetch_add(1, Ordering::Relaxed);
        let place = Place { serial, stop: ended.child_token(), gone: CancellationToken::new() };
        let former = self.newest.lock().insert(from, place.clone());
        if let Some(former) = &former {
            former.stop.cancel();
        }
        (place, former)
    }

    /// Gives the peer's place up, unless a newer link has taken it.
    pub(crate) fn leave(&self, from: (NodeId, DialledBy), serial: u64) {
        let mut newest = self.newest.lock();
        if newest.get(&from).is_some_and(|place| place.serial == serial) {
            newest.remove(&from);
        }
    }

    /// Ends them all.
    pub(crate) fn end_all(&self) {
        for (_, place) in self.newest.lock().drain() {
            place.stop.cancel();
        }
    }
}
