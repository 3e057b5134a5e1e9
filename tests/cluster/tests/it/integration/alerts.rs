//! Alerts reach every channel that requests them, and no other.

use super::{connect, get, http_target, put_everywhere, take};
use crate::common::account_connect;
use crate::inboxes::devices::{arrive, resume};
use crate::presence::event_streams::Watching;
use crate::presence::events::{next_event, place, text, watcher};
use rollcall_test_cluster::config::{OPERATOR, USER};
use rollcall_test_cluster::event_stream::EventStream;
use rollcall_test_cluster::http::{basic, request};
use rollcall_test_cluster::mqtt::{Connect, Connection, Version};
use rollcall_test_cluster::{Cluster, Options, binary, deadline};
use serde_json::{Value, json};
use std::process::Command;
use std::time::{Duration, Instant};

const WITHIN: Duration = Duration::from_secs(60);
const PUBLISH_INTERVAL: Duration = Duration::from_millis(200);
const ALERTS: &str = "?kinds=alert_raised,alert_cleared";

fn from_mqtt(subscriber: &mut Connection) -> Value {
    next_event(subscriber, WITHIN).expect("an event").1
}

fn from_stream(stream: &mut EventStream) -> Value {
    serde_json::from_str(&stream.next_event().unwrap().data).unwrap()
}

/// Collects events through the first one that passes the test. A stream's heartbeats are left out.
fn collect(mut next: impl FnMut() -> Value, is_last: impl Fn(&Value) -> bool) -> Vec<Value> {
    let mut events = Vec::new();
    let began = Instant::now();
    while !events.last().is_some_and(&is_last) {
        assert!(began.elapsed() < WITHIN, "{events:?}");
        events.extend(Some(next()).filter(|event| event["event"].is_string()));
    }
    events
}

fn run_rollcall_pub(cluster: &Cluster) {
    let url = format!("mqtt://{}", cluster.nodes[0].addresses.mqtt);
    let arguments = ["pub", "news", "{}", "--url", &url, "--user", USER.0, "--password", USER.1];
    let output = Command::new(binary::rollcall()).args(arguments).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

/// A truck is silent, publishes, goes offline and returns. Returns the alerts that a subscriber receives meanwhile.
fn cause_alerts(cluster: &Cluster) -> (Vec<Value>, Connection) {
    let mut witness = watcher(cluster, 0, "witness", "$rollcall-alerts/#", 1);
    put_everywhere(cluster, "alert-rules/down", &json!({"fleet": "trucks", "kind": "offline", "for_s": 1}));
    put_everywhere(cluster, "alert-rules/quiet", &json!({"fleet": "trucks", "kind": "silent", "for_s": 2}));
    let mut truck = cluster.connect(3, "truck");
    let mut alerts = vec![from_mqtt(&mut witness)];
    alerts.push(deadline::until("a publish clears the alert", WITHIN, || {
        truck.publish_acknowledged("position", b"{}", false).unwrap();
        next_event(&mut witness, PUBLISH_INTERVAL).map(|(_, event)| event).ok_or_else(String::new)
    }));
    truck.disconnect().unwrap();
    alerts.extend(collect(|| from_mqtt(&mut witness), |event| event["rule"] == "down"));
    let truck = cluster.connect(1, "truck");
    alerts.extend(collect(|| from_mqtt(&mut witness), |event| event["rule"] == "down"));

    assert_eq!([text(&alerts[1], "kind"), text(&alerts[1], "reason")], ["silent", "resolved"]);
    // On a slow machine the truck can be silent twice.
    let down: Vec<Value> = alerts.iter().filter(|event| event["rule"] == "down").cloned().collect();
    for pair in [&alerts[..2], &down[..]] {
        assert_eq!([text(&pair[0], "event"), text(&pair[1], "event")], ["alert.raised", "alert.cleared"]);
        assert_eq!((&pair[0]["alert_id"], text(&pair[0], "clientid")), (&pair[1]["alert_id"], "truck"));
    }
    (alerts, truck)
}

#[test]
fn alerts_reach_each_channel_once_and_no_consumer_of_client_events() {
    // One node has no replica of the truck's partition, and gets a filtered feed.
    let cluster = Cluster::start(Options { nodes: 4, ..Options::beside_others() });
    put_everywhere(&cluster, "fleets/trucks", &json!({"client_ids": ["truck*", "rollcall*"]}));
    run_rollcall_pub(&cluster);

    let sink = http_target();
    let old_sink = http_target();
    let http = cluster.nodes[0].addresses.http;
    let sql = "SELECT * FROM '$rollcall-alerts/#' WHERE fleet = 'trucks'";
    connect(&cluster, "alerts", sql, &json!({"type": "http", "url": sink.url()}));

    let sql = "SELECT * FROM '$events/#', '#' WHERE clientid = 'truck' AND topic != 'position'";
    connect(&cluster, "old", sql, &json!({"type": "http", "url": old_sink.url()}));

    let mut subscribers: Vec<_> =
        (1..4).map(|at| watcher(&cluster, at, &format!("live-{at}"), "$rollcall-alerts/+", 0)).collect();
    subscribers.push(watcher(&cluster, 2, "member", "$share/pagers/$rollcall-alerts/#", 1));

    let persistent = Connect { clean: false, ..account_connect(OPERATOR, Version::V311, "persistent") };
    arrive(&cluster, 2, &persistent).0.subscribe_at("$rollcall-alerts/#", 1).unwrap();

    let mut stream = EventStream::open(http, ALERTS, None).unwrap();
    let mut old_stream = EventStream::open(http, "", None).unwrap();
    let mut old_subscriber = watcher(&cluster, 0, "old", "$events/#", 0);
    let watch = Watching::start(&cluster, &["--alerts", "--fleet", "trucks", "--json"]);
    assert!(watch.next().contains("\"position\""));

    let (alerts, _truck) = cause_alerts(&cluster);

    let is_last = |event: &Value| Some(event) == alerts.last();
    subscribers.push(resume(&cluster, 1, &persistent));
    for mut subscriber in subscribers {
        assert_eq!(collect(|| from_mqtt(&mut subscriber), is_last), alerts);
    }
    assert_eq!(collect(|| from_stream(&mut stream), is_last), alerts);
    assert_eq!(collect(|| serde_json::from_str::<Value>(&watch.next()).unwrap()["data"].take(), is_last), alerts);
    let [mut exported, mut others] = [(&sink, alerts.len()), (&old_sink, 3)].map(|(target, count)| {
        take(target, count).iter().map(|one| serde_json::from_slice(&one.body).unwrap()).collect::<Vec<Value>>()
    });
    exported.sort_by_key(place);
    assert_eq!(exported[..alerts.len()], alerts[..]);

    let is_return = |event: &Value| event["clientid"] == "truck" && event["prev_epoch"].is_u64();
    others.extend(collect(|| from_stream(&mut old_stream), is_return));
    others.extend(collect(|| from_mqtt(&mut old_subscriber), is_return));
    assert!(others.iter().all(|event| !text(event, "event").starts_with("alert")), "{others:?}");
    assert_eq!(get(&cluster, 0, "fleets/trucks/counts")["devices"], 1, "`rollcall pub` is no device");

    let target = format!("/presence/events{ALERTS}&client_id=truck");
    assert_eq!(request(http, "GET", &target, &[("Authorization", &basic(USER.0, USER.1))]).unwrap().status, 403);
}
