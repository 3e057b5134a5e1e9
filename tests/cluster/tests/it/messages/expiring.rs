//! What a client leaves behind when its connection is lost, and how long: its will, and its session.

use crate::common::{assert_hears, next_message};
use rollcall_client::mqtt::properties::{SESSION_EXPIRY, WILL_DELAY, interval};
use rollcall_test_cluster::mqtt::{Arrival, Connect, Connection, Version};
use rollcall_test_cluster::{Cluster, mqtt::user_connect};
use std::time::{Duration, Instant};

/// Until something has come that is due now.
const SOON: Duration = Duration::from_secs(3);
const DELAY: Duration = Duration::from_secs(4);

/// A connection with a session that is kept for so long, and a will that waits for `DELAY`.
fn leaving(cluster: &Cluster, place: usize, id: &str, session_expiry_s: u32) -> Connection {
    let delay = interval(WILL_DELAY, u32::try_from(DELAY.as_secs()).unwrap());
    let connect = lasting(id, session_expiry_s).will(&format!("wills/{id}"), "gone", 0, false).will_properties(&delay);
    cluster.connect_as(place, &connect)
}

/// Comes back to what is kept; true when a session was there.
fn returns(cluster: &Cluster, place: usize, id: &str) -> (Connection, bool) {
    let connect = lasting(id, 60);
    let (connection, connack) = Connection::connect(cluster.nodes[place].addresses.mqtt, &connect).unwrap();
    (connection, connack.session_present)
}

/// MQTT-3.1.3-9: a will whose client returns within the delay is not sent, wherever it returns.
fn lasting(id: &str, session_expiry_s: u32) -> Connect {
    Connect { clean: false, ..user_connect(Version::V5, id) }.with(&interval(SESSION_EXPIRY, session_expiry_s))
}

fn a_will_that_waits_is_cancelled_by_a_return_to_any_node(cluster: &Cluster) {
    let mut watcher = cluster.connect(2, "watcher");
    watcher.subscribe("wills/#").unwrap();

    let ids = ["returns-here", "returns-there", "stays-away"];
    let left = ids.map(|id| leaving(cluster, 0, id, 60));
    let lost = Instant::now();
    drop(left);

    for id in ids {
        cluster.wait_online(&[0, 1, 2], id, false, DELAY / 2);
    }

    let back = [returns(cluster, 0, ids[0]), returns(cluster, 1, ids[1])];
    assert!(lost.elapsed() < DELAY, "too late to cancel anything");
    assert!(back.iter().all(|(_, present)| *present));
    assert_eq!(next_message(&mut watcher, DELAY + SOON).topic, "wills/stays-away");
    assert!(lost.elapsed() >= DELAY, "{:?} early", DELAY - lost.elapsed());
    assert_eq!(watcher.next(SOON), Arrival::Silence, "the others are here");
}

/// MQTT 5.0, 3.1.2.11.2 and 3.1.3.2.2: when a session's time is over nothing of it is left, and its will waits no longer.
fn a_session_ends_when_its_time_is_over_and_its_will_with_it(cluster: &Cluster) {
    let mut watcher = cluster.connect(2, "watcher");
    watcher.subscribe("wills/#").unwrap();

    let mut left = [("short", 1), ("long", 60)].map(|(id, expiry_s)| leaving(cluster, 0, id, expiry_s));
    for connection in &mut left {
        assert_eq!(connection.subscribe_at("t", 1), Ok(Vec::new()));
    }

    let lost = Instant::now();
    drop(left);
    assert_eq!(next_message(&mut watcher, DELAY).topic, "wills/short");
    assert!(lost.elapsed() < DELAY, "it waits no longer than the session lives");

    for id in ["short", "long"] {
        cluster.wait_online(&[0, 1, 2], id, false, SOON);
    }
    assert_eq!(watcher.publish_acknowledged("t", b"while away", false), Ok(0));

    // Also at a node where it never was.
    let (mut short, present) = returns(cluster, 1, "short");
    assert!(!present);
    assert_eq!(short.next(Duration::from_millis(500)), Arrival::Silence);

    let (mut long, present) = returns(cluster, 1, "long");
    assert!(present);
    assert_hears(&mut long, "t", b"while away", SOON);
}

#[test]
fn will_delay_and_session_expiry_intervals_are_honoured() {
    let cluster = Cluster::beside_others();
    a_will_that_waits_is_cancelled_by_a_return_to_any_node(&cluster);
    a_session_ends_when_its_time_is_over_and_its_will_with_it(&cluster);
}
