//! Wills and client events for persistent sessions: each enters an inbox once, whichever node dies.

use crate::common::{account_connect, next_message, next_text};
use crate::inboxes::devices::{WITHIN, arrive, persistent, resume, subscribed};
use crate::presence::events::{check_order, events_until, text, watcher};
use rollcall_test_cluster::mqtt::{Connect, Version, user_connect};
use rollcall_test_cluster::{Cluster, config::OPERATOR};
use serde_json::Value;

/// Enough to meet every partition.
const CLIENTS: usize = 40;
/// Enough to meet inbox groups of every leader.
const SUBSCRIBERS: usize = 6;

fn operator(id: &str) -> Connect {
    Connect { clean: false, ..account_connect(OPERATOR, Version::V311, id) }
}

fn with_will(id: &str) -> Connect {
    user_connect(Version::V5, id).will(&format!("state/{id}"), "offline", 1, false)
}

fn count(events: &[Value], kind: &str) -> usize {
    events.iter().filter(|event| text(event, "event") == kind).count()
}

#[test]
fn wills_and_events_from_a_killed_node_reach_offline_subscribers_once() {
    let mut cluster = Cluster::alone("bounds the time to fence a node");
    let of_wills: Vec<_> = (0..SUBSCRIBERS).map(|n| persistent(Version::V5, &format!("wills-{n}"))).collect();
    let of_events: Vec<_> = (0..SUBSCRIBERS).map(|n| operator(&format!("events-{n}"))).collect();
    for (wills, events) in of_wills.iter().zip(&of_events) {
        subscribed(&cluster, 2, wills, "state/#", 1).disconnect().unwrap();
        // Events about itself come at once, so it cannot expect a silent close.
        let (mut events, _) = arrive(&cluster, 2, events);
        events.subscribe_at("$events/+", 1).unwrap();
        drop(events);
    }

    let ids: Vec<_> = (0..CLIENTS).map(|n| format!("lost-{n:02}")).collect();
    let mut witness = subscribed(&cluster, 0, &user_connect(Version::V5, "witness"), "state/#", 1);
    let lost: Vec<_> = ids.iter().map(|id| cluster.connect_as(2, &with_will(id))).collect();
    cluster.nodes[2].kill();
    drop(lost);
    ids.iter().for_each(|_| assert_eq!(next_text(&mut witness, WITHIN), "offline"));

    // What they do next shows that no double waited before it.
    let mut back: Vec<_> = ids.iter().map(|id| cluster.connect(0, id)).collect();
    for (id, client) in ids.iter().zip(&mut back) {
        client.publish_acknowledged(&format!("state/{id}"), b"online", false).unwrap();
    }

    for subscriber in &of_wills {
        let mut subscriber = resume(&cluster, 1, subscriber);
        let got: Vec<_> = (0..2 * CLIENTS).map(|_| next_message(&mut subscriber, WITHIN)).collect();
        for id in &ids {
            let states = got.iter().filter(|got| got.topic.ends_with(id)).map(|got| got.payload.as_slice());
            assert_eq!(states.collect::<Vec<_>>(), [&b"offline"[..], b"online"], "{id}");
        }
    }
    for subscriber in &of_events {
        let mut subscriber = resume(&cluster, 1, subscriber);
        let events =
            events_until(&mut subscriber, "lost-", WITHIN, |so_far| count(so_far, "client.connected") == 2 * CLIENTS);
        check_order(&events);
        assert_eq!(events.iter().filter(|event| event["reason"] == "node_lost").count(), CLIENTS);
    }
}

#[test]
fn a_will_comes_once_and_before_the_messages_of_the_next_connection() {
    const ROUNDS: usize = 12;

    let cluster = Cluster::beside_others();
    let subscriber = persistent(Version::V5, "subscriber");
    subscribed(&cluster, 0, &subscriber, "state/#", 1).disconnect().unwrap();

    for round in 0..ROUNDS {
        let id = format!("car-{round}");
        let mut first = Some(cluster.connect_as(round % 3, &with_will(&id)));

        // Every other one is taken over instead.
        if round % 2 == 0 {
            drop(first.take());
            cluster.wait_online(&[1], &id, false, WITHIN);
        }

        cluster.connect(1, &id).publish_acknowledged(&format!("state/{id}"), b"online", false).unwrap();
    }

    let mut subscriber = resume(&cluster, 2, &subscriber);
    let got: Vec<_> = (0..2 * ROUNDS).map(|_| next_text(&mut subscriber, WITHIN)).collect();
    assert_eq!(got, ["offline", "online"].repeat(ROUNDS));
}

#[test]
fn a_persistent_shared_subscriber_receives_events_published_while_offline() {
    let cluster = Cluster::beside_others();
    let (mut member, _) = arrive(&cluster, 0, &operator("member"));
    member.subscribe_at("$share/audit/$events/+", 1).unwrap();
    drop(member);
    (0..CLIENTS).for_each(|n| cluster.connect(n % 3, &format!("car-{n}")).disconnect().unwrap());
    let mut member = resume(&cluster, 1, &operator("member"));
    check_order(&events_until(&mut member, "car-", WITHIN, |so_far| count(so_far, "client.disconnected") == CLIENTS));
}

#[test]
fn a_clean_start_without_expiry_deletes_the_previous_inbox() {
    let cluster = Cluster::beside_others();
    subscribed(&cluster, 0, &persistent(Version::V5, "car"), "orders", 1).disconnect().unwrap();
    let mut watcher = watcher(&cluster, 1, "watcher", "$events/session_ended", 1);
    let _clean = cluster.connect(2, "car");
    let ended = events_until(&mut watcher, "car", WITHIN, |so_far| !so_far.is_empty());
    assert_eq!(ended[0]["subscriptions"], 1);
}
