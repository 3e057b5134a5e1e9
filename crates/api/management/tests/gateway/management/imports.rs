//! Batches of users and policies on the management API.

use crate::{fakes::GOOD, management::resources::with_format_7, raw_http::Connection};
use serde_json::{Value, json};

const HASH: &str = "$salted$md5$prefix$c2FsdA$AAECAwQFBgcICQoLDA0ODw";

fn post(connection: &mut Connection, path: &str, body: &Value) -> (u16, Value) {
    let answer = connection.put("POST", &format!("/api/v1/{path}"), GOOD, &body.to_string());
    assert!(!answer.body.contains("hunter2") && !answer.body.contains("AAECAwQF"), "{}", answer.body);
    (answer.status(), serde_json::from_str(&answer.body).unwrap())
}

#[test]
fn each_user_has_a_result_which_a_dry_run_predicts() {
    let (running, mut connection) = with_format_7();
    let users = json!([
        {"username": "hashed", "password_hash": HASH},
        {"username": "02:00:01", "password": "hunter2"},
        {"username": "root", "password_hash": HASH},
        {"username": "hashed", "password": "hunter2"},
        {"username": "token:b", "password_hash": HASH},
        {"username": "no-hash", "password_hash": "hunter2"},
        {"username": "neither"},
    ]);

    let results = |report: &Value| -> Vec<Value> {
        report["users"].as_array().unwrap().iter().map(|user| user["result"].clone()).collect()
    };

    let predicted = post(&mut connection, "users", &json!({"users": users, "dry_run": true}));
    let first = post(&mut connection, "users", &json!({"users": users}));
    assert_eq!(first, predicted);
    assert_eq!(results(&first.1), ["created", "created", "exists", "invalid", "invalid", "invalid", "invalid"]);
    assert_eq!(first.1["users"][2], json!({"username": "root", "result": "exists", "role": "admin"}));

    let (_, second) = post(&mut connection, "users", &json!({"users": users}));
    assert_eq!(results(&second)[..3], ["unchanged", "exists", "exists"]);
    assert_eq!(running.world.cluster.lock().unwrap().access().audit().len(), 1);

    let too_many = vec![json!({"username": "u", "password": "hunter2"}); 101];
    assert_eq!(post(&mut connection, "users", &json!({"users": too_many})).0, 422);
}

#[test]
fn a_policy_set_is_validated_as_a_whole_and_replaced_only_on_request() {
    let (_running, mut connection) = with_format_7();
    let policy =
        |name: &str, topic: &str| json!({"name": name, "effect": "deny", "actions": ["pub"], "resources": [topic]});
    for second in [policy("m-2", "a+"), policy("m-2", "%u/#"), policy("m-1", "a"), policy("other", "a")] {
        let body = json!({"prefix": "m-", "policies": [policy("m-1", "a"), second]});
        let (status, problem) = post(&mut connection, "policies", &body);
        assert!(status == 422 && problem["detail"].as_str().unwrap().starts_with("policies[1]"), "{problem}");
    }
    assert_eq!(post(&mut connection, "policies", &json!({"prefix": "def", "policies": []})).0, 422);

    for (topic, replace, dry_run, result) in [
        ("a", false, true, "created"),
        ("a", false, false, "created"),
        ("a", false, false, "unchanged"),
        ("b", false, false, "exists"),
        ("b", true, false, "replaced"),
    ] {
        let body = json!({"prefix": "m-", "policies": [policy("m-1", topic)], "replace": replace, "dry_run": dry_run});
        let (status, mut response) = post(&mut connection, "policies", &body);
        let code = response.as_object_mut().unwrap().remove("findings").map(|all| all[0]["code"].clone());
        assert_eq!(code, replace.then(|| json!("deny_narrowed")));
        assert_eq!((status, response), (200, json!({"result": result, "place": 0})));
    }
}
