//! The other direction of a connection: whoever accepted it calls, and whoever dialled it answers. These links carry the
//! calls to a peer that can dial others and that nobody can dial, because something drops what comes in, or because its name
//! still leads to where it was before.

use crate::links::link::Link;
use parking_lot::Mutex;
use rollcall_types::NodeId;
use std::{collections::HashMap, sync::Arc};

/// For the calls of this node, on connections that peers have dialled: one for each peer, the newest.
#[derive(Default)]
pub(crate) struct ReturnLinks(Mutex<HashMap<NodeId, Arc<Link>>>);

impl ReturnLinks {
    pub(crate) fn get(&self, peer: NodeId) -> Option<Arc<Link>> {
        self.0.lock().get(&peer).cloned()
    }

    /// Ends them all.
    pub(crate) fn end_all(&self, why: &str) {
        let all = std::mem::take(&mut *self.0.lock());
        all.into_values().for_each(|link| link.end(why));
    }

    pub(crate) fn enter(&self, peer: NodeId, link: &Arc<Link>) {
        let former = self.0.lock().insert(peer, Arc::clone(link));
        if let Some(former) = former {
            former.end("the peer has dialled again");
        }
    }

    pub(crate) fn leave(&self, peer: NodeId, link: &Arc<Link>) {
        let mut newest = self.0.lock();
        if newest.get(&peer).is_some_and(|newest| Arc::ptr_eq(newest, link)) {
            newest.remove(&peer);
        }
    }
}
