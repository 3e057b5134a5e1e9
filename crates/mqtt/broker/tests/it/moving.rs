//! A session moves to the node its client connects to.

use crate::{
    fakes::FakeBoard,
    keeping::opened,
    pair::{CONFIRM, COPY, OLD, Pair},
    world::{World, deliveries, id, message_at, next, poll, topics},
};
use async_trait::async_trait;
use rollcall_broker::{ConnectionCommand, Extensions, HeldClaim};
use rollcall_contracts::{DeliveryTarget, EventProgress, NodeDelivery};
use rollcall_presence::ReplacedClaim;
use rollcall_session::{
    CloseReason, ConnectRefusal, ConnectRequest, Effect, Event, Packet, Publish, PublishOutcome, ReasonCode, Receipt,
    RequestedSubscription, SubscribeResult,
};
use rollcall_types::{BootTime, DisconnectReason, Epoch, FeedPosition, Incarnation, LogIndex, Owner, PartitionId, QoS};
use std::{
    num::NonZeroU16,
    sync::{Arc, Mutex, atomic::Ordering},
    time::Duration,
};
use tokio::{sync::Notify, task::JoinSet};

fn subscribe_shared(world: &World, held: &HeldClaim) {
    let requested = RequestedSubscription { qos: QoS::AtLeastOnce, ..crate::world::requested("$share/g/s") };
    let answers =
        crate::world::now(world.broker.subscriber.subscribe(held.connection(), None, &[], &[(requested, None)]));
    assert!(matches!(answers[..], [SubscribeResult::Granted { .. }]), "{answers:?}");
}

#[tokio::test]
async fn a_session_migrates_with_its_queue_and_subscriptions() {
    let (pair, held) = Pair::of_two().await;
    pair.old.subscribe_at(&held, "a", QoS::AtLeastOnce);
    subscribe_shared(&pair.old, &held);
    held.release(DisconnectReason::ConnectionLost);
    for topic in ["a", "s", "a"] {
        pair.old.broker.delivery.deliver_local(message_at(topic, QoS::AtLeastOnce));
    }
    let moved = pair.new.connect_for("c", false, 60).await;
    assert!(moved.session_present());
    assert_eq!(topics(moved.connection()), ["a", "s", "a"]);
    pair.new.broker.delivery.deliver_local(message_at("a", QoS::AtLeastOnce));
    pair.new.broker.delivery.deliver_local(message_at("s", QoS::AtLeastOnce));
    assert_eq!(topics(moved.connection()), ["a", "s"]);
    assert_eq!(pair.old.broker.sessions.offline_count(), 0);
    assert_eq!(pair.new.broker.sessions.offline_count(), 0);
    let back = pair.old.connect_for("c", false, 60).await;
    assert!(!back.session_present(), "nothing stays behind");
}

#[tokio::test]
async fn in_flight_messages_are_resent_with_their_packet_ids() {
    let (pair, held) = Pair::of_two().await;
    pair.old.subscribe_at(&held, "a", QoS::ExactlyOnce);
    pair.old.broker.delivery.deliver_local(message_at("a", QoS::ExactlyOnce));
    let first = crate::world::publishes(held.connection());
    let moved = pair.new.connect_for("c", false, 60).await;
    assert_eq!(
        next(held.connection()),
        Some(ConnectionCommand::Close(CloseReason::Takeover)),
        "its connection has to leave"
    );
    held.release(DisconnectReason::Takeovered);
    assert!(moved.session_present());
    let again = crate::world::publishes(moved.connection());
    assert_eq!(again.len(), 1);
    assert!(again[0].dup);
    assert_eq!(again[0].packet_id, first[0].packet_id);
    assert_eq!(pair.old.store.released(), vec![], "the claim was displaced");
}

#[tokio::test]
async fn messages_during_migration_are_neither_lost_nor_duplicated() {
    let late = [
        (true, "only/old", QoS::AtLeastOnce),
        (true, "both", QoS::ExactlyOnce),
        (false, "both", QoS::ExactlyOnce),
        (false, "only/new", QoS::AtLeastOnce),
    ];
    let (pair, held) = Pair::with(&late, false).await;
    pair.old.subscribe_at(&held, "#", QoS::ExactlyOnce);
    held.release(DisconnectReason::ConnectionLost);
    pair.old.broker.delivery.deliver_local(message_at("before", QoS::AtLeastOnce));
    let moved = pair.new.connect_for("c", false, 60).await;
    assert_eq!(topics(moved.connection()), ["before", "only/old", "both", "only/new"]);
}

#[tokio::test]
async fn the_flush_waits_until_peers_have_the_new_routes() {
    let board = Arc::new(FakeBoard::default());
    let (pair, held) = Pair::announcing(&[(true, "a", QoS::AtLeastOnce)], &board).await;
    let known = board.others();
    pair.old.subscribe_at(&held, "a", QoS::AtLeastOnce);
    subscribe_shared(&pair.old, &held);
    held.release(DisconnectReason::ConnectionLost);
    let request = ConnectRequest { clean_start: false, session_expiry_s: 60, ..crate::world::request("c") };
    let broker = pair.new.broker.clone();
    let mut moving = JoinSet::new();
    moving.spawn(async move { broker.connector.connect(request, crate::world::peer()).await });
    let told = tokio::time::timeout(Duration::from_secs(10), async {
        while board.told.lock().unwrap().len() < 2 {
            tokio::task::yield_now().await;
        }
    });
    told.await.unwrap();
    assert_eq!(board.told(), ["+a", "$share/g/s 1 away"]);
    for _ in 0..100 {
        tokio::task::yield_now().await;
    }
    assert_eq!(pair.links.arrives.lock().unwrap().len(), 1, "no flush yet");
    known.send_replace(Some(true));
    let moved = moving.join_next().await.unwrap().unwrap().unwrap();
    assert!(moved.session_present());
    assert_eq!(topics(moved.connection()), ["a"]);
}

#[tokio::test]
async fn a_session_of_an_earlier_claim_is_not_migrated() {
    let (pair, held) = Pair::of_two().await;
    pair.old.subscribe_at(&held, "a", QoS::AtLeastOnce);
    held.release(DisconnectReason::ConnectionLost);
    pair.old.broker.delivery.deliver_local(message_at("a", QoS::AtLeastOnce));
    pair.new.store.elsewhere.lock().unwrap().insert(id("c"), Epoch(50));
    let anew = pair.new.connect_for("c", false, 60).await;
    assert!(!anew.session_present());
    assert!(deliveries(anew.connection()).is_empty());
    assert_eq!(pair.old.broker.sessions.offline_count(), 1);
}

#[tokio::test]
async fn an_unresponsive_old_node_causes_a_retryable_error_without_loss() {
    let (pair, held) = Pair::with(&[], true).await;
    let epoch = held.connection().epoch();
    pair.old.subscribe_at(&held, "a", QoS::AtLeastOnce);
    held.release(DisconnectReason::ConnectionLost);
    pair.old.broker.delivery.deliver_local(message_at("a", QoS::AtLeastOnce));
    let refusal = pair.refused().await;
    assert_eq!(refusal, ConnectRefusal::SessionsUnavailable);
    assert_eq!(refusal.reason_code(), Some(ReasonCode::ServerUnavailable));
    assert_eq!(pair.new.store.released(), vec![(Epoch(100), DisconnectReason::ConnectionLost)]);
    assert_eq!(pair.new.broker.sessions.offline_count(), 0);
    // The claim that served nobody is the last one on record.
    pair.links.silent.store(false, Ordering::SeqCst);
    pair.tells_claim(Epoch(100), epoch);
    let moved = pair.new.connect_for("c", false, 60).await;
    assert!(moved.session_present());
    assert_eq!(topics(moved.connection()), ["a"]);
    assert_eq!(pair.old.broker.sessions.offline_count(), 0);
}

/// The others wait for it no more, so what they acknowledge may be missing there.
#[tokio::test]
async fn a_node_without_a_lease_transfers_no_session() {
    let (pair, held) = Pair::of_two().await;
    pair.old.subscribe_at(&held, "a", QoS::AtLeastOnce);
    held.release(DisconnectReason::ServerShutdown);
    *pair.links.at_flush.lock().unwrap() = Some(pair.old.lease.clone());
    let anew = pair.new.connect_for("c", false, 60).await;
    assert!(!anew.session_present(), "what was acknowledged without it would be missed unseen");
}

#[tokio::test]
async fn a_drain_waits_for_migrating_sessions() {
    let (pair, held) = Pair::of_two().await;
    let mut draining =
        Box::pin(pair.old.broker.drainer.begin(CloseReason::Shutdown, None).finish(Duration::from_secs(10)));
    assert!(poll(&mut draining).is_pending());
    held.release(DisconnectReason::ServerShutdown);
    assert!(poll(&mut draining).is_pending(), "its client may come for it");
    let moved = pair.new.connect_for("c", false, 60).await;
    assert!(moved.session_present());
    assert!(poll(&mut draining).is_ready());
}

#[tokio::test]
async fn the_old_node_keeps_a_session_until_its_new_location_is_known() {
    let board = Arc::new(FakeBoard::default());
    let (pair, held) = Pair::announcing(&[], &board).await;
    board.others().send_replace(Some(false));
    pair.old.subscribe_at(&held, "a", QoS::AtLeastOnce);
    held.release(DisconnectReason::ConnectionLost);
    assert_eq!(pair.refused().await, ConnectRefusal::SessionsUnavailable);
    assert_eq!((pair.old.broker.sessions.offline_count(), pair.new.broker.sessions.offline_count()), (1, 0));
}

#[tokio::test]
async fn a_client_of_a_fenced_node_gets_a_new_session() {
    let (pair, held) = Pair::with(&[], true).await;
    held.release(DisconnectReason::ConnectionLost);
    pair.links.fenced.store(true, Ordering::SeqCst);
    let anew = pair.new.connect_for("c", false, 60).await;
    assert!(!anew.session_present());
    assert!(anew.connection().may_send());
    assert_eq!(pair.new.store.released(), vec![]);
}

#[tokio::test]
async fn an_unresponsive_node_does_not_block_a_client_without_a_persistent_session() {
    let (pair, held) = Pair::with(&[], true).await;
    held.release(DisconnectReason::ConnectionLost);
    let anew = pair.new.connect_for("c", false, 0).await;
    assert!(!anew.session_present());
}

#[tokio::test]
async fn a_transfer_request_is_retried_after_a_lost_response() {
    let (pair, held) = Pair::of_two().await;
    pair.old.subscribe_at(&held, "a", QoS::AtLeastOnce);
    held.release(DisconnectReason::ConnectionLost);
    pair.old.broker.delivery.deliver_local(message_at("a", QoS::AtLeastOnce));
    *pair.links.lost.lock().unwrap() = vec![COPY, COPY, CONFIRM];
    let moved = pair.new.connect_for("c", false, 60).await;
    assert!(moved.session_present());
    assert_eq!(topics(moved.connection()), ["a"]);
    assert_eq!(pair.links.lost.lock().unwrap().len(), 0);
    assert_eq!(pair.old.broker.sessions.offline_count(), 0, "it has heard, though nobody knows");
}

#[tokio::test]
async fn a_failed_migration_leaves_the_session_on_its_old_node() {
    let (pair, held) = Pair::of_two().await;
    let epoch = held.connection().epoch();
    pair.old.subscribe_at(&held, "a", QoS::AtLeastOnce);
    held.release(DisconnectReason::ConnectionLost);
    *pair.links.lost.lock().unwrap() = vec![COPY; 3];
    assert_eq!(pair.refused().await, ConnectRefusal::SessionsUnavailable);
    pair.old.broker.delivery.deliver_local(message_at("a", QoS::AtLeastOnce));
    assert_eq!(pair.old.broker.sessions.offline_count(), 1);
    // The client goes back, and the record says that it was elsewhere last.
    pair.tells_claim(Epoch(100), epoch);
    pair.old.store.elsewhere.lock().unwrap().insert(id("c"), Epoch(100));
    pair.old.store.skip_epochs(200);
    let back = pair.old.connect_for("c", false, 60).await;
    assert!(back.session_present());
    assert_eq!(topics(back.connection()), ["a"]);
}

#[tokio::test]
async fn a_clean_start_on_another_node_permanently_discards_the_old_session() {
    let (pair, held) = Pair::of_two().await;
    pair.old.subscribe_at(&held, "a", QoS::AtLeastOnce);
    held.release(DisconnectReason::ConnectionLost);
    // Between the two there was a claim that did not want it.
    pair.tells_claim(Epoch(60), Epoch(50));
    let anew = pair.new.connect_for("c", false, 60).await;
    assert!(!anew.session_present());
}

#[tokio::test]
async fn distinct_messages_with_equal_content_are_both_delivered() {
    let board = Arc::new(FakeBoard::default());
    let (pair, held) = Pair::announcing(&[], &board).await;
    pair.old.subscribe_at(&held, "a", QoS::ExactlyOnce);
    held.release(DisconnectReason::ConnectionLost);
    let part = |id| NodeDelivery { id, ..NodeDelivery::plain() };
    let arrive = |world: &World, id| {
        world.broker.delivery.deliver_part(message_at("a", QoS::ExactlyOnce), &part(id));
    };
    arrive(&pair.old, 1);
    arrive(&pair.old, 2);
    // What comes while the answer is on its way reaches only the new node in time.
    let known = board.others();
    let broker = pair.new.broker.clone();
    let request = ConnectRequest { clean_start: false, session_expiry_s: 60, ..crate::world::request("c") };
    let mut moving = JoinSet::new();
    moving.spawn(async move { broker.connector.connect(request, crate::world::peer()).await });
    let told = async {
        while board.told.lock().unwrap().is_empty() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(10), told).await.unwrap();
    arrive(&pair.new, 2);
    arrive(&pair.new, 3);
    known.send_replace(Some(true));
    let moved = moving.join_next().await.unwrap().unwrap().unwrap();
    assert_eq!(topics(moved.connection()), ["a", "a", "a"], "one, two and three");
}

#[tokio::test]
async fn shared_messages_are_redistributed_even_after_a_migration() {
    let (pair, held) = Pair::of_two().await;
    subscribe_shared(&pair.old, &held);
    held.release(DisconnectReason::ConnectionLost);
    pair.old.broker.delivery.deliver_local(message_at("s", QoS::AtLeastOnce));
    let moved = pair.new.connect_for("c", false, 60).await;
    assert!(moved.session_present());
    let other = pair.new.connect("other").await;
    subscribe_shared(&pair.new, &other);
    assert_eq!(topics(other.connection()), [""; 0]);
    drop(pair.new.connect_for("c", true, 0).await);
    assert_eq!(topics(other.connection()), ["s"]);
}

/// The client sends a QoS 2 message; what follows.
fn sends(held: &HeldClaim) -> Vec<Effect> {
    let publish = Publish {
        message: message_at("t", QoS::ExactlyOnce),
        packet_id: NonZeroU16::new(5),
        dup: true,
        topic_alias: None,
        has_subscription_id: false,
    };
    let event = Event::Packet(Packet::Publish(publish));
    held.connection().with_session(|session| opened().handle(event, session, BootTime(0)).into_vec())
}

#[tokio::test]
async fn migration_waits_for_the_results_of_pending_publishes() {
    let (pair, held) = Pair::of_two().await;
    assert!(matches!(sends(&held)[..], [Effect::Publish { .. }]));
    let connection = held.connection().clone();
    held.release(DisconnectReason::ConnectionLost);
    assert_eq!(pair.refused().await, ConnectRefusal::SessionsUnavailable, "it may be handed on, or not");
    let receipt = Receipt { packet_id: NonZeroU16::new(5).unwrap(), exactly_once: true };
    pair.old.broker.publisher.record_late_outcome(&connection, receipt, PublishOutcome::Failed);
    pair.tells_claim(Epoch(100), connection.epoch());
    let moved = pair.new.connect_for("c", false, 60).await;
    assert!(moved.session_present());
    let effects = sends(&moved);
    assert!(matches!(effects[..], [Effect::Publish { .. }]), "it is handed on once more: {effects:?}");
}

/// Tells up to a place when it is allowed to.
#[derive(Default)]
struct Progress {
    may_tell: Notify,
    asked: Mutex<Vec<(PartitionId, FeedPosition)>>,
}

#[async_trait]
impl EventProgress for Progress {
    fn start_positions(&self) -> Vec<(PartitionId, FeedPosition)> {
        vec![(PartitionId(3), FeedPosition::end_of_entry(LogIndex(7)))]
    }

    async fn wait_delivered(&self, until: &[(PartitionId, FeedPosition)]) {
        self.asked.lock().unwrap().extend(until);
        self.may_tell.notified().await;
    }
}

#[tokio::test]
async fn the_old_node_supplies_events_that_the_new_node_has_passed() {
    let (old, new) = (Arc::new(Progress::default()), Arc::new(Progress::default()));
    let with =
        |progress: &Arc<Progress>| Extensions { event_progress: Some(progress.clone()), ..Extensions::default() };
    let (pair, held) = Pair::extended(&[], false, with(&old), with(&new)).await;
    pair.old.subscribe_at(&held, "$events/#", QoS::AtLeastOnce);
    held.release(DisconnectReason::ConnectionLost);
    let telling = async {
        while old.asked.lock().unwrap().is_empty() {
            tokio::task::yield_now().await;
        }
        // The old node is behind, and comes to what the new one has passed only now.
        futures_util::FutureExt::now_or_never(pair.old.broker.events.deliver(
            "$events/client_connected",
            &id("car"),
            "{}".to_owned(),
        ))
        .unwrap();
        old.may_tell.notify_one();
    };
    let (moved, ()) = tokio::join!(pair.new.connect_for("c", false, 60), telling);
    assert_eq!(*old.asked.lock().unwrap(), new.start_positions());
    assert_eq!(topics(moved.connection()), ["$events/client_connected"]);
}

#[tokio::test]
async fn a_clean_start_elsewhere_ends_the_session_of_the_connection_it_displaces() {
    let (pair, held) = Pair::of_two().await;
    pair.old.subscribe_at(&held, "a", QoS::AtLeastOnce);
    let owner = Owner { node: OLD, incarnation: Incarnation(1) };
    *pair.new.store.displaced.lock().unwrap() = Some(ReplacedClaim { owner, epoch: held.connection().epoch() });
    let anew = pair.new.connect_for("c", true, 60).await;
    assert!(!anew.session_present());
    let ended = std::future::poll_fn(|cx| held.connection().poll_next(cx, true));
    let ended = tokio::time::timeout(Duration::from_secs(10), ended).await.unwrap();
    assert_eq!(ended, ConnectionCommand::Close(CloseReason::Takeover));
    held.release(DisconnectReason::Takeovered);
    assert_eq!(pair.old.broker.sessions.offline_count(), 0);
}

#[tokio::test]
async fn a_connect_cancelled_during_migration_leaves_the_session_intact() {
    let (pair, held) = Pair::of_two().await;
    pair.old.subscribe_at(&held, "a", QoS::AtLeastOnce);
    held.release(DisconnectReason::ConnectionLost);
    pair.old.broker.delivery.deliver_local(message_at("a", QoS::AtLeastOnce));
    let broker = pair.new.broker.clone();
    let request = ConnectRequest { clean_start: false, session_expiry_s: 60, ..crate::world::request("c") };
    let mut connecting = Box::pin(async move { broker.connector.connect(request, crate::world::peer()).await });
    assert!(poll(&mut connecting).is_pending());
    drop(connecting);
    assert_eq!(pair.new.store.released(), vec![(Epoch(100), DisconnectReason::ConnectionLost)]);
    pair.new.store.elsewhere.lock().unwrap().insert(id("c"), Epoch(100));
    let again = pair.new.connect_for("c", false, 60).await;
    assert!(again.session_present());
    assert_eq!(topics(again.connection()), ["a"]);
}
