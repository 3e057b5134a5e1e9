//! Shared subscriptions with members on several nodes: what this node serves, and what it hands to others.

use crate::world::{World, message, message_at, poll, publishes, topics};
use rollcall_broker::{BrokerConfig, HeldClaim, PublishProgress};
use rollcall_contracts::{DeliveryTarget, FanOut, NodeDelivery};
use rollcall_routing::Strategy;
use rollcall_session::PublishOutcome;
use rollcall_types::{ClientId, Destination, DisconnectReason, NodeId, QoS};
use std::{sync::Arc, task::Poll, time::Duration};

const GROUP: &str = "$share/g/s";
const ACCEPTED: PublishOutcome = PublishOutcome::Accepted { matched: true };

fn peer(number: u64) -> Destination {
    Destination::Peer(NodeId(number))
}

fn named(groups: &[&str]) -> Vec<Arc<str>> {
    groups.iter().map(|group| Arc::from(*group)).collect()
}

/// Nodes that were handed a message for the group, in order.
fn dispatched(world: &World) -> Vec<u64> {
    let dispatched = std::mem::take(&mut *world.peers.dispatched.lock().unwrap());
    dispatched.into_iter().map(|(node, group, _)| (*group == *GROUP).then_some(node.0).unwrap()).collect()
}

/// A publish at QoS 1 that has to wait for another node, to the end.
async fn publish(world: &World, from: &HeldClaim, topic: &str) -> PublishOutcome {
    let published = world.broker.publisher.publish(from.connection(), &message_at(topic, QoS::AtLeastOnce), None);
    assert!(matches!(published, PublishProgress::Pending(_)), "{published:?}");
    tokio::time::timeout(Duration::from_secs(10), published.outcome()).await.unwrap()
}

/// A member whose queue takes no more.
async fn full_member(world: &World) -> HeldClaim {
    let member = world.connect("member").await;
    world.subscribe_at(&member, GROUP, QoS::AtLeastOnce);
    world.broker.delivery.deliver_local(message_at("s", QoS::AtLeastOnce));
    member
}

fn small() -> World {
    World::new(BrokerConfig { client_queue_messages: 1, ..BrokerConfig::default() })
}

#[tokio::test]
async fn a_shared_group_assigned_to_another_node_is_not_served_locally() {
    let world = World::default();
    let member = world.connect("member").await;
    let plain = world.connect("plain").await;
    world.subscribe(&member, GROUP);
    world.subscribe(&member, "$share/h/s");
    world.subscribe(&plain, "s");

    let local = NodeDelivery { except: Some(named(&[GROUP])), ..NodeDelivery::all_subscribers() };
    let there = NodeDelivery { groups: named(&[GROUP]), ..NodeDelivery::none() };
    let spread = FanOut { local, peers: vec![(NodeId(2), there)], inboxes: Vec::new(), routes_version: None };
    *world.peers.spread.lock().unwrap() = Some(spread);
    *world.peers.homes.lock().unwrap() = vec![(peer(2), true)];

    let published = world.broker.publisher.publish(plain.connection(), &message_at("s", QoS::AtLeastOnce), None);
    assert_eq!(published.outcome().await, ACCEPTED);
    assert_eq!(dispatched(&world), [2]);
    assert_eq!(topics(member.connection()), ["s"], "for the other group");
    assert_eq!(topics(plain.connection()), ["s"]);
}

#[tokio::test]
async fn unserved_shared_groups_are_reported_to_the_forwarding_peer() {
    let world = World::default();
    let member = world.connect("member").await;
    let plain = world.connect("plain").await;
    world.subscribe(&member, GROUP);
    world.subscribe(&plain, "s");

    let both = NodeDelivery { groups: named(&[GROUP, "$share/gone/s"]), ..NodeDelivery::none() };
    let unserved = world.broker.delivery.deliver_part(message_at("s", QoS::AtLeastOnce), &both).unserved;
    assert_eq!(unserved, named(&["$share/gone/s"]));
    assert_eq!((topics(member.connection()).len(), topics(plain.connection()).len()), (1, 0));
    assert_eq!(
        world.broker.delivery.deliver_part(message("s"), &both).unserved,
        named(&[]),
        "nobody asks again at QoS 0"
    );
    assert_eq!(world.broker.delivery.deliver_part(message("s"), &NodeDelivery::plain()).unserved, named(&[]));
    assert_eq!((topics(member.connection()).len(), topics(plain.connection()).len()), (1, 1));

    let but = NodeDelivery { except: Some(named(&[GROUP])), ..NodeDelivery::plain() };
    assert_eq!(world.broker.delivery.deliver_part(message("s"), &but).unserved, named(&[]));
    assert_eq!((topics(member.connection()).len(), topics(plain.connection()).len()), (0, 1));
}

#[tokio::test]
async fn a_shared_message_without_a_local_member_is_retried_on_other_nodes() {
    let world = small();
    let from = world.connect("publisher").await;
    let member = full_member(&world).await;

    *world.peers.homes.lock().unwrap() =
        vec![(Destination::Local, false), (peer(2), false), (peer(3), true), (peer(4), true)];
    assert_eq!(publish(&world, &from, "s").await, ACCEPTED);
    assert_eq!(dispatched(&world), [2, 3]);
    assert_eq!(member.connection().close_reason(), Some(rollcall_session::CloseReason::QuotaExceeded));
}

#[tokio::test]
async fn shared_delivery_tries_a_limited_number_of_nodes() {
    let world = small();
    let from = world.connect("publisher").await;
    let _member = full_member(&world).await;
    *world.peers.homes.lock().unwrap() = (2..30).map(|number| (peer(number), false)).collect();
    assert_eq!(publish(&world, &from, "s").await, ACCEPTED, "it is dropped, and counted");
    assert_eq!(dispatched(&world), (2..9).collect::<Vec<_>>(), "this node was the first");
}

#[tokio::test]
async fn an_unserved_shared_message_returns_to_its_origin_node() {
    let world = World::default();
    let from = world.connect("publisher").await;
    let member = world.connect("member").await;
    world.subscribe_at(&member, GROUP, QoS::AtLeastOnce);

    let there = NodeDelivery { groups: named(&[GROUP]), ..NodeDelivery::none() };
    let local = NodeDelivery { except: Some(named(&[GROUP])), ..NodeDelivery::all_subscribers() };
    *world.peers.spread.lock().unwrap() =
        Some(FanOut { local, peers: vec![(NodeId(2), there)], inboxes: Vec::new(), routes_version: None });
    *world.peers.homes.lock().unwrap() = vec![(peer(2), false), (Destination::Local, true)];
    assert_eq!(publish(&world, &from, "s").await, ACCEPTED);

    let got = publishes(member.connection());
    assert_eq!(got.len(), 1);
    assert_eq!(got[0].delivery.qos, QoS::AtLeastOnce, "as the member's own subscription asks for it");
}

#[tokio::test]
async fn no_matching_subscribers_is_not_reported_without_a_lease() {
    let world = World::default();
    let from = world.connect("publisher").await;
    world.lease.lose();
    let published = world.broker.publisher.publish(from.connection(), &message_at("x", QoS::AtLeastOnce), None);
    assert_eq!(published.outcome().await, PublishOutcome::Failed);
}

#[tokio::test]
async fn the_lease_is_checked_after_the_last_delivery_attempt() {
    let world = small();
    let from = world.connect("publisher").await;
    let _member = full_member(&world).await;
    *world.peers.homes.lock().unwrap() = vec![(peer(2), true)];
    let published = world.broker.publisher.publish(from.connection(), &message_at("s", QoS::AtLeastOnce), None);
    world.lease.lose();
    assert_eq!(published.outcome().await, PublishOutcome::Failed);
}

#[tokio::test]
async fn messages_of_the_last_local_member_move_to_other_nodes() {
    let world = World::default();
    let member = world.connect("member").await;
    world.subscribe_at(&member, GROUP, QoS::AtLeastOnce);

    for qos in [QoS::AtLeastOnce, QoS::AtMostOnce] {
        world.broker.delivery.deliver_local(message_at("s", qos));
    }

    *world.peers.homes.lock().unwrap() = vec![(Destination::Local, false), (peer(2), true)];
    let mut finding = Box::pin(world.broker.shared.clone().dispatch_orphans());
    member.release(DisconnectReason::ConnectionLost);

    let found = async {
        tokio::select! {
            () = &mut finding => panic!("it goes on"),
            () = async { while world.peers.dispatched.lock().unwrap().is_empty() { tokio::task::yield_now().await } } => {}
        }
    };
    tokio::time::timeout(Duration::from_secs(10), found).await.unwrap();
    assert_eq!(dispatched(&world), [2], "QoS 0 is not kept for anybody");
}

#[tokio::test]
async fn one_node_finds_members_for_a_will_and_all_serve_their_plain_subscribers() {
    let world = World::default();
    let member = world.connect("member").await;
    let plain = world.connect("plain").await;

    world.subscribe(&member, GROUP);
    world.subscribe(&plain, "s");
    world.broker.wills.deliver_due(&ClientId::new("w").unwrap(), &message("s"), false);
    assert_eq!((topics(member.connection()).len(), topics(plain.connection()).len()), (0, 1));

    world.broker.wills.deliver_due(&ClientId::new("w").unwrap(), &message_at("s", QoS::AtLeastOnce), true);
    assert_eq!((topics(member.connection()).len(), topics(plain.connection()).len()), (1, 1));

    let local = NodeDelivery { except: Some(named(&[GROUP])), ..NodeDelivery::all_subscribers() };
    let there = NodeDelivery { groups: named(&[GROUP]), ..NodeDelivery::plain() };
    *world.peers.spread.lock().unwrap() =
        Some(FanOut { local, peers: vec![(NodeId(2), there)], inboxes: Vec::new(), routes_version: None });
    *world.peers.homes.lock().unwrap() = vec![(peer(2), true)];
    world.broker.wills.deliver_due(&ClientId::new("w").unwrap(), &message_at("s", QoS::AtLeastOnce), true);

    let mut finding = Box::pin(world.broker.shared.clone().dispatch_orphans());
    let found = async {
        tokio::select! {
            () = &mut finding => panic!("it goes on"),
            () = async { while world.peers.dispatched.lock().unwrap().is_empty() { tokio::task::yield_now().await } } => {}
        }
    };

    tokio::time::timeout(Duration::from_secs(10), found).await.unwrap();
    assert_eq!(dispatched(&world), [2]);
    assert_eq!((topics(member.connection()).len(), topics(plain.connection()).len()), (0, 1));
    assert_eq!(world.peers.published.lock().unwrap().len(), 0, "the other nodes' plain subscribers have their own");

    world.broker.wills.deliver_due(&ClientId::new("w").unwrap(), &message("s"), true);
    assert_eq!(dispatched(&world), [2], "at QoS 0 the member's node gets it once");
}

#[tokio::test]
async fn a_publish_with_only_remote_subscribers_counts_as_matched() {
    let world = World::default();
    let from = world.connect("publisher").await;
    let spread = FanOut { peers: vec![(NodeId(2), NodeDelivery::plain())], ..FanOut::local_only() };
    *world.peers.spread.lock().unwrap() = Some(spread);
    let mut published =
        Box::pin(world.broker.publisher.publish(from.connection(), &message_at("x", QoS::AtLeastOnce), None).outcome());
    assert_eq!(poll(&mut published), Poll::Ready(ACCEPTED));
}

/// How many of so many messages from each of the clients with these hashes the members a, b and c get.
async fn given(strategy: Strategy, hashes: std::ops::Range<u64>, messages: usize) -> Vec<[usize; 3]> {
    let world = World::new(BrokerConfig { shared_strategy: strategy, ..BrokerConfig::default() });
    let members = [world.connect("a").await, world.connect("b").await, world.connect("c").await];
    for member in &members {
        world.subscribe(member, GROUP);
    }

    let counts = |client_hash| {
        for _ in 0..messages {
            let part = NodeDelivery { groups: named(&[GROUP]), client_hash, ..NodeDelivery::none() };
            world.broker.delivery.deliver_part(message("s"), &part);
        }
        members.each_ref().map(|member| topics(member.connection()).len())
    };

    hashes.map(counts).collect()
}

#[tokio::test]
async fn each_strategy_chooses_members_in_its_own_way() {
    assert_eq!(given(Strategy::RoundRobin, 0..1, 30).await, [[10, 10, 10]]);
    let by_hash = given(Strategy::HashOfClient, 0..3, 30).await;
    assert_eq!(by_hash, [[30, 0, 0], [0, 30, 0], [0, 0, 30]]);
    let by_chance = given(Strategy::Random, 0..10, 30).await;
    let of = |member: usize| by_chance.iter().map(|counts| counts[member]).sum::<usize>();
    assert!((0..3).all(|member| (30..=170).contains(&of(member))), "{by_chance:?}");
    assert_ne!(by_chance, [[10; 3]; 10], "as good as impossible");
}

#[tokio::test]
async fn the_hash_strategy_uses_one_fallback_for_a_full_member() {
    let config =
        BrokerConfig { shared_strategy: Strategy::HashOfClient, client_queue_messages: 1, ..BrokerConfig::default() };
    let world = World::new(config);
    let a = world.connect("a").await;

    let b = world.connect("b").await;
    for member in [&a, &b] {
        world.subscribe_at(member, GROUP, QoS::AtLeastOnce);
    }

    let send = |topic: &str| {
        let part = NodeDelivery { groups: named(&[GROUP]), client_hash: 2, ..NodeDelivery::none() };
        world.broker.delivery.deliver_part(message_at(topic, QoS::AtLeastOnce), &part).unserved
    };
    assert_eq!(send("s"), []);
    assert_eq!(send("s"), [], "a is full");
    assert_eq!((publishes(a.connection()).len(), publishes(b.connection()).len()), (1, 1));
}

#[test]
fn the_lag_of_shared_group_members_is_reported() {
    let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().build_recorder();
    let handle = recorder.handle();
    let behind = |all: u64, group: u64| {
        let text = handle.render();
        for line in
            [format!("rollcall_shared_lag {all}"), format!("rollcall_shared_group_lag{{group=\"{GROUP}\"}} {group}")]
        {
            assert!(text.lines().any(|found| found == line), "{line} in\n{text}");
        }
    };

    metrics::with_local_recorder(&recorder, || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        runtime.block_on(async {
            let world = World::default();
            let a = world.connect("a").await;
            let b = world.connect("b").await;
            for member in [&a, &b] {
                world.subscribe_at(member, GROUP, QoS::AtLeastOnce);
            }

            world.subscribe_at(&b, "$share/other/s", QoS::AtLeastOnce);
            for _ in 0..4 {
                world.broker.delivery.deliver_local(message_at("s", QoS::AtLeastOnce));
            }
            assert_eq!(publishes(a.connection()).len(), 2, "sent, and not acknowledged");

            world.broker.shared_lag.update_metrics().await;
            behind(8, 4);
            a.release(DisconnectReason::Normal);
            world.broker.shared_lag.update_metrics().await;
            behind(8, 4); // what it left is the other one's now

            b.release(DisconnectReason::Normal);
            world.broker.shared_lag.update_metrics().await;
            behind(0, 0);
        });
    });
}
