//! The same change gets the same findings through the API, a command, `apply` and an import, and in their dry runs.

use crate::common::{call, cli, outcome, parsed};
use crate::inboxes::devices::{WITHIN, persistent, publish, subscribed};
use rollcall_test_cluster::config::{ADMIN, USER};
use rollcall_test_cluster::mqtt::{Version, user_connect};
use rollcall_test_cluster::{Cluster, deadline};
use serde_json::{Value, json};

#[derive(Debug)]
enum Way<'a> {
    /// The method, the path and the body.
    Api(&'a str, &'a str, Value),
    /// The arguments, and the content of the file that `FILE` stands for.
    Command(&'a str, String),
}

fn run(cluster: &Cluster, line: &str, content: &str) -> String {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, content).unwrap();
    let line = line.replace("FILE", file.path().to_str().unwrap());
    let (code, text) = outcome(cli(cluster, (1, ADMIN), &Vec::from_iter(line.split(' '))).output());
    assert_eq!(code, Some(0), "{line}: {text}");
    text
}

/// Returns the findings in the response header.
fn send(cluster: &Cluster, method: &str, path: &str, body: &Value) -> Value {
    let response = call(cluster, (0, ADMIN), method, path, body);
    assert!(response.status < 300, "{method} {path}: {}", response.text());
    serde_json::from_str(response.header("rollcall-findings").unwrap_or("[]")).unwrap()
}

fn dry_run(cluster: &Cluster, way: &Way<'_>) -> Value {
    let result: Value = match way {
        Way::Api(method, path, body) => parsed(&call(cluster, (2, ADMIN), method, &format!("dry-run/{path}"), body)),
        Way::Command(line, content) => {
            let text = run(cluster, &format!("{line} --dry-run --json"), content);
            serde_json::from_str(text.lines().next().unwrap()).unwrap()
        }
    };

    result.get("change_findings").unwrap_or(&result["findings"]).clone()
}

/// Makes the change in each way, each time after `prepare`. `expected` has a part of each finding.
fn assert_same<T>(cluster: &Cluster, prepare: impl Fn() -> T, ways: &[Way<'_>], expected: &[&str]) {
    let mut first = None;
    for way in ways {
        let _clients = prepare();
        let findings = deadline::until(&format!("{way:?} finds {expected:?}"), WITHIN, || {
            let found = dry_run(cluster, way).as_array().cloned().unwrap_or_default();
            let has_parts = found.iter().zip(expected).all(|(one, part)| one.to_string().contains(part));
            if has_parts && found.len() == expected.len() { Ok(found) } else { Err(json!(found).to_string()) }
        });
        assert_eq!(first.get_or_insert_with(|| findings.clone()), &findings, "{way:?}");

        match way {
            Way::Api(method, path, body) => assert_eq!(send(cluster, method, path, body), json!(findings), "{way:?}"),
            Way::Command(line, content) => {
                let text = run(cluster, line, content);
                for finding in &findings {
                    assert_eq!(text.matches(finding["message"].as_str().unwrap()).count(), 1, "{line}: {text}");
                }
            }
        }
    }
}

fn a_policy_change(cluster: &Cluster, effect: &str, topics: &[&str], expected: &[&str]) {
    let policy = |topics: &[&str]| json!({"name": "p", "effect": effect, "actions": ["sub"], "username": USER.0, "resources": topics});
    let manifest = format!(
        "[[policies]]\nname='p'\neffect='{effect}'\nactions=['sub']\nusername='{}'\nresources={topics:?}",
        USER.0
    );

    let mut ways = vec![
        Way::Api("PUT", "policies/p", policy(topics)),
        Way::Api("POST", "policy-changes", json!({"set": [policy(topics)]})),
        Way::Command("policies set FILE", policy(topics).to_string()),
        Way::Command("apply FILE", manifest),
    ];

    let prepare = || send(cluster, "POST", "policy-changes", &json!({"set": [policy(&["old"])], "place": 0}));

    // Nobody has written the policies of an import, so even one that denies needs consent.
    let import = json!({"prefix": "p", "policies": [policy(topics)], "replace": true});
    if effect == "deny" {
        prepare();
        assert!(call(cluster, (0, ADMIN), "POST", "policies", &import).text().contains("consent_required"));
    } else {
        ways.push(Way::Api("POST", "policies", import));
    }

    assert_same(cluster, prepare, &ways, expected);

    send(cluster, "DELETE", "policies/p", &Value::Null);
}

fn a_fleet_with_a_typo(cluster: &Cluster) {
    send(cluster, "PUT", "device-identities/never-seen", &json!({}));

    let fleet = json!({"client_ids": ["car-*", "never-*", "cra-*"]});
    let ways = [
        Way::Command("apply FILE", format!("[fleets.f]\nclient_ids = {}", fleet["client_ids"])),
        Way::Command("fleets set f --client-id car-* --client-id never-* --client-id cra-*", String::new()),
        Way::Command("resources set fleets f FILE", fleet.to_string()),
        Way::Api("PUT", "fleets/f", fleet),
    ];
    assert_same(cluster, || (), &ways, &[r#"matches \"cra-*\";"#]);
}

fn a_deleted_user(cluster: &Cluster) {
    let manifest = run(cluster, "export", "");
    let ways = [
        Way::Api("DELETE", "users/seller?confirm=records_discarded", Value::Null),
        Way::Api("POST", "user-deletions?confirm=records_discarded", json!({"usernames": ["seller", "unknown"]})),
        Way::Command("users remove seller --discard-records", String::new()),
        Way::Command("apply FILE --prune=users --discard-records", manifest),
    ];

    let prepare = || {
        send(cluster, "PUT", "users/seller", &json!({"password": "x"}));
        let device = |id| persistent(Version::V5, id).account(Some("seller"), Some("x"));
        subscribed(cluster, 0, &device("offline"), "queued", 1).disconnect().unwrap();
        publish(cluster, 0, "queued", 1, 0..3);
        subscribed(cluster, 0, &device("online"), "other", 1)
    };

    assert_same(
        cluster,
        prepare,
        &ways,
        &[r#"2 (\"offline\", \"online\"); their queued messages: 3"#, "(3) are discarded", "disconnected: 1"],
    );

    let _online = prepare();
    for way in [("DELETE", "users/seller", Value::Null), ("POST", "user-deletions", json!({"usernames": ["seller"]}))] {
        let refusal = call(cluster, (0, ADMIN), way.0, way.1, &way.2).text();
        assert!(refusal.contains("(3)") && refusal.contains("--discard-records"), "{refusal}");
    }

    let users = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&users, "username,password\nnewcomer,a-long-secret").unwrap();
    let import = ["import", "users", users.path().to_str().unwrap(), "--prune"];
    let (code, text) = outcome(cli(cluster, (0, ADMIN), &import).output());
    assert!(code == Some(1) && text.contains("--discard-records") && text.contains("nothing was imported"), "{text}");
    assert_eq!(call(cluster, (0, ADMIN), "GET", "users/newcomer", &Value::Null).status, 404);

    let confirm = parsed(&call(cluster, (0, ADMIN), "DELETE", "dry-run/users/seller", &Value::Null))["confirm"].clone();
    publish(cluster, 0, "queued", 1, 3..4);
    let outdated = format!("users/seller?confirm={}", confirm.as_str().unwrap());
    assert!(call(cluster, (0, ADMIN), "DELETE", &outdated, &Value::Null).text().contains("plan_changed"));

    send(cluster, "DELETE", "users/seller?confirm=records_discarded", &Value::Null);
}

fn a_deleted_sink(cluster: &Cluster) {
    let ways = [
        Way::Api("DELETE", "sinks/s?confirm=records_discarded", Value::Null),
        Way::Command("resources remove sinks s --discard-records", String::new()),
        Way::Command("apply FILE --prune=sinks --discard-records", "[sinks]".to_owned()),
    ];

    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let sink = json!({"type": "http", "url": format!("http://{}/", silent.local_addr().unwrap())});
    let prepare = || {
        send(cluster, "PUT", "sinks/s", &sink);
        send(cluster, "PUT", "rules/r", &json!({"sql": "SELECT * FROM \"spooled\"", "sinks": ["s"]}));
        publish(cluster, 0, "spooled", 1, 0..2);
        assert_eq!(send(cluster, "DELETE", "rules/r", &Value::Null)[0]["code"], "rule_stopped");
    };
    assert_same(cluster, prepare, &ways, &["records (2) are discarded"]);
}

fn a_demoted_user(cluster: &Cluster) {
    send(cluster, "PUT", "policies/default_policy", &json!({"effect": "allow", "actions": ["connect", "pub", "sub"]}));
    send(cluster, "PUT", "users/reader", &json!({"password": "a long password", "role": "viewer"}));

    let _reader = subscribed(
        cluster,
        0,
        &user_connect(Version::V5, "reader").account(Some("reader"), Some("a long password")),
        "$events/alarm_cleared",
        0,
    );

    let demote = [Way::Command("users set reader --role client", String::new())];
    assert_same(cluster, || (), &demote, &["suspended: 1", "role_lowered"]);
}

#[test]
fn a_change_gets_the_same_findings_on_every_path() {
    let cluster = &Cluster::beside_others();
    let _car = subscribed(cluster, 2, &user_connect(Version::V5, "car-1"), "cmd", 0);

    a_policy_change(cluster, "allow", &[], &["allows_all_topics"]);
    a_policy_change(
        cluster,
        "deny",
        &["cmd", "$share/g/old"],
        &["suspended: 1", "deny_narrowed", "share_prefix", "car-1"],
    );
    a_deleted_user(cluster);
    a_deleted_sink(cluster);
    a_fleet_with_a_typo(cluster);
    subscribed(cluster, 0, &persistent(Version::V5, "car-2"), "cmd", 1).disconnect().unwrap();

    let block = [Way::Command("block-rules set b --client-id car-*", String::new())];
    assert_same(cluster, || (), &block, &["disconnected: 1", "cannot connect again: 1"]);
    assert_same(cluster, || (), &[Way::Api("DELETE", "block-rules/b", Value::Null)], &["block_lifted"]);

    a_demoted_user(cluster);
}
