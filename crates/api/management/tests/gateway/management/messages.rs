//! Messages on the management API: topics, shared groups, retained messages, and publishing.

use crate::{
    fakes::{Call, GOOD, start_with},
    management::{fleets::adopt_format_8, resources::with_format_7, running_as},
    raw_http::parsed,
};
use rollcall_contracts::{
    ControlError, Interest, InterestPage, InterestQuery, InterestedMember, NodeInterest, PublishError, Role,
};
use rollcall_http_gateway::{GatewayConfig, PublishLimits};
use rollcall_types::{ClientId, Message, MessageProperties, NodeId, QoS};
use serde_json::json;

fn message(topic: &str, payload: &[u8]) -> Message {
    Message {
        topic: topic.into(),
        payload: payload.to_vec(),
        qos: QoS::AtLeastOnce,
        retain: true,
        properties: MessageProperties::default(),
    }
}

#[test]
fn topics_are_listed_with_their_nodes_in_pages() {
    let (running, mut connection) = running_as(Role::Viewer);
    let at =
        |node: Option<u64>, subscriptions| NodeInterest { node: node.map(NodeId), subscriptions, members: Vec::new() };
    *running.world.interests.lock().unwrap() = InterestPage {
        interests: vec![Interest {
            filter: "a/+".into(),
            nodes: vec![at(None, 2), at(Some(9), 1), at(Some(9), 2)],
            more_members: false,
        }],
        unresponsive_groups: Vec::new(),
        next: Some("a/+".into()),
        unresponsive_nodes: vec![NodeId(4)],
    };

    let page = parsed(&connection.ask("GET", "/api/v1/topics?prefix=a&after=a%2F%23&limit=1", GOOD).body);
    let nine = NodeId(9).to_string();
    let expected = json!({
        "topics": [{"filter": "a/+", "nodes": ["n4", nine], "subscriptions": 5}], "next": "a/+", "unanswered": ["n4"],
    });
    assert_eq!(page, expected);

    let asked = InterestQuery { prefix: "a".into(), after: "a/#".into(), limit: 1, with_members: false };
    assert!(running.world.calls().contains(&Call::Interests(asked)));

    for bad in ["limit=0", "limit=1001", "filter=a"] {
        assert_eq!(connection.ask("GET", &format!("/api/v1/topics?{bad}"), GOOD).status(), 400, "{bad}");
    }

    *running.world.controlled.lock().unwrap() = Err(ControlError::Unavailable { may_have_happened: false });
    assert_eq!(connection.ask("GET", "/api/v1/topics", GOOD).status(), 503);
}

#[test]
fn broadcast_subscriptions_are_listed_with_the_most_frequent_reason_first() {
    let (_running, mut connection) = running_as(Role::Viewer);
    let broadcast = json!([
        {"reason": "shared", "subscriptions": 2, "examples": [{"client_id": "c", "filter": "$share/g/a"}]},
        {"reason": "condition", "subscriptions": 1, "examples": []},
    ]);

    let expected = json!({
        "pattern_routes": true, "folded": 9, "broadcast": broadcast, "broadcast_filters": 3,
        "inbox_folded": 5, "inbox_broadcast": 4, "unanswered": ["n4"],
    });
    assert_eq!(parsed(&connection.ask("GET", "/api/v1/routing", GOOD).body), expected);
}

#[test]
fn shared_groups_are_listed_with_members_and_lag() {
    let (running, mut connection) = running_as(Role::Viewer);
    let member = |id: &str, connected, lag| InterestedMember { client_id: ClientId::new(id).unwrap(), connected, lag };
    let at = NodeInterest { node: None, subscriptions: 1, members: vec![member("c", true, 3), member("d", false, 4)] };
    let interests = vec![Interest { filter: "$share/g/a/#".into(), nodes: vec![at], more_members: false }];
    *running.world.interests.lock().unwrap() = InterestPage { interests, ..InterestPage::default() };

    let page = parsed(&connection.ask("GET", "/api/v1/shared-groups?prefix=g", GOOD).body);
    let members = json!([
        {"client_id": "c", "node": "n4", "connected": true, "lag": 3},
        {"client_id": "d", "node": "n4", "connected": false, "lag": 4},
    ]);
    let group = json!({"group": "g", "filter": "a/#", "members": members, "more_members": false, "lag": 7});
    assert_eq!(page, json!({"shared_groups": [group], "next": null, "unanswered": []}));

    let asked = InterestQuery { prefix: "$share/g".into(), limit: 100, with_members: true, ..Default::default() };
    assert!(running.world.calls().contains(&Call::Interests(asked)));
}

#[test]
fn retained_messages_are_counted_and_cleared_by_filter() {
    let (running, mut connection) = with_format_7();
    adopt_format_8(&running, 0);
    *running.world.role.lock().unwrap() = Role::Operator;
    running.world.retained.lock().unwrap().extend(["a", "b", "b/1", "c"].map(|topic| message(topic, b"x")));

    let page = parsed(&connection.ask("GET", "/api/v1/retained?limit=1&count=true", GOOD).body);
    assert_eq!(
        json!([page["total"], page["retained"][0]["stored_at"], page["retained"][0]["client_id"]]),
        json!([4, 7, "car"])
    );

    for bad in ["", "?prefix=", "?filter=", "?filter=%23&prefx=b", "?filter=%23&limit=1"] {
        assert_eq!(connection.ask("DELETE", &format!("/api/v1/retained{bad}"), GOOD).status(), 400, "{bad}");
    }

    let cleared = parsed(&connection.ask("DELETE", "/api/v1/retained?filter=b%2F%23", GOOD).body);
    assert_eq!(cleared, json!({"deleted": 2, "cursor": null}));
    assert_eq!(parsed(&connection.ask("GET", "/api/v1/retained?count=true", GOOD).body)["total"], 2);
    assert_eq!(parsed(&connection.ask("GET", "/api/v1/audit", GOOD).body)["audit"][0]["object"], "b/#");
}

#[test]
fn retained_messages_are_listed_read_and_deleted() {
    let (running, mut connection) = running_as(Role::Operator);
    let topics = ["a", "b", "b/1", "c", "c/1"];
    running.world.retained.lock().unwrap().extend(topics.map(|topic| message(topic, topic.as_bytes())));

    let mut listed = Vec::new();
    let mut target = "/api/v1/retained?limit=3".to_owned();
    loop {
        let page = parsed(&connection.ask("GET", &target, GOOD).body);
        let topics = page["retained"].as_array().unwrap().iter().map(|one| one["topic"].as_str().unwrap().to_owned());
        listed.push(topics.collect::<Vec<_>>());
        let Some(cursor) = page["cursor"].as_str() else { break };
        target = format!("/api/v1/retained?limit=3&cursor={cursor}");
    }
    assert_eq!(listed, [vec!["a", "b", "b/1"], vec!["c", "c/1"]]);

    let below = parsed(&connection.ask("GET", "/api/v1/retained?prefix=b%2F", GOOD).body);
    assert_eq!(below["retained"].as_array().unwrap().len(), 1);

    let one = parsed(&connection.ask("GET", "/api/v1/retained/b%2F1", GOOD).body);
    assert_eq!(one, json!({"topic": "b/1", "payload": "b/1", "qos": 1, "retain": true, "properties": {}}));
    assert_eq!(connection.ask("DELETE", "/api/v1/retained/b%2F1", GOOD).status(), 204);
    assert_eq!(connection.ask("DELETE", "/api/v1/retained/b%2F1", GOOD).problem_code(), "no_retained_message");
    assert_eq!(connection.ask("GET", "/api/v1/retained/b%2F1", GOOD).problem_code(), "no_retained_message");
    assert_eq!(connection.ask("GET", "/api/v1/retained/%2B", GOOD).problem_code(), "bad_topic");

    let audit = parsed(&connection.ask("GET", "/api/v1/audit", GOOD).body);
    assert_eq!((audit["audit"].as_array().unwrap().len(), &audit["audit"][0]["object"]), (1, &json!("b/1")));

    for bad in ["filter=%24share%2Fg%2Fa", "filter=a%23", "cursor=x", "limit=1001", "topic=a"] {
        assert_eq!(connection.ask("GET", &format!("/api/v1/retained?{bad}"), GOOD).status(), 400, "{bad}");
    }
}

#[test]
fn an_operator_publishes_text_and_bytes_with_all_mqtt_options() {
    let (running, mut connection) = running_as(Role::Operator);
    let body = json!({
        "topic": "a/b", "payload": "hi", "qos": 2, "retain": true, "client_id": "ops",
        "properties": {
            "payload_format_indicator": 1, "message_expiry_interval": 60, "content_type": "text/plain",
            "response_topic": "r", "correlation_data_base64": "/wA=", "user_properties": [{"name": "k", "value": "v"}],
        },
    });

    let answer = connection.put("POST", "/api/v1/messages", GOOD, &body.to_string());
    assert_eq!((answer.status(), answer.body.as_str()), (200, r#"{"matched":true}"#));

    let bytes = r#"{"topic":"x","payload_base64":"/wA="}"#;
    assert_eq!(connection.put("POST", "/api/v1/messages", GOOD, bytes).status(), 200);

    let properties = MessageProperties {
        utf8_payload: true,
        expiry_s: Some(60),
        content_type: Some("text/plain".into()),
        response_topic: Some("r".into()),
        correlation_data: Some(vec![0xff, 0]),
        user: vec![("k".into(), "v".into())],
    };

    let first = Message { qos: QoS::ExactlyOnce, properties, ..message("a/b", b"hi") };
    let second = Message { qos: QoS::AtMostOnce, retain: false, ..message("x", &[0xff, 0]) };
    let published = |call| matches!(call, Call::Publish(..)).then_some(call);
    let calls: Vec<Call> = running.world.calls().into_iter().filter_map(published).collect();
    let expected = [
        Call::Publish("user0".into(), "ops".into(), first),
        Call::Publish("user0".into(), "management".into(), second),
    ];
    assert_eq!(calls, expected);

    *running.world.published.lock().unwrap() = Err(PublishError::NotAuthorized);
    assert_eq!(connection.put("POST", "/api/v1/messages", GOOD, bytes).problem_code(), "not_authorized");

    for (body, status) in [
        ("{}", 400),
        ("x", 400),
        (r#"{"topic":"a","properties":{"other":1}}"#, 400),
        (r#"{"topic":"a","other":1}"#, 400),
        (r#"{"topic":"a/#"}"#, 400),
        (r#"{"topic":"a","client_id":""}"#, 400),
        (r#"{"topic":"a","payload":"a","payload_base64":"YQ=="}"#, 422),
        (r#"{"topic":"a","payload_base64":"!"}"#, 422),
        (r#"{"topic":"a","qos":3}"#, 422),
        (r#"{"topic":"a","properties":{"payload_format_indicator":2}}"#, 422),
        (r#"{"topic":"a","properties":{"response_topic":"+"}}"#, 422),
        (r#"{"topic":"a","properties":{"content_type":"\u0000"}}"#, 422),
        (r#"{"topic":"a","properties":{"user_properties":[{"name":"\u0000","value":""}]}}"#, 422),
    ] {
        assert_eq!(connection.put("POST", "/api/v1/messages", GOOD, body).status(), status, "{body}");
    }

    *running.world.role.lock().unwrap() = Role::Viewer;
    assert_eq!(connection.put("POST", "/api/v1/messages", GOOD, bytes).problem_code(), "role_too_low");
}

#[test]
fn the_message_size_limit_applies_to_the_payload() {
    let publish = PublishLimits { payload_bytes_max: 4, ..PublishLimits::default() };
    let running = start_with(GatewayConfig { publish, ..GatewayConfig::default() });
    *running.world.role.lock().unwrap() = Role::Operator;
    let mut connection = running.connect_admin();
    assert_eq!(connection.put("POST", "/api/v1/messages", GOOD, r#"{"topic":"a","payload":"1234"}"#).status(), 200);
    assert_eq!(connection.put("POST", "/api/v1/messages", GOOD, r#"{"topic":"a","payload":"12345"}"#).status(), 413);
}

#[test]
fn properties_and_filters_have_the_limits_of_mqtt_clients() {
    let publish = PublishLimits { packet_bytes_max: 8, topic_bytes_max: 6, topic_levels_max: 2, payload_bytes_max: 8 };
    let running = start_with(GatewayConfig { publish, ..GatewayConfig::default() });
    *running.world.role.lock().unwrap() = Role::Operator;

    for (content_type, status) in [("a", 200), ("ab", 413)] {
        let body = json!({"topic": "a", "payload": "1234", "properties": {"content_type": content_type}}).to_string();
        assert_eq!(running.connect_admin().put("POST", "/api/v1/messages", GOOD, &body).status(), status);
    }

    for (filter, limit) in [("1234567", "topic_bytes_max"), ("a%2Fb%2Fc", "topic_levels_max")] {
        for route in ["subscribe?filter", "trace?topic"] {
            let response = running.connect_admin().ask("GET", &format!("/api/v1/{route}={filter}"), GOOD);
            assert!(response.status() == 400 && response.body.contains(limit), "{response:?}");
        }

        let response =
            running.connect_admin().put("PUT", &format!("/api/v1/clients/c/subscriptions/{filter}"), GOOD, "{}");
        assert!(response.status() == 422 && response.body.contains(limit), "{response:?}");
    }
}

#[test]
fn sessions_are_listed_shown_and_deleted() {
    let (running, mut connection) = running_as(Role::Operator);
    let session = json!({
        "client_id": "away", "username": "ada", "connected": false, "subscriptions": 2,
        "queued_messages": 3, "queued_bytes": 40, "dropped_messages": 7, "expiry_s": 60, "expires_in_ms": 500,
    });
    assert_eq!(parsed(&connection.ask("GET", "/api/v1/sessions/away", GOOD).body), session);

    let page = parsed(&connection.ask("GET", "/api/v1/sessions?after=a%2Fb&limit=1", GOOD).body);
    assert_eq!(page, json!({"sessions": [session], "next": "a/b"}));

    for bad in ["limit=0", "limit=1001", "cursor=a"] {
        assert_eq!(connection.ask("GET", &format!("/api/v1/sessions?{bad}"), GOOD).status(), 400, "{bad}");
    }

    assert_eq!(connection.ask("DELETE", "/api/v1/sessions/away", GOOD).status(), 204);
    assert!(running.world.calls().contains(&Call::Kick("away".into(), true)));

    *running.world.controlled.lock().unwrap() = Err(ControlError::NotConnected);
    assert_eq!(parsed(&connection.ask("DELETE", "/api/v1/sessions/away", GOOD).body)["code"], "no_session");
}
