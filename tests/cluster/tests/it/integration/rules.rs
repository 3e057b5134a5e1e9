//! What rules send to a sink, and what happens to the records that it rejects.

use super::{await_sink, connect, get, http_target, put_everywhere, take};
use crate::access::audit::assert_audited;
use crate::common::{cli, json_of, outcome};
use crate::inboxes::devices::{WITHIN, arrive, next_packet, persistent};
use crate::rules::client::{Client, reading};
use crate::rules::{api, assert_error, put_rule as put};
use rollcall_test_cluster::Cluster;
use rollcall_test_cluster::config::{ADMIN, USER};
use rollcall_test_cluster::http_target::Request;
use rollcall_test_cluster::mqtt::{Publish, Version, kind, user_connect};
use serde_json::{Value, json};

fn json_body(request: &Request) -> Value {
    serde_json::from_slice(&request.body).unwrap()
}

pub(super) fn a_statement_selects_and_reshapes_messages(cluster: &Cluster) {
    let hot = http_target();
    let raw = http_target();
    let sql = r#"SELECT payload.temp AS t, clientid, username FROM "sensors/#" WHERE payload.temp > 30"#;
    connect(cluster, "hot", sql, &json!({"type": "http", "url": hot.url(), "headers": {"X-Id": "${clientid}"}}));
    connect(cluster, "raw", "select * from 'sensors/raw';", &json!({"type": "http", "url": raw.url()}));

    let binary: Vec<u8> = (0..=255).cycle().take(100_000).collect();
    let mut sensor = Client::clean(cluster, 1, "sensor\r\nx-injected: 1");
    sensor.publish(reading("sensors/1", 1, 21));
    sensor.publish(Publish::new("sensors/raw", &binary).at(1, 1));
    sensor.send(&reading("sensors/1", 2, 35).at(0, 0));

    let [hot] = &take(&hot, 1)[..] else { panic!("too many requests") };
    assert_eq!(json_body(hot), json!({"t": 35, "clientid": "sensor\r\nx-injected: 1", "username": USER.0}));
    assert_eq!(hot.headers["x-id"], "sensor%0D%0Ax-injected:%201");
    assert!(!hot.headers.contains_key("x-injected"));
    assert_eq!(take(&raw, 1)[0].body, binary);

    await_sink(cluster, "hot", WITHIN, |status| status["delivered"] == 1 && status["state"] == "connected");

    let test = |payload| {
        outcome(
            cli(cluster, (2, ADMIN), &["rules", "test", sql, "--topic", "sensors/1", "--payload", payload]).output(),
        )
    };
    assert_eq!(test(r#"{"temp":31}"#), (Some(0), "{\"clientid\":\"sample\",\"t\":31,\"username\":null}\n".to_owned()));
    assert!(test("cold").1.contains("does not pass WHERE"));
}

pub(super) fn statements_of_other_products_run_and_report_their_errors(cluster: &Cluster) {
    let target = http_target();
    connect(cluster, "dialect", "SELECT * FROM 'unused'", &json!({"type": "http", "url": target.url()}));

    let replace = |dialect: &str, sql: &str| {
        put_everywhere(cluster, "rules/dialect", &json!({"sql": sql, "dialect": dialect, "sinks": ["dialect"]}))
    };
    let sql = r#"FOREACH payload.all DO nth(2, tokens(topic, '/')) AS meter, 10 div item AS n FROM "meters/+""#;
    replace("emqx", sql);

    let mut meter = Client::clean(cluster, 1, "meter");
    meter.publish(Publish::new("meters/7", br#"{"all":[1,0]}"#).at(1, 1));
    meter.publish(Publish::new("meters/7", br#"{"all":[2,5]}"#).at(1, 2));

    let records = [json!({"meter": "7", "n": 5}), json!({"meter": "7", "n": 2})];
    assert_eq!(take(&target, 2).iter().map(json_body).collect::<Vec<_>>(), records);

    await_sink(cluster, "dialect", WITHIN, |status| status["dead"] == 1);
    let counters = get(cluster, 1, "rule-counters");
    let own = counters["rules"].as_array().unwrap().iter().find(|rule| rule["name"] == "dialect").unwrap();
    assert_eq!((&own["failed"], &own["last_error"]), (&json!(1), &json!("`div` failed: division by zero")));

    let test = ["rules", "test", sql, "--dialect", "emqx", "--topic", "meters/7", "--payload", r#"{"all":[2,5]}"#];
    assert_eq!(
        outcome(cli(cluster, (2, ADMIN), &test).output()),
        (Some(0), format!("{}\n{}\n", records[0], records[1]))
    );

    replace("aws", "SELECT topic(5) AS id, eventType FROM '$aws/events/presence/connected/watched'");
    let _clients = ["ignored", "watched"].map(|id| Client::clean(cluster, 2, id));
    assert_eq!(json_body(&take(&target, 1)[0]), json!({"id": "watched", "eventType": "connected"}));
}

pub(super) fn a_repeated_qos_2_publish_is_exported_once(cluster: &Cluster) {
    let target = http_target();
    connect(cluster, "once", r#"SELECT * FROM "once""#, &json!({"type": "http", "url": target.url()}));

    for (place, payload, packet_id) in [(0, "first", 1), (1, "first", 1), (2, "second", 2)] {
        let (mut publisher, _) = arrive(cluster, place, &persistent(Version::V5, "exactly-once"));
        publisher.send_publish("once", payload.as_bytes(), 2, packet_id).unwrap();
        assert_eq!(next_packet(&mut publisher).kind(), kind::PUBREC);
    }
    assert_eq!(take(&target, 2).into_iter().map(|one| one.body).collect::<Vec<_>>(), [&b"first"[..], b"second"]);
}

pub(super) fn wills_and_events_are_exported(cluster: &Cluster) {
    let target = http_target();
    let sql = r#"SELECT topic, reason FROM "$events/#", "goodbye" WHERE clientid = 'mortal'"#;
    connect(cluster, "events", sql, &json!({"type": "http", "url": target.url()}));

    let connect = user_connect(Version::V5, "mortal").will("goodbye", "bye", 0, false);
    drop(Client::connect(cluster, 2, &connect).subscribed("news", 0, &[]));

    let mut topics: Vec<_> = take(&target, 4)
        .iter()
        .map(json_body)
        .map(|one| (one["topic"].to_string(), one["reason"].is_string()))
        .collect();
    topics.retain(|(topic, _)| !topic.contains("session_"));

    let wanted = [("$events/client_connected", false), ("$events/client_disconnected", true), ("goodbye", false)];
    assert!(topics.iter().all(|one| wanted.contains(&(one.0.trim_matches('"'), one.1))), "{topics:?}");

    // With the subscription and the end of the session.
    await_sink(cluster, "events", WITHIN, |status| status["delivered"] == 5 && status["pending"] == 0);
}

pub(super) fn rejected_records_become_dead_letters_that_can_be_retried_or_deleted(cluster: &Cluster) {
    let target = http_target();
    target.respond_with(|request| Some(if request.body.starts_with(b"bad") { 400 } else { 200 }));
    connect(cluster, "picky", r#"SELECT * FROM "picky""#, &json!({"type": "http", "url": target.url()}));
    for (index, payload) in ["bad 1", "good", "bad 2", "bad 3"].into_iter().enumerate() {
        Client::clean(cluster, 0, &format!("picky-{index}")).publish(Publish::new("picky", payload).at(1, 1));
    }
    await_sink(cluster, "picky", WITHIN, |status| status["dead"] == 3 && status["delivered"] == 1);
    let first = get(cluster, 1, "sinks/picky/dead-letters?limit=2");
    let second = get(cluster, 2, &format!("sinks/picky/dead-letters?cursor={}", first["next"].as_str().unwrap()));
    let letters: Vec<_> = [&first, &second].iter().flat_map(|page| page["dead_letters"].as_array().unwrap()).collect();
    let mut payloads: Vec<_> = letters.iter().map(|letter| letter["record"]["payload"].as_str().unwrap()).collect();
    payloads.sort_unstable();
    assert_eq!((payloads, &second["next"]), (vec!["bad 1", "bad 2", "bad 3"], &Value::Null));
    assert!(letters[0]["reason"].as_str().unwrap().contains("400"), "{}", letters[0]);

    target.respond_with(|request| Some(if request.body == b"bad 2" { 400 } else { 200 }));
    let run = |command| outcome(cli(cluster, (1, ADMIN), &["sinks", command, "picky"]).output());
    assert_eq!(run("retry-dead-letters"), (Some(0), "3 dead letters of picky are queued again\n".to_owned()));
    assert_audited(cluster, "action=retry_dead_letters&object=picky");
    await_sink(cluster, "picky", WITHIN, |status| status["dead"] == 1 && status["delivered"] == 3);
    assert!(run("dead-letters").1.contains("picky-2"));
    assert_eq!(run("remove-dead-letters").0, Some(0));
    await_sink(cluster, "picky", WITHIN, |status| status["accepted"] == 4 && status["dropped"]["deleted"] == 1);
    assert!(get(cluster, 1, "audit?limit=1").to_string().contains("delete_dead_letters"));
    assert!(run("list").1.contains("connected"));
}

pub(super) fn invalid_settings_are_rejected_and_secrets_are_not_returned(cluster: &Cluster) {
    let url = "http://127.0.0.1:1/";
    for (path, body, status, text) in [
        ("rules/x", json!({"sql": "SELECT * FROM sensors", "sinks": ["hot"]}), 422, "position 15"),
        ("rules/x", json!({"sql": "SELECT * FROM 'a/#/b'", "sinks": ["hot"]}), 422, "position 15"),
        ("rules/x", json!({"sql": "SELECT * FROM 'a'", "sinks": ["absent"]}), 409, "sinks/absent"),
        ("sinks/x", json!({"type": "http", "url": url, "key": "${client_id}"}), 422, "key: at position 1"),
        ("sinks/x", json!({"type": "http", "url": url, "pasword": "a"}), 422, "pasword: unknown field"),
        ("sinks/x", json!({"type": "http", "url": url, "token": "file:../secret"}), 422, "token: "),
        (
            "sinks/x",
            json!({"type": "kafka", "bootstrap_servers": ["127.0.0.1:1"]}),
            422,
            "topic: this field is required",
        ),
        (
            "sources/x",
            json!({"type": "mqtt", "url": "mqtt://127.0.0.1:1", "filters": ["a"], "topic": "$SYS/a"}),
            422,
            "topic: ",
        ),
    ] {
        assert_error(&api(cluster, 0, "PUT", path, &body), status, text);
    }

    put(cluster, "sinks/moved", &json!({"type": "http", "url": url, "token": "t", "enabled": false}));
    let basic = json!({"type": "http", "url": url, "username": "u", "enabled": false});
    assert_error(&api(cluster, 0, "PUT", "sinks/moved", &basic), 422, "unless the body removes them");

    let moved = json!({"type": "mqtt", "url": "mqtt://127.0.0.1:1", "enabled": false});
    assert_error(&api(cluster, 0, "PUT", "sinks/moved", &moved), 422, "give token again");
    put(cluster, "sinks/moved", &json!({"type": "mqtt", "url": moved["url"], "token": null, "enabled": false}));

    put(cluster, "sources/pinned", &json!({"type": "mqtt", "url": moved["url"], "filters": ["a"], "enabled": false}));
    assert!(get(cluster, 0, "sources/pinned")["client_id"].as_str().unwrap().ends_with("-pinned-source"));
    assert_error(&api(cluster, 0, "DELETE", "sinks/hot", &Value::Null), 409, "rules/hot");

    put(cluster, "rules/test", &json!({"sql": "SELECT * FROM 'a'", "sinks": ["hot"]}));
    let stored = api(cluster, 0, "PUT", "sinks/down", &json!({"type": "http", "url": url, "token": "hunter2"}));
    assert!(json_of(&stored)["mode"] == "binary" && !stored.text().contains("hunter2"), "{}", stored.text());

    await_sink(cluster, "down", WITHIN, |status| status["state"] == "failing" && status["error"].is_string());
}
