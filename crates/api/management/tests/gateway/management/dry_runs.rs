//! Changes whose path starts with `dry-run/`.

use super::{resources::with_format, running_as};
use crate::fakes::GOOD;
use rollcall_contracts::Role;

#[test]
fn a_dry_run_is_checked_and_refused_like_its_change_and_stores_nothing() {
    let (running, mut admin) = with_format(8);
    let applied = || running.world.cluster.lock().unwrap().applied();
    let before = applied();
    for (method, path, body, status, expected) in [
        ("PUT", "users/new", r#"{"password":"keyed one","role":"admin"}"#, 200, "role_raised"),
        ("PUT", "policies/p", r#"{"effect":"allow","actions":["sub"]}"#, 200, "allows_all_topics"),
        ("PUT", "block-rules/b", r#"{"kind":"client_id","include":"a,b"}"#, 200, "literal_text"),
        ("PUT", "fleets/f", r#"{"usernames":["a"]}"#, 200, "no_devices"),
        ("PUT", "policies/p", r#"{"effect":"allow","actions":[]}"#, 422, "invalid_policy"),
        ("PUT", "alert-mutes/m", r#"{"fleet":"f"}"#, 409, "used_resource_missing"),
        ("DELETE", "users/root", "", 409, "last_admin"),
        ("DELETE", "sinks/none", "", 404, "unknown_resource"),
        ("DELETE", "nodes/n4", "", 422, "no_dry_run"),
        ("POST", "backup", "", 422, "no_dry_run"),
    ] {
        let answer = admin.put(method, &format!("/api/v1/dry-run/{path}"), GOOD, body);
        assert!(answer.status() == status && answer.body.contains(expected), "{method} {path}: {}", answer.body);
    }
    assert_eq!(applied(), before);
}

#[test]
fn a_dry_run_needs_the_role_of_its_change() {
    let (_running, mut operator) = running_as(Role::Operator);
    assert_eq!(operator.ask("DELETE", "/api/v1/dry-run/users/root", GOOD).status(), 403);
}
