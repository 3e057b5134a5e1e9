//! Alarms in the list, as events, at an HTTP sink and in `/readyz`.

use crate::common::{cli, json_of, outcome};
use crate::presence::events::{next_event, watcher};
use crate::rules::{api, put_rule as put};
use rollcall_test_cluster::config::OPERATOR;
use rollcall_test_cluster::http_target::HttpTarget;
use rollcall_test_cluster::mqtt::Connection;
use rollcall_test_cluster::{Cluster, deadline, http};
use serde_json::{Value, json};
use std::{net::Ipv4Addr, time::Duration};

const TIMEOUT: Duration = Duration::from_secs(40);

fn await_event(events: &mut Connection, topic: &str, name: &str) -> Value {
    loop {
        let (of, event) = next_event(events, TIMEOUT).unwrap_or_else(|| panic!("no {topic} for {name}"));
        if of == topic && event["name"] == name {
            return event;
        }
    }
}

#[test]
fn alarms_are_listed_published_and_sent_to_a_sink() {
    let mut cluster = Cluster::beside_others();
    let pager = HttpTarget::start(Ipv4Addr::LOCALHOST.into());
    put(&cluster, "sinks/pager", &json!({"type": "http", "url": pager.url()}));
    let sql = "SELECT * FROM \"$events/alarm_raised\", \"$events/alarm_cleared\" WHERE severity <> 'info'";
    put(&cluster, "rules/pager", &json!({"sql": sql, "sinks": ["pager"]}));
    let mut events = watcher(&cluster, 0, "alarms", "$events/+", 1);

    cluster.nodes[2].kill();
    let raised = await_event(&mut events, "$events/alarm_raised", "node_down");
    assert_eq!(
        [&raised["subject"], &raised["severity"], &raised["node"]],
        [&json!("n3"), &json!("critical"), &Value::Null]
    );

    let (code, listed) = outcome(cli(&cluster, (1, OPERATOR), &["alarms"]).output());
    assert!(code == Some(0) && listed.contains("node_down") && listed.contains("n3 did not respond"), "{listed}");

    cluster.start_all();
    assert_eq!(await_event(&mut events, "$events/alarm_cleared", "node_down")["subject"], "n3");

    let mut bodies = String::new();
    deadline::until("the sink gets both events", TIMEOUT, || {
        bodies.extend(pager.take_accepted().iter().map(|request| String::from_utf8_lossy(&request.body).into_owned()));
        let has = |event| bodies.split("alarm.").any(|rest| rest.starts_with(event) && rest.contains("node_down"));
        if has("raised") && has("cleared") { Ok(()) } else { Err(bodies.clone()) }
    });

    // Without a quorum the list still answers, and has the reasons of `/readyz`.
    cluster.nodes[1..].iter_mut().for_each(|node| node.kill());
    deadline::until("the alarms explain /readyz", TIMEOUT, || {
        let ready = http::request(cluster.nodes[0].addresses.admin, "GET", "/readyz", &[])?;
        let listed = json_of(&api(&cluster, 0, "GET", "alarms", &Value::Null));
        let unready: Vec<_> =
            listed["alarms"].as_array().unwrap().iter().filter(|one| one["not_ready"] == true).collect();
        let is_reason =
            |one: &&Value| ready.text().contains(one["message"].as_str().unwrap().split("; ").next().unwrap());
        let agree = ready.status == 503 && !unready.is_empty() && unready.iter().all(is_reason);
        if agree { Ok(()) } else { Err(format!("{}: {listed}", ready.text())) }
    });
}
