//! Users, policies and block rules are changed at one node, hold at once on all, and act on who is connected already.

pub(crate) mod audit;
pub(crate) mod authenticators;
mod client_id_rules;
mod client_ids;
pub(crate) mod confinement;
mod deleted_users;
pub(crate) mod device_identities;
mod device_sheets;
mod findings;
mod flood;
mod guessing;
mod imported_users;
mod jwt;
pub(crate) mod limits;
mod login_refresh;
mod one_decision;
mod open_files;
mod password_verifiers;
mod policies;
mod postgres_logins;
mod privacy;
pub(crate) mod quota;
pub(crate) mod quota_grants;
pub(crate) mod quota_messages;
mod random_changes;
mod reloaded_files;
mod replaced_credentials;
mod revocation_lists;
mod roles;
pub(crate) mod slowed;
pub(crate) mod suspensions;
mod tls_devices;

use crate::common::{account_connect, assert_closed, assert_hears, call, call_as, json_of};
use crate::presence::events::{next_event, text, watcher};
use rollcall_test_cluster::http::basic;
use rollcall_test_cluster::mqtt::{Connect, Connection, Refused, Version};
use rollcall_test_cluster::{Cluster, deadline};
use rollcall_test_cluster::{
    config::{ADMIN, OPERATOR, USER},
    mqtt::user_connect,
};
use serde_json::{Value, json};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(10);
/// A block rule's time, long enough to be seen at work.
const BLOCKED_S: u64 = 6;
const NOT_AUTHORIZED: u8 = 0x87;
const BANNED: u8 = 0x8A;

fn refused(cluster: &Cluster, place: usize, connect: &Connect) -> Refused {
    match Connection::connect(cluster.nodes[place].addresses.mqtt, connect) {
        Ok(_) => panic!("{} was let in", connect.client_id()),
        Err(refused) => refused,
    }
}

fn a_policy_changed_on_one_node_stops_a_subscription_on_another(cluster: &Cluster) {
    let mut reader = cluster.connect(1, "reader");
    reader.subscribe("home/#").unwrap();
    reader.subscribe("other/#").unwrap();
    let policy = json!({"effect": "deny", "actions": ["sub"], "resources": ["home/#"], "username": USER.0});
    let created = call(cluster, (0, ADMIN), "PUT", "policies/no-home", &policy);
    assert_eq!(created.status, 201, "{}", created.text());
    let tag = created.header("etag").unwrap().to_owned();
    // At the end it changes nothing: the policy before it decides. In the first place it does.
    let moved = call(cluster, (0, ADMIN), "PUT", "policies/no-home/place", &json!({"place": 0}));
    assert_eq!(moved.status, 204, "{}", moved.text());
    suspensions::await_suspended(cluster, "reader", &["home/#"]);

    let mut writer = cluster.connect(2, "writer");
    assert_eq!(writer.publish_acknowledged("home/1", b"secret", false).unwrap() & 0x80, 0);
    assert_eq!(writer.publish_acknowledged("other/1", b"free", false).unwrap(), 0);
    assert_hears(&mut reader, "other/1", b"free", SOON);
    let refusal = reader.subscribe("home/1").unwrap_err();
    assert!(refusal.contains("135"), "0x87 in SUBACK: {refusal}");

    let question = json!({"action": "sub", "topic": "home/1", "client_id": "reader", "username": USER.0});
    deadline::until("every node explains it alike", SOON, || {
        for place in 0..3 {
            let explained = json_of(&call(cluster, (place, ADMIN), "POST", "policies/explain", &question));
            let expected = json!({"allowed": false, "decided_by": "policy", "rule": "no-home", "stored_user": true});
            if explained != expected {
                return Err(format!("n{}: {explained}", place + 1));
            }
        }

        Ok(())
    });

    // Changed for a state that is no more.
    let admin = basic(ADMIN.0, ADMIN.1);
    let path = "policies/no-home";
    let allow = json!({"effect": "allow", "actions": ["sub"], "resources": ["home/#"]});
    let changed = call_as(cluster, (1, &admin), "PUT", path, &[("If-Match", &tag)], &allow);
    assert_eq!(changed.status, 200, "{}", changed.text());

    let late = call_as(cluster, (2, &admin), "DELETE", path, &[("If-Match", &tag)], &Value::Null);
    assert_eq!((late.status, json_of(&late)["code"].as_str()), (412, Some("precondition_failed")));

    deadline::until("it is allowed again", SOON, || reader.subscribe("home/1"));
}

#[test]
fn a_block_rule_made_on_one_node_closes_clients_of_another_until_it_expires() {
    let cluster = Cluster::beside_others();
    let mut events = watcher(&cluster, 0, "events", "$events/client_disconnected", 1);
    let bad = user_connect(Version::V5, "bad-5");
    let bad_3 = user_connect(Version::V311, "bad-3");
    let mut new = cluster.connect_as(2, &bad);
    let mut old = cluster.connect_as(2, &bad_3);
    let mut good = cluster.connect(2, "good");

    let rule = json!({"kind": "client_id", "include": "bad*", "expires_in_s": BLOCKED_S});
    let operator = basic(OPERATOR.0, OPERATOR.1);
    let made = call_as(&cluster, (0, &operator), "PUT", "block-rules/bad", &[], &rule);
    assert_eq!(made.status, 201, "{}", made.text());
    assert_closed(&mut new, NOT_AUTHORIZED, SOON);
    assert_closed(&mut old, NOT_AUTHORIZED, SOON);

    let mut reasons = Vec::new();
    while reasons.len() < 2 {
        let (_, event) = next_event(&mut events, SOON).expect("an event");
        reasons.push((text(&event, "clientid").to_owned(), text(&event, "reason").to_owned()));
    }

    reasons.sort();
    let told = |id: &str| (id.to_owned(), "not_authorized".to_owned());
    assert_eq!(reasons, [told("bad-3"), told("bad-5")]);

    good.ping().unwrap();
    assert_eq!(refused(&cluster, 2, &bad), Refused::Code(BANNED));
    assert_eq!(refused(&cluster, 2, &bad_3), Refused::Code(5));

    deadline::until("the rule has expired", Duration::from_secs(BLOCKED_S) + SOON, || {
        Connection::connect(cluster.nodes[2].addresses.mqtt, &bad).map(|_| ()).map_err(|refused| format!("{refused:?}"))
    });

    let gone = call_as(&cluster, (1, &operator), "GET", "block-rules/bad", &[], &Value::Null);
    assert_eq!((gone.status, json_of(&gone)["code"].as_str()), (404, Some("unknown_block_rule")));
}

fn a_deleted_user_is_closed_and_every_change_is_recorded(cluster: &Cluster) {
    let user = json!({"role": "client", "password": "a password"});
    let made = call(cluster, (1, ADMIN), "PUT", "users/temp", &user);
    assert_eq!(made.status, 201, "{}", made.text());
    assert_eq!(json_of(&made), json!({"username": "temp", "role": "client", "scram": false}));

    let connect = account_connect(("temp", "a password"), Version::V5, "of-temp");
    let mut connection = deadline::until("the user is known everywhere", SOON, || {
        let to = cluster.nodes[2].addresses.mqtt;
        Connection::connect(to, &connect).map(|(connection, _)| connection).map_err(|refused| format!("{refused:?}"))
    });

    // It manages nothing, not even its own password.
    let own = basic("temp", "a password");
    let other = json!({"password": "another"});
    assert_eq!(call_as(cluster, (2, &own), "PUT", "users/user0/password", &[], &other).status, 403);
    assert_eq!(call_as(cluster, (2, &own), "GET", "users", &[], &Value::Null).status, 403);
    assert_eq!(call_as(cluster, (2, &own), "PUT", "users/temp/password", &[], &other).status, 403);
    assert_eq!(call(cluster, (2, ADMIN), "PUT", "users/temp/password", &other).status, 204);

    assert_closed(&mut connection, NOT_AUTHORIZED, SOON);
    let mut connection = cluster.connect_as(2, &account_connect(("temp", "another"), Version::V5, "of-temp"));

    assert_eq!(call(cluster, (0, ADMIN), "DELETE", "users/temp", &Value::Null).status, 204);
    assert_closed(&mut connection, NOT_AUTHORIZED, SOON);
    assert_eq!(refused(cluster, 2, &account_connect(("temp", "another"), Version::V5, "of-temp")), Refused::Code(0x86));
    assert_eq!(json_of(&call(cluster, (0, ADMIN), "DELETE", "users/temp", &Value::Null))["code"], "unknown_user");
    assert_eq!(json_of(&call(cluster, (0, ADMIN), "DELETE", "users/admin0", &Value::Null))["code"], "last_admin");

    // A token made on one node counts on the others, for its role.
    let issued =
        json_of(&call(cluster, (0, ADMIN), "POST", "tokens", &json!({"role": "viewer", "remark": "dashboard"})));
    let bearer = format!("Bearer {}", issued["token"].as_str().unwrap());
    let listed = deadline::until("the token counts everywhere", SOON, || {
        let listed = call_as(cluster, (2, &bearer), "GET", "users", &[], &Value::Null);
        if listed.status == 200 { Ok(listed) } else { Err(listed.text()) }
    });

    let names: Vec<Value> =
        json_of(&listed)["users"].as_array().unwrap().iter().map(|u| u["username"].clone()).collect();
    assert_eq!(names, ["admin0", "nobody", "operator0", "user0"]);
    assert!(!listed.text().contains("argon2"), "{}", listed.text());
    assert_eq!(call_as(cluster, (2, &bearer), "PUT", "users/x", &[], &user).status, 403);

    let token = format!("tokens/{}", issued["id"].as_str().unwrap());
    assert_eq!(call(cluster, (2, ADMIN), "DELETE", &token, &Value::Null).status, 204);

    deadline::until("the token counts no more", SOON, || {
        match call_as(cluster, (1, &bearer), "GET", "users", &[], &Value::Null).status {
            401 => Ok(()),
            other => Err(other.to_string()),
        }
    });

    let audit = deadline::until("every node has the record", SOON, || {
        let audit = json_of(&call(cluster, (1, ADMIN), "GET", "audit?limit=3", &Value::Null));
        if audit["audit"][0]["action"] == "delete_token" { Ok(audit) } else { Err(audit.to_string()) }
    });

    let lines: Vec<(&str, &str, &str, &str)> = audit["audit"]
        .as_array()
        .unwrap()
        .iter()
        .map(|one| (text(one, "by"), text(one, "node"), text(one, "action"), text(one, "source")))
        .collect();

    let here = "127.0.0.1";
    assert_eq!(
        lines,
        [
            ("admin0", "n3", "delete_token", here),
            ("admin0", "n1", "add_token", here),
            ("admin0", "n1", "delete_user", here)
        ]
    );

    let older = json_of(&call(cluster, (1, ADMIN), "GET", &format!("audit?before={}", audit["next"]), &Value::Null));
    let actions: Vec<&str> = older["audit"].as_array().unwrap().iter().map(|one| text(one, "action")).collect();
    assert_eq!((actions, text(&older["audit"][0], "by")), (vec!["set_user_password", "put_user"], "admin0"));
}

/// The first reads the audit log from its beginning.
#[test]
fn changes_of_users_and_policies_act_on_every_node() {
    let cluster = Cluster::beside_others();
    a_deleted_user_is_closed_and_every_change_is_recorded(&cluster);
    a_policy_changed_on_one_node_stops_a_subscription_on_another(&cluster);
}
