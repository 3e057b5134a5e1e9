//! The rules that every connector must follow, checked between a node and the real server.
//!
//! To register a connector, implement [`Connector`] for its server and add a line to `register!`.

mod sinks;
mod sources;

use super::postgres::ProxiedPostgres;
use super::systems::{Endpoint, Mosquitto, Origin, ProxiedKafka, ProxiedRocketMq, Target};
use super::{get, start};
use crate::common::json_of;
use crate::rules::api;
use rollcall_test_cluster::{Cluster, Options, deadline};
use serde_json::{Value, json};
use std::time::Duration;

/// Covers the connectors' timeouts, the longest backoff and the delay of an alarm.
const TIMEOUT: Duration = Duration::from_secs(120);
/// 1 Mbit/s. The backlogs take longer at this rate than any connector's timeout.
const SLOW_BYTES_PER_SECOND: u64 = 125_000;
const KEYS: u64 = 10;
const TOPIC_LEVELS_MAX: u32 = 10;
const SECRET: &str = "secret-of-the-suite";

trait Connector: Target {
    /// Returns the settings that log in with [`SECRET`].
    fn credentials(&self) -> Value {
        json!({"username": "user", "password": SECRET})
    }

    /// Returns `None` if the connector has no source.
    fn origin(&mut self) -> Option<&mut dyn Origin>;
}

impl Connector for Endpoint {
    fn origin(&mut self) -> Option<&mut dyn Origin> {
        None
    }
}

impl Connector for ProxiedPostgres {
    fn origin(&mut self) -> Option<&mut dyn Origin> {
        None
    }
}

impl Connector for ProxiedKafka {
    fn origin(&mut self) -> Option<&mut dyn Origin> {
        Some(self)
    }
}

impl Connector for Mosquitto {
    fn origin(&mut self) -> Option<&mut dyn Origin> {
        Some(self)
    }
}

impl Connector for ProxiedRocketMq {
    fn credentials(&self) -> Value {
        json!({"access_key": "user", "secret_key": SECRET})
    }

    fn origin(&mut self) -> Option<&mut dyn Origin> {
        Some(self)
    }
}

macro_rules! register {
    ($($name:ident: $start:expr,)*) => {
        const REGISTERED: &[&str] = &[$(stringify!($name)),*];
        $(#[test]
        fn $name() {
            run(|| $start);
        })*
    };
}

register! {
    http: Some(Endpoint::start()),
    kafka: ProxiedKafka::start("conformance of Kafka"),
    mqtt: Mosquitto::start("conformance of MQTT bridges"),
    postgres: ProxiedPostgres::start("conformance of PostgreSQL"),
    rocketmq: ProxiedRocketMq::start("conformance of RocketMQ"),
}

fn run<C: Connector>(start_server: impl FnOnce() -> Option<C>) {
    let limits =
        &[("packet_bytes_max", 4_000_000), ("payload_bytes_max", 4_000_000), ("topic_levels_max", TOPIC_LEVELS_MAX)];
    let cluster = &start(Options { nodes: 1, replicas: 1, limits, ..Options::beside_others() });
    every_type_is_registered(cluster);

    let Some(connector) = &mut start_server() else { return };
    let kinds = [Some(("sinks", connector.sink())), connector.origin().map(|origin| ("sources", origin.source()))];
    let kinds: Vec<_> = kinds.into_iter().flatten().collect();
    for (kind, settings) in &kinds {
        a_connection_test_stores_nothing(cluster, kind, settings);
        secrets_are_not_returned_and_do_not_follow_a_new_address(cluster, kind, settings, connector);
    }

    sinks::an_undeliverable_record_becomes_a_dead_letter_and_blocks_no_other(cluster, connector);
    sinks::the_exported_status_equals_the_query(cluster, connector);
    sinks::a_template_that_its_rule_cannot_fill_gets_a_warning(cluster, connector);
    let collector = connector.origin().map(|origin| sources::an_invalid_record_blocks_no_other(cluster, origin));

    connector.link().set_silent(true);
    sinks::a_backlog_delays_no_other_sink(cluster);
    if let Some(origin) = connector.origin() {
        sources::produce_backlog(origin);
        await_alarm(cluster, "source_failing", &["in"]);
    }
    let tested = json_of(&api(cluster, 0, "POST", "sinks/new/test", &at_closed_port(&connector.sink(), connector)));
    assert!(tested["connected"] == false && tested["error"].is_string(), "{tested}");
    await_alarm(cluster, "sink_failing", &["out"]);

    connector.link().set_rate(SLOW_BYTES_PER_SECOND);
    connector.link().set_silent(false);
    let before = connector.link().transferred();
    sinks::the_backlog_drains_in_order_and_about_once(cluster, connector);
    collector.iter().for_each(sources::the_backlog_drains_in_order_and_about_once);
    let transferred = connector.link().transferred() - before;
    assert!(transferred < 3 * (sinks::BACKLOG_BYTES + sources::BACKLOG_BYTES), "{transferred} bytes crossed the link");
    await_alarm(cluster, "sink_failing", &[]);
    await_alarm(cluster, "source_failing", &[]);
    if let Some((origin, collector)) = connector.origin().zip(collector) {
        sources::a_dead_letter_is_published_after_a_correction(cluster, origin, &collector);
    }
}

fn every_type_is_registered(cluster: &Cluster) {
    for kind in ["sinks", "sources"] {
        let error = api(cluster, 0, "PUT", &format!("{kind}/new"), &json!({"type": "unknown"})).text();
        let (_, known) = error.split_once("expected one of: ").unwrap_or_else(|| panic!("{error}"));
        // A republish sink has no connector, server or credentials. It has its own scenario.
        let mut connectors = known.split('"').next().unwrap().split(", ").filter(|name| *name != "republish");
        assert!(connectors.all(|name| REGISTERED.contains(&name)), "{error}");
    }
}

fn a_connection_test_stores_nothing(cluster: &Cluster, kind: &str, settings: &Value) {
    deadline::until("the connection test passes", TIMEOUT, || {
        let tested = json_of(&api(cluster, 0, "POST", &format!("{kind}/new/test"), settings));
        if tested["connected"] == true { Ok(()) } else { Err(tested.to_string()) }
    });
    assert_eq!(api(cluster, 0, "GET", &format!("{kind}/new"), &Value::Null).status, 404);
}

fn secrets_are_not_returned_and_do_not_follow_a_new_address(
    cluster: &Cluster,
    kind: &str,
    settings: &Value,
    connector: &impl Connector,
) {
    let path = format!("{kind}/secret");
    let disabled = with(settings, &json!({"enabled": false}));
    let stored = api(cluster, 0, "PUT", &path, &with(&disabled, &connector.credentials()));
    assert!(stored.status < 300 && !stored.text().contains(SECRET), "{}", stored.text());

    for route in [kind, &path, &format!("{path}/status"), "audit"] {
        assert!(!get(cluster, 0, route).to_string().contains(SECRET), "{route}");
    }

    let moved = api(cluster, 0, "PUT", &path, &at_closed_port(&disabled, connector));
    assert!(moved.status == 422 && moved.text().contains("stored secrets are not kept"), "{}", moved.text());

    remove(cluster, &path);
}

fn at_closed_port(settings: &Value, target: &impl Target) -> Value {
    let closed = format!("127.0.0.1:{}", rollcall_test_cluster::ports::free());
    serde_json::from_str(&settings.to_string().replace(&target.link().address.to_string(), &closed)).unwrap()
}

/// Adds fields to the settings, and restores the default timeout.
fn with(settings: &Value, more: &Value) -> Value {
    let fields = settings.as_object().unwrap().iter().chain(more.as_object().unwrap());
    fields.filter(|(name, _)| *name != "timeout_ms").map(|(name, value)| (name.clone(), value.clone())).collect()
}

fn remove(cluster: &Cluster, path: &str) {
    assert!(api(cluster, 0, "DELETE", path, &Value::Null).status < 300, "{path}");
}

/// Waits until the alarm names exactly these subjects.
#[track_caller]
fn await_alarm(cluster: &Cluster, name: &str, subjects: &[&str]) {
    deadline::until(&format!("{name} names {subjects:?}"), TIMEOUT, || {
        let listed = get(cluster, 0, "alarms");
        let raised = listed["alarms"].as_array().unwrap().iter().filter(|alarm| alarm["name"] == name);
        let named: Vec<_> = raised.map(|alarm| alarm["subject"].as_str().unwrap()).collect();
        if named == subjects { Ok(()) } else { Err(listed.to_string()) }
    });
}

/// Returns how many distinct records there are. Their first copies must be in order per key, without a gap, and at most
/// a tenth of `expected` may be duplicates.
fn count_in_order(records: &[(String, u64)], expected: u64) -> u64 {
    let mut next = std::collections::BTreeMap::<&str, u64>::new();
    for (key, number) in records {
        let due = next.entry(key).or_default();
        assert!(*number <= *due, "{key}: {number} came before {due}");
        *due = (number + 1).max(*due);
    }

    let distinct: u64 = next.values().sum();
    assert!(records.len() as u64 - distinct <= expected / 10, "{} copies of {distinct} records", records.len());

    distinct
}
