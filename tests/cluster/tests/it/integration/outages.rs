//! Numbered messages through a sink and a source, while the external system is silent and restarts, the leader is killed
//! and a node loses its disk.
//!
//! `ROLLCALL_SINK_MESSAGES` and `ROLLCALL_SINK_SILENCE_S` enlarge the scenario.

use super::publishers::{self, AbortOnPanic, Pace, Resends};
use super::systems::{Endpoint, Mosquitto, Origin, ProxiedKafka, ProxiedRocketMq, Stored, Target};
use super::{await_sink, connect, examples, get, http_target, inbox_leader, lose_disk, start, take};
use crate::inboxes::devices::{WITHIN, next_packet};
use crate::rules::client::Client;
use crate::rules::put_rule as put;
use rollcall_test_cluster::mqtt::Publish;
use rollcall_test_cluster::{Cluster, Options, deadline};
use rollcall_test_servers::StoredRecord;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

const KEYS: u64 = 10;
/// The messages that the source gets for each key.
const SOURCE_MESSAGES: u64 = 90;
/// Covers the connectors' timeouts and the longest backoff.
const RECOVERY: Duration = Duration::from_secs(90);
const KAFKA_OF_MANUAL: &str = "127.0.0.1:9092";

fn setting(variable: &str, default: u64) -> u64 {
    std::env::var(variable).map_or(default, |value| value.parse().unwrap())
}

fn key(index: u64) -> String {
    format!("device-{index}")
}

fn kill_leader(cluster: &mut Cluster) {
    let leader = inbox_leader(cluster);
    cluster.nodes[leader].kill();
    inbox_leader(cluster);
    cluster.start_all();
}

/// Runs the faults while messages are published, and checks what the target has stored afterwards.
fn run_sink(cluster: &mut Cluster, target: &mut dyn Target) {
    let per_key = setting("ROLLCALL_SINK_MESSAGES", 4_000) / KEYS;
    let silence = Duration::from_secs(setting("ROLLCALL_SINK_SILENCE_S", 0));
    let limit = RECOVERY + Duration::from_millis(per_key * 5);
    connect(cluster, "out", r#"SELECT * FROM "out""#, &target.sink());

    let nodes: Vec<_> = cluster.nodes.iter().map(|node| node.addresses.mqtt).collect();
    let pace = &Pace::default();
    let nodes = &nodes;

    // Allows the next fifth of the messages, and returns once a tenth of that is acknowledged.
    let advance = |fifth: u64| {
        pace.allowed.store(per_key * (fifth + 1) / 5, Ordering::SeqCst);
        deadline::until("the publishers make progress", limit, || {
            let acknowledged = pace.acknowledged.load(Ordering::SeqCst);
            if acknowledged * 50 >= KEYS * per_key * (10 * fifth + 1) { Ok(()) } else { Err(acknowledged.to_string()) }
        });
    };

    let resends: BTreeMap<String, Resends> = thread::scope(|scope| {
        let _abort = AbortOnPanic(pace);
        let spawn = |index| {
            (
                key(index),
                scope.spawn(move || publishers::publish(nodes, index as usize, (&key(index), "out"), per_key, pace)),
            )
        };
        let publishers: Vec<_> = (0..KEYS).map(spawn).collect();

        advance(0);
        await_sink(cluster, "out", RECOVERY, |status| status["delivered"].as_u64() > Some(0));
        target.set_silent(true);

        let silent_since = Instant::now();
        advance(1);
        kill_leader(cluster);
        advance(2);

        let leader = inbox_leader(cluster);
        lose_disk(cluster, leader);
        await_sink(cluster, "out", silence + RECOVERY, |status| {
            status["state"] == "failing"
                && status["oldest_pending_age_ms"].as_u64() > Some(1_000)
                && silent_since.elapsed() >= silence
        });

        let before = get(cluster, 0, "sinks/out/status")["delivered"].as_u64();
        target.set_silent(false);
        await_sink(cluster, "out", RECOVERY, |status| status["delivered"].as_u64() > before);
        advance(3);
        target.restart();
        advance(4);
        kill_leader(cluster);

        publishers.into_iter().map(|(key, publisher)| (key, publisher.join().unwrap())).collect()
    });

    let status = await_sink(cluster, "out", limit, |status| status["pending"] == 0);
    assert_eq!(status["delivered"], status["accepted"], "{status}");
    assert_complete_and_ordered(target.read(), &resends, per_key);
}

fn assert_complete_and_ordered(stored: Vec<Stored>, resends: &BTreeMap<String, Resends>, per_key: u64) {
    let total = stored.len();
    let mut by_identity = HashMap::new();
    let mut seen: BTreeMap<String, (BTreeSet<u64>, u64)> = BTreeMap::new();
    for Stored { key, number, identity, .. } in stored {
        if let Some(first) = by_identity.insert(identity, (key.clone(), number)) {
            assert_eq!(first, (key, number), "two records have the same sequence number");
            continue;
        }

        let Resends { repeated, refused } = &resends[&key];
        let (numbers, highest) = seen.entry(key.clone()).or_default();
        if !numbers.insert(number) {
            assert!(repeated.contains(&number), "{key} {number}: a duplicate has a new sequence number");
        } else if !refused.contains(&number) {
            assert!(number >= *highest, "{key}: {number} came after {highest}");
            *highest = number;
        }
    }

    for key in resends.keys() {
        let missing: Vec<_> = (0..per_key).filter(|number| !seen[key].0.contains(number)).take(10).collect();
        assert_eq!(missing, [0; 0], "{key}: acknowledged messages are missing");
    }

    let acknowledged = KEYS * per_key;
    let resent = by_identity.len() as u64 - acknowledged;
    let duplicates = total - by_identity.len();
    println!(
        "{acknowledged} acknowledged, 0 missing, {resent} resent by publishers, {duplicates} duplicates with a known sequence number"
    );
}

/// Runs the same faults against a source, whose messages a rule hands to an HTTP sink.
fn run_source(cluster: &mut Cluster, origin: &mut dyn Origin) {
    let collector = http_target();
    connect(cluster, "collector", r#"SELECT * FROM "in""#, &json!({"type": "http", "url": collector.url()}));
    put(cluster, "sources/in", &origin.source());

    let await_source = |cluster: &Cluster, state: &str| {
        deadline::until(&format!("the source is {state}"), RECOVERY, || {
            let status = get(cluster, 0, "sources/in/status");
            if status["state"] == state { Ok(()) } else { Err(status.to_string()) }
        });
    };

    let third = |part: u64| -> Vec<_> {
        let numbers = part * SOURCE_MESSAGES / 3..(part + 1) * SOURCE_MESSAGES / 3;
        numbers.flat_map(|number| (0..KEYS).map(move |index| (key(index), number))).collect()
    };

    await_source(cluster, "connected");
    origin.produce(&third(0));
    origin.set_silent(true);
    origin.produce(&third(1));

    let leader = inbox_leader(cluster);
    lose_disk(cluster, leader);
    await_source(cluster, "failing");
    origin.restart();
    origin.set_silent(false);

    await_source(cluster, "connected");
    origin.produce(&third(2));
    kill_leader(cluster);

    let mut next: BTreeMap<String, u64> = (0..KEYS).map(|index| (key(index), 0)).collect();
    deadline::until("every message has arrived", RECOVERY, || {
        for (key, number) in collector.take_accepted().iter().map(|request| publishers::parse(&request.body)) {
            let expected = next.get_mut(&key).unwrap();
            assert!(number <= *expected, "{key}: {number} came before {expected}");
            *expected = (number + 1).max(*expected);
        }
        if next.values().all(|next| *next == SOURCE_MESSAGES) { Ok(()) } else { Err(format!("{next:?}")) }
    });
}

/// The worked example of the manual: a compacted topic has the status of every device, also after a node has died.
fn run_status_topic(cluster: &mut Cluster, kafka: &ProxiedKafka) {
    kafka.server.create_topic("device-status", 3, &["cleanup.policy=compact"]);
    examples::run(cluster, &examples::block("device-status.md", "sinks set"), KAFKA_OF_MANUAL, &kafka.server.address());

    let victim = inbox_leader(cluster);
    let ids = || (0..12).map(|index| (index, format!("car-{index}")));
    let mut devices: Vec<_> = ids().map(|(index, id)| Client::clean(cluster, index % 3, &id)).collect();
    cluster.nodes[victim].kill();

    let survivors = cluster.others(victim);
    devices.extend(ids().filter(|(index, _)| index % 2 == 0).map(|(_, id)| Client::clean(cluster, survivors[0], &id)));

    let expected: BTreeMap<_, _> = ids().map(|(index, id)| (id, index % 2 == 0 || index % 3 != victim)).collect();
    deadline::until("the topic has the status of every device", RECOVERY, || {
        let status = |value: Vec<u8>| serde_json::from_slice::<Value>(&value).unwrap()["online"].as_bool().unwrap();
        let records = kafka.server.read("device-status").into_iter();
        let mut last: BTreeMap<_, _> =
            records.map(|one| (String::from_utf8(one.key.unwrap()).unwrap(), status(one.value.unwrap()))).collect();
        last.retain(|id, _| id.starts_with("car-"));
        if last == expected { Ok(()) } else { Err(format!("{last:?}")) }
    });
    expected.iter().for_each(|(id, online)| cluster.assert_online(&survivors, id, *online));
}

fn run_two_way_bridge(cluster: &Cluster, mosquitto: &Mosquitto) {
    let mut source = mosquitto.source();
    source["filters"] = json!(["both"]);
    connect(cluster, "up", r#"SELECT * FROM "both""#, &mosquitto.sink());
    put(cluster, "sources/down", &source);
    deadline::until("the source has subscribed", RECOVERY, || {
        Some(()).filter(|()| get(cluster, 0, "sources/down/status")["state"] == "connected").ok_or_else(String::new)
    });

    let mut here = Client::clean(cluster, 1, "here").subscribed("both", 1, &[]);
    let mut there = mosquitto.connect("there");
    here.publish(Publish::new("both", "from here").at(1, 1));
    await_sink(cluster, "up", WITHIN, |status| status["delivered"] == 1);

    // The source reads this after the echo of the first message.
    there.publish_acknowledged("both", b"from there", false).unwrap();
    assert_eq!(here.take(2).into_iter().map(|one| one.payload).collect::<Vec<_>>(), [&b"from here"[..], b"from there"]);
    assert_eq!(get(cluster, 0, "sinks/up/status")["accepted"], 1);
}

/// Runs the examples of the page about Kafka or RocketMQ. `read` returns the records of a topic.
fn run_topic_examples(
    cluster: &Cluster,
    name: &str,
    shown: &str,
    actual: &str,
    read: impl Fn(&str) -> Vec<StoredRecord>,
) {
    let page = format!("{name}.md");
    examples::run(cluster, &examples::block(&page, "sinks set"), shown, actual);
    await_sink(cluster, name, RECOVERY, |status| status["delivered"] == 1);
    assert_eq!(read("telemetry")[0].value, Some(b"hello".to_vec()));
    examples::run(cluster, &examples::block(&page, "sources set"), shown, actual);
}

fn run_bridge_example(cluster: &Cluster, mosquitto: &Mosquitto) {
    let mut here = Client::clean(cluster, 0, "site-device").subscribed("down/1", 1, &[]);
    let mut there = mosquitto.connect("site-backend");

    // Retained, because the source subscribes later.
    there.publish_acknowledged("site7/down/1", b"welcome", true).unwrap();
    there.subscribe_at("site7/up/1", 1).unwrap();

    let address = mosquitto.link().address.to_string();
    examples::run(cluster, &examples::block("mqtt.md", "sinks set"), "127.0.0.1:1884", &address);
    assert!(next_packet(&mut there).body.ends_with(b"hello"));
    assert_eq!(here.take(1)[0].payload, b"welcome");
}

fn run_webhook_example(cluster: &Cluster) {
    let receiver = http_target();
    examples::run(cluster, &examples::block("http.md", "sinks set"), "127.0.0.1:9071", &receiver.address.to_string());
    assert_eq!(take(&receiver, 1)[0].body, examples::block("http.md", "is open").trim_end().as_bytes());
}

fn cluster() -> Cluster {
    start(Options { messages_per_second: 0, ..Options::alone("saturates the CPU with messages") })
}

#[test]
fn kafka_loses_nothing_through_outages() {
    let mut cluster = cluster();
    let Some(mut kafka) = ProxiedKafka::start("outages of Kafka") else { return };
    run_sink(&mut cluster, &mut kafka);
    run_source(&mut cluster, &mut kafka);
    ["commands", "telemetry"].iter().for_each(|topic| kafka.server.create_topic(topic, 1, &[]));
    run_topic_examples(&cluster, "kafka", KAFKA_OF_MANUAL, &kafka.server.address(), |topic| kafka.server.read(topic));
    run_status_topic(&mut cluster, &kafka);
}

#[test]
fn rocketmq_loses_nothing_through_outages() {
    let mut cluster = cluster();
    let Some(mut rocketmq) = ProxiedRocketMq::start("outages of RocketMQ") else { return };
    run_sink(&mut cluster, &mut rocketmq);
    run_source(&mut cluster, &mut rocketmq);
    let server = &rocketmq.server;
    ["commands", "telemetry"].iter().for_each(|topic| server.create_topic(topic, 1, "NORMAL"));
    run_topic_examples(&cluster, "rocketmq", "rocketmq:8081", &server.endpoint(), |topic| server.read(topic));
}

#[test]
fn an_mqtt_bridge_loses_nothing_through_outages_and_does_not_loop() {
    let mut cluster = cluster();
    let Some(mut mosquitto) = Mosquitto::start("outages of an MQTT bridge") else { return };
    run_sink(&mut cluster, &mut mosquitto);
    run_source(&mut cluster, &mut mosquitto);
    run_two_way_bridge(&cluster, &mosquitto);
    run_bridge_example(&cluster, &mosquitto);
}

#[test]
fn an_http_sink_loses_nothing_through_outages() {
    let mut cluster = cluster();
    run_sink(&mut cluster, &mut Endpoint::start());
    run_webhook_example(&cluster);
}
