//! Deleting a user ends its sessions, frees its client ids and drops its wills. A new user of that name inherits nothing.

use super::{NOT_AUTHORIZED, refused};
use crate::common::{account_connect, assert_closed, call, next_text};
use crate::inboxes::devices::{WITHIN, arrive, persistent, publish, resume, stop, subscribed, take};
use rollcall_test_cluster::config::ADMIN;
use rollcall_test_cluster::mqtt::{Connect, Connection, Refused, Version, user_connect};
use rollcall_test_cluster::{Cluster, deadline, metrics};
use serde_json::{Value, json};

#[track_caller]
fn change(cluster: &Cluster, method: &str, path: &str, body: &Value) {
    let response = call(cluster, (0, ADMIN), method, path, body);
    assert!(response.status < 300, "{method} {path}: {}", response.text());
}

fn put_seller(cluster: &Cluster, password: &str) {
    change(cluster, "PUT", "users/seller", &json!({ "password": password }));
}

fn device(password: &str, id: &str) -> Connect {
    persistent(Version::V5, id).account(Some("seller"), Some(password))
}

#[test]
fn a_new_user_of_the_same_name_inherits_nothing_but_a_changed_user_keeps_all() {
    let mut cluster = Cluster::beside_others();
    put_seller(&cluster, "first");
    for id in ["offline", "sold", "untouched"] {
        subscribed(&cluster, 2, &device("first", id), "t", 1).disconnect().unwrap();
    }
    let mut connected = subscribed(&cluster, 1, &device("first", "connected"), "u", 1);
    let _on_stopped_node = subscribed(&cluster, 2, &device("first", "on-stopped-node"), "t", 1);
    publish(&cluster, 0, "t", 1, 0..3);
    stop(&mut cluster, 2);

    change(&cluster, "DELETE", "users/seller?confirm=records_discarded", &Value::Null);
    put_seller(&cluster, "second");
    assert!(!arrive(&cluster, 0, &device("second", "offline")).1);

    let buyer = Connection::connect(cluster.nodes[0].addresses.mqtt, &persistent(Version::V5, "sold"));
    assert_eq!(buyer.map(|(_, connack)| connack.session_present), Ok(false), "the id is free at once");
    assert_closed(&mut connected, NOT_AUTHORIZED, WITHIN);

    cluster.nodes[2].start();
    cluster.wait_node_ready(2);

    for id in ["connected", "on-stopped-node"] {
        assert!(!arrive(&cluster, 2, &device("second", id)).1, "{id}");
    }

    deadline::until("the session of a device that never returns ends", WITHIN, || {
        let response = call(&cluster, (0, ADMIN), "GET", "sessions/untouched", &Value::Null);
        if response.status == 404 { Ok(()) } else { Err(response.text()) }
    });

    subscribed(&cluster, 1, &device("second", "kept"), "t", 1).disconnect().unwrap();
    publish(&cluster, 0, "t", 1, 3..5);
    put_seller(&cluster, "third");
    change(&cluster, "PUT", "users/seller", &json!({"role": "operator", "password": "the fourth"}));
    assert_eq!(refused(&cluster, 0, &persistent(Version::V5, "kept")), Refused::Code(NOT_AUTHORIZED));
    assert_eq!(take(&mut resume(&cluster, 2, &device("the fourth", "kept")), 2), [3, 4]);
}

#[test]
fn a_shared_subscription_that_is_created_again_at_once_has_no_backlog() {
    let cluster = Cluster::beside_others();
    put_seller(&cluster, "first");
    let ends = ["clean start", "clean start without expiry", "new user", "new user and client id"];

    // Several rounds, because the leader's periodic check sometimes comes first.
    for (round, end) in ends.iter().cycle().take(3 * ends.len()).enumerate() {
        let id = format!("member-{round}");
        let topic = format!("jobs/{round}");
        let filter = format!("$share/g/{topic}");
        subscribed(&cluster, 1, &device("first", &id), &filter, 1).disconnect().unwrap();
        publish(&cluster, 0, &topic, 1, 0..1);

        if end.starts_with("new user") {
            change(&cluster, "DELETE", "users/seller?confirm=records_discarded", &Value::Null);
            put_seller(&cluster, "first");
        }

        let next = match *end {
            "clean start" => Connect { clean: true, ..device("first", &id) },
            "clean start without expiry" => account_connect(("seller", "first"), Version::V5, &id),
            "new user" => device("first", &id),
            _ => device("first", &format!("other-{round}")),
        };
        let mut member = subscribed(&cluster, 0, &next, &filter, 1);

        deadline::until("the old message is dropped", WITHIN, || {
            let dropped: f64 = (cluster.nodes.iter())
                .flat_map(|node| metrics::samples(node.addresses.admin, "rollcall_messages_dropped_total").unwrap())
                .map(|sample| sample.value)
                .sum();
            if dropped > round as f64 { Ok(()) } else { Err(format!("{end}: {dropped} drops")) }
        });

        publish(&cluster, 0, &topic, 1, 1..2);
        assert_eq!(take(&mut member, 1), [1], "{end}");
    }
}

#[test]
fn a_will_is_dropped_on_every_path_once_its_user_or_its_permission_is_gone() {
    let cluster = Cluster::beside_others();
    put_seller(&cluster, "first");

    let clean = |id| user_connect(Version::V5, id);
    let mut watchers = [
        subscribed(&cluster, 0, &clean("plain"), "wills/#", 1),
        subscribed(&cluster, 1, &clean("member"), "$share/g/wills/#", 1),
        subscribed(&cluster, 2, &persistent(Version::V5, "persistent"), "wills/#", 1),
    ];

    // One client id throughout, so that its wills are in order and the last one shows that none came before it.
    let with_will =
        |topic, payload| account_connect(("seller", "first"), Version::V5, "car").will(topic, payload, 1, true);
    let mut expect_only_the_next_will = |payload: &'static str| {
        drop(arrive(&cluster, 1, &with_will("wills/open", payload)));
        for watcher in &mut watchers {
            assert_eq!(next_text(watcher, WITHIN), payload);
        }
    };

    let deny = json!({"effect": "deny", "actions": ["pub"], "resources": ["wills/secret"]});
    for by_takeover in [false, true] {
        let connection = arrive(&cluster, 0, &with_will("wills/secret", "denied")).0;
        change(&cluster, "PUT", "policies/no-wills", &deny);
        change(&cluster, "PUT", "policies/no-wills/place", &json!({"place": 0}));

        let request = json!({"action": "pub", "topic": "wills/secret", "client_id": "car", "username": "seller"});
        for place in 0..3 {
            deadline::until("the node has the policy", WITHIN, || {
                let text = call(&cluster, (place, ADMIN), "POST", "policies/explain", &request).text();
                if text.contains("no-wills") { Ok(()) } else { Err(text) }
            });
        }

        if !by_takeover {
            drop(connection);
            cluster.wait_online(&[0], "car", false, WITHIN);
        }

        expect_only_the_next_will("allowed");
        change(&cluster, "DELETE", "policies/no-wills", &Value::Null);
    }

    let mut connection = arrive(&cluster, 2, &with_will("wills/secret", "of a deleted user")).0;
    let shown = call(&cluster, (0, ADMIN), "GET", "clients/car/will", &Value::Null).text();
    assert!(shown.contains("wills/secret") && !shown.contains("owner"), "{shown}");
    change(&cluster, "DELETE", "users/seller?confirm=records_discarded", &Value::Null);
    put_seller(&cluster, "first");
    assert_closed(&mut connection, NOT_AUTHORIZED, WITHIN);
    cluster.wait_online(&[0], "car", false, WITHIN);
    expect_only_the_next_will("of the new user");
    let retained = call(&cluster, (0, ADMIN), "GET", "retained?filter=wills/%23", &Value::Null).text();
    assert!(!retained.contains("wills/secret"), "{retained}");
}
