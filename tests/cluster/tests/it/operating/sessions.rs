//! What operators see of persistent sessions whose clients are away, and do to them.

use crate::common::{account_connect, call, cli, json_of, next_message, outcome, parsed, total};
use crate::inboxes::devices::{WITHIN, arrive, assert_gets, persistent, publish, resume, subscribed};
use rollcall_test_cluster::config::{ADMIN, USER};
use rollcall_test_cluster::http::{self, Response, basic};
use rollcall_test_cluster::mqtt::{Connect, Version};
use rollcall_test_cluster::{Cluster, Options, deadline};
use serde_json::{Value, json};
use std::fmt::Debug;

fn device(id: &str) -> Connect {
    persistent(Version::V5, id)
}

/// Subscribes at the first node, and leaves.
fn away(cluster: &Cluster, connect: &Connect, filters: &[&str]) {
    let (mut connection, _) = arrive(cluster, 0, connect);
    for filter in filters {
        connection.subscribe_at(filter, 1).unwrap();
    }

    connection.disconnect().unwrap();
    becomes(json!(false), || {
        json_of(&ask(cluster, "GET", &format!("sessions/{}", connect.client_id())))["connected"].take()
    });
}

/// Asks the second node.
fn ask(cluster: &Cluster, method: &str, path: &str) -> Response {
    call(cluster, (1, ADMIN), method, path, &Value::Null)
}

#[track_caller]
fn rollcall(cluster: &Cluster, place: usize, arguments: &[&str]) -> String {
    let (code, text) = outcome(cli(cluster, (place, ADMIN), arguments).output());
    assert_eq!(code, Some(0), "{arguments:?}: {text}");
    text
}

#[track_caller]
fn becomes<T: PartialEq + Debug>(wanted: T, mut look: impl FnMut() -> T) {
    deadline::until(&format!("it is {wanted:?}"), WITHIN, || match look() {
        found if found == wanted => Ok(()),
        found => Err(format!("{found:?}")),
    });
}

/// One field of each item of a list, read one item a page.
fn paged(cluster: &Cluster, list: &str, field: &str) -> Value {
    let mut found = Vec::new();
    let mut after = String::new();
    loop {
        let page = parsed(&ask(cluster, "GET", &format!("{list}?limit=1&after={after}")));
        found.extend(page[list].as_array().unwrap().iter().map(|item| item[field].clone()));
        let Some(next) = page["next"].as_str() else { return found.into() };
        after = next.to_owned();
    }
}

fn filters_of(cluster: &Cluster, id: &str) -> Value {
    let answer = json_of(&ask(cluster, "GET", &format!("clients/{id}/subscriptions")));
    answer["subscriptions"].as_array().into_iter().flatten().map(|one| one["filter"].clone()).collect()
}

#[test]
fn sessions_are_seen_and_changed_while_their_last_node_is_dead() {
    let mut cluster = Cluster::beside_others();
    for id in ["a", "b", "c"] {
        away(&cluster, &device(id), &["news", "sport"]);
    }
    away(&cluster, &device("worker"), &["$share/g/jobs"]);
    publish(&cluster, 1, "news", 1, 0..3);
    publish(&cluster, 1, "jobs", 1, 0..5);
    cluster.nodes[0].kill();

    let sum = |name: &str| total(&cluster, 1, name, "") + total(&cluster, 2, name, "");
    becomes((7.0, 5.0), || (sum("rollcall_subscriptions"), sum("rollcall_shared_lag")));
    becomes(json!([]), || json_of(&ask(&cluster, "GET", "topics"))["unanswered"].take());
    assert_eq!(paged(&cluster, "sessions", "client_id"), json!(["a", "b", "c", "worker"]));
    assert_eq!(paged(&cluster, "sessions", "queued_messages"), json!([3, 3, 3, 5]));
    assert_eq!(paged(&cluster, "topics", "subscriptions"), json!([1, 3, 3]));
    let members = parsed(&ask(&cluster, "GET", "shared-groups"))["shared_groups"][0]["members"].take();
    assert_eq!(members, json!([{"client_id": "worker", "node": "n1", "connected": false, "lag": 5}]));
    let shown: Value = serde_json::from_str(&rollcall(&cluster, 2, &["sessions", "show", "a", "--json"])).unwrap();
    assert!((3_400_000..3_600_000).contains(&shown["expires_in_ms"].as_u64().unwrap()), "{shown}");
    assert!(shown["queued_bytes"].as_u64() >= Some(3), "{shown}");

    assert_eq!([(); 2].map(|()| ask(&cluster, "DELETE", "clients/a/subscriptions/sport").status), [204, 404]);
    assert_eq!(filters_of(&cluster, "a"), json!(["news"]));
    rollcall(&cluster, 2, &["kick", "b", "--remove-session"]);
    rollcall(&cluster, 2, &["sessions", "remove", "c"]);
    assert_eq!(["GET", "DELETE"].map(|method| ask(&cluster, method, "sessions/c").status), [404; 2]);
    let table = rollcall(&cluster, 2, &["sessions", "list"]);
    let rows: Vec<Vec<_>> = table.lines().skip(1).map(|row| row.split_whitespace().take(5).collect()).collect();
    assert_eq!(rows, [["a", "away", USER.0, "1", "3"], ["worker", "away", USER.0, "1", "5"]]);

    publish(&cluster, 1, "sport", 1, 90..91);
    publish(&cluster, 1, "news", 1, 3..4);
    let mut back = resume(&cluster, 2, &device("a"));
    assert_gets(&mut back, 0..4);
    assert_eq!(paged(&cluster, "topics", "subscriptions"), json!([1, 1]), "a connected one counts once");
    assert_eq!(ask(&cluster, "DELETE", "sessions/a").status, 204);
    assert_eq!(["a", "b", "c"].map(|id| arrive(&cluster, 2, &device(id)).1), [false; 3]);
}

#[test]
fn policies_and_the_subscription_limit_apply_to_offline_sessions() {
    let cluster = Cluster::start(Options { limits: &[("subscriptions", 60)], ..Options::beside_others() });
    let put = |path: &str, body: Value| assert!(call(&cluster, (0, ADMIN), "PUT", path, &body).status < 300, "{path}");
    put("users/temp", json!({"role": "client", "password": "a password"}));
    away(&cluster, &account_connect(("temp", "a password"), Version::V5, "of-temp").persistent(false), &["other"]);
    away(&cluster, &device("reader"), &["home", "other"]);

    put("policies/no-home", json!({"effect": "deny", "actions": ["sub"], "resources": ["home"]}));
    put("policies/no-home/place", json!({"place": 0}));
    crate::access::suspensions::await_suspended(&cluster, "reader", &["home"]);
    assert_eq!(filters_of(&cluster, "of-temp"), json!(["other"]));
    assert_eq!(ask(&cluster, "DELETE", "users/temp").status, 204);
    becomes(json!(["reader"]), || paged(&cluster, "sessions", "client_id"));

    let mut many = arrive(&cluster, 0, &device("many")).0;
    for number in 0..40 {
        deadline::until("there is room", WITHIN, || many.subscribe_at(&format!("t/{number}"), 1));
    }
    many.disconnect().unwrap();
    becomes(json!(false), || json_of(&ask(&cluster, "GET", "sessions/many"))["connected"].take());
    // Grants follow within a few heartbeats. From then on the 42 offline ones, one of them suspended, leave room for 18.
    let granted_at = |place: usize| {
        let mut client = cluster.connect(place, "greedy");
        let granted = (0..60).take_while(|number| client.subscribe(&format!("u/{number}")).is_ok()).count();
        client.disconnect().unwrap();
        granted
    };
    becomes(true, || (1..=18).contains(&(0..3).map(granted_at).sum::<usize>()));
}

#[test]
fn a_backup_stores_each_message_once_and_a_repeated_restore_adds_no_duplicates() {
    const LARGE: usize = 200_000;

    // With one replica, the node that is asked has only one of the three inbox groups.
    let options = || Options { replicas: 1, ..Options::beside_others() };
    let devices: Vec<_> = (0..24)
        .map(|number| {
            account_connect(("later", "a password"), Version::V311, &format!("device-{number}")).persistent(false)
        })
        .collect();

    let file = {
        let cluster = Cluster::start(options());
        let user = json!({"role": "client", "password": "a password"});
        assert_eq!(call(&cluster, (0, ADMIN), "PUT", "users/later", &user).status, 201);

        devices.iter().for_each(|device| subscribed(&cluster, 0, device, "t", 2).disconnect().unwrap());
        let mut publisher = cluster.connect(0, "large");
        for byte in 0..8 {
            assert_eq!(publisher.publish_acknowledged("t", &vec![byte; LARGE], false), Ok(0));
        }

        publish(&cluster, 2, "t", 2, 0..5);
        ask(&cluster, "GET", "backup").body
    };
    assert!((8 * LARGE..25 * LARGE).contains(&file.len()), "{} bytes", file.len());

    let mut cluster = Cluster::awaiting_restore(options());
    let admin = cluster.nodes[2].addresses.admin;
    let authorization = basic(ADMIN.0, ADMIN.1);
    let send = |bytes: &[u8]| http::post(admin, "/api/v1/backup", &[("Authorization", &authorization)], bytes).unwrap();
    let truncated = send(&file[..file.len() / 2]);
    assert_eq!(truncated.status, 400, "{}", truncated.text());

    let restored = parsed(&send(&file));
    assert_eq!((&restored["sessions"], &restored["queued_messages"]), (&json!(24), &json!(24 * 13)));

    cluster.wait_ready();
    publish(&cluster, 0, "t", 2, 5..6);

    for device in &devices {
        let mut connection = resume(&cluster, 1, device);
        (0..8).for_each(|byte| assert!(next_message(&mut connection, WITHIN).payload == vec![byte; LARGE]));
        assert_gets(&mut connection, 0..6);
    }
}
