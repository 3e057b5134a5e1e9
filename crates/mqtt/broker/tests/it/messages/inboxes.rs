//! Sessions with an inbox: what waits for a commit, and what a CONNECT leaves behind.

use std::num::NonZeroU16;
use std::sync::Arc;

use rollcall_broker::{Extensions, HeldClaim, SubscribeProgress};
use rollcall_contracts::{FanOut, InboxLog};
use rollcall_inbox::{InboxLimits, InboxMaintenance, Recipients};
use rollcall_session::{
    ConnectRefusal, ConnectRequest, PublishOutcome, Receipt, RequestedSubscription, RetainHandling,
};
use rollcall_types::{DisconnectReason, Epoch, InboxGroup, QoS};
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use super::inbox_group::{FakeInboxes, PRESSED};
use crate::fakes::FakeBoard;
use crate::world::{World, arrived, message_at, peer, poll, request, requested, topics};

const ACCEPTED: PublishOutcome = PublishOutcome::Accepted { matched: true };

struct Node {
    world: World,
    log: Arc<FakeInboxes>,
    board: Arc<FakeBoard>,
    _tasks: JoinSet<()>,
}

impl Node {
    /// Claims name this session.
    fn new(session: Option<Epoch>) -> Self {
        let log = Arc::new(FakeInboxes::default());
        let board = Arc::new(FakeBoard::default());
        let world = World::with(Extensions {
            inboxes: Some(log.clone()),
            routes: Some(board.clone()),
            ..Extensions::default()
        });
        *world.store.session.lock().unwrap() = session;

        let inboxes = vec![(InboxGroup(0), Recipients { plain: true, ..Recipients::default() })];
        *world.peers.spread.lock().unwrap() = Some(FanOut { inboxes, ..FanOut::local_only() });

        let _tasks = JoinSet::from_iter([world.broker.clone().run_inbox_tasks()]);
        Node { world, log, board, _tasks }
    }

    async fn connect(&self) -> HeldClaim {
        self.world.connect_for("a", false, 60).await
    }

    async fn subscribe(&self, held: &HeldClaim, qos: QoS) {
        let asked = RequestedSubscription { qos, retain_handling: RetainHandling::Never, ..requested("#") };
        if let SubscribeProgress::Later(answers) =
            self.world.broker.subscriber.subscribe(held.connection(), None, &[], &[(asked, None)])
        {
            answers.await;
        }
    }

    fn publish(
        &self,
        from: &HeldClaim,
        topic: &str,
        qos: QoS,
        id: u16,
    ) -> impl Future<Output = PublishOutcome> + Unpin + use<> {
        let receipt = Receipt { packet_id: NonZeroU16::new(id).unwrap(), exactly_once: qos == QoS::ExactlyOnce };
        Box::pin(
            self.world.broker.publisher.publish(from.connection(), &message_at(topic, qos), Some(receipt)).outcome(),
        )
    }
}

#[tokio::test]
async fn a_new_user_does_not_resume_the_inbox_of_a_deleted_user_of_the_same_name() {
    let node = Node::new(Some(Epoch(1)));
    for (deleted_at, resumes) in [(1, false), (1, true), (2, false), (2, true)] {
        *node.world.admission.last_deletion.lock().unwrap() = Some(rollcall_types::ClusterTime(deleted_at));
        let held = node.connect().await;
        assert_eq!(held.session_present(), resumes, "deleted at {deleted_at}");
        held.release(DisconnectReason::ConnectionLost);
    }
}

#[tokio::test]
async fn a_publisher_is_acknowledged_after_the_commit_and_the_subscriber_gets_one_copy() {
    let node = Node::new(Some(Epoch(1)));
    let held = node.connect().await;
    node.subscribe(&held, QoS::AtLeastOnce).await;
    node.log.held.send_replace(true);

    let mut verdict = node.publish(&held, "t", QoS::AtLeastOnce, 1);
    arrived(held.connection(), 1).await;
    assert!(poll(&mut verdict).is_pending());

    node.log.held.send_replace(false);
    assert_eq!(verdict.await, ACCEPTED);
    assert!(topics(held.connection()).is_empty());
}

#[tokio::test]
async fn peers_forward_only_messages_that_bypass_the_inbox() {
    let node = Node::new(Some(Epoch(1)));
    let held = node.connect().await;
    node.subscribe(&held, QoS::AtMostOnce).await;
    node.subscribe(&held, QoS::AtLeastOnce).await;
    held.release(DisconnectReason::Normal);
    assert_eq!(node.board.told(), ["+#", "+# at QoS 0", "-#", "-# at QoS 0"]);
}

#[tokio::test]
async fn qos_2_messages_that_wait_for_another_node_are_noted_in_order_before_the_next_connection() {
    let node = Node::new(Some(Epoch(1)));
    let held = node.connect().await;
    node.subscribe(&held, QoS::ExactlyOnce).await;

    let (answer, awaited) = oneshot::channel();
    *node.world.peers.answer.lock().unwrap() = Some(awaited);
    drop((node.publish(&held, "1", QoS::ExactlyOnce, 1), node.publish(&held, "2", QoS::ExactlyOnce, 2)));
    held.release(DisconnectReason::ConnectionLost);

    let mut next = Box::pin(node.connect());
    assert!(poll(&mut next).is_pending());
    assert_eq!(node.log.counts().messages, 0);

    answer.send(true).unwrap();
    assert_eq!(topics(next.await.connection()), ["1", "2"]);
}

#[tokio::test(start_paused = true)]
async fn a_change_to_qos_0_keeps_a_qos_2_message_that_waits_for_another_node() {
    let node = Node::new(Some(Epoch(1)));
    let held = node.connect().await;
    node.subscribe(&held, QoS::ExactlyOnce).await;

    let (answer, awaited) = oneshot::channel();
    *node.world.peers.answer.lock().unwrap() = Some(awaited);

    let verdict = node.publish(&held, "t", QoS::ExactlyOnce, 1);
    let mut change = Box::pin(node.subscribe(&held, QoS::AtMostOnce));
    assert!(tokio::time::timeout(std::time::Duration::from_secs(1), &mut change).await.is_err());

    answer.send(true).unwrap();
    change.await;
    assert_eq!(verdict.await, ACCEPTED);
    assert_eq!(arrived(held.connection(), 1).await[0].qos, QoS::ExactlyOnce);
}

#[tokio::test]
async fn a_congested_inbox_of_another_group_throttles_a_qos_2_publisher() {
    let node = Node::new(Some(Epoch(1)));
    let held = node.connect().await;
    let inboxes = vec![(PRESSED, Recipients { plain: true, ..Recipients::default() })];
    *node.world.peers.spread.lock().unwrap() = Some(FanOut { inboxes, ..FanOut::local_only() });
    let is_slowed = |id: &u16| poll(&mut node.publish(&held, "t", QoS::ExactlyOnce, *id)).is_pending();
    let sampled = (1..200).find(is_slowed).expect("a sample of its messages asks that group");
    assert!(is_slowed(&(sampled + 1)), "and from then on each does");
}

#[tokio::test]
async fn a_cancelled_connect_leaves_the_session_offline() {
    let node = Node::new(Some(Epoch(1)));
    node.log.held.send_replace(true);
    assert!(poll(&mut Box::pin(node.connect())).is_pending());
    assert_eq!(node.log.counts().offline_sessions, 0);
    node.log.held.send_replace(false);
    node.log.until(|counts| counts.offline_sessions == 1).await;
}

#[tokio::test]
async fn a_persistent_session_that_cannot_be_stored_is_refused() {
    let node = Node::new(Some(Epoch(1)));
    let no_room = InboxLimits { group_bytes: 1, ..InboxLimits::default() };
    node.log.propose_maintenance(InboxGroup(0), InboxMaintenance::SetLimits(no_room)).await.unwrap();

    let persistent = ConnectRequest { clean_start: false, session_expiry_s: 60, ..request("a") };
    let refusal = node.world.broker.connector.connect(persistent, peer()).await.err();

    assert_eq!(refusal, Some(ConnectRefusal::SessionStorageFull));
    assert_eq!(node.world.broker.sessions.offline_count(), 0);
    assert!(!node.world.connect_for("a", true, 0).await.session_present());
}
