//! The flow to a persistent session while its subscriptions change, and while its publishers take over their connections.

use super::devices::{WITHIN, arrive, next_packet, number_of, persistent, subscribed};
use crate::common::next_message;
use rollcall_test_cluster::mqtt::{Connection, Version, kind, subscribe, unsubscribe, user_connect};
use rollcall_test_cluster::{Cluster, Options};
use std::collections::BTreeSet;

/// Messages that are in flight during each change.
const BURST: u16 = 8;
const ROUNDS: u16 = 40;

/// Publishes a burst before each change, from a node that is not the subscriber's. Every message must arrive once.
fn assert_no_gap(cluster: &Cluster, subscriber: &mut Connection, topic: &str, change: impl Fn(u16) -> Vec<u8>) {
    let (mut publisher, _) = arrive(cluster, 1, &user_connect(Version::V5, "sensor"));
    for round in 0..ROUNDS {
        let mut missing: BTreeSet<u16> = (round * BURST..(round + 1) * BURST).collect();
        let mut unacknowledged: BTreeSet<u16> = missing.iter().map(|number| number + 1).collect();

        for number in &missing {
            publisher.send_publish(topic, number.to_string().as_bytes(), 1, number + 1).unwrap();
            if number % BURST == BURST / 2 {
                subscriber.send(&change(round)).unwrap();
            }
        }

        let mut is_answered = false;
        while !missing.is_empty() || !is_answered {
            let packet = next_packet(subscriber);
            is_answered |= matches!(packet.kind(), kind::SUBACK | kind::UNSUBACK);
            if let Some(message) = packet.delivered(Version::V5) {
                subscriber.answer(&packet).unwrap();
                assert!(missing.remove(&number_of(&message)), "a duplicate on {topic} in round {round}");
            }
        }

        while !unacknowledged.is_empty() {
            let packet = next_packet(&mut publisher);
            publisher.settle(&packet, &mut unacknowledged);
        }
    }
}

#[test]
fn no_message_is_lost_or_repeated_while_a_subscription_changes_its_qos_or_overlaps_another() {
    let cluster = Cluster::start(Options::beside_others());
    let mut home = subscribed(&cluster, 0, &persistent(Version::V5, "home"), "a", 1);
    assert_no_gap(&cluster, &mut home, "a", |round| subscribe(Version::V5, 1, &[("a", u8::from(round % 2 == 1))]));

    let mut hall = subscribed(&cluster, 0, &persistent(Version::V5, "hall"), "b/#", 0);
    assert_no_gap(&cluster, &mut hall, "b/c", |round| match round % 2 {
        0 => subscribe(Version::V5, 1, &[("b/c", 1)]),
        _ => unsubscribe(Version::V5, 1, &["b/c"]),
    });
}

#[test]
fn the_will_of_a_takeover_comes_first_at_any_mix_of_qos() {
    let cluster = Cluster::start(Options::beside_others());
    let mut home = subscribed(&cluster, 0, &persistent(Version::V5, "home"), "state/+", 1);
    for round in 0..ROUNDS {
        let topic = format!("state/{round}");
        let will_qos = u8::from(round % 4 > 0);
        let plug = user_connect(Version::V5, &format!("plug-{round}")).will(&topic, "offline", will_qos, false);
        let _old = arrive(&cluster, 2, &plug);
        let (mut new, _) = arrive(&cluster, usize::from(round % 3), &plug);
        new.send_publish(&topic, b"online", 1 - will_qos, 1).unwrap();

        let states = [(); 2].map(|()| next_message(&mut home, WITHIN).payload);
        assert_eq!(states, [&b"offline"[..], b"online"], "round {round}");

        if will_qos == 0 {
            assert_eq!(next_packet(&mut new).kind(), kind::PUBACK);
        }

        new.disconnect().unwrap();
    }
}
