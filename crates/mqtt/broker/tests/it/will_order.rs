//! A CONNACK follows the previous connection's will, which the node learns of from the feed.

use crate::{
    messages::inbox_group::{FakeInboxes, node_with, subscribe_in_inbox},
    order_timeouts::OrderTimeouts,
    pair::{OLD, Pair},
    world::{World, arrived, id, message_at, request},
};
use rollcall_broker::{BrokerConfig, Extensions, HeldClaim};
use rollcall_contracts::{DeliveryTarget, FanOut, InboxLog, LeaseGate, NodeDelivery};
use rollcall_inbox::{Operation, Publish, Recipients};
use rollcall_presence::{ClaimHistory, FeedEntry, PreviousWill, ReplacedClaim, Transition};
use rollcall_session::{CloseReason, ConnectRequest, PublishOutcome};
use rollcall_types::{
    ClusterTime, Destination, Epoch, FeedPosition, InboxGroup, Incarnation, LogIndex, NodeId, Owner, PartitionId, QoS,
    Will,
};
use std::{
    net::SocketAddr,
    pin::pin,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio::time::timeout;

/// The timeout of a feed read from a node that hangs.
const FEED_OUTAGE: Duration = Duration::from_millis(1500);

#[tokio::test]
async fn a_takeover_waits_for_a_feed_whose_node_hangs() {
    let world = World::default();
    let owner = Owner { node: NodeId(2), incarnation: Incarnation(1) };
    let deliver_claim = |epoch| {
        let position = FeedPosition::default();
        let at = ClusterTime(0);
        let transition = Transition::Connected;
        let entry = FeedEntry { position, at, client_id: id("c"), epoch, owner, transition, facts: None };
        world.broker.claims.record_passed(PartitionId(0), entry.epoch);
    };

    world.store.has_feed.store(true, Ordering::SeqCst);
    world.store.skip_epochs(10);
    deliver_claim(Epoch(1));
    *world.store.displaced.lock().unwrap() = Some(ReplacedClaim { owner, epoch: Epoch(1) });

    let mut connect = pin!(world.connect("c"));
    assert!(timeout(FEED_OUTAGE, &mut connect).await.is_err(), "accepted before the will could be known");

    deliver_claim(Epoch(100));
    assert!(timeout(FEED_OUTAGE, connect).await.is_ok());
}

#[tokio::test]
async fn a_reconnect_waits_until_the_other_nodes_have_delivered_the_will() {
    let pair = Pair::connected();
    let partition = PartitionId(0);
    let position = FeedPosition { index: LogIndex(5), ordinal: 1 };

    let owner = Owner { node: NodeId(2), incarnation: Incarnation(1) };
    let at = ClusterTime(0);
    let transition = Transition::Connected;
    let entry = FeedEntry { position, at, client_id: id("plug"), epoch: Epoch(1), owner, transition, facts: None };
    pair.new.broker.wills.record_due(partition, &entry, &message_at("offline", QoS::AtLeastOnce));

    // A will that is the last entry read may still be held back.
    pair.old.broker.wills.record_progress(partition, position);

    let mut connect = pin!(pair.new.connect("plug"));
    assert!(timeout(Duration::from_millis(100), &mut connect).await.is_err(), "accepted before the will");

    pair.old.broker.wills.record_progress(partition, FeedPosition::end_of_entry(position.index));
    assert!(timeout(FEED_OUTAGE, connect).await.is_ok());
}

const POSITION: FeedPosition = FeedPosition { index: LogIndex(5), ordinal: 1 };

fn entry(epoch: u64) -> FeedEntry {
    let owner = Owner { node: NodeId(2), incarnation: Incarnation(1) };
    let transition = Transition::Connected;
    FeedEntry {
        position: POSITION,
        at: ClusterTime(0),
        client_id: id("plug"),
        epoch: Epoch(epoch),
        owner,
        transition,
        facts: None,
    }
}

#[tokio::test(start_paused = true)]
async fn the_first_publish_waits_for_a_node_that_lags_and_no_timeout_lets_it_pass() {
    let timeouts = OrderTimeouts::record();
    let pair = Pair::connected();
    pair.new.broker.wills.record_remote_takeover(PartitionId(0), &entry(1), &message_at("offline", QoS::AtLeastOnce));
    assert!(!pair.new.connect("plug").await.will_wait("offline").unwrap().await);

    let mut wait = pair.new.connect("plug").await.will_wait("offline").unwrap();
    assert!(timeout(Duration::from_secs(10), &mut wait).await.is_err());

    pair.old.broker.wills.record_progress(PartitionId(0), FeedPosition::end_of_entry(POSITION.index));
    assert!(wait.await);
    assert_eq!(timeouts.count("will_before_connack"), 2);
    assert_eq!(timeouts.count("will_before_publish"), 0, "no message has passed the will");
}

#[tokio::test(start_paused = true)]
async fn a_will_from_before_the_start_is_awaited_until_a_silent_node_is_fenced() {
    let timeouts = OrderTimeouts::record();
    let pair = Pair::with_silent_peer(Extensions::default());
    pair.new.store.has_feed.store(true, Ordering::SeqCst);
    pair.new.broker.wills.record_unread(PartitionId(0), POSITION);
    pair.new.broker.claims.record_passed(PartitionId(0), Epoch(1000));

    let will = Will { message: (*message_at("offline", QoS::AtLeastOnce)).clone(), delay_s: 0 };
    let request = ConnectRequest { will: Some(will), ..request("plug") };
    let held = pair.new.broker.connector.connect(request, SocketAddr::from(([127, 0, 0, 1], 1))).await.unwrap();
    assert!(held.will_wait("telemetry").unwrap().await);
    assert!(held.will_wait("telemetry").is_none(), "other topics wait only once");
    assert_eq!(timeouts.count("will_before_publish"), 1);

    let mut wait = held.will_wait("offline").unwrap();
    assert!(timeout(Duration::from_secs(10), &mut wait).await.is_err());

    pair.links.fenced.store(true, Ordering::SeqCst);
    assert!(wait.await);
}

#[tokio::test(start_paused = true)]
async fn a_reconnect_waits_until_a_shared_subscription_on_another_node_has_a_qos_0_will() {
    let world = World::default();
    let member = NodeDelivery { groups: vec!["$share/g/offline".into()], ..NodeDelivery::none() };
    *world.peers.spread.lock().unwrap() = Some(FanOut { peers: vec![(NodeId(2), member)], ..FanOut::local_only() });

    let (acknowledge, acknowledged) = tokio::sync::oneshot::channel();
    *world.peers.answer.lock().unwrap() = Some(acknowledged);
    world.broker.wills.deliver_due(&id("plug"), &message_at("offline", QoS::AtMostOnce), true);

    let mut connect = pin!(world.connect("plug"));
    assert!(timeout(Duration::from_millis(100), &mut connect).await.is_err(), "accepted before the will");

    drop(acknowledge);
    assert!(timeout(FEED_OUTAGE, connect).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_reconnect_waits_for_an_overloaded_node_but_not_for_a_starting_one() {
    for (reason, waits) in [("too many calls are in flight", true), ("this node is starting", false)] {
        let pair = Pair::connected();
        *pair.links.refusal.lock().unwrap() = Some(reason);
        pair.new.broker.wills.record_due(PartitionId(0), &entry(1), &message_at("offline", QoS::AtLeastOnce));
        assert_eq!(pair.new.connect("plug").await.will_wait("offline").is_some(), waits, "{reason}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_qos_0_message_does_not_overtake_a_will_in_a_shared_members_inbox() {
    let log = Arc::new(FakeInboxes::default());
    let filter = "$share/g/+";
    let (world, _tasks) = node_with(BrokerConfig::default(), &log).await;
    let member = world.connect_for("member", false, 60).await;
    subscribe_in_inbox(&world, &member, filter).await;

    let local = NodeDelivery { groups: vec![filter.into()], ..NodeDelivery::none() };
    *world.peers.spread.lock().unwrap() = Some(FanOut { local, ..FanOut::local_only() });
    *world.peers.homes.lock().unwrap() = vec![(Destination::Inboxes(InboxGroup(0)), true)];

    let message = message_at("offline", QoS::AtLeastOnce);
    world.broker.wills.record_due(PartitionId(0), &entry(1), &message);

    let to = Recipients { shared: vec![filter.into()], ..Recipients::default() };
    let will = Operation::Publish(Publish { message, publisher: None, id: 0, to });
    log.propose(InboxGroup(0), world.lease.serving().unwrap(), will).await.unwrap();
    *world.store.session.lock().unwrap() = None;

    let _plug = world.connect("plug").await;
    world.broker.delivery.deliver_local(message_at("online", QoS::AtMostOnce));
    assert_eq!(arrived(member.connection(), 2).await[0].message.topic, "offline");
}

#[tokio::test(start_paused = true)]
async fn the_marker_of_a_qos_0_will_is_rejected_until_an_earlier_barrier_has_its_position() {
    for filter in ["+", "$share/g/+"] {
        let (world, _tasks) = node_with(BrokerConfig::default(), &Arc::new(FakeInboxes::default())).await;
        let watcher = world.connect_for("watcher", false, 60).await;
        subscribe_in_inbox(&world, &watcher, filter).await;

        let delivery = &world.broker.delivery;
        let is_rejected =
            |topic: &str, qos| delivery.deliver_part(message_at(topic, qos), &NodeDelivery::none()).rejected;
        assert!(!is_rejected("first", QoS::AtLeastOnce));

        delivery.deliver_local(message_at("second", QoS::AtMostOnce));
        assert!(is_rejected("second", QoS::AtMostOnce));

        arrived(watcher.connection(), 1).await;
        assert!(!is_rejected("second", QoS::AtMostOnce));
    }
}

#[tokio::test(start_paused = true)]
async fn a_connect_that_a_drain_rejects_has_no_will() {
    let world = World::default();
    world.store.hold();

    let will = Will { message: (*message_at("offline", QoS::AtLeastOnce)).clone(), delay_s: 0 };
    let request = ConnectRequest { will: Some(will), ..request("plug") };
    let mut connect = pin!(world.broker.connector.connect(request, SocketAddr::from(([127, 0, 0, 1], 1))));
    assert!(timeout(Duration::from_millis(100), &mut connect).await.is_err());

    let _drain = world.broker.drainer.begin(CloseReason::Shutdown, None);
    world.store.answer();
    assert!(connect.await.is_err());
    assert!(!world.store.released()[0].1.triggers_will());
}

/// Connects with filtered feeds, while the other node is silent.
async fn connect_with(history: ClaimHistory) -> (Pair, HeldClaim) {
    let filtered = Extensions::default();
    filtered.scale_out.set_filtered_feeds(true);

    let pair = Pair::with_silent_peer(filtered);
    pair.new.store.has_feed.store(true, Ordering::SeqCst);
    *pair.new.store.history.lock().unwrap() = Some(history);
    pair.new.broker.wills.record_progress(PartitionId(0), FeedPosition::end_of_entry(POSITION.index));

    let held = pair.new.connect("plug").await;
    (pair, held)
}

#[tokio::test(start_paused = true)]
async fn a_will_that_the_claim_could_not_list_is_awaited_on_all_nodes() {
    for unlisted_through in [None, Some(POSITION)] {
        let (_pair, held) = connect_with(ClaimHistory { unlisted_through, ..ClaimHistory::default() }).await;
        assert_eq!(held.will_wait("status").is_some(), unlisted_through.is_some());
    }
}

#[tokio::test(start_paused = true)]
async fn a_silent_later_recipient_delays_other_topics_once_and_fails_the_wills_topic() {
    let timeouts = OrderTimeouts::record();
    let qos = QoS::AtLeastOnce;
    let will = PreviousWill { position: POSITION, topic: "status".into(), qos, publisher: None, is_recent: true };
    let (pair, held) = connect_with(ClaimHistory { wills: vec![will], ..ClaimHistory::default() }).await;
    assert!(held.will_wait("status").is_none());

    let peers = vec![(OLD, NodeDelivery::plain())];
    *pair.new.peers.spread.lock().unwrap() = Some(FanOut { peers, ..FanOut::local_only() });

    for (topic, seconds, fails) in [("telemetry", 10, false), ("telemetry", 0, false), ("status", 30, true)] {
        let start = tokio::time::Instant::now();
        let outcome =
            pair.new.broker.publisher.publish(held.connection(), &message_at(topic, qos), None).outcome().await;
        assert_eq!((start.elapsed().as_secs(), outcome == PublishOutcome::Failed), (seconds, fails), "{topic}");
    }
    assert_eq!(timeouts.count("will_before_publish"), 1);
}
