//! Every write route leaves an audit record. The routes come from the OpenAPI document of the route table.

use super::records;
use crate::common::parsed;
use crate::rules::api;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rollcall_test_cluster::{Cluster, Options, http_target::HttpTarget};
use serde_json::{Value, json};
use std::{collections::BTreeSet, net::Ipv4Addr};

const NOT_AUDITED: &[(&str, &str)] = &[
    ("POST messages", "traffic would displace the changes"),
    ("POST clients/{client_id}/call", "traffic would displace the changes"),
    ("POST sign-in/code-flow", "stores nothing, and has no caller yet"),
    ("POST sign-in/device-flow", "stores nothing, and has no caller yet"),
    ("POST rules/test", "read-only"),
    ("POST roll-call", "read-only"),
    ("POST device-sheets/preview", "read-only"),
    ("POST device-sheets/check", "read-only"),
    ("POST policies/explain", "read-only"),
    ("POST manifest/plan", "read-only; only a comparison of secrets is recorded"),
];

/// Routes that need more nodes, a file or a failure, with their action and the scenario that checks the record.
const CHECKED_ELSEWHERE: &[(&str, &str, &str)] = &[
    ("POST nodes/{name}/drain", "drain", "access::audit"),
    ("DELETE nodes/{name}/drain", "undrain", "access::audit"),
    ("DELETE nodes/{name}", "leave", "operating::membership"),
    ("POST session-removals", "delete_session", "operating::session_removal"),
    ("POST device-sheets", "import_device_identities", "access::device_sheets"),
    ("POST revocation-lists", "put_revocation_list", "access::revocation_lists"),
    ("DELETE revocation-lists/{id}", "delete_revocation_list", "access::revocation_lists"),
    ("POST sign-in/code", "sign_in", "access::authenticators::sso, through the device flow"),
    ("POST sign-in/device-code", "sign_in", "access::authenticators::sso"),
    ("DELETE sign-in", "delete_token", "access::authenticators::sso"),
    ("POST backup", "restore", "operating::resources"),
    ("POST sinks/{name}/blocking-records/{position}/skip", "skip_record", "integration::troubleshooting"),
    ("POST sinks/{name}/dead-letters/retry", "retry_dead_letters", "integration::rules"),
    ("DELETE sinks/{name}/dead-letters", "delete_dead_letters", "integration::rules"),
    ("POST sources/{name}/dead-letters/retry", "retry_dead_letters", "integration::bridge"),
    ("DELETE sources/{name}/dead-letters", "delete_dead_letters", "integration::bridge"),
];

/// Each line has the method, the route, the value of its parameters, the action and the body. `$id` is the `id` of the
/// last response that had one, and `$ca` that of the certificate authority. Actions on clients and sinks are recorded
/// before they run, so they need not succeed.
const REQUESTS: &str = r#"
PUT log-level - set_log_level {"directives":"info"}
PUT replicas - set_replicas {"replicas":3}
POST rebalance - start_rebalance {}
DELETE rebalance - cancel_rebalance null
POST clients/{client_id}/subscriptions c subscribe {"filter":"a"}
PUT clients/{client_id}/subscriptions/{filter} c subscribe {}
DELETE clients/{client_id}/subscriptions/{filter} c unsubscribe null
DELETE clients/{client_id} c kick_client null
POST client-kicks - kick_client {"client_ids":["c"]}
DELETE sessions/{client_id} c delete_session null
DELETE retained/{topic} kept delete_retained null
DELETE retained?filter=a - delete_retained null
POST login-refreshes - refresh_logins {}
PUT users/{username} u put_user {"password":"one"}
PUT users/{username}/password u set_user_password {"password":"two"}
PUT users/{username}/password u rotate_password {"password":"three","overlap_s":60}
DELETE users/{username}/previous-password u end_password_overlap null
POST manifest/password-checks - compare_secrets {"users":[{"username":"u","password":"two"}]}
DELETE users/{username} u delete_user null
POST users - import_users {"users":[{"username":"v","password":"one"}]}
POST user-deletions - delete_users {"usernames":["v"]}
POST manifest/users - change_users {"users":[{"username":"w","role":"client","password":"one"}]}
POST tokens - add_token {"role":"viewer"}
DELETE tokens/{id} $id delete_token null
POST certificate-authorities - register_authority {"certificate":$authority}
POST certificates - register_certificate {"certificate":$device}
PUT certificates/{id} $id set_certificate_state {"state":"INACTIVE"}
DELETE certificates/{id} $id delete_certificate null
PUT certificate-authorities/{id} $ca set_authority_active {"state":"INACTIVE"}
DELETE certificate-authorities/{id} $ca delete_authority null
POST device-identities - import_device_identities {"client_id":"d"}
PUT device-identities/{client_id} e put_device_identity {}
DELETE device-identities/{client_id} e delete_device_identity null
DELETE devices/{client_id} d decommission_device null
PUT policies/{name} p put_policy {"effect":"allow","actions":["pub"]}
POST policy-changes - set_policies {"set":[{"name":"q","effect":"allow","actions":["sub"]}],"place":0}
PUT policies/{name}/place p move_policy {"place":0}
DELETE policies/{name} p delete_policy null
POST policies - import_policies {"prefix":"m","policies":[{"name":"m1","effect":"allow","actions":["pub"]}]}
PUT block-rules/{name} b put_block_rule {"kind":"username","include":"x"}
DELETE block-rules/{name} b delete_block_rule null
POST manifest/settings - change_resources $manifest
POST fleets/{name}/retire trucks retire_devices {"client_ids":["truck-1"]}
PUT alert-rules/{name}/setup down change_resources {"rule":{"fleet":"trucks","kind":"offline","for_s":600},"webhook":{"url":"http://$http/"}}
PUT alert-rules/{name}/setup down put_resource {"rule":{"fleet":"trucks","kind":"offline","for_s":900},"webhook":{"url":"http://$http/"}}
POST alert-rules/{name}/test down test_connection null
PUT sinks/{name} out put_resource {"type":"http","url":"http://$http/"}
POST sinks/{name}/test out test_connection {"type":"http","url":"http://$http/"}
POST sinks/{name}/resync out resync_sink {}
POST sources/{name}/test in test_connection {"type":"mqtt","url":"mqtt://$mqtt","filters":["a"]}
POST sso-providers/{name}/test missing test_connection {"redirect_uri":"http://localhost/"}
POST backup/{id}/confirm 0123456789abcdef0123456789abcdef confirm_backup null
"#;

fn get(cluster: &Cluster, path: &str) -> Value {
    parsed(&api(cluster, 0, "GET", path, &Value::Null))
}

fn write_routes(cluster: &Cluster) -> BTreeSet<String> {
    let document = get(cluster, "openapi.json");
    let mut routes = BTreeSet::new();
    for (path, operations) in document["paths"].as_object().unwrap() {
        for method in operations.as_object().unwrap().keys().filter(|method| *method != "get") {
            routes.insert(format!("{} {}", method.to_uppercase(), path.trim_start_matches("/api/v1/")));
        }
    }

    routes
}

/// Returns the certificates of an authority and of its device.
fn certificates() -> (String, String) {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, "authority");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);

    let authority =
        CertifiedIssuer::self_signed(params, KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap()).unwrap();
    let device = CertificateParams::default()
        .signed_by(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(), &authority)
        .unwrap();
    (authority.pem(), device.pem())
}

/// Returns [`REQUESTS`] with complete bodies, followed by a PUT and a DELETE for each kind of resource.
fn requests(cluster: &Cluster, target: &HttpTarget) -> String {
    let mut lines = vec![REQUESTS.trim().to_owned()];
    for kind in get(cluster, "resource-kinds")["kinds"].as_array().unwrap() {
        let path = kind["kind"].as_str().unwrap();
        let mut body = kind["example"].clone();
        if let Some(url) = body.get_mut("url") {
            *url = json!(if path == "sinks" { "http://$http/" } else { "mqtt://$mqtt" });
        }

        lines.push(format!("PUT {path}/{{name}} default put_resource {body}"));
        lines.push(format!("DELETE {path}/{{name}} default delete_resource null"));
    }

    let fleet = json!({"section": "fleets", "name": "trucks", "fields": {"client_ids": ["truck-*"]}, "references": []});
    let mut manifest = json!({"manifest": {"sections": [], "entries": [fleet]}});
    let plan = parsed(&api(cluster, 0, "POST", "manifest/plan", &manifest));
    manifest["planned"] = json!([plan["changes"][0]["target"]]);

    let (authority, device) = certificates();
    lines
        .join("\n")
        .replace("$manifest", &manifest.to_string())
        .replace("$authority", &json!(authority).to_string())
        .replace("$device", &json!(device).to_string())
        .replace("$http", &target.address.to_string())
        .replace("$mqtt", &cluster.nodes[0].addresses.mqtt.to_string())
}

#[test]
fn every_write_route_leaves_a_record_or_is_a_named_exception() {
    let target = HttpTarget::start(Ipv4Addr::LOCALHOST.into());
    let cluster = Cluster::start(Options { nodes: 1, replicas: 1, ..Options::beside_others() });
    let mut unchecked = write_routes(&cluster);
    for (route, reason) in NOT_AUDITED {
        assert!(unchecked.remove(*route), "{route} ({reason}) is not a route");
    }
    for (route, action, scenario) in CHECKED_ELSEWHERE {
        assert!(unchecked.remove(*route), "{route} ({scenario}) is not a route");
        assert!(records(&cluster, 0, &format!("action={action}")).is_empty());
    }
    parsed(&api(&cluster, 0, "POST", "messages", &json!({"topic": "kept", "payload": "1", "qos": 1, "retain": true})));

    let mut id = String::new();
    let mut authority = String::new();
    for line in requests(&cluster, &target).lines() {
        let [method, route, value, action, body] = line.splitn(5, ' ').collect::<Vec<_>>()[..] else {
            panic!("{line}")
        };

        let path: Vec<&str> = route.split('/').map(|part| if part.starts_with('{') { value } else { part }).collect();
        let path = path.join("/").replace("$id", &id).replace("$ca", &authority);

        // The first count also proves that the filter knows an action that has no record yet.
        let count = || records(&cluster, 0, &format!("action={action}")).len();
        let before = count();
        let response = api(&cluster, 0, method, &path, &serde_json::from_str::<Value>(body).unwrap());
        assert!(count() > before, "{line} left no record: {} {}", response.status, response.text());

        if let Some(created) = serde_json::from_slice::<Value>(&response.body).unwrap_or_default()["id"].as_str() {
            id = created.to_owned();
        }

        if action == "register_authority" {
            authority.clone_from(&id);
        }

        unchecked.remove(&format!("{method} {}", route.split('?').next().unwrap()));
    }
    assert!(unchecked.is_empty(), "add these routes to REQUESTS, or name them as exceptions: {unchecked:?}");
}
