//! On default settings, an acknowledged message is kept, and a subscriber has no gap that it cannot see.

use super::devices::{WITHIN, arrive, assert_gets, next_packet, persistent, publish, resume, subscribed};
use crate::common::{account_connect, assert_closed, call, cli, json_of, next_text, outcome, size};
use crate::rules::api;
use rollcall_test_cluster::config::ADMIN;
use rollcall_test_cluster::mqtt::properties::{SESSION_EXPIRY, interval};
use rollcall_test_cluster::mqtt::{Arrival, Connect, Connection, Version, kind, user_connect};
use rollcall_test_cluster::{Cluster, Options, deadline};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

const RECEIVE_MAXIMUM: u8 = 0x21;
const NOT_AUTHORIZED: u8 = 0x87;
const QUOTA_EXCEEDED: u8 = 0x97;
/// A publisher whose acknowledgement takes this long waits for a full queue.
const FULL_AFTER: Duration = Duration::from_secs(8);

fn get(cluster: &Cluster, path: &str) -> Value {
    json_of(&api(cluster, 0, "GET", path, &Value::Null))
}

fn run(cluster: &Cluster, arguments: &[&str]) {
    let (code, text) = outcome(cli(cluster, (0, ADMIN), arguments).output());
    assert_eq!(code, Some(0), "{arguments:?}: {text}");
}

fn send_padded(publisher: &mut Connection, topic: &str, number: u16, bytes: usize) {
    let mut payload = number.to_string().into_bytes();
    payload.resize(bytes, b' ');
    publisher.send_publish(topic, &payload, 1, number + 1).unwrap();
}

fn is_acknowledged(publisher: &mut Connection, within: Duration) -> bool {
    match publisher.next(within) {
        Arrival::Packet(packet) if packet.acknowledgement().is_some_and(|(_, code)| code == 0) => true,
        Arrival::Silence => false,
        other => panic!("a publisher gets {other:?}"),
    }
}

/// `ROLLCALL_TEST_BACKLOG_MB` sets the size.
#[test]
fn a_backend_gets_a_large_backlog_in_order_although_a_node_is_killed_meanwhile() {
    let messages = u16::try_from(size("ROLLCALL_TEST_BACKLOG_MB").unwrap_or(300)).unwrap();
    let options = Options { server_defaults: true, ..Options::alone("writes a large backlog") };
    let mut cluster = Cluster::start(options);
    let backend = persistent(Version::V311, "backend");
    subscribed(&cluster, 0, &backend, "data", 1).disconnect().unwrap();

    let (mut publisher, _) = arrive(&cluster, 1, &user_connect(Version::V311, "device"));
    for number in 0..messages {
        if number == messages / 2 {
            cluster.nodes[0].kill();
        }
        send_padded(&mut publisher, "data", number, 1_000_000);
        assert!(is_acknowledged(&mut publisher, 2 * WITHIN), "message {number}");
    }

    assert_gets(&mut resume(&cluster, 2, &backend), 0..messages);
}

#[test]
fn an_abandoned_session_holds_up_only_its_own_publishers_until_one_command_removes_it() {
    const BYTES: usize = 100_000;

    let limits = &[("inbox_bytes", 32 << 20)];
    let cluster = Cluster::start(Options { limits, ..Options::alone("compares the rate of a publisher") });
    let backend = persistent(Version::V5, "backend");
    subscribed(&cluster, 0, &persistent(Version::V311, "abandoned"), "a/#", 1).disconnect().unwrap();
    subscribed(&cluster, 0, &backend, "b/#", 1).disconnect().unwrap();

    let time_of = |numbers| {
        let began = Instant::now();
        publish(&cluster, 2, "b/1", 1, numbers);
        began.elapsed()
    };
    let before = time_of(0..1000);

    let mut reader = subscribed(&cluster, 2, &persistent(Version::V5, "reader"), "a/#", 1);
    let (mut device, _) = arrive(&cluster, 1, &user_connect(Version::V311, "device"));
    let mut acknowledged = 0;
    while {
        send_padded(&mut device, "a/1", acknowledged, BYTES);
        is_acknowledged(&mut device, FULL_AFTER)
    } {
        assert_gets(&mut reader, acknowledged..acknowledged + 1);
        acknowledged += 1;
        assert!(usize::from(acknowledged) * BYTES < 32 << 20, "more is acknowledged than the storage holds");
    }
    assert!(usize::from(acknowledged) * BYTES > 16 << 20, "only {acknowledged} messages fit");

    let (mut newer, _) = arrive(&cluster, 0, &user_connect(Version::V5, "newer-device"));
    send_padded(&mut newer, "a/2", acknowledged, BYTES);
    let during = time_of(1000..2000);
    assert!(during < 2 * before + Duration::from_secs(1), "{before:?} before, and {during:?} beside a full queue");
    assert_gets(&mut resume(&cluster, 1, &backend), 0..2000);

    for id in ["device", "newer-device"] {
        cluster.assert_online(&[0, 1, 2], id, true);
    }
    assert!(!is_acknowledged(&mut newer, Duration::from_millis(1)));

    deadline::until("an alarm names the command", WITHIN, || {
        let alarms = get(&cluster, "alarms").to_string();
        if alarms.contains("`rollcall sessions remove abandoned`") { Ok(()) } else { Err(alarms) }
    });
    for (id, cause) in [("abandoned", "queue_filling"), ("device", "subscriber_queue_full")] {
        assert_eq!(get(&cluster, &format!("clients/{id}/details"))["findings"][0]["cause"], cause);
    }

    run(&cluster, &["sessions", "remove", "abandoned"]);

    for publisher in [&mut device, &mut newer] {
        assert!(is_acknowledged(publisher, WITHIN));
        assert_gets(&mut reader, acknowledged..acknowledged + 1);
    }
}

fn a_session_lasts_as_long_as_its_client_asked(cluster: &Cluster) {
    const NINETY_DAYS_S: u32 = 90 * 86_400;

    let connect = Connect { clean: false, ..user_connect(Version::V5, "seasonal") };
    for connect in [connect.with(&interval(SESSION_EXPIRY, NINETY_DAYS_S)), persistent(Version::V311, "old")] {
        subscribed(cluster, 0, &connect, "never", 1).disconnect().unwrap();
    }

    for (id, days_min) in [("seasonal", 89), ("old", 3650)] {
        cluster.wait_online(&[0], id, false, WITHIN);
        let session = get(cluster, &format!("sessions/{id}"));
        assert!(session["expires_in_ms"].as_u64().is_none_or(|ms| ms > days_min * 86_400_000), "{session}");
        assert_eq!(session["client_id"], id);
    }
}

fn a_point_to_point_message_waits_in_its_recipients_session(cluster: &Cluster) {
    let device = persistent(Version::V311, "sleeper");
    arrive(cluster, 0, &device).0.disconnect().unwrap();
    cluster.wait_online(&[1], "sleeper", false, WITHIN);

    publish(cluster, 1, "commands/p2p/sleeper", 1, 0..3);

    assert_gets(&mut resume(cluster, 2, &device), 0..3);
}

fn a_denied_mqtt_3_publish_is_not_acknowledged(cluster: &Cluster) {
    let (mut device, _) = arrive(cluster, 0, &user_connect(Version::V311, "denied"));

    device.send_publish("$events/forged", b"x", 1, 1).unwrap();

    assert_closed(&mut device, NOT_AUTHORIZED, WITHIN);
}

fn a_stalled_clean_subscriber_is_disconnected_at_its_gap(cluster: &Cluster) {
    let connect = user_connect(Version::V5, "stalled").with(&[RECEIVE_MAXIMUM, 0, 1]);
    let mut stalled = subscribed(cluster, 0, &connect, "flood", 1);

    let (mut publisher, _) = arrive(cluster, 1, &user_connect(Version::V5, "flooder"));
    for number in 0..100 {
        send_padded(&mut publisher, "flood", number, 1_000_000);
        assert!(matches!(publisher.next(WITHIN), Arrival::Packet(_)));
    }

    assert_eq!(next_packet(&mut stalled).kind(), kind::PUBLISH);
    assert_closed(&mut stalled, QUOTA_EXCEEDED, WITHIN);
}

fn a_wrong_policy_costs_a_persistent_subscriber_no_message(cluster: &Cluster) {
    let backend = persistent(Version::V5, "suspended");
    let mut connection = subscribed(cluster, 0, &backend, "orders", 1);

    let policy = json!({"name": "wrong", "effect": "deny", "actions": ["sub"], "resources": ["orders"]});
    let response = call(cluster, (0, ADMIN), "POST", "policy-changes", &json!({"set": [policy], "place": 0}));
    assert!(response.status < 300, "{}", response.text());
    assert_closed(&mut connection, NOT_AUTHORIZED, WITHIN);

    publish(cluster, 1, "orders", 1, 0..5);
    let mut connection = resume(cluster, 0, &backend);
    assert!(matches!(connection.next(Duration::from_millis(300)), Arrival::Silence));

    run(cluster, &["policies", "remove", "wrong"]);
    assert_gets(&mut connection, 0..5);
}

fn a_wrong_role_costs_a_persistent_subscriber_no_message(cluster: &Cluster) {
    const PASSWORD: &str = "a long enough password";

    let set_role = |role: &str| {
        let response = call(cluster, (0, ADMIN), "PUT", "users/shop", &json!({"role": role, "password": PASSWORD}));
        assert!(response.status < 300, "{}", response.text());
    };
    set_role("client");

    let backend = persistent(Version::V5, "shop").account(Some("shop"), Some(PASSWORD));
    subscribed(cluster, 0, &backend, "sales", 1).disconnect().unwrap();
    publish(cluster, 1, "sales", 1, 0..3);
    set_role("viewer");

    assert_gets(&mut resume(cluster, 0, &backend), 0..3);
}

#[test]
fn sessions_and_subscribers_lose_nothing_unnoticed() {
    let cluster = Cluster::start(Options::server_defaults());

    a_session_lasts_as_long_as_its_client_asked(&cluster);
    a_point_to_point_message_waits_in_its_recipients_session(&cluster);
    a_denied_mqtt_3_publish_is_not_acknowledged(&cluster);
    a_stalled_clean_subscriber_is_disconnected_at_its_gap(&cluster);
    a_wrong_policy_costs_a_persistent_subscriber_no_message(&cluster);
    a_wrong_role_costs_a_persistent_subscriber_no_message(&cluster);
}

#[test]
fn a_retained_message_that_cannot_be_stored_is_not_acknowledged() {
    let limits = &[("retained_messages", 1)];
    let cluster = Cluster::start(Options { nodes: 1, replicas: 1, partitions: 1, limits, ..Options::beside_others() });
    let (mut device, _) = arrive(&cluster, 0, &account_connect(ADMIN, Version::V311, "device"));
    device.begin_publish("first", b"stored", true).unwrap();
    assert_eq!(next_packet(&mut device).kind(), kind::PUBACK);

    device.begin_publish("second", b"lost", true).unwrap();

    assert_closed(&mut device, QUOTA_EXCEEDED, WITHIN);
    let (mut reader, _) = arrive(&cluster, 0, &user_connect(Version::V5, "reader"));
    reader.subscribe("#").unwrap();
    assert_eq!(next_text(&mut reader, WITHIN), "stored");
}
