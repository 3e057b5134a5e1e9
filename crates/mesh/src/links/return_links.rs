//! The other direction of a connection: whoever accepted it calls, and whoever dialled it answers. These links carry the
//! calls to a peer that can dial others and that nobody can dial, because something drops what comes in, or because its name
//! still leads to where it was before.

use crate::{
    limits::REPLY_QUEUE_MAX,
    links::{
        batches::{Backlog, Batches, RequestBatches},
        inbound::{DialledBy, Inbound},
        link::Link,
    },
    local::Local,
    transport::dial,
};
use parking_lot::Mutex;
use rollcall_proto::{FrameBatch, mesh_client::MeshClient};
use rollcall_types::NodeId;
use std::{collections::HashMap, sync::Arc};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tonic::{Streaming, transport::Channel};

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

    fn leave(&self, peer: NodeId, link: &Arc<Link>) {
        let mut newest = self.0.lock();
        if newest.get(&peer).is_some_and(|newest| Arc::ptr_eq(newest, link)) {
            newest.remove(&peer);
        }
    }
}

/// Gives the peer's answers to those who wait, for as long as its connection lasts.
pub(crate) async fn hold(local: Arc<Local>, peer: NodeId, link: Arc<Link>, answers: Streaming<FrameBatch>) {
    let former = local.returns.0.lock().insert(peer, Arc::clone(&link));
    if let Some(former) = former {
        former.end("the peer has dialled again");
    }
    local.look_at(peer);
    let received = local.ended.run_until_cancelled(link.receive_all(answers)).await;
    let why = received.unwrap_or_else(|| "this node's mesh has ended".to_owned());
    // In this order: who learns of a failed call finds the link down.
    local.returns.leave(peer, &link);
    local.look_at(peer);
    link.end(&why);
}

/// Answers the peer's calls on a connection that this node has dialled, until told that it has ended.
pub(crate) async fn serve(local: Arc<Local>, peer: NodeId, mut client: MeshClient<Channel>, ended: CancellationToken) {
    let (replies, queue) = mpsc::channel(REPLY_QUEUE_MAX);
    let batches = RequestBatches(Batches::new(queue, Backlog::default(), Arc::clone(&local.metrics)));
    match ended.run_until_cancelled(client.return_link(batches)).await {
        Some(Ok(calls)) => {
            Inbound::new(peer, local, replies, Arc::default())
                .serve(calls.into_inner(), DialledBy::ThisNode, &ended)
                .await;
        }
        // Releases before this link refuse it.
        Some(Err(status)) => tracing::debug!(%peer, why = dial::sentence(&status), "no return link"),
        None => {}
    }
}
