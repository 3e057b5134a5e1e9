//! Consumers that read more slowly than others publish: who waits for them, and for how long.

use crate::world::{World, deliveries, id, message_at, next, poll};
use rollcall_broker::{
    BrokerConfig, ConnectionCommand, HeldClaim, PublishOutcomeFuture, PublishProgress, SourceIdentity,
};
use rollcall_contracts::{Account, DeliveryTarget, OnlineStatus, Role};
use rollcall_session::{Delivery, Outgoing, PublishOutcome};
use rollcall_types::{DisconnectReason, LogIndex, PartitionId, QoS, QueuePolicy};
use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
    time::{Duration, Instant},
};

/// The longest wait.
const BOUND: Duration = Duration::from_millis(500);

const ACCEPTED: PublishOutcome = PublishOutcome::Accepted { matched: true };

/// A world in which a queue of more than four messages presses, and eight fill it.
async fn world() -> (World, HeldClaim, HeldClaim) {
    let queue_policy = QueuePolicy::DropNewest;
    let world = World::new(BrokerConfig { client_queue_messages: 8, queue_policy, ..BrokerConfig::default() });
    let consumer = world.connect("consumer").await;
    world.subscribe_at(&consumer, "t", QoS::AtLeastOnce);
    let publisher = world.connect("publisher").await;
    (world, consumer, publisher)
}

/// So many publishes that are acknowledged at once.
fn publish(world: &World, from: &HeldClaim, count: usize) {
    for _ in 0..count {
        assert_eq!(world.publish(from.connection(), &message_at("t", QoS::AtLeastOnce)), ACCEPTED);
    }
}

/// A publish that is not.
fn slowed(world: &World, from: &HeldClaim) -> PublishOutcomeFuture {
    match world.broker.publisher.publish(from.connection(), &message_at("t", QoS::AtLeastOnce), None) {
        PublishProgress::Pending(mut later) => {
            assert!(poll(&mut later).is_pending());
            later
        }
        other => panic!("{other:?}"),
    }
}

fn source() -> SourceIdentity {
    SourceIdentity::new(id("$source/in"), Account::new("", Role::Client), "remote".into())
}

/// Takes so many messages.
fn take(consumer: &HeldClaim, count: usize) {
    for _ in 0..count {
        assert!(matches!(next(consumer.connection()), Some(ConnectionCommand::Send(Outgoing::Publish(_)))));
    }
}

#[tokio::test]
async fn backpressure_starts_at_half_a_queue_and_ends_when_the_consumer_reads() {
    let (world, consumer, publisher) = world().await;
    publish(&world, &publisher, 4);

    let mut first = slowed(&world, &publisher);
    let mut second = slowed(&world, &publisher);
    take(&consumer, 1);
    assert!(poll(&mut first).is_pending(), "five of eight wait");

    take(&consumer, 1);
    assert_eq!((poll(&mut first), poll(&mut second)), (Poll::Ready(ACCEPTED), Poll::Ready(ACCEPTED)));

    take(&consumer, 1);
    publish(&world, &publisher, 1);
}

/// What waits behind retained messages will be in the same queue.
#[tokio::test]
async fn messages_queued_behind_retained_ones_cause_backpressure() {
    let (world, consumer, publisher) = world().await;
    world.broker.retained.hold_live_messages(consumer.connection());
    publish(&world, &publisher, 4);

    let mut verdict = slowed(&world, &publisher);
    world.broker.retained.release_live_messages(consumer.connection());
    assert!(poll(&mut verdict).is_pending(), "five of eight wait");

    take(&consumer, 1);
    assert_eq!(poll(&mut verdict), Poll::Ready(ACCEPTED));

    take(&consumer, 4);
}

#[tokio::test]
async fn a_slow_consumer_repeatedly_delays_publishers_up_to_the_timeout() {
    let (world, consumer, publisher) = world().await;
    publish(&world, &publisher, 4);
    for _ in 0..2 {
        let mut first = slowed(&world, &publisher);
        let second = slowed(&world, &publisher);
        let begun = Instant::now();
        let early = tokio::time::timeout(BOUND / 5, &mut first).await;
        assert!(early.is_err());

        take(&consumer, 1);
        assert_eq!((first.await, second.await), (ACCEPTED, ACCEPTED));
        assert!(begun.elapsed() >= BOUND);
        assert!(begun.elapsed() < BOUND * 2, "one wait does not begin behind the other");

        take(&consumer, 1);
    }
}

#[tokio::test]
async fn a_stalled_consumer_causes_no_more_backpressure_until_it_drains() {
    let (world, consumer, publisher) = world().await;
    publish(&world, &publisher, 4);

    let mut first = slowed(&world, &publisher);
    world.lease.pass(500);
    publish(&world, &publisher, 1);
    assert_eq!(poll(&mut first), Poll::Ready(ACCEPTED), "nobody waits on for a whole bound without a message taken");

    publish(&world, &publisher, 4);
    assert_eq!(deliveries(consumer.connection()).len(), 8, "what had no room was dropped");

    publish(&world, &publisher, 4);
    drop(slowed(&world, &publisher));
}

#[tokio::test]
async fn a_timeout_without_progress_marks_the_consumer_as_stalled() {
    let (world, _consumer, publisher) = world().await;
    publish(&world, &publisher, 4);

    let first = slowed(&world, &publisher);
    let begun = Instant::now();
    world.lease.pass(10);
    assert_eq!(first.await, ACCEPTED);
    assert!(begun.elapsed() >= BOUND);

    publish(&world, &publisher, 2);
}

#[tokio::test]
async fn a_disconnecting_client_causes_no_backpressure() {
    let (world, consumer, publisher) = world().await;
    publish(&world, &publisher, 4);
    let mut waiting = slowed(&world, &publisher);
    consumer.release(DisconnectReason::ConnectionLost);
    assert_eq!(poll(&mut waiting), Poll::Ready(ACCEPTED));
}

#[tokio::test]
async fn qos_0_neither_receives_nor_causes_backpressure() {
    let (world, consumer, publisher) = world().await;
    for _ in 0..8 {
        assert_eq!(world.publish(publisher.connection(), &message_at("t", QoS::AtMostOnce)), ACCEPTED);
    }

    publish(&world, &publisher, 4);
    let waiting = slowed(&world, &publisher);
    assert_eq!(world.publish(publisher.connection(), &message_at("t", QoS::AtMostOnce)), ACCEPTED);

    let at_most_once = world.connect("other").await;
    world.subscribe_at(&at_most_once, "u", QoS::AtMostOnce);

    for _ in 0..8 {
        assert_eq!(world.publish(publisher.connection(), &message_at("u", QoS::AtLeastOnce)), ACCEPTED);
    }

    consumer.release(DisconnectReason::Normal);
    assert_eq!(waiting.await, ACCEPTED);
}

#[tokio::test]
async fn a_p2p_message_to_a_congested_client_is_acknowledged_late() {
    let (world, consumer, publisher) = world().await;
    publish(&world, &publisher, 4);

    let online = true;
    let epoch = Some(consumer.connection().epoch());
    let status = OnlineStatus { online, partition: PartitionId(0), index: LogIndex(1), epoch, node: None };
    *world.store.status.lock().unwrap() = Some(Ok(status));

    let to_one = message_at("a/p2p/consumer", QoS::AtLeastOnce);
    let PublishProgress::Preparing(first) = world.broker.publisher.publish(publisher.connection(), &to_one, None)
    else {
        panic!("it is looked up")
    };
    let PublishProgress::Pending(mut later) = first.await else { panic!("the consumer is pressed") };
    assert!(poll(&mut later).is_pending());

    take(&consumer, 1);
    assert_eq!(poll(&mut later), Poll::Ready(ACCEPTED));
}

#[tokio::test]
async fn the_backpressure_delay_is_reported_to_peers() {
    let (world, consumer, _publisher) = world().await;
    let waits: Vec<_> = (0..9)
        .map(|_| world.broker.delivery.deliver_local(message_at("t", QoS::AtLeastOnce)).map(|w| w.as_millis()))
        .collect();
    assert_eq!(waits, [None, None, None, None, Some(31), Some(125), Some(281), Some(500), Some(500)]);
    assert_eq!(world.broker.delivery.deliver_local(message_at("t", QoS::AtMostOnce)), None);

    world.lease.pass(500);
    assert_eq!(world.broker.delivery.deliver_local(message_at("t", QoS::AtLeastOnce)), None, "it is stuck");

    take(&consumer, 8);
    consumer.release(DisconnectReason::Normal);
}

#[tokio::test]
async fn a_source_waits_for_a_congested_consumer_unless_it_has_stalled() {
    let (world, consumer, publisher) = world().await;
    let is_slow = async |topic: &str| {
        world
            .broker
            .slow_subscribers
            .backlogs(vec![topic.to_owned()], Vec::new())
            .await
            .iter()
            .any(|one| one.is_congested)
    };

    publish(&world, &publisher, 4);
    assert!(!is_slow("t").await);

    let _delayed = (slowed(&world, &publisher), slowed(&world, &publisher));
    assert!(is_slow("t").await && is_slow("a/p2p/consumer").await && !is_slow("other").await);

    world.lease.pass(10_000);
    assert!(!is_slow("t").await);

    take(&consumer, 1);
    assert!(is_slow("t").await);

    take(&consumer, 1);
    assert!(!is_slow("t").await);
}

#[tokio::test]
async fn a_wait_of_a_source_delays_the_idle_clients_that_it_can_reach() {
    let (world, _consumer, other) = world().await;
    world.subscribe_at(&other, "d/cmd", QoS::AtMostOnce);
    for (filter, expected) in
        [("t", false), ("e/#", false), ("d/#", true), ("e/p2p/#", true), ("e/p2p/consumer", false)]
    {
        let slow = vec![rollcall_types::ClientId::new("consumer").unwrap()];
        let delays = world.broker.slow_subscribers.delays_others(vec![filter.to_owned()], slow).await;
        assert_eq!(delays, expected, "{filter}");
    }
}

#[tokio::test]
async fn a_source_sees_the_backlog_of_a_congested_consumer_and_is_acknowledged_at_once() {
    let (world, _consumer, _publisher) = world().await;
    let source = source();
    for _ in 0..6 {
        let progress = world.broker.publisher.publish_from_source(&source, &message_at("t", QoS::AtLeastOnce), None);
        assert!(matches!(progress, PublishProgress::Complete(ACCEPTED)), "{progress:?}");
    }

    let backlogs = world.broker.slow_subscribers.backlogs(vec!["t".to_owned()], Vec::new()).await;
    assert!(matches!(&backlogs[..], [backlog] if backlog.messages == 6 && backlog.is_congested), "{backlogs:?}");
}

#[tokio::test]
async fn a_client_with_the_id_of_a_source_is_slowed_down() {
    let (world, _consumer, _publisher) = world().await;
    let client = world.connect("$source/in").await;
    publish(&world, &client, 4);
    let _delayed = slowed(&world, &client);
}

#[tokio::test]
async fn a_source_cannot_continue_while_another_node_may_reject_its_message() {
    let world = World::new(BrokerConfig { queue_policy: QueuePolicy::Reject, ..BrokerConfig::default() });
    let (acknowledge, acknowledged) = tokio::sync::oneshot::channel();
    *world.peers.answer.lock().unwrap() = Some(acknowledged);

    let mut dispatched = Box::pin(async {
        let mut progress =
            world.broker.publisher.publish_from_source(&source(), &message_at("t", QoS::AtLeastOnce), None);
        while let PublishProgress::Preparing(step) = progress {
            progress = step.await;
        }
        progress
    });
    assert!(poll(&mut dispatched).is_pending());

    acknowledge.send(true).unwrap();
    assert!(matches!(dispatched.await, PublishProgress::Complete(ACCEPTED)));
}

#[tokio::test]
async fn a_source_must_repeat_its_pending_messages_after_its_node_has_lost_the_lease() {
    let world = World::new(BrokerConfig::default());
    let source = source();
    let send = || world.broker.publisher.publish_from_source(&source, &message_at("t", QoS::AtLeastOnce), None);
    let (acknowledge, acknowledged) = tokio::sync::oneshot::channel();
    *world.peers.answer.lock().unwrap() = Some(acknowledged);

    let PublishProgress::Pending(first) = send() else { panic!("the publish did not wait for the other node") };
    world.lease.begin_next();
    assert!(matches!(send(), PublishProgress::Complete(PublishOutcome::Unavailable { .. })));

    acknowledge.send(true).unwrap();
    assert!(!matches!(first.await, PublishOutcome::Accepted { .. }));
    assert!(matches!(send(), PublishProgress::Complete(PublishOutcome::Accepted { .. })));
}

#[tokio::test]
async fn an_idle_member_of_the_slow_subscribers_own_group_does_not_count_as_delayed() {
    let (world, consumer, other) = world().await;
    world.subscribe_at(&consumer, "$share/own/s", QoS::AtLeastOnce);
    for (filter, expected) in [("$share/own/s", false), ("$share/other/s", true)] {
        world.subscribe_at(&other, filter, QoS::AtLeastOnce);
        let delays = world.broker.slow_subscribers.delays_others(vec!["#".to_owned()], vec![id("consumer")]).await;
        assert_eq!(delays, expected, "{filter}");
    }
}

fn elastic() -> BrokerConfig {
    BrokerConfig { absorb_bursts: true, ..BrokerConfig::default() }
}

#[tokio::test]
async fn a_source_runs_ahead_of_a_default_queue_within_its_bytes_and_the_memory() {
    for (config, expected, is_full) in [
        (elastic(), 3001..3002, false),
        (BrokerConfig { queue_policy: QueuePolicy::DropOldest, ..elastic() }, 3001..3002, false),
        (BrokerConfig::default(), 1000..1001, true),
        (BrokerConfig { client_queue_bytes: 130_000, ..elastic() }, 1001..2001, true),
        (BrokerConfig { queue_memory_bytes: 500_000, ..elastic() }, 1001..2400, true),
    ] {
        let world = World::new(config);
        let source = source();
        let message = message_at("t", QoS::AtLeastOnce);
        let consumer = world.connect("consumer").await;
        let publisher = world.connect("publisher").await;
        world.subscribe_at(&consumer, "t", QoS::AtLeastOnce);

        for _ in 0..3000 {
            drop(world.broker.publisher.publish_from_source(&source, &message, None));
        }

        drop(world.broker.publisher.publish(publisher.connection(), &message, None));
        let backlogs = world.broker.slow_subscribers.backlogs(vec!["t".to_owned()], Vec::new()).await;
        assert!(expected.contains(&backlogs[0].messages), "{backlogs:?}, expected {expected:?}");
        assert_eq!(world.broker.slow_subscribers.find_full(vec![id("consumer")]).await.is_some(), is_full);
    }
}

fn publish_burst(world: &World, publisher: &HeldClaim, topic: &str, qos: QoS, count: usize) {
    let message = message_at(topic, qos);
    for _ in 0..count {
        drop(world.broker.publisher.publish(publisher.connection(), &message, None));
    }
}

fn queue_length(client: &HeldClaim) -> usize {
    client.connection().with_session(|session| session.unwrap().queue_usage(true).messages)
}

#[tokio::test]
async fn a_default_queue_is_bounded_by_bytes_at_any_qos_and_under_any_policy() {
    for qos in [QoS::AtMostOnce, QoS::AtLeastOnce] {
        for (config, filter, expected) in [
            (elastic(), "t", 3000..3001),
            (elastic(), "$share/g/t", 3000..3001),
            (BrokerConfig { queue_policy: QueuePolicy::DropOldest, ..elastic() }, "t", 3000..3001),
            (BrokerConfig { client_queue_bytes: 130_000, ..elastic() }, "t", 1001..2001),
            (BrokerConfig::default(), "t", 1000..1001),
        ] {
            let world = World::new(config);
            let consumer = world.connect("consumer").await;
            let publisher = world.connect("publisher").await;
            world.subscribe_at(&consumer, filter, qos);

            publish_burst(&world, &publisher, "t", qos, 1500);
            world.lease.pass(5000);
            publish_burst(&world, &publisher, "t", qos, 1500);

            let queued = queue_length(&consumer);
            assert!(expected.contains(&queued), "{filter} at {qos:?}: {queued}, expected {expected:?}");
        }
    }
}

#[tokio::test]
async fn stalled_subscribers_leave_memory_for_the_burst_of_another() {
    const BUDGET: usize = 4_000_000;
    let world = World::new(BrokerConfig { queue_memory_bytes: BUDGET, ..elastic() });
    let publisher = world.connect("publisher").await;
    let mut stalled = Vec::new();
    for number in 0..50 {
        let client = world.connect(&format!("stalled-{number}")).await;
        world.subscribe_at(&client, "flood", QoS::AtMostOnce);
        stalled.push(client);
    }

    publish_burst(&world, &publisher, "flood", QoS::AtMostOnce, 100);
    world.lease.pass(1000);
    publish_burst(&world, &publisher, "flood", QoS::AtMostOnce, 2000);
    let used = world.broker.delivery.memory.used();
    assert!((BUDGET * 7 / 10..BUDGET * 8 / 10).contains(&used), "{used}");

    let healthy = world.connect("healthy").await;
    world.subscribe_at(&healthy, "burst", QoS::AtMostOnce);
    publish_burst(&world, &publisher, "burst", QoS::AtMostOnce, 2000);
    assert_eq!(queue_length(&healthy), 2000);

    publish_burst(&world, &publisher, "burst", QoS::AtMostOnce, 5000);
    assert!(world.broker.delivery.memory.used() <= BUDGET);
}

#[tokio::test]
async fn a_burst_that_outruns_the_stall_timeout_leaves_memory_for_another_subscriber() {
    const BUDGET: usize = 4_000_000;
    let world = World::new(BrokerConfig { queue_memory_bytes: BUDGET, ..elastic() });
    let publisher = world.connect("publisher").await;
    let mut stalled = Vec::new();
    for number in 0..100 {
        let client = world.connect(&format!("stalled-{number}")).await;
        world.subscribe_at(&client, "flood", QoS::AtMostOnce);
        stalled.push(client);
    }

    for _ in 0..50 {
        publish_burst(&world, &publisher, "flood", QoS::AtMostOnce, 10);
        world.lease.pass(1);
    }

    // Each queue's buffer may have twice the capacity that it uses.
    let queued: usize = stalled.iter().map(queue_length).sum();
    let used = world.broker.delivery.memory.used();
    assert!(2 * queued * size_of::<Delivery>() <= used, "{queued} deliveries in {used} bytes");
    assert!((BUDGET * 7 / 10..BUDGET * 8 / 10).contains(&used), "{used}");

    let healthy = world.connect("healthy").await;
    world.subscribe_at(&healthy, "burst", QoS::AtMostOnce);
    publish_burst(&world, &publisher, "burst", QoS::AtMostOnce, 1500);
    assert_eq!(queue_length(&healthy), 1500);

    for client in stalled.iter().chain([&healthy]) {
        deliveries(client.connection());
    }
    assert_eq!(world.broker.delivery.memory.used(), 0);
}

#[derive(Default)]
struct WakeCount(AtomicUsize);

impl Wake for WakeCount {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

#[tokio::test]
async fn messages_for_a_long_or_full_queue_do_not_wake_its_connection() {
    for (config, expected) in
        [(elastic(), 64), (BrokerConfig { client_queue_messages: 8, ..BrokerConfig::default() }, 8)]
    {
        let world = World::new(config);
        let publisher = world.connect("publisher").await;
        let consumer = world.connect("consumer").await;
        world.subscribe_at(&consumer, "t", QoS::AtMostOnce);

        let wakes = Arc::new(WakeCount::default());
        let waker = Waker::from(wakes.clone());
        for _ in 0..200 {
            assert!(consumer.connection().poll_outgoing(&mut Context::from_waker(&waker), false).is_pending());
            publish_burst(&world, &publisher, "t", QoS::AtMostOnce, 1);
        }

        assert_eq!(wakes.0.load(Ordering::Relaxed), expected);
    }
}
