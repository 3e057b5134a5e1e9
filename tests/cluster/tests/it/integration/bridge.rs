//! A bridge from three nodes to Mosquitto, with one MQTT 3.1.1 connection for both directions.

use super::status::run;
use super::systems::{Mosquitto, Target as _};
use super::{await_sink, connect, get, put_everywhere, start};
use crate::access::audit::assert_audited;
use crate::common::json_of;
use crate::inboxes::devices::{WITHIN, next_packet};
use crate::rules::{api, client::Client};
use rollcall_test_cluster::mqtt::{Connection, Publish, Version};
use rollcall_test_cluster::{Cluster, Options, deadline};
use serde_json::{Value, json};

/// Enough to use most inbox groups.
const PUBLISHERS: usize = 12;

/// Returns the next message as `topic=payload`.
fn next(reader: &mut Connection) -> String {
    let packet = next_packet(reader);
    reader.answer(&packet).unwrap();
    let Publish { topic, payload, .. } = Publish::read(Version::V5, packet.first, &packet.body).unwrap();
    format!("{}={}", String::from_utf8_lossy(&topic), String::from_utf8_lossy(&payload))
}

#[test]
fn a_bridge_keeps_the_order_of_all_publishers_sends_retained_state_and_has_no_echo() {
    let Some(mosquitto) = Mosquitto::start("a bridge with one connection") else { return };
    let cluster = start(Options::beside_others());
    let mut reader = mosquitto.connect("reader");
    reader.subscribe_at("site/#", 1).unwrap();

    let mut publishers: Vec<_> = (0..PUBLISHERS)
        .map(|n| Client::persistent(&cluster, n % cluster.nodes.len(), &format!("device-{n}")))
        .collect();
    publishers[0].publish(Publish { retain: true, ..Publish::new("house/state", "kept").at(1, 1) });

    let url = mosquitto.sink()["url"].clone();
    let source = json!({
        "type": "mqtt", "url": url, "version": "3.1.1", "client_id": "gate", "bridge": true, "filters": ["site/#"],
        "prefixes": [{"filter": "site/#", "remove": "site/"}],
    });

    put_everywhere(&cluster, "sources/down", &source);
    deadline::until("the source has subscribed", WITHIN, || {
        (get(&cluster, 0, "sources/down/status")["state"] == "connected").then_some(()).ok_or_else(String::new)
    });
    let mut lamp = Client::clean(&cluster, 1, "lamp").subscribed("house/set", 1, &[]);

    // This backlog is spread over the groups, and must arrive before newer records.
    let mut sink = json!({"type": "mqtt", "url": url, "enabled": false, "single_connection": false});
    connect(&cluster, "up", r#"SELECT * FROM "house/#""#, &sink);
    assert_eq!(get(&cluster, 0, "sinks/up")["warnings"][0]["code"], "bridge_echo");

    publishers.iter_mut().for_each(|publisher| publisher.publish(Publish::new("house/old", "x").at(1, 1)));
    sink = json!({
        "type": "mqtt", "url": url, "source": "down", "single_connection": true, "resend_retained": true,
        "prefixes": [{"filter": "#", "add": "site/"}],
    });

    put_everywhere(&cluster, "sinks/up", &sink);
    publishers.iter_mut().for_each(|publisher| publisher.publish(Publish::new("house/new", "x").at(1, 1)));

    for _ in 0..PUBLISHERS {
        assert_eq!(next(&mut reader), "site/house/old=x");
    }

    let mut later: Vec<_> = (0..=PUBLISHERS).map(|_| next(&mut reader)).collect();
    later.retain(|message| message != "site/house/new=x");
    assert_eq!(later, ["site/house/state=kept"]);

    let before = await_sink(&cluster, "up", WITHIN, |status| status["pending"] == 0)["accepted"].as_u64().unwrap();
    assert_eq!(before, 2 * PUBLISHERS as u64);

    for (n, publisher) in (0_u8..).zip(&mut publishers) {
        publisher.publish(Publish::new("house/set", n.to_string()).at(1 + n % 2, 1));
    }
    for n in 0..PUBLISHERS {
        assert_eq!(next(&mut reader), format!("site/house/set={n}"));
    }
    // An echo would arrive before this message.
    mosquitto.connect("backend").publish_acknowledged("site/house/set", b"remote", false).unwrap();
    let received = lamp.take(PUBLISHERS + 1);
    assert_eq!((received.len(), &received[PUBLISHERS].payload[..]), (PUBLISHERS + 1, &b"remote"[..]));
    await_sink(&cluster, "up", WITHIN, |status| status["delivered"] == before + PUBLISHERS as u64);
}

#[test]
fn a_backlog_keeps_its_order_through_several_moves_and_a_failover() {
    let Some(mosquitto) = Mosquitto::start("moves of a backlog") else { return };
    let mut cluster = start(Options::beside_others());
    let mut reader = mosquitto.connect("reader");
    reader.subscribe_at("house/#", 1).unwrap();

    let mut publishers: Vec<_> = (0..PUBLISHERS).map(|n| Client::clean(&cluster, 0, &format!("device-{n}"))).collect();
    let mut sink = json!({"type": "mqtt", "url": mosquitto.sink()["url"], "enabled": false});
    connect(&cluster, "up", r#"SELECT * FROM "house/#""#, &sink);

    for round in 0..4 {
        sink["single_connection"] = (round % 2 == 0).into();
        put_everywhere(&cluster, "sinks/up", &sink);
        for (n, publisher) in publishers.iter_mut().enumerate() {
            publisher.publish(Publish::new(&format!("house/{n}"), round.to_string()).at(1, 1));
        }
    }

    sink["enabled"] = true.into();
    put_everywhere(&cluster, "sinks/up", &sink);
    cluster.nodes[1].kill();

    // A failover repeats records, so only the first arrival of each counts.
    let mut rounds = std::collections::BTreeMap::<String, usize>::new();
    while rounds.values().sum::<usize>() < 4 * PUBLISHERS {
        let message = next(&mut reader);
        let (topic, round) = message.split_once('=').unwrap();
        let round = round.parse::<usize>().unwrap();
        let expected = rounds.entry(topic.to_owned()).or_default();
        assert!(round <= *expected, "{message} arrived before round {expected}");
        *expected += usize::from(round == *expected);
    }
}

#[test]
fn a_retried_dead_letter_is_retained_only_if_its_topic_has_not_changed() {
    let Some(mosquitto) = Mosquitto::start("retained dead letters") else { return };
    let cluster = start(Options::beside_others());
    let mut device = Client::clean(&cluster, 0, "device");
    device.publish(Publish::new("in/older", "older").at(1, 1).retained());

    let mut backend = mosquitto.connect("backend");
    for topic in ["in/older", "in/unchanged", "in/replaced", "in/cleared"] {
        backend.publish_acknowledged(topic, b"retried", true).unwrap();
    }

    let await_letters = |dead: u64| {
        deadline::until("the source has handled the records", WITHIN, || {
            let status = get(&cluster, 0, "sources/in/status");
            if status["dead"] == dead && status["retrying"] == 0 { Ok(()) } else { Err(status.to_string()) }
        });
    };

    // An MQTT message has no key, so the topic is empty.
    let mut source = json!({"type": "mqtt", "url": mosquitto.sink()["url"], "filters": ["in/#"], "topic": "${key}"});
    put_everywhere(&cluster, "sources/in", &source);
    await_letters(4);
    device.publish(Publish::new("in/replaced", "newer").at(1, 1).retained());
    device.publish(Publish::new("in/cleared", "").at(1, 1).retained());

    // Failing again must not make them newer.
    run(&cluster, 0, &["sources", "retry-dead-letters", "in"]);
    await_letters(4);

    let mut subscriber = Client::clean(&cluster, 1, "subscriber").subscribed("in/cleared", 1, &[]);
    source["topic"] = json!("${topic}");
    put_everywhere(&cluster, "sources/in", &source);
    run(&cluster, 0, &["sources", "retry-dead-letters", "in"]);
    await_letters(0);
    assert_eq!(subscriber.take(1).len(), 1);
    for (topic, payload) in [("older", "retried"), ("unchanged", "retried"), ("replaced", "newer")] {
        assert_eq!(get(&cluster, 0, &format!("retained/in%2F{topic}"))["payload"], payload, "{topic}");
    }
    assert_eq!(api(&cluster, 0, "GET", "retained/in%2Fcleared", &Value::Null).status, 404);
    assert_audited(&cluster, "action=retry_dead_letters&object=sources/in");

    let failing = json!({"type": "mqtt", "url": mosquitto.sink()["url"], "filters": ["in/older"], "topic": "${key}"});
    put_everywhere(&cluster, "sources/failing", &failing);
    deadline::until("a dead letter is deleted", WITHIN, || {
        let response = api(&cluster, 0, "DELETE", "sources/failing/dead-letters", &Value::Null);
        if json_of(&response)["count"].as_u64() > Some(0) { Ok(()) } else { Err(response.text()) }
    });
    assert_audited(&cluster, "action=delete_dead_letters&object=sources/failing");
}

#[test]
fn a_retained_message_that_is_cleared_during_a_disconnect_is_cleared_here_too() {
    let Some(mosquitto) = Mosquitto::start("retained messages that are cleared") else { return };
    let mut cluster = start(Options { nodes: 1, replicas: 1, ..Options::beside_others() });
    let await_retained = |cluster: &Cluster, topic: &str, status: u16| {
        deadline::until(topic, WITHIN, || {
            let response = api(cluster, 0, "GET", &format!("retained/{topic}"), &Value::Null);
            if response.status == status { Ok(()) } else { Err(response.text()) }
        });
    };

    let mut backend = mosquitto.connect("backend");
    for topic in ["site/cleared", "site/kept"] {
        backend.publish_acknowledged(topic, b"value", true).unwrap();
    }
    Client::clean(&cluster, 0, "device").publish(Publish::new("local", "value").at(1, 1).retained());

    let prefixes = json!([{"filter": "site/#", "remove": "site/"}]);
    let source = json!({"type": "mqtt", "url": mosquitto.sink()["url"], "filters": ["site/#"], "prefixes": prefixes});
    put_everywhere(&cluster, "sources/site", &source);
    await_retained(&cluster, "cleared", 200);
    await_retained(&cluster, "kept", 200);

    cluster.nodes[0].kill();
    backend.send(&Publish::new("site/cleared", "").retained().bytes(backend.version())).unwrap();
    backend.ping().unwrap();
    cluster.start_all();

    await_retained(&cluster, "cleared", 404);
    await_retained(&cluster, "kept", 200);
    await_retained(&cluster, "local", 200);
}
