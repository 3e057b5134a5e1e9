//! Users, policies, block rules, tokens and the record of changes on the management API.

use crate::{
    fakes::GOOD,
    management::running_as,
    raw_http::{Answer, Connection},
};
use rollcall_contracts::Role;
use serde_json::{Value, json};

fn call(connection: &mut Connection, method: &str, path: &str, body: &str) -> Answer {
    connection.put(method, &format!("/api/v1/{path}"), GOOD, body)
}

fn with(connection: &mut Connection, header: &str, method: &str, path: &str, body: &str) -> Answer {
    connection.put(method, &format!("/api/v1/{path}"), &format!("{GOOD}{header}\r\n"), body)
}

fn read(answer: &Answer) -> Value {
    serde_json::from_str(&answer.body).unwrap_or_else(|error| panic!("{error}: {answer:?}"))
}

fn refusal(answer: &Answer) -> (u16, String) {
    assert_eq!(answer.header("content-type"), Some("application/problem+json"), "{answer:?}");
    (answer.status(), read(answer)["code"].as_str().unwrap().to_owned())
}

fn refused(status: u16, code: &str) -> (u16, String) {
    (status, code.to_owned())
}

#[test]
fn users_are_searched_filtered_by_role_and_counted() {
    let (_running, mut connection) = running_as(Role::Admin);
    assert_eq!(call(&mut connection, "PUT", "users/Super%C3%9Cser", r#"{"password":"1"}"#).status(), 201);

    for (query, first, total) in [
        ("after=root", json!("user0"), 3),
        ("search=user0", json!("user0"), 1),
        ("search=%C3%BCSER", json!("SuperÜser"), 1),
        ("role=client&limit=1", json!("SuperÜser"), 2),
        ("role=admin&search=ser", Value::Null, 0),
    ] {
        let page = read(&call(&mut connection, "GET", &format!("users?count=true&{query}"), ""));
        assert_eq!((&page["users"][0]["username"], &page["total"]), (&first, &json!(total)), "{query}");
    }

    for bad in ["users?role=king", "users?count=1"] {
        assert_eq!(refusal(&call(&mut connection, "GET", bad, "")), refused(400, "bad_parameter"));
    }
}

#[test]
fn a_weak_password_of_a_client_is_rejected_only_on_request() {
    let (_running, mut connection) = running_as(Role::Admin);
    for (path, status) in [("users/user0", 200), ("users/user0/password", 204)] {
        let weak = call(&mut connection, "PUT", path, r#"{"password":"1","reject_weak_password":true}"#);
        assert_eq!(refusal(&weak), refused(422, "weak_password"));
        for body in [r#"{"password":"1"}"#, r#"{"password":"correct horse","reject_weak_password":true}"#] {
            assert_eq!(call(&mut connection, "PUT", path, body).status(), status);
        }
    }
}

#[test]
fn a_management_role_gets_no_weak_or_unchecked_password() {
    let (running, mut connection) = running_as(Role::Admin);
    assert_eq!(
        call(&mut connection, "PUT", "users/ada", r#"{"role":"viewer","password":"correct horse"}"#).status(),
        201
    );
    let users = || running.world.cluster.lock().unwrap().users().clone();
    let before = users();

    let batch = |name: &str, password: Option<&str>| {
        let version = before.get(name).map(|user| format!("{:016x}", user.tag()));
        json!({"users": [{"username": name, "role": "admin", "password": password, "version": version}]}).to_string()
    };
    for (method, path, body) in [
        ("PUT", "users/user0", r#"{"role":"admin"}"#),
        ("PUT", "users/user0", r#"{"role":"viewer","password":"secret1"}"#),
        ("PUT", "users/user0", r#"{"role":"admin","password":"correct horse","overlap_s":60}"#),
        ("PUT", "users/ada", r#"{"role":"operator"}"#),
        ("PUT", "users/ada", r#"{"password":"1","reject_weak_password":false}"#),
        ("PUT", "users/ada/password", r#"{"password":"1"}"#),
        ("PUT", "users/new", r#"{"role":"operator","password":"1"}"#),
        ("PUT", "dry-run/users/user0", r#"{"role":"admin"}"#),
        ("POST", "manifest/users", &batch("user0", None)),
        ("POST", "manifest/users", &batch("new", Some("1"))),
    ] {
        assert_eq!(refusal(&call(&mut connection, method, path, body)), refused(422, "weak_password"), "{path} {body}");
    }
    assert_eq!(users(), before);

    for body in [r#"{"role":"admin","password":"correct horse"}"#, r#"{"role":"viewer"}"#, r#"{"role":"viewer"}"#] {
        assert_eq!(call(&mut connection, "PUT", "users/ada", body).status(), 200, "{body}");
    }
}

#[test]
fn user_crud_never_exposes_a_hash() {
    let (_running, mut connection) = running_as(Role::Admin);
    let made = call(
        &mut connection,
        "PUT",
        "users/gr%C3%B6%C3%9Fe%20x",
        r#"{"role":"operator","password":"a secret phrase"}"#,
    );
    assert_eq!((made.status(), read(&made)), (201, json!({"username": "größe x", "role": "operator", "scram": false})));

    let again = call(&mut connection, "PUT", "users/gr%C3%B6%C3%9Fe%20x", r#"{"role":"viewer"}"#);
    assert_eq!((again.status(), read(&again)["role"].as_str()), (200, Some("viewer")));

    let kept = call(&mut connection, "PUT", "users/gr%C3%B6%C3%9Fe%20x", r#"{"password":"another one"}"#);
    assert_eq!(read(&kept)["role"], "viewer", "a new password alone leaves the role");

    let listed = call(&mut connection, "GET", "users", "");
    let expected = json!({"users": [
        {"username": "größe x", "role": "viewer"},
        {"username": "root", "role": "admin"},
        {"username": "user0", "role": "client"},
    ], "next": null});
    assert_eq!(read(&listed), expected);

    let page = read(&call(&mut connection, "GET", "users?limit=1&after=gr%C3%B6%C3%9Fe+x", ""));
    assert_eq!(page, json!({"users": [{"username": "root", "role": "admin"}], "next": "root"}));
    assert_eq!(call(&mut connection, "PUT", "users/user0/password", r#"{"password":"new"}"#).status(), 204);
    assert_eq!(call(&mut connection, "DELETE", "users/user0", "").status(), 204);
    assert_eq!(refusal(&call(&mut connection, "DELETE", "users/user0", "")), refused(404, "unknown_user"));
    assert_eq!(refusal(&call(&mut connection, "GET", "users/user0", "")), refused(404, "unknown_user"));
    assert_eq!(refusal(&call(&mut connection, "DELETE", "users/root", "")), refused(409, "last_admin"));

    let audit = call(&mut connection, "GET", "audit", "");
    assert!(!audit.body.contains("$hash") && !audit.body.contains("secret"), "{}", audit.body);

    let actions: Vec<Value> =
        read(&audit)["audit"].as_array().unwrap().iter().map(|one| one["action"].clone()).collect();
    assert_eq!(actions, ["delete_user", "set_user_password", "put_user", "set_user_role", "put_user"]);

    let last = &read(&audit)["audit"][0];
    assert_eq!(
        (&last["by"], &last["source"], &last["object"]),
        (&json!("user0"), &json!("127.0.0.1"), &json!("user0"))
    );
}

#[test]
fn a_password_change_derives_scram_keys_if_enabled_and_otherwise_removes_them() {
    let (_running, mut connection) = running_as(Role::Admin);
    for (path, body, status, scram) in [
        ("users/dev", r#"{"role":"operator","password":"keyed one"}"#, 201, true),
        ("users/dev", r#"{"role":"viewer"}"#, 200, true),
        ("users/dev", r#"{"password":"another one"}"#, 200, false),
        ("users/dev/password", r#"{"password":"keyed two"}"#, 204, true),
    ] {
        assert_eq!(call(&mut connection, "PUT", path, body).status(), status, "{path} {body}");
        assert_eq!(read(&call(&mut connection, "GET", "users/dev", ""))["scram"], scram, "{path} {body}");
    }

    let audit = call(&mut connection, "GET", "audit", "");
    assert!(audit.body.contains("set_scram_keys") && !audit.body.contains("keyed"), "{}", audit.body);
}

#[test]
fn bodies_that_cannot_be_used_are_refused_with_a_code() {
    let (_running, mut connection) = running_as(Role::Admin);
    for (method, path, body, status, code) in [
        ("PUT", "users/x", "", 400, "bad_json"),
        ("PUT", "users/x", r#"{"role":"king","password":"p"}"#, 400, "bad_json"),
        ("PUT", "users/x", r#"{"role":"client","pasword":"p"}"#, 400, "bad_json"),
        ("PUT", "users/x", r#"{"role":"client"}"#, 422, "invalid_user"),
        ("PUT", "users/x", r#"{"username":"y","password":"p"}"#, 422, "invalid_user"),
        ("PUT", "users/a:b", r#"{"password":"p","role":"admin"}"#, 422, "invalid_user"),
        ("PUT", "users/key:b", r#"{"password":"p"}"#, 422, "invalid_user"),
        ("PUT", "users/token:b", r#"{"password":"p"}"#, 422, "invalid_user"),
        ("PUT", "users/x", r#"{"password":""}"#, 422, "invalid_password"),
        ("PUT", "users/user0", "{}", 400, "bad_json"),
        ("PUT", "users/x/password", r#"{"password":"p"}"#, 404, "unknown_user"),
        ("PUT", "policies/p", r#"{"effect":"allow"}"#, 400, "bad_json"),
        ("PUT", "policies/p", r#"{"effect":"allow","actions":[]}"#, 422, "invalid_policy"),
        ("PUT", "policies/p", r#"{"effect":"allow","actions":["pub"],"resources":["a+"]}"#, 422, "invalid_policy"),
        ("PUT", "policies/p", r#"{"effect":"allow","actions":["pub"],"ip":"lab"}"#, 422, "invalid_policy"),
        ("PUT", "policies/p", r#"{"effect":"allow","actions":["pub"],"retain":4}"#, 400, "bad_json"),
        ("PUT", "policies/p/place", r#"{"place":0}"#, 404, "unknown_policy"),
        ("PUT", "block-rules/b", r#"{"kind":"colour","include":"x"}"#, 400, "bad_json"),
        ("PUT", "block-rules/b", r#"{"kind":"address","include":"x"}"#, 422, "invalid_block_rule"),
        ("PUT", "block-rules/b", r#"{"kind":"username","include":"x","expires_in_s":0}"#, 422, "invalid_expiry"),
        ("PUT", "block-rules/b", r#"{"kind":"username","include":"x","expires_at":1000000}"#, 422, "invalid_expiry"),
        ("POST", "tokens", r#"{"role":"client"}"#, 422, "invalid_token"),
        ("POST", "tokens", "{}", 400, "bad_json"),
        ("POST", "policies/explain", r#"{"action":"pub","topic":"t"}"#, 400, "bad_json"),
        ("GET", "users?limit=0", "", 400, "bad_parameter"),
        ("GET", "users?lmit=1", "", 400, "bad_parameter"),
        ("DELETE", "tokens/t9", "", 404, "unknown_token"),
        ("DELETE", "block-rules/b", "", 404, "unknown_block_rule"),
        ("PUT", "users", "{}", 405, "method_not_allowed"),
    ] {
        assert_eq!(
            refusal(&call(&mut connection, method, path, body)),
            refused(status, code),
            "{method} {path} {body}"
        );
    }

    let large = format!(r#"{{"password":"{}"}}"#, "x".repeat(64 * 1024));
    assert_eq!(refusal(&call(&mut connection, "PUT", "users/x", &large)).0, 413);
}

#[test]
fn policies_keep_their_order_and_preconditions_are_enforced() {
    let (_running, mut connection) = running_as(Role::Admin);
    let allow = r#"{"effect":"allow","actions":["pub","sub"],"resources":["home/${ClientId}/#"],"ip":"10.0.0.0/8"}"#;
    let made = with(&mut connection, "If-None-Match: *", "PUT", "policies/home", allow);
    assert_eq!(made.status(), 201, "{made:?}");

    let shown = json!({
        "name": "home", "effect": "allow", "actions": ["pub", "sub"], "resources": ["home/${ClientId}/#"],
        "client_id": null, "username": null, "ip": "10.0.0.0/8", "qos": [0, 1, 2], "retain": 3
    });
    assert_eq!(read(&made), shown);

    let tag = made.header("etag").unwrap().to_owned();
    let twice = with(&mut connection, "If-None-Match: *", "PUT", "policies/home", allow);
    assert_eq!(refusal(&twice), refused(412, "precondition_failed"));
    assert_eq!(call(&mut connection, "PUT", "policies/home", allow).status(), 200, "the same once more");

    let known = with(&mut connection, &format!("If-None-Match: {tag}"), "GET", "policies/home", "");
    assert_eq!((known.status(), known.body.as_str()), (304, ""));

    let deny = r#"{"effect":"deny","actions":["connect"]}"#;
    assert_eq!(call(&mut connection, "PUT", "policies/none", deny).status(), 201);
    assert_eq!(call(&mut connection, "PUT", "policies/none/place", r#"{"place":0}"#).status(), 204);

    let listed = read(&call(&mut connection, "GET", "policies", ""));
    let names: Vec<&Value> = listed["policies"].as_array().unwrap().iter().map(|one| &one["name"]).collect();
    assert_eq!(names, ["none", "home"]);

    let changed = with(&mut connection, &format!("If-Match: {tag}"), "PUT", "policies/home", deny);
    assert_eq!(changed.status(), 200);

    let late = with(&mut connection, &format!("If-Match: {tag}"), "DELETE", "policies/home", "");
    assert_eq!(refusal(&late), refused(412, "precondition_failed"));

    let bad = with(&mut connection, "If-Match: home", "DELETE", "policies/home", "");
    assert_eq!(refusal(&bad), refused(400, "bad_precondition"));
    assert_eq!(with(&mut connection, "If-Match: *", "DELETE", "policies/home", "").status(), 204);
}

#[test]
fn an_authorization_decision_is_explained() {
    let (_running, mut connection) = running_as(Role::Admin);
    let question = r#"{"action":"pub","topic":"t","client_id":"c","username":"u","retain":true}"#;
    let explained = call(&mut connection, "POST", "policies/explain", question);
    let expected = json!({"allowed": true, "decided_by": "policy", "rule": "u as Some(\"c\") t", "stored_user": false});
    assert_eq!((explained.status(), read(&explained)), (200, expected));

    for (action, topic) in [("pub", "a/#"), ("sub", "a/#/b")] {
        let impossible = format!(r#"{{"action":"{action}","topic":"{topic}","client_id":"c"}}"#);
        let answer = call(&mut connection, "POST", "policies/explain", &impossible);
        assert_eq!(refusal(&answer), refused(400, "bad_topic"));
    }

    let claim = r#"{"action":"connect","acl":[{"permission":"allow","action":"publish"}]}"#;
    assert_eq!(refusal(&call(&mut connection, "POST", "policies/explain", claim)), refused(422, "invalid_acl"));
}

#[test]
fn block_rules_and_tokens_expire() {
    let (running, mut connection) = running_as(Role::Admin);
    let rule = r#"{"kind":"address","include":"192.0.2.0/24","excludes":["192.0.2.1"],"expires_in_s":60,"remark":"r"}"#;
    let made = call(&mut connection, "PUT", "block-rules/b", rule);
    let shown = json!({
        "name": "b", "kind": "address", "include": "192.0.2.0/24", "excludes": ["192.0.2.1"], "expires_at": 1_060_000,
        "remark": "r"
    });
    assert_eq!((made.status(), read(&made)), (201, shown));

    let issued = call(&mut connection, "POST", "tokens", r#"{"role":"operator","expires_at":1030000,"remark":"ci"}"#);
    let expected = json!({
        "token": "rct_t1_secret", "id": "t1", "role": "operator", "remark": "ci", "created_by": "user0",
        "created_at": 1_000_000, "expires_at": 1_030_000
    });
    assert_eq!((issued.status(), read(&issued)), (201, expected));

    let token = call(&mut connection, "GET", "tokens/t1", "");
    assert!(token.status() == 200 && !token.body.contains("secret") && !token.body.contains("hash"), "{token:?}");

    // The time comes with any change.
    let later = rollcall_cluster::ClusterCommand {
        at: rollcall_types::ClusterTime(1_060_000),
        change: rollcall_cluster::ClusterChange::DeletePolicy { name: "x".into() },
    };

    running.world.cluster.lock().unwrap().apply(rollcall_types::LogIndex(99), later);
    assert_eq!(read(&call(&mut connection, "GET", "block-rules", "")), json!({"block_rules": []}));
    assert_eq!(read(&call(&mut connection, "GET", "tokens", "")), json!({"tokens": []}));
    assert_eq!(refusal(&call(&mut connection, "GET", "tokens/t1", "")), refused(404, "unknown_token"));
}

#[test]
fn role_permissions_are_enforced() {
    let (running, mut connection) = running_as(Role::Admin);
    let set = |role| *running.world.role.lock().unwrap() = role;
    let rule = r#"{"kind":"username","include":"x"}"#;
    let policy = r#"{"effect":"deny","actions":["pub"]}"#;
    for (role, expected) in [
        (Role::Client, [403, 403, 403, 403, 403, 403]),
        (Role::Viewer, [200, 200, 403, 403, 403, 403]),
        (Role::Operator, [200, 200, 201, 403, 403, 403]),
        (Role::Admin, [200, 200, 200, 201, 201, 201]),
    ] {
        set(role);

        let got = [
            call(&mut connection, "GET", "audit", "").status(),
            call(&mut connection, "POST", "policies/explain", r#"{"action":"connect"}"#).status(),
            call(&mut connection, "PUT", "block-rules/b", rule).status(),
            call(&mut connection, "PUT", "policies/p", policy).status(),
            call(&mut connection, "PUT", "users/x", r#"{"password":"p"}"#).status(),
            call(&mut connection, "POST", "tokens", r#"{"role":"viewer"}"#).status(),
        ];
        assert_eq!(got, expected, "{role:?}");
    }

    // A person changes their own password. A device does not, and a token has none.
    for (role, own) in [(Role::Client, 403), (Role::Viewer, 204)] {
        set(role);
        let password = r#"{"password":"correct horse"}"#;
        assert_eq!(call(&mut connection, "PUT", "users/user0/password", password).status(), own);
        assert_eq!(call(&mut connection, "PUT", "users/other/password", password).status(), 403);
    }

    *running.world.bearer.lock().unwrap() = Some(("rct_t_s".into(), Role::Viewer));
    let bearer = "Authorization: Bearer rct_t_s\r\n";
    assert_eq!(connection.ask("GET", "/api/v1/users", bearer).status(), 200);
    assert_eq!(connection.put("PUT", "/api/v1/users/y", bearer, r#"{"password":"p"}"#).status(), 403);

    let wrong = connection.ask("GET", "/api/v1/users", "Authorization: Bearer rct_t_x\r\n");
    assert_eq!(refusal(&wrong), refused(401, "unauthorized"));
}

#[test]
fn without_a_quorum_a_change_is_a_503() {
    let (running, mut connection) = running_as(Role::Admin);
    *running.world.cut_off.lock().unwrap() = true;
    let answer = call(&mut connection, "DELETE", "users/user0", "");
    assert_eq!(refusal(&answer), refused(503, "no_quorum"));
    assert!(answer.header("retry-after").is_some());
    *running.world.cluster.lock().unwrap() = rollcall_cluster::ClusterState::default();
    assert_eq!(refusal(&call(&mut connection, "GET", "users", "")), refused(503, "not_ready"));
}

#[test]
fn a_deletion_of_users_is_bounded() {
    let (_running, mut connection) = running_as(Role::Admin);
    for (names, expected) in
        [(vec!["user0"; 2_001], refused(422, "invalid_user")), (vec!["user0", "a\nb"], refused(422, "invalid_user"))]
    {
        let body = json!({ "usernames": names }).to_string();
        assert_eq!(refusal(&call(&mut connection, "POST", "user-deletions", &body)), expected);
    }
}
