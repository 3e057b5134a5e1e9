//! What operators do to clients and nodes, asked for on any node.

pub(crate) mod backup_and_restore;
mod backup_from_data;
mod backup_repartition;
pub(crate) mod daily_work;
pub(crate) mod drain;
mod fault_tolerance;
pub(crate) mod four_nodes;
pub(crate) mod inspect;
pub(crate) mod many_nodes;
pub(crate) mod membership;
pub(crate) mod metrics_show;
pub(crate) mod outage_messages;
mod rebalance;
mod replicas;
pub(crate) mod resources;
pub(crate) mod rolling;
mod scheduled_backups;
mod secret_rotation;
mod session_removal;
pub(crate) mod sessions;
mod setting_ranges;
pub(crate) mod traces;
pub(crate) mod verbs;

use crate::common::{ALL, assert_closed, assert_hears, call, parsed};
use rollcall_test_cluster::http;
use rollcall_test_cluster::mqtt::{Connect, Connection, Version};
use rollcall_test_cluster::{Cluster, Options, deadline};
use rollcall_test_cluster::{
    config::{ADMIN, OPERATOR},
    mqtt::user_connect,
};
use serde_json::{Value, json};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(10);

fn get(cluster: &Cluster, place: usize, path: &str) -> Value {
    parsed(&call(cluster, (place, OPERATOR), "GET", path, &Value::Null))
}

fn a_client_is_seen_changed_and_kicked_from_any_node(cluster: &Cluster) {
    for place in ALL {
        let id = format!("kicked/{place}");
        let asked = (place + 1) % 3;
        let path = format!("clients/kicked%2F{place}");
        let mut client = cluster.connect(place, &id);
        assert_eq!(get(cluster, asked, &path)["online"], true);

        let listed = get(cluster, asked, "clients?prefix=kicked%2F&online=true");
        assert_eq!(listed["clients"][0]["node"], format!("n{}", place + 1));

        let subscription = json!({"filter": "ops/+", "qos": 1});
        let made = call(cluster, (asked, OPERATOR), "POST", &format!("{path}/subscriptions"), &subscription);
        assert_eq!(made.status, 201, "{}", made.text());
        assert_eq!(get(cluster, (place + 2) % 3, &format!("{path}/subscriptions"))["subscriptions"][0]["qos"], 1);

        // Whatever is published afterwards on any node reaches it.
        let published =
            call(cluster, (asked, OPERATOR), "POST", "messages", &json!({"topic": "ops/1", "payload": "hi", "qos": 0}));
        assert_eq!(published.status, 200, "{}", published.text());
        assert_hears(&mut client, "ops/1", b"hi", SOON);

        let topics = get(cluster, asked, "topics?prefix=ops");
        assert_eq!(
            topics["topics"],
            json!([{"filter": "ops/+", "nodes": [format!("n{}", place + 1)], "subscriptions": 1}])
        );

        let taken = call(cluster, (asked, OPERATOR), "DELETE", &format!("{path}/subscriptions/ops%2F+"), &Value::Null);
        assert_eq!(taken.status, 204, "{}", taken.text());
        assert_eq!(call(cluster, (asked, OPERATOR), "DELETE", &path, &Value::Null).status, 204);
        assert_closed(&mut client, 0x98, SOON);

        cluster.wait_online(&ALL, &id, false, SOON);
        assert_eq!(get(cluster, asked, &path)["last_disconnect"]["reason"], "kicked");
        assert_eq!(
            call(cluster, (asked, OPERATOR), "DELETE", &path, &Value::Null).status,
            404,
            "it is not connected any more"
        );
    }

    let audit = get(cluster, 0, "audit?limit=1000");
    let kicks = audit["audit"].as_array().unwrap().iter().filter(|record| record["action"] == "kick_client");
    assert_eq!(kicks.count(), 6, "each was recorded before it was done");
}

fn the_will_of_a_client_is_seen_and_its_session_deleted_from_any_node(cluster: &Cluster) {
    let mut heir = cluster.connect(0, "heir");
    heir.subscribe("gone/+").unwrap();
    for place in ALL {
        let path = format!("clients/owes%2F{place}");
        let asked = (place + 1) % 3;
        let durable = Connect { clean: false, ..user_connect(Version::V311, &format!("owes/{place}")) }.will(
            &format!("gone/{place}"),
            "bye",
            0,
            false,
        );

        let mut client = cluster.connect_as(place, &durable);
        client.subscribe("held/#").unwrap();

        let owed = json!({
            "topic": format!("gone/{place}"), "payload": "bye", "qos": 0, "retain": false, "properties": {},
            "delay_s": 0, "due_at": null,
        });
        assert_eq!(get(cluster, asked, &format!("{path}/will")), owed);

        let deleted =
            call(cluster, ((place + 2) % 3, OPERATOR), "DELETE", &format!("{path}?delete_session=true"), &Value::Null);
        assert_eq!(deleted.status, 204, "{}", deleted.text());
        assert_eq!(client.to_the_end(SOON).unwrap(), []);
        assert_hears(&mut heir, &format!("gone/{place}"), b"bye", SOON);

        for (what, code) in [("will", "no_will"), ("subscriptions", "no_session")] {
            deadline::until(code, SOON, || {
                let gone = call(cluster, (asked, OPERATOR), "GET", &format!("{path}/{what}"), &Value::Null);
                if gone.text().contains(code) { Ok(()) } else { Err(gone.text()) }
            });
        }

        let back = Connect { will: None, ..durable };
        let (_back, connack) = Connection::connect(cluster.nodes[asked].addresses.mqtt, &back).unwrap();
        assert!(!connack.session_present, "nothing of it is left");
    }
}

fn shared_groups_and_retained_messages_are_seen_from_any_node(cluster: &Cluster) {
    let mut members: Vec<_> = ALL.iter().map(|place| cluster.connect(*place, &format!("member-{place}"))).collect();
    for member in &mut members {
        member.subscribe("$share/workers/jobs/#").unwrap();
    }

    for place in ALL {
        let groups = get(cluster, place, "shared-groups");
        let group = &groups["shared_groups"][0];
        assert_eq!(
            (&group["group"], &group["filter"], &group["lag"]),
            (&json!("workers"), &json!("jobs/#"), &json!(0))
        );

        let mut nodes: Vec<_> =
            group["members"].as_array().unwrap().iter().map(|member| member["node"].as_str().unwrap()).collect();
        nodes.sort_unstable();
        assert_eq!(nodes, ["n1", "n2", "n3"], "asked of n{}", place + 1);
    }

    for (place, topic) in ["kept/a", "kept/b", "kept/c"].iter().enumerate() {
        let kept = json!({"topic": topic, "payload": topic, "qos": 1, "retain": true});
        assert_eq!(call(cluster, (place, OPERATOR), "POST", "messages", &kept).status, 200);
    }

    for place in ALL {
        let listed = get(cluster, place, "retained?filter=kept%2F%2B");
        assert_eq!(listed["retained"].as_array().unwrap().len(), 3 - place);
        let one = format!("retained/kept%2F{}", ["a", "b", "c"][place]);
        assert_eq!(get(cluster, place, &one)["qos"], 1);
        assert_eq!(call(cluster, (place, OPERATOR), "DELETE", &one, &Value::Null).status, 204);
        assert_eq!(call(cluster, ((place + 1) % 3, OPERATOR), "GET", &one, &Value::Null).status, 404);
    }
}

/// Whether the node's readiness page says yes.
fn is_ready(cluster: &Cluster, place: usize) -> bool {
    let answer = http::request(cluster.nodes[place].addresses.admin, "GET", "/readyz", &[]);
    answer.is_ok_and(|answer| answer.status == 200)
}

#[test]
fn a_drained_node_has_no_clients_or_leaders_and_serves_queries_until_undrained() {
    // Without a lease it has no part of a quota.
    let cluster = Cluster::start(Options { messages_per_second: 0, ..Options::beside_others() });
    let drained = cluster.leader();
    let others = cluster.others(drained);
    let mut v5 = cluster.connect(drained, "moves");
    let mut v3 = cluster.connect_as(drained, &user_connect(Version::V311, "closed"));

    let mut stays = cluster.connect(others[0], "stays");
    let path = format!("nodes/n{}/drain", drained + 1);
    let told = call(&cluster, (others[1], OPERATOR), "POST", &path, &Value::Null);
    assert_eq!(told.status, 202, "{}", told.text());

    let packets = v5.to_the_end(SOON).unwrap();
    assert_eq!(packets[0].body.first(), Some(&0x9c), "{packets:?}");

    let elsewhere = cluster.nodes[others[0]].addresses.mqtt.to_string();
    assert!(packets[0].body.windows(elsewhere.len()).any(|bytes| bytes == elsewhere.as_bytes()), "{packets:?}");
    assert_eq!(v3.to_the_end(SOON).unwrap(), []);

    cluster.wait_online(&ALL, "moves", false, SOON);
    deadline::until("it leads nothing", SOON, || match cluster.led_by(drained) {
        Ok(groups) if groups.is_empty() => Ok(()),
        other => Err(format!("{other:?}")),
    });

    assert!(!is_ready(&cluster, drained));
    assert_eq!(get(&cluster, drained, "nodes")["nodes"][drained]["draining"], true);
    cluster.assert_online(&ALL, "stays", true);

    stays.ping().unwrap();
    let refused = Connection::connect(cluster.nodes[drained].addresses.mqtt, &user_connect(Version::V5, "late"));
    assert!(refused.is_err(), "it lets nobody in");

    // It is still one of those that vote, and reads and changes are answered.
    let block = json!({"kind": "client_id", "include": "nobody"});
    let made = call(&cluster, (drained, ADMIN), "PUT", "block-rules/b", &block);
    assert_eq!(made.status, 201, "{}", made.text());

    assert_eq!(call(&cluster, (others[0], OPERATOR), "DELETE", &path, &Value::Null).status, 202);
    deadline::until("it serves again", Duration::from_secs(20), || match is_ready(&cluster, drained) {
        true => Ok(()),
        false => Err("not ready".to_owned()),
    });
    let mut back = cluster.connect(drained, "moves");
    back.ping().unwrap();
    cluster.assert_online(&ALL, "moves", true);
}

/// The first counts all kicks in the audit log.
#[test]
fn clients_and_their_messages_are_managed_from_any_node() {
    let cluster = Cluster::beside_others();
    a_client_is_seen_changed_and_kicked_from_any_node(&cluster);
    the_will_of_a_client_is_seen_and_its_session_deleted_from_any_node(&cluster);
    shared_groups_and_retained_messages_are_seen_from_any_node(&cluster);
}
