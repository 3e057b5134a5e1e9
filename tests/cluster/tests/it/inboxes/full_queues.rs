//! Each value of `limits.queue_full`, and how an operator learns of a full queue.

use super::devices::{WITHIN, arrive, assert_gets, next_packet, persistent, publish, resume, subscribed};
use crate::common::{ALL, account_connect, call, next_text, parsed};
use rollcall_test_cluster::config::OPERATOR;
use rollcall_test_cluster::mqtt::{Arrival, Connection, Version, kind, user_connect};
use rollcall_test_cluster::{Cluster, Options, deadline};
use serde_json::{Value, json};
use std::time::Duration;

const LIMIT: u16 = 10;
const QUOTA_EXCEEDED: u8 = 0x97;

fn cluster(variables: &'static [(&'static str, &'static str)]) -> Cluster {
    let limits = &[("client_queue_messages", LIMIT as u32)];
    Cluster::start(Options { limits, variables, ..Options::beside_others() })
}

/// The reason code of the PUBACK or PUBREC.
fn publish_one(publisher: &mut Connection, topic: &str, number: u16, qos: u8) -> u8 {
    publisher.send_publish(topic, number.to_string().as_bytes(), qos, number + 1).unwrap();
    next_packet(publisher).body.get(2).copied().unwrap_or(0)
}

#[test]
fn drop_oldest_keeps_the_newest_messages_and_the_loss_is_shown_logged_and_published() {
    let cluster = cluster(&[("ROLLCALL_LIMITS__QUEUE_FULL", "drop_oldest")]);
    let watcher = account_connect(OPERATOR, Version::V5, "watcher");
    let mut watcher = subscribed(&cluster, 2, &watcher, "$events/session_queue_full", 0);
    let device = persistent(Version::V5, "sleepy");
    subscribed(&cluster, 0, &device, "t", 1).disconnect().unwrap();
    publish(&cluster, 1, "t", 1, 0..LIMIT + 7);

    let session = parsed(&call(&cluster, (2, OPERATOR), "GET", "sessions/sleepy", &Value::Null));
    assert_eq!((&session["queued_messages"], &session["dropped_messages"]), (&LIMIT.into(), &7.into()));
    let event: Value = serde_json::from_str(&next_text(&mut watcher, WITHIN)).unwrap();
    assert_eq!((&event["event"], &event["clientid"]), (&"session.queue_full".into(), &"sleepy".into()));
    deadline::until("a node logs the client id", WITHIN, || {
        let logs = ALL.map(|place| std::fs::read_to_string(cluster.nodes[place].log()).unwrap()).concat();
        let warning = logs.lines().find(|line| line.contains("is full and is dropping") && line.contains("sleepy"));
        warning.map(drop).ok_or_else(|| "no such line".to_owned())
    });
    assert_gets(&mut resume(&cluster, 2, &device), 7..LIMIT + 7);
}

#[test]
fn reject_refuses_publishers_while_a_queue_is_full_and_loses_nothing_acknowledged() {
    let cluster = cluster(&[("ROLLCALL_LIMITS__QUEUE_FULL", "reject")]);
    let device = persistent(Version::V5, "sleepy");
    subscribed(&cluster, 0, &device, "t", 1).disconnect().unwrap();
    let mut other = subscribed(&cluster, 2, &user_connect(Version::V5, "other"), "t", 1);
    let (mut publisher, _) = arrive(&cluster, 1, &persistent(Version::V5, "app"));
    for number in 0..LIMIT {
        assert_eq!(publish_one(&mut publisher, "t", number, 1), 0);
    }
    assert_eq!([1, 2].map(|qos| publish_one(&mut publisher, "t", 99, qos)), [QUOTA_EXCEEDED; 2]);

    // MQTT 3 has no negative acknowledgement, so its message waits for space.
    let (mut old, _) = arrive(&cluster, 1, &user_connect(Version::V311, "old"));
    old.send_publish("t", LIMIT.to_string().as_bytes(), 1, 1).unwrap();
    assert!(!matches!(old.next(Duration::from_millis(300)), Arrival::Packet(_)));
    assert_gets(&mut resume(&cluster, 2, &device), 0..LIMIT + 1);
    assert_eq!(next_packet(&mut old).kind(), kind::PUBACK);
    assert_gets(&mut other, 0..LIMIT + 1);

    // A clean session on another node that acknowledges nothing.
    let _stalled = subscribed(&cluster, 0, &user_connect(Version::V311, "stalled"), "u", 1);
    let rejected = (0..100).map(|number| publish_one(&mut publisher, "u", number, 1)).find(|code| *code != 0);
    assert_eq!(rejected, Some(QUOTA_EXCEEDED));
}

/// The clients' acknowledgements are behind more publishes than the node reads ahead.
#[test]
fn a_waiting_publisher_with_unread_acknowledgements_is_closed_only_if_its_own_queue_needs_them() {
    let limits = &[("client_queue_bytes", 300_000)];
    let cluster = Cluster::start(Options { limits, ..Options::beside_others() });
    let client = |id| persistent(Version::V311, id).keep_alive(0);
    let send_burst = |client: &mut Connection, place: usize, topic: &str| {
        let message = json!({"topic": topic, "payload": " ".repeat(100_000), "qos": 1});
        deadline::until("the queue is full", WITHIN, || {
            let status = call(&cluster, (place, OPERATOR), "POST", "messages", &message).status;
            if status == 429 { Ok(()) } else { Err(status.to_string()) }
        });

        (1..=14).for_each(|packet_id| client.send_publish(topic, &[b' '; 100_000], 1, packet_id).unwrap());
    };

    subscribed(&cluster, 0, &client("backend"), "readings", 1).disconnect().unwrap();
    let mut gateway = subscribed(&cluster, 1, &client("gateway"), "commands", 1);
    publish(&cluster, 0, "commands", 1, 0..1);
    assert_eq!(next_packet(&mut gateway).kind(), kind::PUBLISH);
    send_burst(&mut gateway, 1, "readings");

    // It stalls after the gateway, so it would also be closed after it.
    let mut echo = subscribed(&cluster, 2, &client("echo"), "echo", 1);
    send_burst(&mut echo, 2, "echo");

    cluster.wait_online(&[0], "echo", false, 2 * WITHIN);
    cluster.assert_online(&[0], "gateway", true);
}
