//! What an operator does about a stuck sink: connection tests, blocking records, rule counters and alarms.

use super::{await_sink, connect, get, http_target, put, start, take};
use crate::common::{cli, json_of, outcome};
use crate::inboxes::devices::WITHIN;
use crate::rules::{api, client::Client};
use rollcall_test_cluster::config::{ADMIN, OPERATOR, USER};
use rollcall_test_cluster::mqtt::Publish;
use rollcall_test_cluster::{Cluster, Options, deadline};
use serde_json::{Value, json};

#[test]
fn an_operator_finds_and_repairs_a_stuck_sink() {
    let cluster = start(Options::beside_others());
    a_connection_test_reports_the_error_and_saves_nothing(&cluster);
    a_skip_moves_only_the_listed_record_and_raises_an_alarm(&cluster);
    rule_counters_are_summed_over_the_nodes(&cluster);
}

fn a_connection_test_reports_the_error_and_saves_nothing(cluster: &Cluster) {
    let url = format!("mqtt://{}", cluster.nodes[1].addresses.mqtt);
    let sink = json!({"type": "mqtt", "url": url, "username": USER.0, "password": USER.1});
    let mut source = sink.clone();
    source["filters"] = json!(["remote/#"]);

    for (kind, mut body) in [("sinks", sink), ("sources", source)] {
        let path = format!("{kind}/remote");
        let test = |body: &Value| api(cluster, 0, "POST", &format!("{path}/test"), body);
        assert_eq!(json_of(&test(&body))["connected"], true, "{kind}");
        assert_eq!(api(cluster, 0, "GET", &path, &Value::Null).status, 404);
        assert!(get(cluster, 0, "audit?limit=1").to_string().contains("test_connection"));
        assert_eq!(test(&json!({"type": "mqtt"})).status, 422);

        // The saved password applies, although the command cannot read it.
        put(cluster, &path, &body);
        let run = |account| outcome(cli(cluster, (0, account), &[kind, "test", "remote"]).output());
        assert!(run(ADMIN).1.starts_with("connected to"), "{kind}");
        assert!(run(OPERATOR).1.contains("403"), "{kind}");
        body["password"] = json!("wrong");
        let failed = json_of(&test(&body));
        assert!(failed["connected"] == false && failed["error"].is_string(), "{failed}");
    }

    for (source, is_connected) in [("remote", true), ("absent", false)] {
        let shared = json!({"type": "mqtt", "url": url, "source": source});
        let result = json_of(&api(cluster, 0, "POST", "sinks/shared/test", &shared));
        assert_eq!(result["connected"], is_connected, "{result}");
    }
}

fn a_skip_moves_only_the_listed_record_and_raises_an_alarm(cluster: &Cluster) {
    let target = http_target();
    target.respond_with(|request| Some(if request.body.starts_with(b"bad") { 500 } else { 200 }));
    connect(cluster, "stuck", r#"SELECT * FROM "stuck""#, &json!({"type": "http", "url": target.url()}));

    for payload in ["bad 1", "bad 2", "good"] {
        Client::clean(cluster, 0, "meter").publish(Publish::new("stuck", payload).at(1, 1));
    }

    let run = |arguments: &[&str]| outcome(cli(cluster, (2, OPERATOR), arguments).output());
    for payload in ["bad 1", "bad 2"] {
        let blocking = deadline::until("the record is listed with the target's answer", WITHIN, || {
            let first = get(cluster, 1, "sinks/stuck/blocking-records")["blocking_records"][0].clone();
            if first["error"].to_string().contains("500") { Ok(first) } else { Err(first.to_string()) }
        });
        assert_eq!(blocking["record"]["payload"], payload);

        let position = blocking["position"].as_str().unwrap();
        assert!(run(&["sinks", "blocking", "stuck"]).1.contains(position));
        assert_eq!(run(&["sinks", "skip", "stuck", position]).0, Some(0));

        let again = api(cluster, 0, "POST", &format!("sinks/stuck/blocking-records/{position}/skip"), &Value::Null);
        assert_eq!(json_of(&again)["code"], "not_blocking");
    }
    assert_eq!(take(&target, 1)[0].body, b"good");

    await_sink(cluster, "stuck", WITHIN, |status| status["dead"] == 2 && status["delivered"] == 1);
    assert!(run(&["sinks", "dead-letters", "stuck"]).1.contains("skipped by an operator"));
    assert!(get(cluster, 2, "audit?limit=1").to_string().contains("skip_record"));

    deadline::until("an alarm names only this sink", WITHIN, || {
        let listed = get(cluster, 1, "alarms");
        let alarms = listed["alarms"].as_array().unwrap().iter().filter(|one| one["name"] == "sink_dead_letters");
        let subjects: Vec<_> = alarms.filter_map(|one| one["subject"].as_str()).collect();
        if subjects == ["stuck"] { Ok(()) } else { Err(listed.to_string()) }
    });
}

fn rule_counters_are_summed_over_the_nodes(cluster: &Cluster) {
    let target = http_target();
    let sql = r#"SELECT * FROM "counted" WHERE payload.t > 30"#;
    connect(cluster, "hot", sql, &json!({"type": "http", "url": target.url()}));

    for (node, payload) in [r#"{"t":35}"#, r#"{"t":20}"#, r#"{"t":36}"#].into_iter().enumerate() {
        Client::clean(cluster, node, &format!("counted-{node}")).publish(Publish::new("counted", payload).at(1, 1));
    }

    let rules = json!([
        {"name": "hot", "matched": 2, "filtered": 1, "failed": 0},
        {"name": "stuck", "matched": 3, "filtered": 0, "failed": 0},
    ]);
    assert_eq!(get(cluster, 1, "rule-counters"), json!({"rules": rules, "unanswered": []}));

    let (_, printed) = outcome(cli(cluster, (0, OPERATOR), &["rules", "list", "hot", "--json"]).output());
    assert_eq!(serde_json::from_str::<Value>(&printed).unwrap(), rules[0]);
}
