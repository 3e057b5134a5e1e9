//! Sessions that move with their clients from node to node: by their inboxes, and by hand-over where there are none.

use crate::common::{account_connect, call, next_message, next_text};
use rollcall_test_cluster::config::OPERATOR;
use rollcall_test_cluster::ending::StopsThreads;
use rollcall_test_cluster::mqtt::{Arrival, Connect, Connection, Refused, Version, kind};
use rollcall_test_cluster::{Cluster, mqtt::user_connect};
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const WITHIN: Duration = Duration::from_secs(10);
const CLIENT: &str = "traveller";

/// Connects with what was there before; true when there was a session.
fn travel(cluster: &Cluster, place: usize) -> (Connection, bool) {
    travel_as(cluster, place, user_connect(Version::V311, CLIENT))
}

/// The same as one who may subscribe to events.
fn travel_as_operator(cluster: &Cluster, place: usize) -> (Connection, bool) {
    travel_as(cluster, place, account_connect(OPERATOR, Version::V311, CLIENT))
}

fn travel_as(cluster: &Cluster, place: usize, connect: Connect) -> (Connection, bool) {
    let connect = Connect { clean: false, ..connect };
    let (connection, connack) = Connection::connect(cluster.nodes[place].addresses.mqtt, &connect).unwrap();
    (connection, connack.session_present)
}

/// The number in the next message, which is acknowledged.
fn take(connection: &mut Connection) -> u32 {
    let message = next_message(connection, WITHIN);
    assert_eq!(message.qos, 1, "{message:?}");
    String::from_utf8(message.payload).unwrap().parse().unwrap()
}

/// Whom an event is about.
fn client_of(event: &str) -> String {
    let client = event.split("\"clientid\":\"").nth(1).and_then(|rest| rest.split('"').next());
    client.unwrap().to_owned()
}

fn publish(publisher: &mut Connection, numbers: std::ops::Range<u32>) {
    for number in numbers {
        assert_eq!(publisher.publish_acknowledged("t", number.to_string().as_bytes(), false), Ok(0));
    }
}

fn a_session_moves_with_its_client_from_node_to_node(cluster: &Cluster) {
    let mut publisher = cluster.connect(2, "publisher");
    let (mut device, present) = travel(cluster, 0);
    assert!(!present);

    device.subscribe_at("t", 1).unwrap();
    for (leg, place) in [1, 2, 0].into_iter().enumerate() {
        drop(device);
        cluster.wait_online(&[0, 1, 2], CLIENT, false, cluster.offline_within());

        let first = u32::try_from(leg).unwrap() * 100;
        publish(&mut publisher, first..first + 20);

        let (mut there, present) = travel(cluster, place);
        assert!(present, "the session is at n{}", place + 1);

        publish(&mut publisher, first + 20..first + 30);
        let got: Vec<u32> = (0..30).map(|_| take(&mut there)).collect();
        assert_eq!(got, (first..first + 30).collect::<Vec<_>>(), "at n{}", place + 1);
        assert_eq!(there.next(Duration::from_millis(200)), Arrival::Silence, "each once");

        device = there;
    }
}

fn a_client_that_moves_while_messages_come_misses_none_that_was_acknowledged(cluster: &Cluster) {
    let (mut device, _) = travel(cluster, 0);
    device.subscribe_at("t", 1).unwrap();

    let arrived = AtomicBool::new(false);
    let (got, published) = std::thread::scope(|scope| {
        let _stops = StopsThreads::by(|| arrived.store(true, Ordering::SeqCst));
        let publishing = scope.spawn(|| {
            let mut publisher = cluster.connect(2, "publisher");
            let mut count = 0;
            while !arrived.load(Ordering::SeqCst) {
                publish(&mut publisher, count..count + 1);
                count += 1;
            }

            publish(&mut publisher, count..count + 1);
            count
        });

        let mut got = vec![take(&mut device)];
        for place in [1, 0, 1, 2, 1, 0] {
            // The connection before is still there: it is taken over.
            let (there, present) = travel(cluster, place);
            assert!(present, "the session is at n{}", place + 1);

            device = there;
            let before = got.len();
            while got.len() < before + 20 {
                got.push(take(&mut device));
            }
        }

        arrived.store(true, Ordering::SeqCst);
        let last = publishing.join().unwrap();
        while got.last() != Some(&last) {
            got.push(take(&mut device));
        }

        (got, last)
    });

    let missing: Vec<u32> = (0..=published).filter(|number| !got.contains(number)).collect();
    assert!(missing.is_empty(), "missing {missing:?} of {published} in {got:?}");
}

/// Each node reads the feeds at its own pace: what lies between the old node's place and the new one's must not be lost.
fn a_subscriber_of_events_that_moves_while_clients_come_misses_none(cluster: &Cluster) {
    let (mut watcher, _) = travel_as_operator(cluster, 0);
    watcher.subscribe_at("$events/client_connected", 1).unwrap();

    let arrived = AtomicBool::new(false);
    let visitor = |number: usize| format!("visitor-{number}");
    std::thread::scope(|scope| {
        let _stops = StopsThreads::by(|| arrived.store(true, Ordering::SeqCst));
        let coming = scope.spawn(|| {
            let mut count = 0;
            while !arrived.load(Ordering::SeqCst) {
                drop(cluster.connect(count % 3, &visitor(count)));
                count += 1;
            }
            count
        });

        let mut seen = BTreeSet::new();
        seen.insert(client_of(&next_text(&mut watcher, WITHIN)));

        for place in [1, 2, 0, 2, 1, 0] {
            let (there, present) = travel_as_operator(cluster, place);
            assert!(present, "the session is at n{}", place + 1);

            watcher = there;
            let enough = seen.len() + 20;
            while seen.len() < enough {
                seen.insert(client_of(&next_text(&mut watcher, WITHIN)));
            }
        }

        arrived.store(true, Ordering::SeqCst);
        let came = coming.join().unwrap();

        // The partitions' events come side by side. One that is missing never comes.
        let missing = |seen: &BTreeSet<String>| -> Vec<usize> {
            (0..came).filter(|number| !seen.contains(&visitor(*number))).collect()
        };
        while !missing(&seen).is_empty() {
            match watcher.next(WITHIN) {
                Arrival::Packet(packet) if packet.kind() == kind::PUBLISH => {
                    watcher.answer(&packet).unwrap();
                    seen.insert(client_of(&String::from_utf8_lossy(&packet.body)));
                }
                other => panic!("{other:?}, and of {came} visitors nothing is known of {:?}", missing(&seen)),
            }
        }
    });
}

/// The session waits on one node, and the other account comes to another.
fn another_account_neither_gets_nor_ends_a_session_that_waits_elsewhere(cluster: &Cluster) {
    let mut publisher = cluster.connect(2, "publisher");
    let (mut device, _) = travel(cluster, 0);
    device.subscribe_at("t", 1).unwrap();
    drop(device);
    cluster.wait_online(&[0, 1, 2], CLIENT, false, cluster.offline_within());
    publish(&mut publisher, 0..3);

    let intrude = |place: usize, clean| {
        let connect = Connect { clean, ..account_connect(OPERATOR, Version::V311, CLIENT) };
        Connection::connect(cluster.nodes[place].addresses.mqtt, &connect)
    };

    for (place, clean) in [(1, true), (2, false), (0, true)] {
        let refused = intrude(place, clean).err();
        assert!(matches!(refused, Some(Refused::Code(_))), "at n{}, clean {clean}: {refused:?}", place + 1);
    }

    let (mut back, present) = travel(cluster, 1);
    assert!(present);
    assert_eq!([(); 3].map(|()| take(&mut back)), [0, 1, 2]);

    back.disconnect().unwrap();
    cluster.wait_online(&[0, 1, 2], CLIENT, false, cluster.offline_within());

    // Who is to have the client id gets it from an operator.
    let ended = call(cluster, (0, OPERATOR), "DELETE", &format!("clients/{CLIENT}?delete_session=true"), &Value::Null);
    assert_eq!(ended.status, 204, "{ended:?}");
    let (_, connack) = intrude(2, true).unwrap();
    assert!(!connack.session_present);
}

fn sessions_move(cluster: &Cluster) {
    for scenario in [
        a_session_moves_with_its_client_from_node_to_node,
        a_client_that_moves_while_messages_come_misses_none_that_was_acknowledged,
        a_subscriber_of_events_that_moves_while_clients_come_misses_none,
    ] {
        scenario(cluster);
        let path = format!("clients/{CLIENT}?delete_session=true");
        let ended = call(cluster, (0, OPERATOR), "DELETE", &path, &Value::Null);
        assert_eq!(ended.status, 204, "{ended:?}");
    }
}

#[test]
fn sessions_with_an_inbox_follow_their_clients() {
    let cluster = Cluster::beside_others();
    sessions_move(&cluster);
    another_account_neither_gets_nor_ends_a_session_that_waits_elsewhere(&cluster);
}
