//! One sheet becomes users, identities and a fleet.

use crate::common::{call, cli, outcome, parsed};
use crate::inboxes::devices::{WITHIN, persistent, subscribed};
use crate::rules::{api, assert_error};
use rollcall_test_cluster::config::{ADMIN, OPERATOR};
use rollcall_test_cluster::mqtt::{Connect, Connection, Version};
use rollcall_test_cluster::{Cluster, Options, deadline, http};
use serde_json::{Value, json};

/// More than one batch, and too many for the native hash.
const DEVICES: usize = 2100;

fn sheet(more: &str) -> String {
    let rows: String = (0..DEVICES).map(|n| format!("m{n};;secret-{n};site {};\"on the\nroof\"\r\n", n % 7)).collect();
    format!("\u{feff}Client ID;User name;Password;Site;Remarks\r\n{rows}{more}")
}

fn import(cluster: &Cluster, text: &str, flags: &[&str]) -> (Option<i32>, String) {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), text).unwrap();

    let path = file.path().to_str().unwrap();
    let arguments = ["devices", "import", path, "--fleet", "meters", "--label", "site", "--skip", "remarks"];
    outcome(cli(cluster, (0, ADMIN), &[&arguments[..], flags].concat()).output())
}

#[track_caller]
fn assert_imports(cluster: &Cluster, text: &str, flags: &[&str], expected: &str) {
    let (code, output) = import(cluster, text, flags);
    assert!(code == Some(0) && output.contains(expected), "{output}");
}

fn login(client_id: &str, user: &str, password: &str) -> Connect {
    Connect::new(Version::V5, client_id).account(Some(user), Some(password))
}

fn wait_for_counts(cluster: &Cluster, fleet: &str, online: usize, never_connected: usize) {
    deadline::until("the counts of the fleet", WITHIN, || {
        let counts =
            parsed(&api(cluster, cluster.nodes.len() / 2, "GET", &format!("fleets/{fleet}/counts"), &Value::Null));
        let is_expected = counts["online"] == online && counts["never_connected"] == never_connected;
        if is_expected { Ok(()) } else { Err(counts.to_string()) }
    });
}

fn a_wrong_row_changes_nothing(cluster: &Cluster) {
    let wrong = sheet(&format!("m1;;other\r\n\r\nboss;{};guessed\r\n", OPERATOR.0));
    let (code, output) = import(cluster, &wrong, &[]);
    assert_eq!(code, Some(1), "{output}");
    assert!(output.contains("row 2102: the client id \"m1\" is also in row 3"), "{output}");
    assert!(output.contains("row 2104: the user") && output.contains("has the role operator"), "{output}");

    let authorization = http::basic(ADMIN.0, ADMIN.1);
    let headers = [("Authorization", authorization.as_str())];
    let target = "/api/v1/device-sheets?unknown=skip&fleet=meters";
    let response = http::post(cluster.nodes[1].addresses.admin, target, &headers, wrong.as_bytes()).unwrap();
    assert_error(&response, 422, "row 2102");

    assert_eq!(parsed(&call(cluster, (0, OPERATOR), "GET", "device-identities", &Value::Null))["total"], 0);
    for path in ["users/m0", "fleets/meters"] {
        assert_eq!(api(cluster, 0, "GET", path, &Value::Null).status, 404, "{path}");
    }
}

#[test]
fn a_sheet_becomes_users_identities_and_a_fleet_and_can_be_repeated() {
    let cluster = Cluster::start(Options::beside_others());
    a_wrong_row_changes_nothing(&cluster);

    let shared = |password: &str| sheet(&format!("bus-1;buses;{password}\r\nbus-2;buses;{password}\r\n"));
    assert_imports(&cluster, &shared("first"), &[], "users: 2101 created");
    assert!(api(&cluster, 0, "GET", "audit", &Value::Null).text().contains("a sheet of 2102 devices"));

    let identity = parsed(&api(&cluster, 2, "GET", "device-identities/m8", &Value::Null));
    let labels = json!([{"name": "site", "value": "site 1"}, {"name": "fleet", "value": "meters"}]);
    assert_eq!(
        [&identity["username"], &identity["keyless"], &identity["properties"]],
        [&json!("m8"), &json!(true), &labels]
    );

    assert_eq!(api(&cluster, 0, "PUT", "fleets/buses", &json!({"usernames": ["buses"]})).status, 201);
    wait_for_counts(&cluster, "buses", 0, 2);

    let mut meter = cluster.connect_as(0, &login("m8", "m8", "secret-8"));
    let mut bus = cluster.connect_as(0, &login("bus-2", "buses", "first"));
    wait_for_counts(&cluster, "meters", 2, DEVICES);

    assert_imports(&cluster, &shared("first"), &[], "users: 0 created, 0 updated, 2101 unchanged");
    bus.ping().unwrap();

    let (code, output) = import(&cluster, "Client ID;User name;Password;Site;Remarks\r\nbus-1;buses;outdated", &[]);
    assert!(code == Some(1) && output.contains("replaces the password of 1 user (\"buses\")"), "{output}");
    bus.ping().unwrap();

    assert_imports(&cluster, &shared("second"), &["--yes"], "users: 0 created, 1 updated, 2100 unchanged");
    assert!(Connection::connect(cluster.nodes[0].addresses.mqtt, &login("bus-1", "buses", "first")).is_err());
    cluster.connect_as(0, &login("bus-1", "buses", "second")).ping().unwrap();
    meter.ping().unwrap();

    let (code, output) = import(&cluster, &sheet("bus-1;;third\r\n"), &[]);
    assert!(code == Some(1) && output.contains("row 2102: the row has a password but no user name"), "{output}");
    assert!(output.contains("stored user is \"buses\""), "{output}");

    assert_eq!(api(&cluster, 0, "DELETE", "users/m9", &Value::Null).status, 204);
    let (code, output) = import(&cluster, &shared("second"), &[]);
    assert!(code == Some(1) && output.contains("row 11: the user was deleted"), "{output}");
    assert!(Connection::connect(cluster.nodes[0].addresses.mqtt, &login("m9", "m9", "secret-9")).is_err());
    assert_imports(&cluster, &shared("second"), &["--recreate-users"], "users: 1 created");

    let folder = tempfile::tempdir().unwrap();
    let backup = folder.path().join("backup").to_str().unwrap().to_owned();
    let run = |cluster: &Cluster, arguments: &[&str]| {
        let (code, output) = outcome(cli(cluster, (0, ADMIN), arguments).output());
        assert_eq!(code, Some(0), "{output}");
        output
    };
    let exported = run(&cluster, &["devices", "export", "-"]);
    assert!(exported.contains(r#""username":"buses""#));
    run(&cluster, &["backup", "--output", &backup]);
    drop(cluster);

    let mut cluster = Cluster::awaiting_restore(Options::beside_others());
    run(&cluster, &["restore", &backup]);
    cluster.wait_ready();
    assert!(run(&cluster, &["devices", "export", "-"]) == exported, "the identities differ after the restore");
}

#[test]
fn a_confirmed_plan_limits_its_change() {
    let cluster = Cluster::start(Options { nodes: 1, replicas: 1, ..Options::beside_others() });
    let authorization = http::basic(ADMIN.0, ADMIN.1);
    let post = |path: &str, body: &str| {
        let target = format!("/api/v1/{path}");
        http::post(cluster.nodes[0].addresses.admin, &target, &[("Authorization", &authorization)], body.as_bytes())
            .unwrap()
    };
    let at_site = |site: &str| json!({"keyless": true, "properties": [{"name": "site", "value": site}]});
    let put = |path: &str, body: &Value| assert!(api(&cluster, 0, "PUT", path, body).status < 300, "{path}");

    put("fleets/oslo", &json!({"properties": {"site": "oslo"}}));
    put("device-identities/a", &at_site("oslo"));
    put("device-identities/b", &at_site("rome"));

    let moves = "Client ID,property.site\na,bergen\nb,bergen";
    assert_error(&post("device-sheets", moves), 409, "consent_required");
    let shown = parsed(&post("device-sheets/check", moves))["plan"]["confirm"].clone();
    assert_eq!(shown, "devices_updated:2,fleet_left:1");

    put("device-identities/b", &at_site("oslo"));
    assert_error(&post("device-sheets?confirm=fleet_left:1,devices_updated:2", moves), 409, "removes 2 devices");
    wait_for_counts(&cluster, "oslo", 0, 2);

    assert_eq!(post("device-sheets?confirm=fleet_left:2,devices_updated:2", moves).status, 200);
    wait_for_counts(&cluster, "oslo", 0, 0);

    // Two people edit the version that both have read.
    let read = api(&cluster, 0, "GET", "device-identities/a", &Value::Null);
    let headers = [("Authorization", authorization.as_str()), ("If-Match", read.header("etag").unwrap())];
    let edit = |site| {
        let body = at_site(site).to_string();
        let target = "/api/v1/device-identities/a";
        http::send_json(cluster.nodes[0].addresses.admin, "PUT", target, &headers, &body).unwrap().status
    };
    assert_eq!(["first", "second"].map(edit), [200, 412]);
}

#[test]
fn a_removal_after_a_dry_run_spares_the_sessions_that_went_offline_since() {
    let cluster = Cluster::start(Options { nodes: 1, replicas: 1, ..Options::beside_others() });
    let remove = |body: Value| parsed(&api(&cluster, 0, "POST", "session-removals", &body));
    let leave = |client_id: &str, offline: u64| {
        subscribed(&cluster, 0, &persistent(Version::V311, client_id), "t", 1).disconnect().unwrap();
        deadline::until("the session is offline", WITHIN, || {
            let plan = remove(json!({"client_id": "till-*", "dry_run": true}));
            if plan["sessions"] == offline { Ok(plan) } else { Err(plan.to_string()) }
        })
    };

    let shown = leave("till-1", 1);
    leave("till-2", 2);

    assert_eq!(remove(json!({"client_id": "till-*", "as_of": shown["as_of"]}))["examples"], json!(["till-1"]));
}

#[test]
fn an_id_that_has_lost_its_leading_zeros_needs_consent() {
    let cluster = Cluster::start(Options { nodes: 1, replicas: 1, ..Options::beside_others() });
    let sheet = |ids: &[&str]| format!("Client ID;Site;Remarks\n{};oslo;\n", ids.join(";oslo;\n"));
    assert_imports(&cluster, &sheet(&["00123", "7"]), &[], "2 created");
    let _unlisted = cluster.connect(0, "0456");

    let (code, output) = import(&cluster, &sheet(&["123", "456", "7", "8"]), &[]);
    assert!(code == Some(1) && output.contains(r#"2 devices ("123", "456") beside known ones"#), "{output}");

    assert_imports(&cluster, &sheet(&["123", "456", "7", "8"]), &["--yes"], "3 created");
}
