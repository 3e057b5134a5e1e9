//! How a simulated process calls its peers and answers them: what the mesh does in a real node.

use crate::world::network::{Body, CallHeader, Network, Packet};
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rollcall_contracts::{CallError, PeerCall, PeerHandler, PeerLinks};
use rollcall_mesh::{NextHop, PendingBatch, StreamTransport};
use rollcall_proto::{Kind, ONE_WAY};
use rollcall_types::NodeId;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, OnceLock},
    time::Duration,
};
use tokio::{
    sync::{mpsc::Receiver, oneshot, watch},
    task::JoinSet,
    time::timeout,
};

/// A snapshot or a stream batch fails after this time without a reply, as when the mesh's keep-alive closes the link.
const LINK_TIMEOUT: Duration = Duration::from_secs(2);

/// The calls of one process.
pub(crate) struct Links {
    me: NodeId,
    network: Network,
    pending: Arc<Mutex<Pending>>,
    /// Never changes, because relays are not simulated.
    next_hops: watch::Sender<BTreeMap<NodeId, NextHop>>,
}

#[derive(Default)]
struct Pending {
    last: u64,
    waiting: BTreeMap<(NodeId, u64), oneshot::Sender<Result<Bytes, CallError>>>,
    /// Peers of which the last call brought no answer.
    silent: BTreeSet<NodeId>,
}

impl Links {
    /// `calls_from` must be greater than any number that an earlier process of the node used.
    pub(crate) fn new(me: NodeId, members: impl Iterator<Item = NodeId>, network: Network, calls_from: u64) -> Self {
        let pending = Arc::new(Mutex::new(Pending { last: calls_from, ..Pending::default() }));
        let next_hops = watch::Sender::new(members.map(|node| (node, NextHop::Direct)).collect());
        Links { me, network, pending, next_hops }
    }

    /// Sends a request at once. The future waits for the reply.
    fn begin_call(
        &self,
        to: NodeId,
        kind: u32,
        group: u32,
        body: Body,
        deadline: Duration,
    ) -> BoxFuture<'static, Result<Bytes, CallError>> {
        let (reply, answer) = oneshot::channel();
        let number = {
            let mut pending = self.pending.lock();
            pending.last += 1;
            let number = pending.last;
            pending.waiting.insert((to, number), reply);
            number
        };
        self.network.send(Packet { from: self.me, to, call: CallHeader { number, kind, group }, body });

        let answer = timeout(deadline, answer);
        let pending = self.pending.clone();
        Box::pin(async move {
            let answer = match answer.await {
                Ok(Ok(answer)) => answer,
                Ok(Err(_)) | Err(_) => Err(CallError::Unknown("no answer in time".to_owned())),
            };

            let mut pending = pending.lock();
            pending.waiting.remove(&(to, number));
            match answer {
                Ok(_) | Err(CallError::Refused(_)) => pending.silent.remove(&to),
                Err(_) => pending.silent.insert(to),
            };

            answer
        })
    }

    fn answered(&self, from: NodeId, call: u64, answer: Result<Bytes, CallError>) {
        if let Some(waiter) = self.pending.lock().waiting.remove(&(from, call)) {
            let _ = waiter.send(answer);
        }
    }

    /// Takes what arrives, for as long as the process lives.
    pub(crate) async fn serve(
        self: Arc<Self>,
        mut inbox: Receiver<Packet>,
        handler: Arc<OnceLock<Arc<dyn PeerHandler>>>,
    ) {
        let mut work = JoinSet::new();
        loop {
            let Packet { from, call, body, .. } = tokio::select! {
                biased;
                packet = inbox.recv() => match packet {
                    Some(packet) => packet,
                    None => return,
                },
                Some(_) = work.join_next() => continue,
            };

            if let Body::Closed = body {
                self.pending.lock().waiting.retain(|(to, _), _| *to != from);
                continue;
            }

            if let Body::Answer(answer) = body {
                self.answered(from, call.number, answer);
                continue;
            }

            let Some(handler) = handler.get().cloned() else {
                self.answer(from, call, Err("the node is starting".to_owned()));
                continue;
            };

            let links = Arc::clone(&self);
            work.spawn(async move {
                if let Some(answer) = handle(&*handler, from, call, body).await {
                    links.answer(from, call, answer);
                }
            });
        }
    }

    fn answer(&self, to: NodeId, call: CallHeader, answer: Result<Bytes, String>) {
        let body = Body::Answer(answer.map_err(CallError::Refused));
        self.network.send(Packet { from: self.me, to, call, body });
    }
}

/// `None` when the caller has given up meanwhile: the mesh drops the work then.
async fn handle(
    handler: &dyn PeerHandler,
    from: NodeId,
    call: CallHeader,
    body: Body,
) -> Option<Result<Bytes, String>> {
    let CallHeader { kind, group, .. } = call;
    let within = |deadline_ms: u32| Duration::from_millis(u64::from(deadline_ms));
    match body {
        Body::Call { payload, deadline_ms } => {
            timeout(within(deadline_ms), handler.handle(PeerCall { from, kind, group, payload, deadline_ms }))
                .await
                .ok()
        }
        Body::Snapshot { head, data, deadline_ms } => {
            timeout(within(deadline_ms), handler.install_snapshot(from, group, head, data)).await.ok()
        }
        Body::Answer(_) | Body::Closed => None,
    }
}

#[async_trait]
impl PeerLinks for Links {
    async fn call(
        &self,
        to: NodeId,
        kind: u32,
        group: u32,
        lane: u32,
        payload: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, CallError> {
        let deadline_ms = u32::try_from(deadline.as_millis()).unwrap_or(u32::MAX);
        let body = Body::Call { payload, deadline_ms };
        if lane & ONE_WAY != 0 {
            // No call has the number 0, so the reply is dropped.
            self.network.send(Packet { from: self.me, to, call: CallHeader { number: 0, kind, group }, body });
            return Ok(Bytes::new());
        }

        self.begin_call(to, kind, group, body, deadline).await
    }

    async fn send_snapshot(
        &self,
        to: NodeId,
        group: u32,
        head: Bytes,
        data: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, CallError> {
        let deadline_ms = u32::try_from(deadline.as_millis()).unwrap_or(u32::MAX);
        self.begin_call(
            to,
            Kind::Unspecified as u32,
            group,
            Body::Snapshot { head, data, deadline_ms },
            deadline.min(LINK_TIMEOUT),
        )
        .await
    }

    fn is_reachable(&self, peer: NodeId) -> bool {
        !self.pending.lock().silent.contains(&peer)
    }
}

impl StreamTransport for Links {
    fn next_hops(&self) -> watch::Receiver<BTreeMap<NodeId, NextHop>> {
        self.next_hops.subscribe()
    }

    fn send_batch(&self, to: NodeId, payload: Bytes, deadline: Duration) -> Result<PendingBatch, CallError> {
        let deadline_ms = u32::try_from(deadline.as_millis()).unwrap_or(u32::MAX);
        Ok(self.begin_call(to, Kind::Stream as u32, 0, Body::Call { payload, deadline_ms }, deadline.min(LINK_TIMEOUT)))
    }
}
