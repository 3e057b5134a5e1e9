//! A token that is limited to fleets, on three nodes.

use super::{TIMEOUT, await_count, delete, put, three_nodes};
use crate::common::{cli, json_of, outcome};
use rollcall_test_cluster::{Cluster, config::ADMIN, deadline, event_stream::EventStream, http};
use serde_json::{Value, json};

/// Retries until the cluster has adopted the format of restricted tokens.
fn issue_token(cluster: &Cluster) -> Value {
    let authorization = http::basic(ADMIN.0, ADMIN.1);
    let headers = [("Authorization", authorization.as_str())];
    let body = json!({"role": "operator", "fleets": ["trucks", "vehicles"]}).to_string();
    deadline::until("the token is issued", TIMEOUT, || {
        let response = http::post_json(cluster.nodes[0].addresses.admin, "/api/v1/tokens", &headers, &body)?;
        if response.status < 300 { Ok(json_of(&response)) } else { Err(response.text()) }
    })
}

fn assert_next_event(stream: &mut EventStream, text: &str) {
    let event = deadline::until("an event arrives", TIMEOUT, || {
        let event = stream.next_event().unwrap();
        if ["position", "stalled"].contains(&event.kind.as_str()) { Err(event.kind) } else { Ok(event) }
    });
    assert!(event.data.contains(text), "{event:?} lacks {text}");
}

fn a_recreated_fleet_inherits_no_alert_events(cluster: &Cluster, start: &str) {
    delete(cluster, "alert-rules/trucks");
    delete(cluster, "fleets/trucks");

    // The same device keeps the old and the new events in one partition, and so in order.
    put(cluster, "fleets/trucks", &json!({"client_ids": ["truck-2"]}));
    let bearer = format!("Bearer {}", issue_token(cluster)["token"].as_str().unwrap());

    // The times of events may lag the wall clock by 250 ms.
    super::wait_until(super::now() + 250);
    put(cluster, "alert-rules/successor", &json!({"fleet": "trucks", "kind": "offline", "for_s": 1}));

    let query = "?kinds=alert_raised,alert_cleared&fleet=trucks";
    let mut stream = EventStream::open_as(cluster.nodes[0].addresses.http, &bearer, query, Some(start)).unwrap();
    assert_next_event(&mut stream, "successor");
}

#[test]
fn a_token_sees_only_its_fleets_and_follows_their_changes() {
    let cluster = three_nodes();
    let mut unrestricted = EventStream::open(cluster.nodes[0].addresses.http, "", None).unwrap();
    let start = std::iter::repeat_with(|| unrestricted.next_event().unwrap()).find_map(|event| event.id).unwrap();
    let _online = ["truck-1", "van-1", "secret-1"].map(|id| cluster.connect(0, id));

    for id in ["truck-2", "secret-2"] {
        cluster.connect(1, id).disconnect().unwrap();
    }

    let fleets = [("trucks", vec!["truck-*"], 1), ("vehicles", vec!["truck-*", "van-*"], 1), ("secret", vec!["*"], 2)];
    for (fleet, patterns, alerts) in fleets {
        put(&cluster, &format!("fleets/{fleet}"), &json!({"client_ids": patterns}));
        put(&cluster, &format!("alert-rules/{fleet}"), &json!({"fleet": fleet, "kind": "offline", "for_s": 1}));
        await_count(&cluster, fleet, "alerts", alerts);
    }

    let issued = issue_token(&cluster);
    let token = issued["token"].as_str().unwrap();
    let bearer = format!("Bearer {token}");
    let get = |node: usize, target: &str| {
        let addresses = &cluster.nodes[node].addresses;
        let port = if target.starts_with("/api/") { addresses.admin } else { addresses.http };
        let response = deadline::until(target, TIMEOUT, || {
            let response = http::request(port, "GET", target, &[("Authorization", bearer.as_str())])?;
            if [401, 503].contains(&response.status) { Err(response.text()) } else { Ok(response) }
        });
        assert!(!response.text().contains("secret"), "{target}: {}", response.text());

        serde_json::from_slice::<Value>(&response.body).unwrap()
    };

    for node in &cluster.nodes {
        let metrics = http::request(node.addresses.admin, "GET", "/metrics", &[("Authorization", &bearer)]).unwrap();
        assert!(!metrics.text().contains("fleet=\"secret\""));
    }

    for node in 0..3 {
        let status = |id: &str| get(node, &http::status_target(id));
        assert_eq!([status("truck-1"), status("truck-2")], [json!({"online": true}), json!({"online": false})]);
        assert_eq!(status("secret-1"), status("missing"));
        assert_eq!(status("secret-1")["code"], "unknown_client");
    }
    assert_eq!(get(1, "/api/v1/clients/truck-2/fleets")["fleets"], json!(["trucks", "vehicles"]));
    assert_eq!(get(1, "/fleets/trucks/devices?state=offline")["devices"][0]["alerts"], 2);
    assert_eq!(get(1, "/alerts")["total"], 2);
    assert_eq!(
        get(2, "/api/v1/fleet-totals"),
        json!({"fleets": ["trucks", "vehicles"], "devices": 3, "online": 2, "offline": 1, "never_connected": 0}),
        "a truck is in both fleets, and counts once"
    );
    for (target, list, last) in [("/alerts?limit=1", "alerts", "truck-2"), ("/clients?limit=2", "clients", "van-1")] {
        let second = get(2, &format!("{target}&cursor={}", get(1, target)["cursor"].as_str().unwrap()));
        assert!(second[list][0]["client_id"] == last && second["cursor"].is_null(), "{second}");
    }

    for (line, expected) in [
        ("status truck-1 van-1", "online"),
        ("status truck-1 missing", "unknown_client"),
        ("call truck-2 commands --json", "not_sent"),
        ("call secret-1 commands", "have no device"),
        ("devices show truck-2", "offline since"),
        ("devices show secret-1", "have no device"),
        ("fleets", "vehicles"),
        ("fleets show trucks", "truck-*"),
        ("alerts", "truck-2"),
        ("alerts rules", "vehicles"),
        ("pub commands x --url invalid://", "ROLLCALL_TOKEN is ignored"),
    ] {
        let mut command = cli(&cluster, (2, ADMIN), &line.split(' ').collect::<Vec<_>>());
        command.env_remove("ROLLCALL_USER").env_remove("ROLLCALL_PASSWORD").env("ROLLCALL_TOKEN", token);
        let (_, text) = outcome(command.output());
        assert!(text.contains(expected) && (line.contains("secret") || !text.contains("secret")), "{line}: {text}");
    }

    let mut stream = EventStream::open_as(cluster.nodes[0].addresses.http, &bearer, "", None).unwrap();
    let _first = ["secret-3", "van-2"].map(|id| cluster.connect(1, id));
    assert_next_event(&mut stream, "van-2");
    put(&cluster, "fleets/vehicles", &json!({"client_ids": ["bus-*"]}));
    let _second = ["van-3", "bus-1"].map(|id| cluster.connect(2, id));
    assert_next_event(&mut stream, "bus-1");
    assert_eq!(get(2, &http::status_target("van-1"))["code"], "unknown_client");
    delete(&cluster, &format!("tokens/{}", issued["id"].as_str().unwrap()));
    let _third = cluster.connect(1, "bus-2");
    assert_next_event(&mut stream, "not_authorized");
    a_recreated_fleet_inherits_no_alert_events(&cluster, &start);
}
