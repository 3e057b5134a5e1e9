//! An MQTT 3 client over quota, which cannot be told so, is slowed down to what it may, and no further.

use rollcall_test_cluster::mqtt::{Arrival, Connection, Version, user_connect};
use rollcall_test_cluster::{Cluster, Options, metrics};
use std::time::{Duration, Instant};

const LIMIT: u32 = 1_000;
/// QoS 1 messages under way.
const WINDOW: u16 = 20;
/// Grants have followed the demand by then.
const SETTLED_WITHIN: Duration = Duration::from_secs(3);
const MEASURED_FOR: Duration = Duration::from_secs(4);
/// Of the limit: a part of the rest is left to nodes that nobody asks.
const REACHED_MIN: f64 = 0.9;

/// Publishes as fast as it is let, for so long; how many were acknowledged.
fn publish(connection: &mut Connection, last: &mut u16, lasts: Duration) -> u32 {
    let began = Instant::now();
    let mut acknowledged = 0;
    let mut under_way = 0;
    while began.elapsed() < lasts || under_way > 0 {
        if under_way < WINDOW && began.elapsed() < lasts {
            *last = last.checked_add(1).unwrap_or(1);
            connection.send_publish("t", b"x", 1, *last).unwrap();
            under_way += 1;
            continue;
        }

        match connection.next(Duration::from_secs(5)) {
            Arrival::Packet(packet) => assert!(packet.acknowledgement().is_some(), "{packet:?}"),
            other => panic!("{acknowledged} acknowledged, then {other:?}"),
        }

        under_way -= 1;
        acknowledged += 1;
    }

    acknowledged
}

#[test]
fn a_throttled_mqtt_3_publisher_reaches_the_cluster_quota_and_is_counted_once() {
    // Alone, because it measures a rate.
    let cluster =
        Cluster::start(Options { messages_per_second: LIMIT, ..Options::alone("measures rates against the quota") });
    let mut publisher = cluster.connect_as(0, &user_connect(Version::V311, "publisher"));
    let mut last = 0;
    let before = publish(&mut publisher, &mut last, SETTLED_WITHIN);

    let began = Instant::now();
    let acknowledged = publish(&mut publisher, &mut last, MEASURED_FOR);
    let rate = f64::from(acknowledged) / began.elapsed().as_secs_f64();
    println!("{rate:.0} a second, of {LIMIT}");
    assert!(rate >= f64::from(LIMIT) * REACHED_MIN, "{rate:.0} a second");
    assert!(rate <= f64::from(LIMIT) * 1.1, "{rate:.0} a second");

    let received = metrics::samples(cluster.nodes[0].addresses.admin, "rollcall_messages_received_total").unwrap();
    let at_qos_1 = received.iter().find(|sample| sample.labels.contains("qos=\"1\"")).map(|sample| sample.value);
    assert_eq!(at_qos_1, Some(f64::from(before + acknowledged)), "however often it had to wait");
}
