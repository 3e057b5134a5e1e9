//! Changes of a persistent subscription while another node is slow to commit its messages.

use super::inbox_group::{FakeInboxes, node_with};
use crate::world::{World, requested};
use async_trait::async_trait;
use bytes::Bytes;
use rollcall_broker::{Broker, BrokerConfig, Extensions, HeldClaim, SubscribeProgress};
use rollcall_contracts::{CallError, InboxLog, SessionLinks};
use rollcall_inbox::InboxMaintenance;
use rollcall_session::{CloseReason, ReasonCode, RequestedSubscription, RetainHandling, SubscribeResult};
use rollcall_types::{Epoch, InboxGroup, NodeId, QoS, QueuePolicy};
use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};
use tokio::{task::JoinSet, time::timeout};

const OLD: &str = "qos > 0";
const CHANGES: [(QoS, &str); 2] = [(QoS::AtLeastOnce, "qos < 2"), (QoS::AtMostOnce, OLD)];

struct SlowPeer {
    broker: Arc<Broker>,
    log: Arc<FakeInboxes>,
    is_live: AtomicBool,
}

#[async_trait]
impl SessionLinks for SlowPeer {
    fn local_node_id(&self) -> NodeId {
        NodeId(1)
    }

    fn live_peers(&self) -> Vec<NodeId> {
        if self.is_live.load(SeqCst) { vec![NodeId(2)] } else { Vec::new() }
    }

    async fn send_request(&self, _: NodeId, request: Bytes, within: Duration) -> Result<Bytes, CallError> {
        let reply = timeout(within, self.broker.peer_server.handle_request(&request)).await;
        reply.map_err(|error| CallError::Unknown(error.to_string()))?.map_err(CallError::Refused)
    }

    async fn flush(&self, _: NodeId) {}
}

async fn subscriber_with_slow_peer() -> (World, HeldClaim, Arc<SlowPeer>, JoinSet<()>) {
    let log = Arc::new(FakeInboxes::default());
    let (other, _tasks) = node_with(BrokerConfig::default(), &log).await;
    log.held.send_replace(true);

    let peer = Arc::new(SlowPeer { broker: other.broker.clone(), log, is_live: AtomicBool::new(false) });
    let log = Arc::new(FakeInboxes::default());
    log.propose_maintenance(InboxGroup(0), InboxMaintenance::SetPolicy(QueuePolicy::DropNewest)).await.unwrap();

    let world =
        World::with(Extensions { inboxes: Some(log), session_links: Some(peer.clone()), ..Extensions::default() });
    *world.store.session.lock().unwrap() = Some(Epoch(1));

    let tasks = JoinSet::from_iter([world.broker.clone().run_inbox_tasks()]);
    let reader = world.connect_for("reader", false, 60).await;
    peer.is_live.store(true, SeqCst);

    // Neither a new subscription nor an identical one waits for the peer.
    for is_new in [true, false] {
        let qos = QoS::AtLeastOnce;
        assert_eq!(subscribe(&world, &reader, qos, OLD).await, SubscribeResult::Granted { qos, is_new });
    }

    (world, reader, peer, tasks)
}

async fn subscribe(world: &World, held: &HeldClaim, qos: QoS, condition: &str) -> SubscribeResult {
    let request = RequestedSubscription { qos, retain_handling: RetainHandling::Never, ..requested("t") };
    let user = [("$where".to_owned(), condition.to_owned())];
    match world.broker.subscriber.subscribe(held.connection(), None, &user, &[(request, None)]) {
        SubscribeProgress::Now(results) => results[0],
        SubscribeProgress::Later(results) => results.await[0],
    }
}

#[tokio::test(start_paused = true)]
async fn a_change_waits_until_a_slow_node_has_committed_its_messages_or_is_fenced() {
    for (qos, condition) in CHANGES {
        for is_fenced in [false, true] {
            let (world, reader, peer, _tasks) = subscriber_with_slow_peer().await;
            let mut change = pin!(subscribe(&world, &reader, qos, condition));
            assert!(timeout(Duration::from_secs(10), &mut change).await.is_err());
            peer.is_live.store(!is_fenced, SeqCst);
            peer.log.held.send_replace(is_fenced);
            assert_eq!(change.await, SubscribeResult::Granted { qos, is_new: false });
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_change_that_a_live_node_never_confirms_is_refused() {
    let (world, reader, _peer, _tasks) = subscriber_with_slow_peer().await;
    for (qos, condition) in CHANGES {
        let result = subscribe(&world, &reader, qos, condition).await;
        assert_eq!(result, SubscribeResult::Refused(ReasonCode::UnspecifiedError));
    }
    assert_eq!(reader.connection().close_reason(), None);
}

#[tokio::test(start_paused = true)]
async fn a_path_change_that_has_begun_and_cannot_finish_closes_the_connection() {
    let (world, reader, _peer, _tasks) = subscriber_with_slow_peer().await;
    let connection = reader.connection();
    world.broker.subscriber.subscribe(connection, None, &[], &[(requested("#"), None)]);
    world.broker.subscriber.unsubscribe(connection, &["t".to_owned()], &[]).unwrap();
    connection.wait_committed().unwrap().await;
    assert_eq!(connection.close_reason(), Some(CloseReason::SubscriptionChangeTimedOut));
}

#[tokio::test(start_paused = true)]
async fn requests_that_change_no_path_do_not_wait_for_a_slow_node() {
    let (world, reader, _peer, _tasks) = subscriber_with_slow_peer().await;
    let connection = reader.connection();

    // Too many to compare in pairs.
    let filters: Vec<_> = (0..65).map(|number| (requested(&format!("other/{number}")), None)).collect();
    for is_new in [true, false] {
        let results = match world.broker.subscriber.subscribe(connection, None, &[], &filters) {
            SubscribeProgress::Now(results) => results,
            SubscribeProgress::Later(results) => results.await,
        };
        assert_eq!(results, [SubscribeResult::Granted { qos: QoS::AtMostOnce, is_new }; 65]);
    }

    world.broker.subscriber.unsubscribe(connection, &["t".to_owned()], &[]).unwrap();
    assert!(connection.wait_committed().unwrap().await);
    assert_eq!(connection.close_reason(), None);
}
