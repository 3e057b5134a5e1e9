//! The queue of an offline backend: its default limits, the limits of its user, and the alarm before it is full.

use super::devices::{WITHIN, assert_gets, next_packet, persistent, publish, resume, subscribed};
use crate::common::json_of;
use crate::rules::{api, put_rule};
use rollcall_test_cluster::mqtt::{Version, kind};
use rollcall_test_cluster::{Cluster, Options, deadline};
use serde_json::{Value, json};

#[test]
fn an_offline_backend_keeps_a_long_queue_up_to_its_users_limit_and_an_alarm_names_it_first() {
    let cluster = Cluster::start(Options { messages_per_second: 0, ..Options::beside_others() });
    let get = |path| json_of(&api(&cluster, 2, "GET", path, &Value::Null));
    let backend = persistent(Version::V311, "backend");
    subscribed(&cluster, 0, &backend, "t", 1).disconnect().unwrap();
    publish(&cluster, 1, "t", 1, 0..1100);

    let limits = json!({"username": get("sessions/backend")["username"], "queue_messages": 1110, "inflight": 40, "queue_full": "drop_newest"});
    put_rule(&cluster, "user-limits/backend", &limits);
    let alarm = deadline::until("an alarm names the session", WITHIN, || {
        let listed = get("alarms");
        let found = listed["alarms"].as_array().unwrap().iter().find(|alarm| alarm["name"] == "queue_filling");
        found.cloned().ok_or_else(|| listed.to_string())
    });
    assert_eq!(alarm["subject"], "backend");
    assert!(alarm["message"].as_str().unwrap().contains("1100 of 1110 messages"), "{alarm}");
    publish(&cluster, 1, "t", 1, 1100..1113);
    assert_eq!(get("sessions/backend")["dropped_messages"], 3);

    let mut unacknowledging = resume(&cluster, 0, &backend);
    (0..40).for_each(|_| assert_eq!(next_packet(&mut unacknowledging).kind(), kind::PUBLISH));
    assert_gets(&mut resume(&cluster, 2, &backend), 0..1110);
}
