//! Which client ids and addresses a user can act under, also on nodes without a replica of the partition.

use super::postgres_logins::{log_in, one_node};
use crate::common::{ALL, account_connect, assert_closed, cli, json_of, outcome};
use crate::inboxes::devices::WITHIN;
use crate::rules::{api, put_rule};
use rollcall_test_cluster::config::{ADMIN, OPERATOR};
use rollcall_test_cluster::mqtt::{Connection, Version, user_connect};
use rollcall_test_cluster::{Cluster, Options, deadline, http};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;

/// Whether a second user may use each id after [`occupy_client_ids`].
pub(super) const CLIENT_IDS: [(&str, bool); 6] =
    [("free", true), ("online", false), ("stored", false), ("released", true), ("disabled", false), ("labelled", true)];
const OTHER: (&str, &str) = ("other", "other-secret");
const ADMINISTRATIVE_ACTION: u8 = 0x98;

/// Returns the connection that holds the id `online`.
pub(super) fn occupy_client_ids(cluster: &Cluster) -> Connection {
    deadline::until("the cluster stores keyless identities", WITHIN, || {
        let response = api(cluster, 0, "PUT", "device-identities/labelled", &json!({"keyless": true}));
        if response.status < 300 { Ok(()) } else { Err(response.text()) }
    });

    let connect = |id| user_connect(Version::V5, id);
    for connect in [connect("stored").persistent(false), connect("released")] {
        log_in(cluster, 0, &connect).unwrap().disconnect().unwrap();
        cluster.wait_online(&[0], &connect.client_id(), false, WITHIN);
    }

    let mut disabled = log_in(cluster, 0, &connect("disabled")).unwrap();
    put_rule(cluster, "device-identities/disabled", &json!({"keyless": true, "enabled": false}));
    assert_closed(&mut disabled, ADMINISTRATIVE_ACTION, WITHIN);

    log_in(cluster, 0, &connect("online")).unwrap()
}

fn status(cluster: &Cluster, node: usize, (name, password): (&str, &str), method: &str, target: &str) -> u16 {
    let authorization = http::basic(name, password);
    deadline::until(target, WITHIN, || {
        let response =
            http::request(cluster.nodes[node].addresses.http, method, target, &[("Authorization", &authorization)])?;
        if matches!(response.status, 401 | 503) { Err(response.text()) } else { Ok(response.status) }
    })
}

#[test]
fn http_accepts_the_same_client_ids_as_connect_on_every_node() {
    let cluster = Cluster::start(Options { partitions: 1, replicas: 1, ..Options::beside_others() });
    let _online = occupy_client_ids(&cluster);

    for (id, _) in CLIENT_IDS {
        let policy = json!({"effect": "allow", "actions": ["sub"], "resources": ["$events/#"], "client_id": id});
        put_rule(&cluster, &format!("policies/{id}"), &policy);
    }

    put_rule(&cluster, "users/other", &json!({"password": OTHER.1, "role": "client"}));
    for node in ALL {
        for (id, is_usable) in CLIENT_IDS {
            for (method, path) in [("POST", "/topics/a"), ("GET", "/clients"), ("GET", "/alerts")] {
                let got = status(&cluster, node, OTHER, method, &format!("{path}?client_id={id}"));
                assert_eq!(got, if is_usable { 200 } else { 403 }, "{path} as {id} on node {node}");
            }

            let request = json!({"action": "connect", "username": OTHER.0, "client_id": id});
            assert_eq!(
                json_of(&api(&cluster, node, "POST", "policies/explain", &request))["allowed"],
                is_usable,
                "{id}"
            );
            assert_eq!(log_in(&cluster, node, &account_connect(OTHER, Version::V5, id)).is_ok(), is_usable, "{id}");
        }

        for target in ["/topics/a?client_id=online", "/keep-alive?client-id=online&interval=90"] {
            assert_eq!([OTHER, OPERATOR].map(|user| status(&cluster, node, user, "POST", target)), [403, 200]);
        }
    }
}

#[test]
fn labels_need_no_keys_and_keys_that_lock_out_need_consent() {
    let cluster = Cluster::start(one_node("[auth]\nauthenticators = ['device_secret', 'users']\n".to_owned()));
    let _online = occupy_client_ids(&cluster);
    let file = tempfile::NamedTempFile::new().unwrap();
    let run = |arguments: &[&str]| {
        let (code, text) = outcome(cli(&cluster, (0, ADMIN), &[&["devices"], arguments].concat()).output());
        assert_eq!(code, Some(0), "{text}");
        text
    };

    let import = |text: &str, flags: &[&str]| {
        std::fs::write(file.path(), text).unwrap();
        run(&[&["import", file.path().to_str().unwrap()], flags].concat())
    };

    let connects = |id| log_in(&cluster, 0, &user_connect(Version::V5, id)).is_ok();
    let (code, text) = outcome(cli(&cluster, (0, ADMIN), &["devices", "set", "online"]).output());
    assert!(code == Some(1) && text.contains("locks out 1 device (\"online\")") && text.contains("--yes"), "{text}");
    assert!(run(&["set", "online", "--yes"]).contains("warning: this locks out 1 device"));

    assert!(!import("client_id\nkeyed", &["--generate-keys"]).contains("warning"));
    assert!(!import("client_id,property.site\nkeyed,a\nplain,b", &[]).contains("warning"));
    assert_eq!(["keyed", "plain"].map(connects), [false, true]);

    let models = "client_id,property.model\nplain,x";
    assert!(!import(models, &["--keyless", "--merge"]).contains("warning"));
    assert!(run(&["show", "plain"]).contains("site=b, model=x"));
    assert!(import(models, &["--replace-labels", "--dry-run"]).contains(r#"stored labels of 1 device ("plain")"#));
    assert!(
        run(&["set", "plain", "--property", "model=y", "--property", "floor=2"]).contains("site=b, model=y, floor=2")
    );
    assert!(run(&["set", "plain", "--remove-property", "site"]).contains("  model=y, floor=2"));

    let exported = run(&["export", "-"]);
    run(&["remove", "plain"]);
    assert!(import(&exported, &[]).contains("1 created, 0 updated"));
    let plain = json_of(&api(&cluster, 0, "GET", "device-keys/plain", &Value::Null));
    assert_eq!((&plain["keyless"], &plain["primary_key"]), (&json!(true), &Value::Null));
    run(&["remove-keys", "keyed"]);
    run(&["rotate", "plain", "primary", "--yes"]);
    assert_eq!(["keyed", "plain"].map(connects), [true, false]);
}

#[test]
fn an_address_policy_applies_to_a_websocket_client_behind_a_trusted_proxy() {
    let cluster = Cluster::start(Options {
        listeners: "trusted_proxies = ['127.0.0.0/8']\n".to_owned(),
        ..one_node(String::new())
    });

    put_rule(
        &cluster,
        "policies/nobody-connects",
        &json!({"effect": "deny", "actions": ["connect"], "ip": "192.0.2.9"}),
    );

    let connack_code = |forwarded_for: &str| {
        let mut stream = TcpStream::connect(cluster.nodes[0].addresses.ws).unwrap();
        stream.set_read_timeout(Some(WITHIN)).unwrap();
        write!(
            stream,
            "GET /mqtt HTTP/1.1\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Version: 13\r\n\
             Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Protocol: mqtt\r\n\
             X-Forwarded-For: {forwarded_for}\r\n\r\n"
        )
        .unwrap();

        assert!(BufReader::new(&stream).lines().any(|line| line.unwrap().is_empty()));

        let connect = user_connect(Version::V5, "browser").bytes();
        let mut frame = [0; 6];
        stream.write_all(&[&[0x82, 0x80 | connect.len() as u8, 0, 0, 0, 0], &connect[..]].concat()).unwrap();
        stream.read_exact(&mut frame).unwrap();
        frame[5]
    };
    assert_eq!(["192.0.2.8", "192.0.2.9", "192.0.2.8, 192.0.2.9"].map(connack_code), [0, 0x87, 0x87]);
}
