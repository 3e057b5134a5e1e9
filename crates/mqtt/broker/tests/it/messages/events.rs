//! Events under `$events/…`: to whom, at which QoS, to which member of a group, and how long who tells them waits.

use crate::world::{World, arrived, deliveries, id, poll, topics};
use rollcall_broker::{BrokerConfig, HeldClaim};
use rollcall_contracts::MissingEvents;
use rollcall_session::UnsubscribeResult;
use rollcall_types::{FeedPosition, LogIndex, PartitionId, QoS};
use std::{collections::BTreeMap, sync::Arc, task::Poll};
use tokio::task::JoinSet;

const CONNECTED: &str = "$events/client_connected";

fn json(client: &str, number: usize) -> String {
    format!("{{\"clientid\":\"{client}\",\"number\":{number}}}")
}

fn tell(world: &World, client: &str, number: usize) {
    futures_util::FutureExt::now_or_never(world.broker.events.deliver(CONNECTED, &id(client), json(client, number)))
        .unwrap();
}

fn payloads(held: &HeldClaim) -> Vec<String> {
    let payload = |d: rollcall_session::Delivery| String::from_utf8(d.message.payload.clone()).unwrap();
    deliveries(held.connection()).into_iter().map(payload).collect()
}

#[tokio::test]
async fn events_use_the_subscribed_qos_and_do_not_match_root_wildcards() {
    let world = World::default();
    let qos = [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce];
    let mut watchers = Vec::new();
    for (number, qos) in qos.into_iter().enumerate() {
        let watcher = world.connect(&format!("watcher-{number}")).await;
        world.subscribe_at(&watcher, ["$events/#", "$events/+", CONNECTED][number], qos);
        watchers.push(watcher);
    }

    let other = world.connect("other").await;
    assert!(
        world.broker.events.has_subscribers(CONNECTED)
            && world.broker.events.has_subscribers("$events/client_disconnected")
    );

    world.subscribe(&other, "#");
    world.subscribe(&other, "+/client_connected");
    tell(&world, "car", 1);

    for (watcher, qos) in watchers.iter().zip(qos) {
        let got = deliveries(watcher.connection());
        assert_eq!(got.len(), 1);
        assert_eq!(
            (got[0].qos, got[0].retain, got[0].message.payload.as_slice()),
            (qos, false, json("car", 1).as_bytes())
        );
    }
    assert_eq!(topics(other.connection()), Vec::<String>::new());

    drop(watchers.pop());
    let world = World::default();
    let other = world.connect("other").await;
    world.subscribe(&other, "#");
    assert!(!world.broker.events.has_subscribers(CONNECTED));
}

#[tokio::test]
async fn a_shared_group_gets_each_event_once_with_client_affinity() {
    let world = World::default();
    let mut members = Vec::new();
    for number in 0..3 {
        let member = world.connect(&format!("member-{number}")).await;
        world.subscribe(&member, "$share/g/$events/#");
        members.push(member);
    }

    for round in 0..3 {
        for client in 0..60 {
            tell(&world, &format!("client-{client}"), round);
        }
    }

    let mut of_client: BTreeMap<String, Vec<usize>> = BTreeMap::new();
    for (number, member) in members.iter().enumerate() {
        let got = payloads(member);
        assert!(!got.is_empty(), "{number}");
        for told in got {
            let client = told.split('"').nth(3).unwrap().to_owned();
            of_client.entry(client).or_default().push(number);
        }
    }
    assert_eq!(of_client.len(), 60);
    assert!(of_client.values().all(|by| by.len() == 3 && by.iter().all(|one| *one == by[0])), "{of_client:?}");
}

/// At QoS 0, too.
#[tokio::test]
async fn event_dispatch_pauses_before_a_subscriber_queue_is_full() {
    let world = World::new(BrokerConfig { client_queue_messages: 10, ..BrokerConfig::default() });
    let watcher = world.connect("watcher").await;
    world.subscribe(&watcher, "$events/#");
    deliveries(watcher.connection());

    let mut told = 0;
    for number in 0..100 {
        let eased = futures_util::FutureExt::now_or_never(world.broker.events.deliver(
            CONNECTED,
            &id("car"),
            json("car", number),
        ))
        .unwrap();
        let Some(mut eased) = eased else { continue };

        told += 1;
        assert_eq!(poll(&mut eased), Poll::Pending);

        let got = payloads(&watcher);
        assert_eq!((got.len(), got.last()), (6, Some(&json("car", number))), "over the half");
        assert_eq!(poll(&mut eased), Poll::Ready(()), "it has room again");
    }
    assert!(told >= 15, "{told}");
}

/// Nothing under that root is ever retained, so a subscription that is still being made holds no event back, and
/// none is lost however long that takes.
#[tokio::test]
async fn events_do_not_wait_for_retained_messages() {
    let world = World::new(BrokerConfig { client_queue_messages: 10, ..BrokerConfig::default() });
    let watcher = world.connect("watcher").await;
    world.broker.retained.hold_live_messages(watcher.connection());
    world.subscribe(&watcher, "$events/#");

    for number in 0..100 {
        tell(&world, "car", number);
        assert_eq!(payloads(&watcher), [json("car", number)]);
    }

    world.broker.retained.release_live_messages(watcher.connection());
    assert_eq!(payloads(&watcher), Vec::<String>::new());
}

#[tokio::test]
async fn subscription_events_are_published_in_order() {
    let world = World::new(BrokerConfig { node_name: "n1".to_owned(), ..BrokerConfig::default() });
    let watcher = world.connect("watcher").await;
    world.subscribe(&watcher, "$events/#");

    let client = world.connect("car").await;
    for round in 0..10 {
        world.subscribe_at(&client, &format!("f/{round}"), QoS::AtLeastOnce);
        assert_eq!(
            world.broker.subscriber.unsubscribe(client.connection(), &[format!("f/{round}"), "none".into()], &[]),
            Ok(vec![UnsubscribeResult::Removed, UnsubscribeResult::NotSubscribed])
        );
    }

    let mut telling = JoinSet::new();
    telling.spawn(Arc::clone(&world.broker.events).run());

    let got = arrived(watcher.connection(), 21).await;
    assert_eq!(got[0].message.topic, "$events/session_subscribed", "its own");

    for (round, pair) in got[1..].chunks(2).enumerate() {
        let told = pair.iter().map(|d| String::from_utf8(d.message.payload.clone()).unwrap()).collect::<Vec<_>>();
        let common = format!(
            r#""clientid":"car","username":"user0","node":"n1","peerhost":"10.0.0.1","topic":"f/{round}","qos":1"#
        );
        for (told, (event, topic)) in told.iter().zip([
            ("session.subscribed", "$events/session_subscribed"),
            ("session.unsubscribed", "$events/session_unsubscribed"),
        ]) {
            assert!(told.starts_with(&format!(r#"{{"event":"{event}",{common}"#)), "{told}");
            assert!(pair.iter().any(|d| d.message.topic == topic));
        }
    }

    telling.shutdown().await;
}

/// One event for all its subscriptions, and none for a session without any.
#[tokio::test]
async fn a_session_end_event_is_published_once_with_the_subscription_count() {
    let world = World::new(BrokerConfig { node_name: "n1".to_owned(), ..BrokerConfig::default() });
    let watcher = world.connect("watcher").await;
    world.subscribe(&watcher, "$events/session_ended");

    let without = world.connect("without").await;
    drop(without);

    let car = world.connect("car").await;
    for filter in ["a", "b/#", "$share/g/c"] {
        world.subscribe(&car, filter);
    }

    drop(car);
    let mut telling = JoinSet::new();
    telling.spawn(Arc::clone(&world.broker.events).run());

    let got = arrived(watcher.connection(), 1).await;
    let told = String::from_utf8(got[0].message.payload.clone()).unwrap();
    assert!(
        told.starts_with(
            r#"{"event":"session.ended","clientid":"car","username":"user0","node":"n1","subscriptions":3,"#
        ),
        "{told}"
    );
    assert_eq!(got.len(), 1);

    telling.shutdown().await;
}

/// A client that stands still for a moment, as on a busy machine, misses nothing: events have more patience than an
/// acknowledgement, and no endless one.
#[tokio::test]
async fn event_dispatch_waits_for_a_briefly_stalled_subscriber() {
    let world = World::new(BrokerConfig { client_queue_messages: 10, ..BrokerConfig::default() });
    let watcher = world.connect("watcher").await;
    world.subscribe(&watcher, "$events/#");
    deliveries(watcher.connection());

    let tell = |number| {
        futures_util::FutureExt::now_or_never(world.broker.events.deliver(CONNECTED, &id("car"), json("car", number)))
            .unwrap()
    };
    let mut told: Vec<_> = (0..6).map(tell).collect();
    let mut waiting = told.pop().unwrap().expect("the queue is over the half");
    world.lease.pass(600);

    let mut next = tell(6).expect("an acknowledgement would wait for it no more");
    assert_eq!((poll(&mut waiting), poll(&mut next)), (Poll::Pending, Poll::Pending));

    world.lease.pass(4_400);
    assert!(tell(7).is_none(), "it may have died");
    assert_eq!(payloads(&watcher).len(), 8, "nothing was lost");
    assert_eq!((poll(&mut waiting), poll(&mut next)), (Poll::Ready(()), Poll::Ready(())), "it has room again");
}

/// A reader that looks at the events alone must know when to look at the state.
#[tokio::test]
async fn a_subscriber_that_missed_events_gets_a_gap_notice_once_its_queue_has_space() {
    let world = World::new(BrokerConfig { client_queue_messages: 10, ..BrokerConfig::default() });
    let slow = world.connect("slow").await;
    let quick = world.connect("quick").await;
    let other = world.connect("other").await;

    for watcher in [&slow, &quick] {
        world.subscribe(watcher, "$events/#");
        deliveries(watcher.connection());
    }

    world.subscribe(&other, CONNECTED);
    for number in 0..30 {
        tell(&world, "car", number);
        assert_eq!(payloads(&quick).len(), 1);
    }

    let look = || world.broker.reconciler.reconcile(Vec::new(), Vec::new());
    look();
    assert_eq!(topics(slow.connection()), vec![CONNECTED; 10], "there was no room for the notice, either");

    look();
    assert_eq!(payloads(&slow), [r#"{"event":"events.gap","node":"","partition":null,"from":null,"to":null}"#]);

    look();
    assert_eq!(payloads(&slow), Vec::<String>::new(), "once");
    assert_eq!(payloads(&quick), Vec::<String>::new(), "it missed nothing");
    assert_eq!(topics(other.connection()), vec![CONNECTED; 10], "it did not ask for notices");
}

#[tokio::test]
async fn a_feed_gap_is_reported_to_each_subscriber_and_each_member() {
    let world = World::default();
    let watcher = world.connect("watcher").await;
    let members = [world.connect("first").await, world.connect("second").await];
    world.subscribe(&watcher, "$events/gap");
    members.iter().for_each(|member| world.subscribe(member, "$share/g/$events/#"));

    let to = FeedPosition { index: LogIndex(70_000), ordinal: 2 };
    world.broker.events.report_gap(MissingEvents { partition: PartitionId(3), from: None, to });

    let told = r#""partition":3,"from":null,"to":{"index":70000,"ordinal":2}}"#;
    let got = payloads(&watcher);
    assert!(got.len() == 1 && got[0].ends_with(told), "{got:?}");

    world.broker.reconciler.reconcile(Vec::new(), Vec::new());
    for member in &members {
        assert_eq!(topics(member.connection()).iter().filter(|topic| *topic == "$events/gap").count(), 1);
    }
}
