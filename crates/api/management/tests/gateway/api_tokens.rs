//! API tokens on the data port, and the errors for a request on the wrong port.

use crate::fakes::{GOOD, Running, start};
use rollcall_contracts::{ConnectPermission, Role};
use std::sync::atomic::Ordering;

const TOKEN: &str = "Authorization: Bearer rct_t_s\r\n";
const QUERIES: [&str; 4] =
    ["/client-id/a/status", "/client-id/a/status?wait=1&for=offline", "/clients/a/presence", "/clients"];

fn with_token(role: Role) -> Running {
    let running = start();
    *running.world.bearer.lock().unwrap() = Some(("rct_t_s".into(), role));
    running
}

#[test]
fn a_token_authenticates_every_query() {
    let running = with_token(Role::Viewer);
    let mut connection = running.connect();
    for path in QUERIES {
        assert_eq!(connection.ask("GET", path, TOKEN).status(), 200, "{path}");
        assert_eq!(connection.ask("GET", path, "Authorization: Bearer rct_t_x\r\n").status(), 401, "{path}");
    }
    assert_eq!(connection.post("/client-ids/status", TOKEN, r#"{"client_ids":["a"]}"#).status(), 200);

    *running.world.permission.lock().unwrap() = ConnectPermission::Blocked;
    assert_eq!(connection.ask("GET", QUERIES[0], TOKEN).status(), 403);
}

#[test]
fn only_an_operators_token_publishes_and_none_changes_a_keep_alive() {
    for (role, path, status) in [
        (Role::Viewer, "/topics/a", 403),
        (Role::Operator, "/topics/a", 200),
        (Role::Admin, "/keep-alive?client-id=a&interval=60", 401),
    ] {
        let running = with_token(role);
        assert_eq!(running.connect().post(path, TOKEN, "").status(), status, "{path}");
        assert_eq!(running.connect().post(path, GOOD, "").status(), 200, "{path}");
    }
}

#[test]
fn revoking_a_token_ends_its_event_stream() {
    let running = with_token(Role::Viewer);
    let mut connection = running.connect();
    assert_eq!(connection.ask("GET", "/presence/events", TOKEN).status(), 200);

    connection.read_past("event: position");
    *running.world.bearer.lock().unwrap() = None;
    running.world.access_version.fetch_add(1, Ordering::SeqCst);
    running.world.feeds.apply(0, &[("a", None)]);
    assert!(!connection.read_past("not_authorized").contains("client_connected"));
}

#[test]
fn each_port_names_the_other_in_its_404() {
    let running = start();
    for (mut connection, path, hint) in [
        (running.connect_admin(), QUERIES[0], "Status queries use the data port"),
        (running.connect(), "/api/v1/nodes", "Management calls use the admin port"),
    ] {
        let answer = connection.ask("GET", path, GOOD);
        assert!(answer.status() == 404 && answer.body.contains(hint), "{answer:?}");
    }
}

#[test]
fn the_error_for_a_wrong_token_names_the_token() {
    let running = start();
    for (mut connection, path) in [(running.connect(), QUERIES[0]), (running.connect_admin(), "/api/v1/nodes")] {
        let answer = connection.ask("GET", path, TOKEN);
        assert!(answer.status() == 401 && answer.body.contains("the token is wrong"), "{answer:?}");
    }
}
