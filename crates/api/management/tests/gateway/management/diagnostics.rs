//! Denials, the details of a client, and its queued messages.

use super::running_as;
use crate::{
    fakes::{Call, GOOD, diagnostics::message},
    presence::known,
    raw_http::{Connection, parsed},
};
use rollcall_contracts::{
    ClientActivity, ConnectionEnd, ConnectionRecord, ControlError, Refusal, RefusalDetail, RefusalQuery, RefusalRecord,
    RefusalSearchResult, RefusedAction, Role, StatusError,
};
use rollcall_presence::PendingWill;
use rollcall_types::{NodeId, Will};
use serde_json::{Value, json};
use std::sync::Arc;

fn get(connection: &mut Connection, path: &str) -> Value {
    let answer = connection.ask("GET", &format!("/api/v1/{path}"), GOOD);
    assert_eq!(answer.status(), 200, "{path}: {answer:?}");
    parsed(&answer.body)
}

fn denied_publish() -> RefusalSearchResult {
    let refusal = Refusal {
        at_ms: 300,
        times: 3,
        address: "10.0.0.1:4711".into(),
        client_id: Some("dev".into()),
        username: None,
        cause: "refused".into(),
        why: "Policy no-typos denies a/b.".into(),
    };

    let detail = RefusalDetail {
        action: RefusedAction::Publish,
        code: "publish_denied".into(),
        topic: Some("a/b".into()),
        rule: Some("no-typos".into()),
    };
    let refusals = vec![(Some(NodeId(2)), RefusalRecord { refusal, detail })];
    RefusalSearchResult { refusals, unresponsive_nodes: vec![NodeId(77)] }
}

#[test]
fn denials_are_searched_and_name_their_topic_and_rule() {
    let (running, mut connection) = running_as(Role::Viewer);
    *running.world.diagnostics.refusals.lock().unwrap() = denied_publish();

    let refusal = json!({
        "at": 300, "times": 3, "node": "2", "address": "10.0.0.1:4711", "client_id": "dev", "username": null,
        "cause": "refused", "why": "Policy no-typos denies a/b.", "action": "publish", "code": "publish_denied",
        "topic": "a/b", "rule": "no-typos",
    });

    let found = get(&mut connection, "refusals?text=a%2F&client_id=dev&limit=7");
    assert_eq!(found, json!({"refusals": [refusal], "cursor": null, "unanswered": ["77"]}));

    let query = RefusalQuery { text: "a/".into(), client_id: Some("dev".into()), limit: 8 };
    assert!(running.world.calls().contains(&Call::Refusals(query)));
}

#[test]
fn the_details_combine_the_other_calls() {
    let (running, mut connection) = running_as(Role::Viewer);
    let world = &running.world;
    world.known_clients.lock().unwrap().insert("dev".into(), known("dev"));

    let will = PendingWill { will: Will { message: message("bye"), delay_s: 5 }, due: None };
    world.wills.lock().unwrap().insert("dev".into(), will);
    *world.diagnostics.refusals.lock().unwrap() = denied_publish();
    *world.diagnostics.queue.lock().unwrap() = (0..21).map(|_| Arc::new(message("x"))).collect();

    let open = ConnectionRecord {
        address: "10.0.0.1:2".into(),
        username: "ann".into(),
        protocol_version: 5,
        keep_alive_s: 60,
        connected_at_ms: 200,
        in_flight: 1,
        ..ConnectionRecord::default()
    };

    let end = Some(ConnectionEnd { at_ms: 150, reason: "normal".into() });
    let closed = ConnectionRecord { connected_at_ms: 100, end, ..open.clone() };
    *world.diagnostics.activity.lock().unwrap() = ClientActivity {
        connections: vec![(None, open), (Some(NodeId(2)), closed)],
        unresponsive_nodes: vec![NodeId(77)],
        ..ClientActivity::default()
    };

    let details = get(&mut connection, "clients/dev/details");
    let by_id = |call: &Call| matches!(call, Call::Refusals(query) if query.client_id.as_deref() == Some("dev"));
    assert!(world.calls().iter().any(by_id));

    for (part, path) in [
        ("presence", "clients/dev"),
        ("session", "sessions/dev"),
        ("will", "clients/dev/will"),
        ("queue", "sessions/dev/messages?limit=20"),
    ] {
        assert_eq!(details[part], get(&mut connection, path), "{part}");
    }

    for (part, path) in [("subscriptions", "clients/dev/subscriptions"), ("refusals", "refusals")] {
        assert_eq!(details[part], get(&mut connection, path)[part], "{part}");
    }

    assert_eq!(
        details["connection"],
        json!({"node": "n4", "address": "10.0.0.1:2", "username": "ann", "protocol_version": 5, "keep_alive": 60,
               "connected_at": 200, "in_flight": 1})
    );
    assert_eq!(
        details["connections"],
        json!([
            {"node": "n4", "address": "10.0.0.1:2", "connected_at": 200, "disconnected_at": null, "reason": null},
            {"node": "2", "address": "10.0.0.1:2", "connected_at": 100, "disconnected_at": 150, "reason": "normal"},
        ])
    );

    assert_eq!(details["findings"][0]["cause"], "earlier_drops");
    assert_eq!(
        details["findings"][1],
        json!({"cause": "publish_denied", "message": "Policy no-typos denies a/b.", "at": 300})
    );
    assert_eq!(details["unavailable"], json!(["77"]));
}

#[test]
fn an_unknown_client_is_empty_and_a_failed_part_is_unavailable() {
    let (running, mut connection) = running_as(Role::Viewer);
    *running.world.controlled.lock().unwrap() = Err(ControlError::NoSession);

    let mut expected = json!({
        "client_id": "new", "presence": null, "connection": null, "session": null, "subscriptions": [], "will": null,
        "queue": null, "refusals": [], "connections": [], "findings": [], "unavailable": [], "registered": false,
    });
    assert_eq!(get(&mut connection, "clients/new/details"), expected);

    *running.world.controlled.lock().unwrap() = Err(ControlError::Unavailable { may_have_happened: false });
    *running.world.otherwise.lock().unwrap() = Err(StatusError::NoQuorum);
    expected["unavailable"] = json!(["presence", "session", "subscriptions", "will", "queue"]);
    assert_eq!(get(&mut connection, "clients/new/details"), expected);
}

#[test]
fn parts_that_hang_do_not_hold_back_the_others() {
    let (running, mut connection) = running_as(Role::Viewer);
    let _held = running.world.held.blocking_write();
    let details = get(&mut connection, "clients/dev/details");
    assert_eq!(details["session"]["username"], "ada");
    assert_eq!(
        details["unavailable"],
        json!(["presence", "subscriptions", "will", "queue", "refusals", "connections"])
    );
}

#[test]
fn queued_payloads_are_truncated_and_text_stays_text() {
    let (running, mut connection) = running_as(Role::Viewer);
    let queue = [message("€".repeat(2000)), message(vec![0xff; 6000]), message([b'a', 0xe2]), message("last")];
    *running.world.diagnostics.queue.lock().unwrap() = queue.map(Arc::new).into();

    let queue = get(&mut connection, "sessions/dev/messages?limit=3");
    let [text, binary, short] = &queue["messages"].as_array().unwrap()[..] else { panic!("{queue}") };
    assert_eq!((&text["payload"], &text["bytes"]), (&json!("€".repeat(1365)), &json!(6000)));
    assert_eq!(binary["payload_base64"].as_str().unwrap().len(), 4096_usize.div_ceil(3) * 4);
    assert_eq!((&short["payload_base64"], &queue["total"]), (&json!("YeI="), &json!(4)));

    *running.world.controlled.lock().unwrap() = Err(ControlError::NoSession);
    let missing = connection.ask("GET", "/api/v1/sessions/dev/messages", GOOD);
    assert_eq!((missing.status(), missing.problem_code().as_str()), (404, "no_session"));
}

#[test]
fn bad_input_and_clients_are_rejected() {
    let (running, mut connection) = running_as(Role::Viewer);
    let mut status = |path: &str| connection.ask("GET", &format!("/api/v1/{path}"), GOOD).status();
    for path in [
        "refusals?limit=0",
        "refusals?client=a",
        "refusals?client_id=",
        "clients/%00/details",
        "sessions/%00/messages",
        "sessions/a/messages?limit=0",
        "sessions/a/messages?limit=101",
        "sessions/a/messages?after=1",
    ] {
        assert_eq!(status(path), 400, "{path}");
    }

    *running.world.role.lock().unwrap() = Role::Client;
    for path in ["refusals", "clients/a/details", "sessions/a/messages"] {
        assert_eq!(status(path), 403, "{path}");
    }
}
