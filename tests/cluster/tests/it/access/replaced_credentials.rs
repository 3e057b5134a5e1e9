//! A replaced credential ends what it opened and what was granted through it. An overlap postpones that for a password.

use super::{NOT_AUTHORIZED, SOON, postgres_logins::one_node, refused};
use crate::access::jwt::hs256;
use crate::common::{account_connect, assert_closed, assert_hears, call, call_as, cli, json_of, outcome, total};
use crate::inboxes::devices::{arrive, persistent, publish, resume, subscribed, take};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use rollcall_test_cluster::config::ADMIN;
use rollcall_test_cluster::event_stream::EventStream;
use rollcall_test_cluster::http::{Response, basic};
use rollcall_test_cluster::http_target::HttpTarget;
use rollcall_test_cluster::mqtt::{Connect, Connection, Refused, Version};
use rollcall_test_cluster::{Cluster, deadline};
use serde_json::{Value, json};
use std::{net::Ipv4Addr, time::Duration};

const BAD_CREDENTIALS: u8 = 0x86;
const OLD: &str = "the old password";
const NEW: &str = "the new password";

#[track_caller]
fn change(cluster: &Cluster, method: &str, path: &str, body: &Value) -> Response {
    let response = call(cluster, (0, ADMIN), method, path, body);
    assert!(response.status < 300, "{method} {path}: {}", response.text());
    response
}

#[track_caller]
fn run(cluster: &Cluster, arguments: &[&str]) -> String {
    let (code, text) = outcome(cli(cluster, (0, ADMIN), arguments).output());
    assert_eq!(code, Some(0), "{arguments:?}: {text}");
    text
}

fn meter(client_id: &str, password: &str) -> Connect {
    account_connect(("meter", password), Version::V5, client_id)
}

#[test]
fn a_replaced_password_ends_its_connections_streams_and_wills_but_not_the_session() {
    let cluster = Cluster::beside_others();
    change(&cluster, "PUT", "users/meter", &json!({"password": OLD}));

    let device = |password| persistent(Version::V5, "device").account(Some("meter"), Some(password));
    let mut connected = subscribed(&cluster, 1, &device(OLD), "t", 1);
    let (mut thief, _) = arrive(&cluster, 2, &meter("thief", OLD).will("wills", "stolen", 1, false));
    let mut stream =
        EventStream::open_as(cluster.nodes[2].addresses.http, &basic("meter", OLD), "?client_id=late", None).unwrap();
    let mut watcher = cluster.connect(2, "watcher");
    watcher.subscribe("wills").unwrap();

    change(&cluster, "PUT", "users/meter", &json!({"password": NEW}));
    assert_closed(&mut thief, NOT_AUTHORIZED, SOON);
    assert_closed(&mut connected, NOT_AUTHORIZED, SOON);

    // Its will follows the thief's in the same partition.
    drop(arrive(&cluster, 2, &meter("thief", NEW).will("wills", "genuine", 1, false)));
    assert_hears(&mut watcher, "wills", b"genuine", SOON);

    let _late = cluster.connect(0, "late");
    assert!(std::iter::from_fn(|| stream.next_event()).all(|event| !event.data.contains("late")));

    publish(&cluster, 0, "t", 1, 0..2);
    assert_eq!(take(&mut resume(&cluster, 0, &device(NEW)), 2), [0, 1]);
}

#[test]
fn every_route_closes_connections_for_another_password_and_none_for_the_same() {
    let cluster = Cluster::start(one_node(String::new()));
    let folder = tempfile::tempdir().unwrap();
    let file = |name: &str, content: String| {
        let path = folder.path().join(name);
        std::fs::write(&path, content).unwrap();
        path.display().to_string()
    };

    let routes: [&dyn Fn(&str); 5] = [
        &|password| drop(change(&cluster, "PUT", "users/meter", &json!({"password": password}))),
        &|password| drop(change(&cluster, "PUT", "users/meter/password", &json!({"password": password}))),
        &|password| {
            let users = json!({"users": [{"username": "meter", "password": password}], "replace": true});
            change(&cluster, "POST", "users", &users);
        },
        &|password| {
            let tag = change(&cluster, "GET", "users/meter", &Value::Null).header("etag").unwrap().replace('"', "");
            let user = json!({"username": "meter", "role": "client", "password": password, "version": tag});
            change(&cluster, "POST", "manifest/users", &json!({"users": [user]}));
        },
        &|password| {
            let sheet = file("sheet.csv", format!("Client ID,User name,Password\ndevice,meter,{password}\n"));
            run(&cluster, &["devices", "import", &sheet, "--yes"]);
        },
    ];

    routes[0]("password 0");
    for (number, set) in routes.iter().enumerate() {
        let password = format!("password {number}");
        let (mut connection, _) = arrive(&cluster, 0, &meter("device", &password));

        // A change of policies returns once this node has checked its connections.
        set(&password);
        change(
            &cluster,
            "PUT",
            &format!("policies/p{number}"),
            &json!({"effect": "deny", "username": "other", "actions": ["pub"]}),
        );
        connection.ping().unwrap();

        set(&format!("password {}", number + 1));
        assert_closed(&mut connection, NOT_AUTHORIZED, SOON);
    }
}

#[test]
fn an_overlap_keeps_the_old_password_valid_and_shows_who_uses_it() {
    let cluster = Cluster::beside_others();
    change(&cluster, "PUT", "users/meter", &json!({"password": OLD}));
    let (mut before, _) = arrive(&cluster, 1, &meter("before", OLD));

    let rotated = run(&cluster, &["users", "set", "meter", "--new-password", NEW, "--overlap", "7d"]);
    assert!(rotated.contains("the previous password is valid until"), "{rotated}");
    let second = call(&cluster, (0, ADMIN), "PUT", "users/meter", &json!({"password": "third", "overlap_s": 60}));
    assert_eq!(json_of(&second)["code"], "overlap_in_progress");

    let (mut updated, _) = arrive(&cluster, 0, &meter("updated", NEW));
    let (mut during, _) = arrive(&cluster, 0, &meter("during", OLD));
    deadline::until("the new password has a verifier on the last node", SOON, || {
        let count = total(&cluster, 2, "rollcall_password_verifiers", "");
        if count >= 1.0 { Ok(()) } else { Err(count.to_string()) }
    });

    let hashes = || total(&cluster, 2, "rollcall_password_hashes_total", "");
    let hashes_before = hashes();
    for (client_id, password) in [("sleeper", OLD), ("other", NEW)] {
        cluster.connect_as(2, &meter(client_id, password)).disconnect().unwrap();
    }
    assert_eq!(hashes(), hashes_before);

    let shown: Value = serde_json::from_str(&run(&cluster, &["users", "show", "meter", "--json"])).unwrap();
    let previous = &shown["previous_password"];
    assert_eq!(
        (&previous["client_ids"], &previous["logins"][0]["client_id"]),
        (&json!(["before", "during"]), &json!("sleeper"))
    );

    let page = json_of(&change(&cluster, "GET", "users/meter/previous-password?limit=1", &Value::Null));
    assert_eq!((&page["connections"], &page["next"]), (&json!(2), &json!("before")));
    assert!(run(&cluster, &["users", "show", "meter"]).contains("connections with it: 2"));

    run(&cluster, &["users", "end-overlap", "meter"]);
    assert_closed(&mut before, NOT_AUTHORIZED, SOON);
    assert_closed(&mut during, NOT_AUTHORIZED, SOON);
    assert_eq!(refused(&cluster, 0, &meter("during", OLD)), Refused::Code(BAD_CREDENTIALS));
    updated.ping().unwrap();

    // An idle cluster writes no log entry at the end of an overlap.
    change(&cluster, "PUT", "users/meter/password", &json!({"password": "third", "overlap_s": 2}));
    assert_closed(&mut updated, NOT_AUTHORIZED, SOON);
    assert_eq!(refused(&cluster, 0, &meter("updated", NEW)), Refused::Code(BAD_CREDENTIALS));
}

#[test]
fn an_overlap_survives_a_restore() {
    let cluster = Cluster::start(one_node(String::new()));
    change(&cluster, "PUT", "users/meter", &json!({"password": OLD}));
    change(&cluster, "PUT", "users/meter", &json!({"password": NEW, "overlap_s": 600}));

    let folder = tempfile::tempdir().unwrap();
    let backup = folder.path().join("backup").display().to_string();
    run(&cluster, &["backup", "--output", &backup]);
    drop(cluster);

    let mut cluster = Cluster::awaiting_restore(one_node(String::new()));
    run(&cluster, &["restore", &backup]);
    cluster.wait_ready();

    for password in [OLD, NEW] {
        arrive(&cluster, 0, &meter("device", password));
    }
}

#[test]
fn a_leaked_password_takes_its_tokens_with_it_and_the_response_names_them() {
    let cluster = Cluster::start(one_node(String::new()));
    change(&cluster, "PUT", "users/ada", &json!({"password": OLD, "role": "admin"}));

    let create = |authorization: &str| {
        let issued = json_of(&call_as(&cluster, (0, authorization), "POST", "tokens", &[], &json!({"role": "admin"})));
        (issued["id"].as_str().unwrap().to_owned(), format!("Bearer {}", issued["token"].as_str().unwrap()))
    };
    let child = create(&basic("ada", OLD));
    let grandchild = create(&child.1);
    let status = |bearer: &str| call_as(&cluster, (0, bearer), "GET", "users", &[], &Value::Null).status;

    change(&cluster, "PUT", "users/ada", &json!({"password": NEW, "overlap_s": 600}));
    assert_eq!(status(&grandchild.1), 200);

    let printed = run(&cluster, &["users", "set", "ada", "--new-password", "set after the leak"]);
    for (id, bearer) in [child, grandchild] {
        assert!(printed.contains(&id), "{printed}");
        deadline::until("the token is rejected", SOON, || match status(&bearer) {
            401 => Ok(()),
            other => Err(other.to_string()),
        });
    }
}

#[test]
fn a_key_that_leaves_the_key_set_closes_its_connections() {
    /// A node fetches the set again at most once in 10 s.
    const REFRESH_TIMEOUT: Duration = Duration::from_secs(25);

    // Valid Base64, so that each name decodes to its own secret.
    let secret = |name: &str| name.repeat(12);
    let provider = HttpTarget::start(Ipv4Addr::LOCALHOST.into());
    let publish_keys = |names: [&str; 2]| {
        let keys = names.map(|name| json!({"kty": "oct", "kid": name, "k": secret(name)}));
        provider.set_json_body(json!({"keys": keys}).to_string());
    };
    publish_keys(["leak", "kept"]);

    let more =
        format!("[auth]\nauthenticators = ['jwks']\n[auth.jwks]\nurl = '{}'\nfrom = 'password'\n", provider.url());
    let cluster = Cluster::start(one_node(more));
    let connect = |name: &str| {
        let key = STANDARD.decode(secret(name)).unwrap();
        let token = hs256(&key, Some(name), &json!({"sub": name, "exp": 9_000_000_000_u64}));
        account_connect((name, &token), Version::V5, name)
    };
    let [(mut leaked, _), (mut kept, _)] = ["leak", "kept"].map(|name| arrive(&cluster, 0, &connect(name)));

    // A token with an unknown key requests an early refresh.
    publish_keys(["next", "kept"]);
    drop(Connection::connect(cluster.nodes[0].addresses.mqtt, &connect("next")));

    assert_closed(&mut leaked, NOT_AUTHORIZED, REFRESH_TIMEOUT);
    kept.ping().unwrap();
}
