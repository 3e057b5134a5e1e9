//! On default settings, a device that a policy, an ACL or an identity describes gets nothing beyond that.

use super::postgres_logins::{log_in, one_node};
use crate::common::{account_connect, assert_closed, call, cli, json_of, outcome};
use crate::rules::{api, assert_error, put_rule};
use rollcall_test_cluster::config::ADMIN;
use rollcall_test_cluster::http_target::HttpTarget;
use rollcall_test_cluster::mqtt::{Connection, Version, user_connect};
use rollcall_test_cluster::{Cluster, Options};
use serde_json::{Value, json};

const PASSWORD: &str = "a-long-secret";
const ADMINISTRATIVE_ACTION: u8 = 0x98;

/// Replaces the policies of the harness with those of a cluster that has no configuration.
pub(crate) fn use_default_policy(cluster: &Cluster) {
    put_rule(cluster, "policies/default_policy", &json!({"effect": "allow", "actions": ["connect", "pub", "sub"]}));
    for name in ["nobody-connects", "all-others-may", "operators-read-events"] {
        assert_eq!(api(cluster, 0, "DELETE", &format!("policies/{name}"), &Value::Null).status, 204);
    }
}

fn device(cluster: &Cluster, user: &str, client_id: &str) -> Result<Connection, u8> {
    log_in(cluster, 0, &account_connect((user, PASSWORD), Version::V5, client_id))
}

/// Returns whether the client may publish to the topic, and subscribe to it.
fn access(connection: &mut Connection, topic: &str) -> [bool; 2] {
    [connection.publish_acknowledged(topic, b"", false).unwrap() < 0x80, connection.subscribe(topic).is_ok()]
}

#[test]
fn an_allow_policy_confines_its_clients_and_is_removed_only_with_consent() {
    let cluster = Cluster::start(one_node(String::new()));
    use_default_policy(&cluster);
    put_rule(&cluster, "users/meter-1", &json!({"password": PASSWORD, "role": "client"}));
    let mut meter = device(&cluster, "meter-1", "first-meter").unwrap();
    let mut backend = cluster.connect(0, "backend");

    let policy = json!({"name": "meters", "effect": "allow", "username": "meter-*",
        "actions": ["connect", "pub", "sub"], "resources": ["meters/${Username}/#"]});
    let preview = json_of(&api(&cluster, 0, "POST", "policy-changes", &json!({"set": [policy], "dry_run": true})));
    assert_eq!(preview["impact"]["examples"], json!(["first-meter"]), "{preview}");

    assert_error(&api(&cluster, 0, "PUT", "policies/meters", &policy), 409, "consent_required");
    assert!(meter.publish_acknowledged("meters/meter-2/a", b"", false).unwrap() < 0x80);

    put_rule(&cluster, "policies/meters?confirm=clients_affected:1", &policy);
    assert_eq!(access(&mut meter, "meters/meter-1/a"), [true; 2]);
    assert_eq!(access(&mut meter, "meters/meter-2/a"), [false; 2]);
    assert_eq!(access(&mut backend, "meters/meter-2/b"), [true; 2]);

    let remove = |flags: &[&str]| {
        outcome(cli(&cluster, (0, ADMIN), &[&["policies", "remove", "meters"], flags].concat()).output())
    };
    let (code, text) = remove(&[]);
    assert!(code == Some(1) && text.contains("--widen"), "{text}");
    assert_eq!(access(&mut meter, "meters/meter-2/c"), [false; 2]);

    assert_eq!(remove(&["--widen"]).0, Some(0));
    assert_eq!(access(&mut meter, "meters/meter-2/d"), [true; 2]);
}

#[test]
fn the_acl_of_an_http_login_confines_it() {
    let service = HttpTarget::start([127, 0, 0, 1].into());
    let acl = json!([{"permission": "allow", "action": "all", "topic": "devices/a/#"}]);
    service.set_json_body(json!({"result": "allow", "acl": acl}).to_string());
    service.respond_with(|_| Some(200));

    let more = format!("[auth]\nauthenticators = ['users', 'http']\n[auth.http]\nurl = '{}'\n", service.url());
    let cluster = Cluster::start(one_node(more));
    use_default_policy(&cluster);

    let mut connection = device(&cluster, "device-a", "a").unwrap();
    assert_eq!(access(&mut connection, "devices/a/state"), [true; 2]);
    assert_eq!(access(&mut connection, "devices/b/command"), [false; 2]);
}

#[test]
fn only_the_user_that_an_identity_names_connects_under_its_client_id() {
    let cluster = Cluster::start(Options { partitions: 1, replicas: 1, ..Options::beside_others() });
    let stranger = user_connect(Version::V5, "charger-1").persistent(false);
    let mut early = log_in(&cluster, 1, &stranger).unwrap();

    let sheet = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(sheet.path(), format!("Client ID,Password\ncharger-1,{PASSWORD}\ncharger-2,{PASSWORD}\n")).unwrap();
    let import = |flags: &[&str]| {
        let arguments = [&["devices", "import", sheet.path().to_str().unwrap()], flags].concat();
        outcome(cli(&cluster, (0, ADMIN), &arguments).output())
    };

    // No way to name the user takes the session unasked.
    let (code, text) = import(&[]);
    assert!(
        code == Some(1) && text.contains("a persistent session with its queue") && text.contains("--yes"),
        "{text}"
    );

    let identity = json!({"client_id": "charger-1", "username": "charger-1", "keyless": true});
    for (method, path) in [("PUT", "device-identities/charger-1"), ("POST", "device-identities")] {
        let response = call(&cluster, (0, ADMIN), method, path, &identity);
        assert!(response.status == 409 && response.text().contains("consent_required"), "{}", response.text());
    }
    assert_eq!(call(&cluster, (0, ADMIN), "GET", "device-identities/charger-2", &json!(null)).status, 404);
    cluster.assert_online(&[0], "charger-1", true);

    let (code, text) = import(&["--yes"]);
    assert_eq!(code, Some(0), "{text}");
    assert_closed(&mut early, ADMINISTRATIVE_ACTION, super::SOON);

    let assert_kept_out = || {
        for (node, client_id) in [(0, "charger-1"), (1, "charger-2"), (2, "charger-1")] {
            assert!(log_in(&cluster, node, &user_connect(Version::V5, client_id)).is_err(), "{client_id}");
            cluster.wait_online(&[node], client_id, false, super::SOON);
        }
    };
    assert_kept_out();

    // The stranger's stored session does not keep the device out.
    device(&cluster, "charger-1", "charger-1").unwrap().disconnect().unwrap();
    assert_kept_out();
}
