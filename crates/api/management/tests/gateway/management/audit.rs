//! The filters and pages of the audit log.

use super::running_as;
use crate::{
    fakes::{GOOD, Running},
    raw_http::{Connection, parsed},
};
use rollcall_cluster::{Actor, AuditAction, ClusterChange, ClusterCommand, Condition, ManagedChange, ManagedRequest};
use rollcall_contracts::Role;
use rollcall_types::{ClusterTime, LogIndex};
use serde_json::{Value, json};

/// Appends a record one second after the last one.
fn record(running: &Running, name: &str, deed: AuditAction, object: &str) {
    let mut state = running.world.cluster.lock().unwrap();
    let request = state.applied().0;
    let at = ClusterTime(state.time().0 + 1_000);
    let by = Actor { name: name.to_owned(), ..Actor::default() };
    let change = ManagedChange::Note { deed, object: object.to_owned(), detail: String::new() };
    let change = ClusterChange::Manage(Box::new(ManagedRequest { by, request, only_if: Condition::Always, change }));
    state.apply(LogIndex(request + 1), ClusterCommand { at, change });
}

fn get(connection: &mut Connection, query: &str) -> Value {
    parsed(&connection.ask("GET", &format!("/api/v1/audit?{query}"), GOOD).body)
}

#[test]
fn filters_combine_and_pages_continue_in_both_directions() {
    let (running, mut connection) = running_as(Role::Viewer);
    record(&running, "ann", AuditAction::KickClient, "Truck-1, truck-2");
    record(&running, "anna", AuditAction::Subscribe, "truck-1");
    record(&running, "ann", AuditAction::DeleteSession, "van");
    record(&running, "bob", AuditAction::KickClient, "van");

    let all = get(&mut connection, "after=0");
    let range = format!("since={}&until={}", all["audit"][1]["at"], all["audit"][3]["at"]);
    for (query, numbers, next) in [
        ("", vec![4, 3, 2, 1], None),
        ("by=ann&limit=1", vec![3], Some(3)),
        ("by=ann&limit=1&before=3", vec![1], None),
        ("action=kick_client,+subscribe", vec![4, 2, 1], None),
        ("action=put_user", vec![], None),
        ("object=TRUCK-1", vec![2, 1], None),
        ("object=van&action=kick_client", vec![4], None),
        (range.as_str(), vec![3, 2], None),
        ("after=0&limit=2", vec![1, 2], Some(2)),
        ("after=2&limit=2", vec![3, 4], None),
        ("after=1&before=4", vec![2, 3], None),
        ("after=4", vec![], None),
    ] {
        let page = get(&mut connection, query);
        let found: Vec<u64> =
            page["audit"].as_array().unwrap().iter().map(|record| record["number"].as_u64().unwrap()).collect();
        assert_eq!((found, page["next"].as_u64()), (numbers, next), "{query}");
    }
}

#[test]
fn a_page_is_incomplete_only_if_its_range_has_dropped_records() {
    let (running, mut connection) = running_as(Role::Viewer);
    for _ in 0..rollcall_cluster::AUDIT_RECORDS_MAX + 5 {
        record(&running, "ann", AuditAction::KickClient, "van");
    }

    let recent = format!("by=bob&since={}", get(&mut connection, "limit=1")["audit"][0]["at"]);
    for (query, incomplete) in [
        ("action=put_user", true),
        ("after=4&limit=1", true),
        ("after=5&limit=1", false),
        ("limit=1", false),
        (recent.as_str(), false),
    ] {
        assert_eq!(get(&mut connection, query)["incomplete"], json!(incomplete), "{query}");
    }
}

#[test]
fn a_mistyped_filter_is_an_error_and_not_an_empty_list() {
    let (_running, mut connection) = running_as(Role::Viewer);
    for (query, hint) in [
        ("user=ann", "valid parameters are by,"),
        ("action=drain,kick", "\"kick\"; similar actions are kick_client"),
        ("action=x", "valid actions are"),
        ("by=", "must not be empty"),
        ("since=yesterday", "milliseconds"),
        ("until=1798761599", "milliseconds"),
        ("since=2&until=1", "earlier than until"),
        ("after=-1", "after must be"),
    ] {
        let problem = get(&mut connection, query);
        assert_eq!(problem["code"], "bad_parameter", "{query}");
        assert!(problem["detail"].as_str().unwrap().contains(hint), "{problem}");
    }
}

#[test]
fn a_long_non_ascii_name_is_stored_and_found_in_full() {
    let (running, mut connection) = running_as(Role::Viewer);
    let name = format!("{}+ops@example.com", "ü".repeat(255));
    record(&running, &name, AuditAction::KickClient, "van");
    let page = get(&mut connection, &format!("by={}%2Bops%40example.com", "%C3%BC".repeat(255)));
    assert_eq!(page["audit"][0]["by"], json!(name));
}
