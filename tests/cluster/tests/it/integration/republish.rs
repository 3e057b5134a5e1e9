//! Sinks that publish in their own cluster.

use super::{await_sink, connect, get, put_everywhere, start};
use crate::common::{cli, outcome};
use crate::inboxes::devices::{WITHIN, arrive};
use crate::rules::{api, client::Client};
use rollcall_test_cluster::config::ADMIN;
use rollcall_test_cluster::mqtt::{Publish, Version, user_connect};
use rollcall_test_cluster::{Cluster, Options, deadline};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

fn to(topic: &str, mut settings: Value) -> Value {
    settings["type"] = "republish".into();
    settings["topic"] = topic.into();
    settings
}

fn publish(cluster: &Cluster, client_id: &str, topic: &str, payload: &Value) {
    Client::clean(cluster, 0, client_id).publish(Publish::new(topic, payload.to_string()).at(1, 1));
}

fn subscribe(cluster: &Cluster, client_id: &str, filter: &str) -> Client {
    Client::clean(cluster, 2, client_id).subscribed(filter, 1, &[])
}

fn payloads(client: &mut Client, count: usize) -> Vec<String> {
    client.take(count).into_iter().map(|one| String::from_utf8(one.payload).unwrap()).collect()
}

#[track_caller]
fn await_counts(cluster: &Cluster, sink: &str, delivered: usize, dead: usize) {
    await_sink(cluster, sink, WITHIN, |status| {
        status["delivered"] == delivered && status["dead"] == dead && status["pending"] == 0
    });
}

/// Counts the logged events after which a sink may repeat messages: a change of leader, a slow stop, a failed publish.
fn interruptions(cluster: &Cluster) -> usize {
    let count = |log: String| {
        log.matches("records in flight may be repeated").count() + log.matches("cannot publish: the cluster").count()
    };
    cluster.nodes.iter().map(|node| count(std::fs::read_to_string(node.log()).unwrap())).sum()
}

/// A subscriber that accepts a repeated payload only if a sink was interrupted since it subscribed.
struct Reader<'c> {
    cluster: &'c Cluster,
    client: Client,
    interruptions: usize,
    seen: BTreeSet<String>,
}

impl<'c> Reader<'c> {
    fn new(cluster: &'c Cluster, client_id: &str, filter: &str) -> Self {
        let interruptions = interruptions(cluster);
        Reader { cluster, client: subscribe(cluster, client_id, filter), interruptions, seen: BTreeSet::new() }
    }

    /// Returns at least `count` new payloads.
    fn take(&mut self, count: usize) -> Vec<String> {
        let mut new = Vec::new();
        while new.len() < count {
            let received = payloads(&mut self.client, count - new.len());
            let (first, repeated): (Vec<_>, Vec<_>) =
                received.into_iter().partition(|one| self.seen.insert(one.clone()));
            new.extend(first);
            deadline::until("a node logs the cause of repeated messages", WITHIN, || {
                let is_allowed = repeated.is_empty() || interruptions(self.cluster) > self.interruptions;
                is_allowed.then_some(()).ok_or_else(|| format!("{repeated:?}"))
            });
        }

        new
    }
}

fn a_retained_backlog_of_several_publishers_keeps_its_order(cluster: &Cluster) {
    let sink = |enabled: bool| to("state", json!({"value": "${payload.n}", "retain": true, "enabled": enabled}));
    connect(cluster, "state", "FOREACH payload.list DO item AS n FROM 'readings'", &sink(false));

    for part in 0..5 {
        let all = Vec::from_iter(part * 100..(part + 1) * 100);
        publish(cluster, &format!("meter-{part}"), "readings", &json!({"list": all}));
    }

    let mut live = Reader::new(cluster, "live", "state");
    put_everywhere(cluster, "sinks/state", &sink(true));
    await_counts(cluster, "state", 500, 0);
    assert_eq!(live.take(500), Vec::from_iter((0..500).map(|n: u32| n.to_string())));
    assert_eq!(payloads(&mut subscribe(cluster, "late", "state"), 1), ["499"]);
}

fn a_reserved_topic_is_a_dead_letter_whose_retry_replaces_no_newer_state(cluster: &Cluster) {
    let sink = |topic: &str| to(topic, json!({"value": "${payload.to}", "retain": true}));
    connect(cluster, "steered", "SELECT * FROM 'steer'", &sink("${payload.to}"));

    for topic in ["$events/client_connected", "safe"] {
        publish(cluster, "driver", "steer", &json!({"to": topic}));
    }

    await_counts(cluster, "steered", 1, 1);
    put_everywhere(cluster, "sinks/steered", &sink("safe"));
    assert!(api(cluster, 0, "POST", "sinks/steered/dead-letters/retry", &Value::Null).status < 300);

    await_counts(cluster, "steered", 2, 0);
    assert_eq!(payloads(&mut subscribe(cluster, "reader", "safe"), 1), ["safe"]);
}

/// With two sinks, the records of a message are encoded again with their fan-out.
fn a_failed_statement_leaves_a_dead_letter_that_is_never_published(cluster: &Cluster) {
    let sql = "FOREACH payload.list DO 10 div item AS n FROM 'divisors'";
    for name in ["first", "second"] {
        connect(cluster, name, sql, &to(name, json!({})));
    }

    let mut subscriber = Reader::new(cluster, "quotients", "first");
    publish(cluster, "divider", "divisors", &json!({"list": [0, 2]}));
    await_counts(cluster, "first", 1, 1);
    assert!(api(cluster, 0, "POST", "sinks/first/dead-letters/retry", &Value::Null).status < 300);

    publish(cluster, "divider", "divisors", &json!({"list": [5]}));
    await_counts(cluster, "first", 2, 1);
    assert_eq!(subscriber.take(2), [r#"{"n":5}"#, r#"{"n":2}"#]);
    assert!(get(cluster, 0, "sinks/first/dead-letters").to_string().contains("division by zero"));
}

fn dead_letters_leave_space_for_healthy_records(cluster: &Cluster) {
    let sink = to("spared/${payload.to}", json!({"spool_bytes_max": 65_536}));
    connect(cluster, "spared", "SELECT 1 div payload.n AS n, payload.to AS to, payload.pad AS pad FROM 'spare'", &sink);

    let (mut publisher, _) = arrive(cluster, 0, &user_connect(Version::V5, "faulty"));
    let mut is_accepted = |n: u32, level: &str| {
        let payload = json!({"n": n, "to": level, "pad": "x".repeat(2_000)}).to_string();
        publisher.publish_acknowledged("spare", payload.as_bytes(), false).unwrap() < 0x80
    };
    let failed = (0..36).filter(|_| is_accepted(0, "a")).count();
    assert!((1..36).contains(&failed), "failures of the rule stop before the limit");

    await_sink(cluster, "spared", WITHIN, |status| status["dead"] == failed);
    assert!((0..18).any(|_| !is_accepted(1, "#")), "invalid topics stop before the limit");
    assert!(is_accepted(1, "a"));

    await_sink(cluster, "spared", WITHIN, |status| status["delivered"] == 1);
}

fn a_failure_without_space_in_the_next_sink_does_not_block_its_topic(cluster: &Cluster) {
    connect(cluster, "relay", "SELECT * FROM 'relay'", &to("relayed", json!({"spool_bytes_max": 65_536})));
    let sql = "SELECT 1 div payload.n AS n FROM 'relayed'";
    connect(
        cluster,
        "narrow",
        sql,
        &json!({"type": "http", "url": "http://127.0.0.1:1/", "enabled": false, "spool_bytes_max": 65_536}),
    );

    publish(cluster, "malformed", "relay", &json!({"n": 0, "pad": "x".repeat(50_000)}));
    await_sink(cluster, "relay", WITHIN, |status| status["dead"] == 1 && status["spool_full"] == true);

    let (mut healthy, _) = arrive(cluster, 0, &user_connect(Version::V5, "healthy"));
    rollcall_test_cluster::deadline::until("another publisher of the topic is accepted", WITHIN, || {
        let code = healthy.publish_acknowledged("relay", br#"{"n":1}"#, false).unwrap();
        if code < 0x80 { Ok(()) } else { Err(code.to_string()) }
    });

    await_counts(cluster, "relay", 1, 1);
    assert!(get(cluster, 0, "sinks/relay/dead-letters").to_string().contains("narrow"));
}

fn an_edit_under_traffic_repeats_no_message(cluster: &Cluster) {
    let sink = |version: u32| to("edited", json!({"user_properties": {"version": version.to_string()}}));
    connect(cluster, "edited", "SELECT * FROM 'edit'", &sink(0));

    let mut subscriber = Reader::new(cluster, "watcher", "edited");
    let mut publisher = Client::clean(cluster, 0, "editor");
    for n in 1..20 {
        if n % 5 == 0 {
            put_everywhere(cluster, "sinks/edited", &sink(n));
        }
        publisher.publish(Publish::new("edit", n.to_string()).at(1, 1));
        assert_eq!(subscriber.take(1), [n.to_string()]);
    }
}

fn a_cycle_of_two_full_spools_drains_and_ends(cluster: &Cluster) {
    let sink =
        |topic: &str, enabled: bool| to(topic, json!({"enabled": enabled, "spool_bytes_max": 65_536, "via_users": []}));
    let pairs = [("ping", "pong"), ("pong", "ping")];
    let mut accepted = 0;

    let (mut publisher, _) = arrive(cluster, 0, &user_connect(Version::V5, "player"));
    for (from, topic) in pairs {
        connect(cluster, from, &format!("SELECT * FROM '{from}'"), &sink(topic, false));
        let count =
            (0..50).take_while(|_| publisher.publish_acknowledged(from, &[b'x'; 8_000], false).unwrap() < 0x80).count();
        assert!((1..50).contains(&count), "{count}");
        accepted += count;
    }

    for (from, topic) in pairs {
        put_everywhere(cluster, &format!("sinks/{from}"), &sink(topic, true));
    }

    for (name, _) in pairs {
        await_counts(cluster, name, accepted, 0);
    }
}

fn a_rule_that_selects_its_own_output_has_a_warning(cluster: &Cluster) {
    connect(cluster, "own", "SELECT * FROM 'own/#'", &to("own/${clientid}", json!({})));
    let warns = |path: &str| get(cluster, 0, path).to_string().contains("republish_cycle");
    assert_eq!(["rules/own", "sinks/own", "rules/state"].map(warns), [true, true, false]);
}

fn a_cycle_with_foreach_has_a_limited_fan_out(cluster: &Cluster) {
    for (from, topic) in [("left", "right"), ("right", "left")] {
        let sql = format!("FOREACH payload.list DO payload.list AS list FROM '{from}'");
        connect(cluster, from, &sql, &to(topic, json!({})));
    }

    publish(cluster, "fan", "left", &json!({"list": [1, 2, 3]}));
    await_counts(cluster, "right", 9, 0);
    await_counts(cluster, "left", 3, 0);
    put_everywhere(
        cluster,
        "rules/right",
        &json!({"sql": "FOREACH payload.list DO item FROM 'right'", "sinks": ["right"]}),
    );

    publish(cluster, "fan", "left", &json!({"list": vec![0; 101]}));
    await_counts(cluster, "right", 9, 101);
    assert!(get(cluster, 0, "sinks/right/dead-letters?limit=1").to_string().contains("10201 messages"));
}

/// The cluster is its own remote broker, so that a device sees the marks of the bridge.
fn a_device_cannot_hide_a_message_behind_the_marks_of_a_bridge(cluster: &Cluster) {
    let url = format!("mqtt://{}", cluster.nodes[0].addresses.mqtt);
    let bridge = json!({"type": "mqtt", "url": url, "topic": "mirror", "username": ADMIN.0, "password": ADMIN.1});
    connect(cluster, "audit", "SELECT * FROM 'audited'", &bridge);
    let mut device = subscribe(cluster, "sly", "mirror");

    device.publish(Publish::new("audited", "first").at(1, 1));
    let properties = device.take(1).remove(0).properties;
    device.publish(Publish { properties: properties.clone(), ..Publish::new("audited", "first").at(1, 1) });
    device.publish(Publish { properties, ..Publish::new("audited", "second").at(1, 1) });

    assert_eq!(payloads(&mut device, 1), ["second"], "only the bridge's own message is a loop");
}

/// The cluster is its own remote broker, and MQTT 3.1.1 removes `rollcall-via`.
fn a_cycle_through_a_bridge_ends(cluster: &Cluster) {
    let url = format!("mqtt://{}", cluster.nodes[0].addresses.mqtt);
    let mut bridge = json!({"type": "mqtt", "url": url, "version": "3.1.1", "username": ADMIN.0, "password": ADMIN.1});
    bridge["topic"] = "remote".into();
    connect(cluster, "bridge", "SELECT * FROM 'outbound'", &bridge);
    connect(cluster, "turn", "SELECT * FROM 'inbound'", &to("outbound", json!({})));
    bridge["topic"] = "inbound".into();

    bridge["filters"] = json!(["remote"]);
    Client::clean(cluster, 0, "origin").publish(Publish { retain: true, ..Publish::new("inbound", "x").at(1, 1) });
    await_counts(cluster, "bridge", 1, 0);
    put_everywhere(cluster, "sources/bridge", &bridge);
    await_counts(cluster, "turn", 2, 0);
    await_counts(cluster, "bridge", 1, 0);
}

fn a_late_disconnect_replaces_no_state_from_before_the_sink_started(cluster: &Cluster) {
    let sink = |enabled: bool| to("presence", json!({"value": "off", "retain": true, "enabled": enabled}));
    connect(cluster, "presence", "SELECT * FROM '$events/client_disconnected' WHERE clientid = 'flaky'", &sink(false));
    Client::clean(cluster, 0, "flaky").disconnect();
    await_sink(cluster, "presence", WITHIN, |status| status["pending"] == 1);

    let mut device = Client::clean(cluster, 0, "flaky");
    device.publish(Publish { retain: true, ..Publish::new("presence", "on").at(1, 1) });
    put_everywhere(cluster, "sinks/presence", &sink(true));
    await_counts(cluster, "presence", 1, 0);

    let mut subscriber = subscribe(cluster, "dashboard", "presence");
    assert_eq!(payloads(&mut subscriber, 1), ["on"]);

    device.disconnect();
    assert_eq!(payloads(&mut subscriber, 1)[0], "off");
}

fn an_imported_emqx_rule_republishes(cluster: &Cluster) {
    let action = json!({"function": "republish", "args": {"topic": "new/${clientid}/${payload.end}"}});
    let file = tempfile::NamedTempFile::new().unwrap();
    let rules = json!({"data": [{"id": "old", "sql": "SELECT * FROM \"old\"", "actions": [action]}]});
    std::fs::write(file.path(), rules.to_string()).unwrap();

    for result in ["created", "unchanged"] {
        let (code, text) = outcome(cli(cluster, (0, ADMIN), &["import", "emqx", "--rules"]).arg(file.path()).output());
        assert!(code == Some(0) && text.contains(result), "{text}");
    }

    let mut subscriber = Reader::new(cluster, "migrated", "new/lamp/7");
    publish(cluster, "lamp", "old", &json!({"end": 7}));
    assert_eq!(subscriber.take(1), [r#"{"end":7}"#]);
}

#[test]
fn rules_republish_in_order_and_cycles_end() {
    let cluster = start(Options::beside_others());
    a_retained_backlog_of_several_publishers_keeps_its_order(&cluster);
    a_reserved_topic_is_a_dead_letter_whose_retry_replaces_no_newer_state(&cluster);
    a_failed_statement_leaves_a_dead_letter_that_is_never_published(&cluster);
    dead_letters_leave_space_for_healthy_records(&cluster);
    a_failure_without_space_in_the_next_sink_does_not_block_its_topic(&cluster);
    an_edit_under_traffic_repeats_no_message(&cluster);

    a_cycle_of_two_full_spools_drains_and_ends(&cluster);
    a_rule_that_selects_its_own_output_has_a_warning(&cluster);
    a_cycle_with_foreach_has_a_limited_fan_out(&cluster);
    a_cycle_through_a_bridge_ends(&cluster);
    a_device_cannot_hide_a_message_behind_the_marks_of_a_bridge(&cluster);
    an_imported_emqx_rule_republishes(&cluster);
    a_late_disconnect_replaces_no_state_from_before_the_sink_started(&cluster);
}

#[test]
fn a_slow_subscriber_delays_only_its_topic_and_loses_nothing_under_reject() {
    /// After this time, the sink would no longer wait for a subscriber that consumes nothing.
    const STALL_TIMEOUT: Duration = Duration::from_secs(10);

    let variables = &[("ROLLCALL_LIMITS__QUEUE_FULL", "reject"), ("ROLLCALL_LIMITS__CLIENT_QUEUE_MESSAGES", "16")];
    let cluster = start(Options { variables, ..Options::beside_others() });
    let sink = to("out/${payload.to}", json!({"value": "${payload.n}"}));
    connect(&cluster, "out", "SELECT * FROM 'in'", &sink);

    let mut slow = Client::connect(&cluster, 2, &user_connect(Version::V311, "slow")).subscribed("out/slow", 1, &[]);
    let mut other = subscribe(&cluster, "other", "out/other");
    let mut publisher = Client::clean(&cluster, 0, "in");
    for (n, name) in ["slow"; 50].into_iter().chain(["other"]).enumerate() {
        publisher.publish(Publish::new("in", json!({"to": name, "n": n}).to_string()).at(1, 1));
    }

    let published = Instant::now();
    assert_eq!(payloads(&mut other, 1)[0], "50");
    assert!(published.elapsed() < STALL_TIMEOUT * 3 / 4);

    let mut received = BTreeSet::new();
    while received.len() < 50 {
        received.extend(payloads(&mut slow, 1));
    }
}

#[test]
fn a_backlog_is_passed_by_other_topics_and_survives_an_idle_subscriber_and_an_edit() {
    const BACKLOG: usize = 600;

    let variables = &[("ROLLCALL_LIMITS__CLIENT_QUEUE_MESSAGES", "64"), ("ROLLCALL_LIMITS__CLIENT_INFLIGHT", "8")];
    let cluster = start(Options { variables, ..Options::beside_others() });
    let sink = |version: &str| {
        to("out/${payload.topic}", json!({"value": "${payload.n}", "user_properties": {"version": version}}))
    };
    connect(&cluster, "out", "FOREACH payload.list DO item AS n, topic FROM 'in/+'", &sink("1"));

    let mut slow = Reader::new(&cluster, "slow", "out/in/busy");
    let mut other = Reader::new(&cluster, "other", "out/in/other");
    let _idle = Client::clean(&cluster, 1, "idle").subscribed("out/#", 0, &[]);
    publish(&cluster, "burst", "in/busy", &json!({"list": Vec::from_iter(0..BACKLOG)}));

    let mut received = Vec::new();
    for n in 0..3 {
        if n == 1 {
            put_everywhere(&cluster, "sinks/out", &sink("2"));
        }
        publish(&cluster, "single", "in/other", &json!({"list": [n]}));
        assert_eq!(other.take(1), [n.to_string()]);
        received.extend(slow.take(1));
    }

    received.extend(slow.take(BACKLOG - received.len()));
    assert_eq!(received, Vec::from_iter((0..BACKLOG).map(|n| n.to_string())));

    await_counts(&cluster, "out", BACKLOG + 3, 0);
}
