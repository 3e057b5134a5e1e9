//! Two nodes that a client's session moves between: the old one is called directly, with what can go wrong on the way.

use crate::{
    fakes::{FakeBoard, FakeLease},
    world::{World, id, message_at},
};
use async_trait::async_trait;
use bytes::Bytes;
use rollcall_broker::{Broker, Extensions, HeldClaim};
use rollcall_contracts::{CallError, DeliveryTarget, SessionLinks};
use rollcall_presence::{FeedEntry, Transition, UnpackedConnectionDetails};
use rollcall_session::{ConnectRefusal, ConnectRequest};
use rollcall_types::{ClusterTime, Epoch, FeedPosition, Incarnation, NodeId, Owner, PartitionId, Protocol, QoS};
use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

pub(crate) const OLD: NodeId = NodeId(1);

/// The places of these requests among all, as they are sent.
pub(crate) const COPY: u8 = 10;
pub(crate) const CONFIRM: u8 = 11;

/// Calls the old node directly. What `arrives` comes to both nodes while the new one waits for the flush.
pub(crate) struct Direct {
    old: Arc<Broker>,
    pub(crate) arrives: Mutex<Vec<(Arc<Broker>, &'static str, QoS)>>,
    /// Nothing gets there.
    pub(crate) silent: AtomicBool,
    /// Every request is refused with this reason.
    pub(crate) refusal: Mutex<Option<&'static str>>,
    /// It is counted out.
    pub(crate) fenced: AtomicBool,
    /// The old node is counted out while its messages are waited for.
    pub(crate) at_flush: Mutex<Option<Arc<FakeLease>>>,
    /// Requests whose next answer is lost.
    pub(crate) lost: Mutex<Vec<u8>>,
}

#[async_trait]
impl SessionLinks for Direct {
    fn local_node_id(&self) -> NodeId {
        NodeId(99)
    }

    fn live_peers(&self) -> Vec<NodeId> {
        if self.fenced.load(Ordering::SeqCst) { Vec::new() } else { vec![OLD] }
    }

    async fn send_request(&self, node: NodeId, request: Bytes, _: Duration) -> Result<Bytes, CallError> {
        let refusal = *self.refusal.lock().unwrap();
        if let Some(reason) = refusal {
            return Err(CallError::Refused(reason.to_owned()));
        }
        let silence = Err(CallError::Unknown("no answer".to_owned()));
        if self.silent.load(Ordering::SeqCst) {
            return silence;
        }
        assert_eq!(node, OLD);
        let answer = self.old.peer_server.handle_request(&request).await.map_err(CallError::Refused);
        let mut lost = self.lost.lock().unwrap();
        match lost.iter().position(|kind| *kind == request[1]) {
            Some(place) => {
                lost.remove(place);
                silence
            }
            None => answer,
        }
    }

    async fn flush(&self, node: NodeId) {
        // An import into an inbox also flushes the new node.
        if node == self.local_node_id() {
            return;
        }
        assert_eq!(node, OLD);
        for (broker, topic, qos) in self.arrives.lock().unwrap().drain(..) {
            broker.delivery.deliver_local(message_at(topic, qos));
        }
        if let Some(lease) = self.at_flush.lock().unwrap().take() {
            lease.lose();
        }
    }
}

/// Two nodes, and what both know of the last claim.
pub(crate) struct Pair {
    pub(crate) old: World,
    pub(crate) new: World,
    pub(crate) links: Arc<Direct>,
}

impl Pair {
    pub(crate) async fn with(arrives: &[(bool, &'static str, QoS)], silent: bool) -> (Pair, HeldClaim) {
        Pair::extended(arrives, silent, Extensions::default(), Extensions::default()).await
    }

    /// The new node announces its subscriptions on this board.
    pub(crate) async fn announcing(arrives: &[(bool, &'static str, QoS)], board: &Arc<FakeBoard>) -> (Pair, HeldClaim) {
        Pair::extended(
            arrives,
            false,
            Extensions::default(),
            Extensions { routes: Some(board.clone()), ..Extensions::default() },
        )
        .await
    }

    pub(crate) async fn extended(
        arrives: &[(bool, &'static str, QoS)],
        silent: bool,
        old: Extensions,
        new: Extensions,
    ) -> (Pair, HeldClaim) {
        let old = World::with(old);
        let held = old.connect_for("c", false, 60).await;
        let links = Arc::new(Direct {
            old: old.broker.clone(),
            arrives: Mutex::default(),
            silent: AtomicBool::new(silent),
            refusal: Mutex::default(),
            fenced: AtomicBool::new(false),
            at_flush: Mutex::default(),
            lost: Mutex::default(),
        });
        let new = World::with(Extensions { session_links: Some(links.clone()), ..new });
        new.store.elsewhere.lock().unwrap().insert(id("c"), held.connection().epoch());
        new.store.skip_epochs(100);
        let broker = |on_old| if on_old { old.broker.clone() } else { new.broker.clone() };
        links
            .arrives
            .lock()
            .unwrap()
            .extend(arrives.iter().map(|(on_old, topic, qos)| (broker(*on_old), *topic, *qos)));
        (Pair { old, new, links }, held)
    }

    pub(crate) async fn of_two() -> (Pair, HeldClaim) {
        Pair::with(&[], false).await
    }

    /// A CONNECT at the new node that wants to go on with its session.
    pub(crate) async fn refused(&self) -> ConnectRefusal {
        let request = ConnectRequest { clean_start: false, session_expiry_s: 60, ..crate::world::request("c") };
        self.new.broker.connector.connect(request, crate::world::peer()).await.unwrap_err()
    }

    /// The feed tells the old node of the claim that the new one made, which is the last on record from now on.
    pub(crate) fn tells_claim(&self, epoch: Epoch, after: Epoch) {
        self.new.store.elsewhere.lock().unwrap().insert(id("c"), epoch);
        let facts = UnpackedConnectionDetails {
            connected_at: ClusterTime(0),
            prev_epoch: Some(after),
            username: "user0".into(),
            peer: "10.0.0.1:4711".into(),
            session_expiry_s: 60,
            keep_alive_s: 60,
            protocol: Protocol::V5,
            clean_start: false,
        };
        let entry = FeedEntry {
            position: FeedPosition::default(),
            at: ClusterTime(0),
            client_id: id("c"),
            epoch,
            owner: Owner { node: NodeId(2), incarnation: Incarnation(1) },
            transition: Transition::Connected,
            facts: Some(facts.into()),
        };
        self.old.broker.claims.observe_claim(PartitionId(0), &entry);
    }
}
