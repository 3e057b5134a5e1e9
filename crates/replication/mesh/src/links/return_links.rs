//! Return links use a connection in reverse: the node that accepted it sends calls, and the node that dialled it
//! responds. They reach a peer that can dial out but cannot be dialled, for example because of a firewall or a stale
//! DNS record.

use crate::links::link::Link;
use parking_lot::Mutex;
use rollcall_types::NodeId;
use std::{collections::HashMap, sync::Arc};

/// For each peer, the newest link on which this node can send calls over a connection that the peer opened.
#[derive(Default)]
pub(crate) struct ReturnLinks(Mutex<HashMap<NodeId, Arc<Link>>>);

impl ReturnLinks {
    pub(crate) fn get(&self, peer: NodeId) -> Option<Arc<Link>> {
        self.0.lock().get(&peer).cloned()
    }

    pub(crate) fn close_all(&self, why: &str) {
        let all = std::mem::take(&mut *self.0.lock());
        all.into_values().for_each(|link| link.close(why));
    }

    pub(crate) fn register(&self, peer: NodeId, link: &Arc<Link>) {
        let former = self.0.lock().insert(peer, Arc::clone(link));
        if let Some(former) = former {
            former.close("the peer reconnected");
        }
    }

    pub(crate) fn unregister(&self, peer: NodeId, link: &Arc<Link>) {
        let mut newest = self.0.lock();
        if newest.get(&peer).is_some_and(|newest| Arc::ptr_eq(newest, link)) {
            newest.remove(&peer);
        }
    }
}
