//! Many distinct conditions that search a large payload.

use super::assert_logged;
use super::client::{Client, number_of, payload, reading};
use rollcall_test_cluster::Cluster;
use rollcall_test_cluster::mqtt::{Publish, Version, user_connect};
use serde_json::json;
use std::{thread, time::Instant};

/// Each costs about 10 ms for a large message.
const CONDITIONS: usize = 150;

fn large(topic: &str, number: u64) -> Publish {
    Publish::new(topic, json!({"number": number, "text": "température élevée ".repeat(45_000)}).to_string())
}

fn searching(index: usize) -> String {
    format!("LOWER(payload) LIKE '%alarm {index}%'")
}

/// Runs `work` while other clients publish from the first node to the last, and asserts that they never wait for it.
fn assert_delays_no_other_client(cluster: &Cluster, topic: &str, work: impl FnOnce() + Send) {
    let topic = format!("bystanders/{topic}");
    let mut subscriber = Client::clean(cluster, 2, "bystander").subscribed(&topic, 1, &[]);

    // Enough connections to share a thread with the publisher of the large message.
    let mut publishers: Vec<_> = (0..8).map(|index| Client::clean(cluster, 0, &format!("bystander-{index}"))).collect();
    let began = Instant::now();
    let mut waits = Vec::new();
    thread::scope(|scope| {
        let work = scope.spawn(work);
        while !work.is_finished() {
            for publisher in &mut publishers {
                let sent = Instant::now();
                publisher.publish(reading(&topic, 1, 0));
                subscriber.assert_receives(&[1]);
                waits.push(sent.elapsed());
            }
        }
    });

    let longest = waits.into_iter().max().unwrap();
    assert!(longest < began.elapsed() / 3, "{topic}: waited {longest:?} of {:?}", began.elapsed());
}

fn a_waiting_message_goes_to_the_subscriptions_of_its_arrival(cluster: &Cluster) {
    let search =
        |index| Client::clean(cluster, 0, &format!("changes-{index}")).subscribed("changes", 1, &[&searching(index)]);
    let _searchers: Vec<_> = (0..CONDITIONS).map(search).collect();
    let mut upgraded = Client::persistent(cluster, 0, "upgraded").subscribed("changes", 0, &["payload.number = 1"]);
    let mut plain = Client::clean(cluster, 0, "unconditional").subscribed("changes", 1, &[]);

    let mut publisher = Client::clean(cluster, 1, "changer");
    let began = Instant::now();
    publisher.publish(large("changes", 1).at(1, 1));
    plain.assert_receives(&[1]);

    let without_condition = began.elapsed();
    assert_eq!(upgraded.try_subscribe("changes", 1, &[]).0, 1);

    let mut late = Client::clean(cluster, 0, "late").subscribed("changes", 1, &[]);
    upgraded.assert_receives(&[1]);
    late.assert_receives(&[]);
    assert!(without_condition < began.elapsed() / 2, "{without_condition:?} of {:?}", began.elapsed());
}

#[test]
fn expensive_conditions_delay_only_their_publisher_and_keep_its_order() {
    let cluster = Cluster::alone("measures delivery latency");
    // The conditions of shared subscriptions are evaluated before routing, the others on the subscriber's node.
    for (topic, filter, place) in [("local", "local", 0), ("remote", "remote", 2), ("shared", "$share/g/shared", 2)] {
        let search = |index| {
            Client::clean(&cluster, place, &format!("{topic}-{index}")).subscribed(filter, 1, &[&searching(index)])
        };
        let _searchers: Vec<_> = (0..CONDITIONS).map(search).collect();

        let mut receiver = Client::clean(&cluster, place, "receiver").subscribed(filter, 1, &["payload.number <> 2"]);
        let connect = user_connect(Version::V5, "talker").will(topic, &payload(5, 0), 1, false);
        let mut publisher = Client::connect(&cluster, 0, &connect);
        assert_delays_no_other_client(&cluster, topic, || {
            publisher.send(&large(topic, 1));
            (2..=4).for_each(|number| publisher.publish(reading(topic, number, 0)));
            drop(publisher);
            assert_eq!(receiver.take(4).iter().map(number_of).collect::<Vec<_>>(), [1, 3, 4, 5], "{topic}");
        });
    }

    a_waiting_message_goes_to_the_subscriptions_of_its_arrival(&cluster);

    let over_limit = ["LOWER(UPPER(payload)) LIKE '%'"];
    let mut subscriber = Client::clean(&cluster, 0, "over-limit").subscribed("limit", 1, &over_limit);
    subscriber.publish(large("limit", 1).at(1, 1));
    subscriber.publish(reading("limit", 2, 0));
    subscriber.assert_receives(&[2]);
    assert_logged(&cluster, "its condition exceeded the work limit");
}
