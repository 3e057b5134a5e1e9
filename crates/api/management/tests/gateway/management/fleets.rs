//! Fleets, alert rules and mutes: their resources, their queries on both ports, and their gauges.

use super::resources::with_format_7;
use crate::{
    fakes::{Call, GOOD, Running, fleets::DEVICES},
    raw_http::{Answer, Connection, parsed},
};
use rollcall_cluster::{ClusterChange, ClusterCommand};
use rollcall_contracts::{Role, StatusError};
use rollcall_fleets::{AlertCondition, Definitions, DeviceOrder, FLEETS_MAX, Pattern, Retirement};
use rollcall_resources::fleet_definitions;
use rollcall_types::{LogIndex, NodeId};
use serde_json::{Value, json};

const QUERIES: [&str; 5] =
    ["/fleet-counts", "/fleets/trucks/counts", "/fleets/trucks/devices", "/fleets/trucks/flapping", "/alerts"];

/// Repeating it only advances the cluster's time.
pub(super) fn adopt_format_8(running: &Running, after_ms: u64) {
    let mut state = running.world.cluster.lock().unwrap();
    let index = LogIndex(state.applied().0 + 1);
    let at = state.time().plus_ms(after_ms);
    let change = ClusterChange::AdoptFormat { version: 8, asked: [NodeId(1)].into() };
    state.apply(index, ClusterCommand { at, change });
}

fn with_trucks() -> (Running, Connection) {
    let (running, mut admin) = with_format_7();
    let fleet = json!({"client_ids": ["truck-*"]});
    adopt_format_8(&running, 0);
    *running.world.fleets.exist.lock() = true;
    assert_eq!(put(&mut admin, "fleets/trucks", &fleet).status(), 201);
    (running, admin)
}

fn put(admin: &mut Connection, path: &str, body: &Value) -> Answer {
    admin.put("PUT", &format!("/api/v1/{path}"), GOOD, &body.to_string())
}

fn get(connection: &mut Connection, target: &str) -> Value {
    let response = connection.ask("GET", target, GOOD);
    assert_eq!(response.status(), 200, "{target}: {}", response.body);
    parsed(&response.body)
}

fn definitions(running: &Running) -> Definitions {
    fleet_definitions(running.world.cluster.lock().unwrap().resources())
}

#[test]
fn each_kind_of_rule_is_compiled_under_a_new_revision() {
    let (running, mut admin) = with_trucks();
    for (mut rule, condition) in [
        (json!({"kind": "offline", "for_s": 600}), AlertCondition::Offline { for_s: 600 }),
        (json!({"kind": "silent", "for_s": 1, "group": true}), AlertCondition::Silent { for_s: 1 }),
        (
            json!({"kind": "flapping", "disconnects": 5, "window_s": 9}),
            AlertCondition::Flapping { count: 5, window_s: 9 },
        ),
        (
            json!({"kind": "online_share", "below_percent": 80.07}),
            AlertCondition::OnlineShare { below_basis_points: 8007, for_s: 60 },
        ),
    ] {
        let before = definitions(&running).revision;
        rule["fleet"] = json!("trucks");

        let stored = parsed(&put(&mut admin, "alert-rules/r", &rule).body);
        assert_eq!(put(&mut admin, "alert-rules/r", &stored).status(), 200, "{stored}");

        let compiled = definitions(&running);
        assert_eq!((compiled.revision, compiled.rules[0].condition), (before + 1, condition));
        assert_eq!(compiled.rules[0].group, rule.get("group").is_some());
    }
    assert_eq!(admin.ask("DELETE", "/api/v1/fleets/trucks", GOOD).problem_code(), "resource_in_use");
}

#[test]
fn an_invalid_definition_is_rejected_with_its_field_and_limit() {
    let (_running, mut admin) = with_trucks();
    for (kind, mut body, detail) in [
        ("fleets", json!({}), "must have client_ids"),
        ("fleets", json!({"usernames": ["a", ""]}), "usernames[1]: must have 1 to 1024 bytes"),
        ("fleets", json!({"client_ids": vec!["a"; 101]}), "at most 100 patterns"),
        ("fleets", json!({"client_ids": vec!["a".repeat(1000); 5]}), "the limit is 4096"),
        ("fleets", json!({"properties": {"": "a"}}), "properties: a property needs a name"),
        ("alert-rules", json!({"kind": "offline"}), "for_s: this field is required"),
        ("alert-rules", json!({"kind": "silent", "for_s": 0}), "for_s: must be from 1 to"),
        ("alert-rules", json!({"kind": "offline", "for_s": 1, "window_s": 1}), "window_s: does not apply"),
        ("alert-rules", json!({"kind": "flapping", "disconnects": 101, "window_s": 1}), "from 2 to 100"),
        ("alert-rules", json!({"kind": "online_share", "below_percent": 99.999}), "two decimals"),
        ("alert-rules", json!({"kind": "online_share", "below_percent": 9, "group": true}), "group: does not apply"),
        ("alert-mutes", json!({"client_id": "a", "client_id_pattern": "a"}), "not have both"),
        ("alert-mutes", json!({"expires_at": 0}), "in the future"),
        ("alert-mutes", json!({"expires_in_s": "1h"}), "expires_in_s must be"),
        ("alert-mutes", json!({"rule": "typo"}), "alert-rules/typo, which does not exist"),
    ] {
        if kind != "fleets" {
            body["fleet"] = json!("trucks");
        }
        let response = put(&mut admin, &format!("{kind}/x"), &body);
        assert!(response.status() >= 400 && response.body.contains(detail), "{detail}: {}", response.body);
    }

    let fleet = json!({"client_ids": ["*"]});
    for number in 1..FLEETS_MAX {
        assert_eq!(put(&mut admin, &format!("fleets/{number}"), &fleet).status(), 201);
    }
    assert_eq!(put(&mut admin, "fleets/x", &fleet).problem_code(), "limit_reached");
}

#[test]
fn a_pattern_without_devices_and_a_mute_without_effect_get_warnings() {
    let (running, mut admin) = with_trucks();
    assert_eq!(get(&mut admin, "/api/v1/fleets/trucks").get("warnings"), None);

    running.world.fleets.unmatched.lock().client_ids.push(Pattern::parse("truk-*").unwrap());
    let mut warning = |path: &str, body: Value| parsed(&put(&mut admin, path, &body).body)["warnings"][0].to_string();
    let typo = warning("fleets/trucks", json!({"client_ids": ["truck-*", "truk-*"]}));
    assert!(typo.contains("no_devices") && typo.contains("truk-*") && !typo.contains("truck-*"), "{typo}");
    assert!(warning("fleets/new", json!({"usernames": ["a"]})).contains("not_checked"));
    assert_eq!(warning("alert-rules/r", json!({"fleet": "new", "kind": "offline", "for_s": 1})), "null");
    assert!(warning("alert-mutes/m", json!({"fleet": "trucks", "rule": "r"})).contains("mutes_nothing"));
    assert!(warning("alert-mutes/m", json!({"fleet": "trucks", "client_id": "a*"})).contains("literal_wildcard"));

    for (mute, expected) in [
        (json!({"fleet": "trucks", "client_id_pattern": "b*"}), "null"),
        (json!({"fleet": "trucks", "client_id_pattern": "B*"}), "no_devices"),
        (json!({"fleet": "new", "client_id_pattern": "b*"}), "not_checked"),
        (json!({"fleet": "trucks", "client_id": "a"}), "null"),
        (json!({"fleet": "new", "client_id": "a"}), "no_devices"),
    ] {
        assert!(warning("alert-mutes/m", mute.clone()).contains(expected), "{mute}");
    }
}

#[test]
fn an_expired_mute_is_not_listed_and_does_not_keep_its_fleet_in_use() {
    let (running, mut admin) = with_trucks();
    *running.world.role.lock().unwrap() = Role::Operator;
    assert_eq!(put(&mut admin, "alert-mutes/m", &json!({"fleet": "trucks", "expires_in_s": 2})).status(), 201);

    *running.world.role.lock().unwrap() = Role::Admin;
    let now = running.world.cluster.lock().unwrap().time();
    assert_eq!(definitions(&running).mutes[0].until_ms, Some(now.0 + 2000));
    assert_eq!(admin.ask("DELETE", "/api/v1/fleets/trucks", GOOD).status(), 409);

    adopt_format_8(&running, 2000);
    assert_eq!(get(&mut admin, "/api/v1/alert-mutes"), json!({"items": []}));
    assert_eq!(admin.ask("DELETE", "/api/v1/fleets/trucks", GOOD).status(), 204);
}

#[test]
fn the_data_port_serves_the_same_queries_under_its_policies_and_quota() {
    let (running, mut admin) = with_trucks();
    let expected = QUERIES.map(|path| get(&mut admin, &format!("/api/v1{path}")));
    assert!(!running.world.calls().contains(&Call::Charge(1)));

    *running.world.role.lock().unwrap() = Role::Client;
    let mut backend = running.connect();
    for (path, expected) in QUERIES.into_iter().zip(expected) {
        assert_eq!(get(&mut backend, &format!("{path}?client_id=a")), expected);
        assert!(running.world.calls().contains(&Call::Charge(1)), "{path}");
    }

    *running.world.fleets.error.lock() = Some(StatusError::NoQuorum);
    assert_eq!(QUERIES.map(|path| backend.ask("GET", path, GOOD).status()), [503; 5]);

    *running.world.reads_events.lock().unwrap() = false;
    assert_eq!(QUERIES.map(|path| backend.ask("GET", path, GOOD).status()), [403; 5]);
    assert_eq!(QUERIES.map(|path| backend.ask("GET", path, "").status()), [401; 5]);
}

#[test]
fn the_totals_name_the_fleets_that_they_cover() {
    let (_running, mut admin) = with_trucks();

    let totals =
        json!({"fleets": ["trucks"], "devices": 1_000_005, "online": 999_997, "offline": 3, "never_connected": 5});
    assert_eq!(get(&mut admin, "/api/v1/fleet-totals"), totals);
}

#[test]
fn counts_and_alerts_have_their_totals() {
    let (_running, mut admin) = with_trucks();
    let trucks = json!({
        "fleet": "trucks", "devices": 1_000_005, "online": 999_997, "offline": 3, "never_connected": 5,
        "online_percent": 99.99, "online_percent_of_all": 99.99, "alerts": 3, "muted_alerts": 1,
    });
    assert_eq!(get(&mut admin, "/api/v1/fleet-counts"), json!({"fleets": [trucks], "not_ready": ["new"]}));

    let page = get(&mut admin, "/api/v1/alerts?fleet=trucks&rule=down");
    assert_eq!(page["rules"], json!([{"rule": "down", "fleet": "trucks", "open": 3, "muted": 1}]));
    assert_eq!((page["alerts"][0]["since"].as_u64(), page["alerts"][0]["raised_at"].as_u64()), (Some(7), Some(1007)));
    assert_eq!(get(&mut admin, "/api/v1/clients/a/fleets")["alerts"], page["alerts"]);
}

#[test]
fn the_alerts_of_one_device_are_selected_on_both_ports() {
    let (running, admin) = with_trucks();
    for (mut connection, base) in [(admin, "/api/v1"), (running.connect(), "")] {
        for (query, total) in [("a&rule=down", 1), ("c", 0), ("a&muted=false", 0), ("a&fleet=new", 0)] {
            let page = get(&mut connection, &format!("{base}/alerts?client_id={query}"));
            assert_eq!(page["total"].as_u64(), Some(total), "{query}");
        }
    }
}

#[test]
fn only_a_new_stream_of_a_fleet_that_is_known_not_to_exist_is_rejected() {
    let (running, mut admin) = with_trucks();
    let target = "/presence/events?kinds=alert_raised&fleet=typo";
    assert_eq!(admin.ask("GET", &format!("/api/v1{target}"), GOOD).problem_code(), "unknown_fleet");
    assert_eq!(running.connect().ask("GET", target, GOOD).problem_code(), "unknown_fleet");

    *running.world.fleets.error.lock() = Some(StatusError::NoQuorum);
    let mut stream = running.connect();
    stream.send(format!("GET {target} HTTP/1.1\r\nHost: x\r\n{GOOD}\r\n"));
    assert_eq!(stream.head().status(), 200);

    let first = stream.chunk().unwrap();
    let token = first.lines().find_map(|line| line.strip_prefix("id: ")).unwrap();
    *running.world.fleets.error.lock() = None;
    assert_eq!(running.connect().ask("HEAD", &format!("{target}&from={token}"), GOOD).status(), 200);
}

#[test]
fn a_list_continues_at_its_cursor_and_rejects_what_it_would_ignore() {
    let (running, _) = with_trucks();
    let mut backend = running.connect();
    let first = get(&mut backend, "/fleets/trucks/devices?offline_for_s=600&limit=2");
    let query = running.world.fleets.last_query.lock().clone();
    assert_eq!((query.offline_for_ms, query.order), (Some(600_000), DeviceOrder::Oldest));

    let cursor = first["cursor"].as_str().unwrap();
    let last = get(&mut backend, &format!("/fleets/trucks/devices?offline_for_s=600&cursor={cursor}"));
    assert_eq!((last["devices"][0]["client_id"].as_str(), last["total"].as_u64()), (Some(DEVICES[2]), Some(3)));
    assert!(last["cursor"].is_null());

    let other_list = format!("/fleets/trucks/flapping?cursor={cursor}");
    for (target, code) in [
        (other_list.as_str(), "bad_cursor"),
        ("/fleets/trucks/devices?offline_for=1", "bad_parameter"),
        ("/fleets/trucks/devices?state=online&offline_for_s=1", "bad_parameter"),
        ("/fleets/trucks/devices?limit=1001", "bad_parameter"),
        ("/fleets/new/counts", "fleet_not_ready"),
        ("/fleets/typo/counts", "unknown_fleet"),
        ("/alerts?fleet=typo", "unknown_fleet"),
        ("/alerts?rule=typo", "unknown_alert_rule"),
    ] {
        assert_eq!(backend.ask("GET", target, GOOD).problem_code(), code, "{target}");
    }
}

#[test]
fn retiring_needs_an_operator_and_one_selection_and_is_audited() {
    let (running, mut admin) = with_trucks();
    for (role, body, status) in [
        (Role::Viewer, json!({"offline_for_s": 1}), 403),
        (Role::Operator, json!({}), 400),
        (Role::Operator, json!({"client_ids": [""]}), 400),
        (Role::Operator, json!({"client_ids": vec!["a"; 1001]}), 400),
        (Role::Operator, json!({"client_ids": ["a"], "offline_for_s": 1}), 400),
        (Role::Operator, json!({"offline_for_s": 9}), 200),
    ] {
        *running.world.role.lock().unwrap() = role;
        assert_eq!(
            admin.put("POST", "/api/v1/fleets/trucks/retire", GOOD, &body.to_string()).status(),
            status,
            "{body}"
        );
    }
    assert_eq!(*running.world.fleets.retirements.lock(), [Retirement::OfflineForMs(9000)]);
    assert_eq!(get(&mut admin, "/api/v1/audit")["audit"][0]["action"], "retire_devices");
}

#[test]
fn retiring_selects_no_more_than_its_preview() {
    let (running, mut admin) = with_trucks();
    let mut retire = |shown: usize| {
        let path = format!("/api/v1/fleets/trucks/retire?confirm=devices_retired:{shown}");
        admin.put("POST", &path, GOOD, r#"{"offline_for_s":9}"#).status()
    };

    assert_eq!(retire(DEVICES.len() - 1), 409);
    assert!(running.world.fleets.retirements.lock().is_empty());
    assert_eq!(retire(DEVICES.len()), 200);
}

#[test]
fn retiring_outlasts_an_election_and_names_the_skipped_ids() {
    let (running, mut admin) = with_trucks();
    for (body, expected) in [
        (json!({"offline_for_s": 9}), json!({"retired": DEVICES.len(), "online": [], "not_members": []})),
        (
            json!({"client_ids": ["a", "retired", "unknown", "a"]}),
            json!({"retired": 1, "online": ["a"], "not_members": ["unknown"]}),
        ),
    ] {
        *running.world.fleets.retire_error.lock() = Some(StatusError::NoQuorum);
        let response = admin.put("POST", "/api/v1/fleets/trucks/retire", GOOD, &body.to_string());
        assert_eq!(serde_json::from_str::<Value>(&response.body).unwrap(), expected);
    }
}

#[test]
fn gauges_vanish_without_a_quorum_and_with_their_fleet() {
    let (running, mut admin) = with_trucks();
    let mut scrape = || admin.ask("GET", "/metrics", GOOD).body;
    let text = scrape();
    assert!(text.contains("rollcall_fleet_devices{fleet=\"trucks\",state=\"offline\"} 3\n"), "{text}");
    assert!(text.contains("rollcall_fleet_alerts{fleet=\"trucks\",rule=\"down\",muted=\"false\"} 2\n"), "{text}");
    assert!(!text.contains("fleet=\"new\""));

    *running.world.fleets.error.lock() = Some(StatusError::NoQuorum);
    assert!(!scrape().contains("rollcall_fleet_"));

    *running.world.fleets.error.lock() = None;
    *running.world.fleets.exist.lock() = false;
    assert!(!scrape().contains("rollcall_fleet_"));
}

#[test]
fn a_roll_call_needs_a_quorum_and_valid_parameters() {
    let (running, mut admin) = with_trucks();
    let paths = ["roll-call", "label-counts?label=site", "labels"].map(|view| format!("/api/v1/fleets/trucks/{view}"));
    assert_eq!(get(&mut admin, &paths[0])["summary"], "999997 of 1000005 online; 3 offline; 5 never connected");
    assert_eq!(admin.ask("GET", "/api/v1/fleets/typo/roll-call", GOOD).problem_code(), "unknown_fleet");

    for view in ["roll-call?value=a", "roll-call?format=xls", "roll-call?format=csv&limit=1", "label-counts"] {
        let response = admin.ask("GET", &format!("/api/v1/fleets/trucks/{view}"), GOOD);
        assert_eq!(response.problem_code(), "bad_parameter", "{view}");
    }
    for body in [r#"{"client_ids":[]}"#, r#"{"client_ids":["a",""]}"#, "{}"] {
        assert_eq!(admin.put("POST", "/api/v1/roll-call", GOOD, body).status(), 400, "{body}");
    }

    *running.world.fleets.error.lock() = Some(StatusError::NoQuorum);
    assert_eq!(paths.map(|path| admin.ask("GET", &path, GOOD).status()), [503; 3]);
}
