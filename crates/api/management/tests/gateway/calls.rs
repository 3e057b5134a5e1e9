//! Device calls whose caller loses its access, or waits for it.

use crate::{
    fakes::{Call, GOOD, World, start},
    raw_http::DEADLINE,
};
use rollcall_contracts::{ConnectPermission, Role, Scope};
use std::{sync::atomic::Ordering, time::Instant};

fn request(device: &str) -> String {
    format!("POST /clients/{device}/call?topic=t&wait=true&timeout_ms=600000 HTTP/1.1\r\nHost: x\r\n{GOOD}\r\n")
}

fn wait_for(world: &World, is_expected: impl Fn(&Call) -> bool) {
    let began = Instant::now();
    while !world.calls().iter().any(&is_expected) {
        assert!(began.elapsed() < DEADLINE, "the call did not start");
        std::thread::yield_now();
    }
}

/// Returns the status of a call whose device connects after the change.
fn status_after(is_management: bool, change: impl FnOnce(&World)) -> u16 {
    let running = start();
    *running.world.role.lock().unwrap() = Role::Operator;

    let held = running.runtime.block_on(running.world.held.write());
    let mut connection = if is_management { running.connect_admin() } else { running.connect() };

    if is_management {
        let body = r#"{"topic":"t","wait":true,"timeout_ms":600000}"#;
        let head = "POST /api/v1/clients/asleep/call HTTP/1.1\r\nHost: x\r\nContent-Type: application/json";
        connection.send(format!("{head}\r\n{GOOD}Content-Length: {}\r\n\r\n{body}", body.len()));
    } else {
        connection.send(request("asleep"));
    }

    wait_for(&running.world, |call| matches!(call, Call::Wait(..)));
    change(&running.world);
    drop(held);
    connection.answer().status()
}

#[test]
fn a_waiting_call_is_authorized_again_before_it_is_sent() {
    for is_management in [false, true] {
        assert_eq!(status_after(is_management, |_| {}), 200);
        assert_eq!(status_after(is_management, World::forget_credentials), 401);
    }
    assert_eq!(status_after(false, |world| *world.permission.lock().unwrap() = ConnectPermission::Denied), 403);
    assert_eq!(status_after(true, |world| *world.role.lock().unwrap() = Role::Viewer), 403);
}

#[test]
fn a_call_that_may_have_been_sent_ends_as_unknown_with_its_credentials() {
    let running = start();
    let mut connection = running.connect();
    connection.send(request("silent"));
    wait_for(&running.world, |call| matches!(call, Call::MayConnect(_)));
    running.world.forget_credentials();
    let answer = connection.answer();
    assert_eq!((answer.status(), answer.body.contains("caller_not_authorized")), (504, true), "{}", answer.body);
}

#[test]
fn a_call_whose_password_check_hangs_ends_at_its_deadline() {
    let running = start();
    let _held = running.world.held_logins.blocking_write();
    let mut connection = running.connect();
    connection.send(request("asleep").replace("600000", "50"));
    assert_eq!(connection.answer().status(), 503);

    let mut connection = running.connect_admin();
    let body = r#"{"topic":"t","timeout_ms":50}"#;
    let head = "POST /api/v1/clients/asleep/call HTTP/1.1\r\nHost: x";
    connection.send(format!("{head}\r\n{GOOD}Content-Length: {}\r\n\r\n{body}", body.len()));
    assert_eq!(connection.answer().status(), 503);
}

#[test]
fn a_reply_is_withheld_from_a_token_that_has_lost_the_scope() {
    let body = r#"{"topic":"t","payload":"secret","timeout_ms":600000}"#;

    for (path, scope, status) in [
        ("/clients/slow/call?topic=t&timeout_ms=600000", Scope::Call, 200),
        ("/clients/slow/call?topic=t&timeout_ms=600000", Scope::Status, 504),
        ("/api/v1/clients/slow/call", Scope::Status, 200),
    ] {
        let running = start();
        *running.world.bearer.lock().unwrap() = Some(("rct_t_s".into(), Role::Operator));
        let held = running.runtime.block_on(running.world.held.write());
        let mut connection = if path.starts_with("/api") { running.connect_admin() } else { running.connect() };
        let headers = "Host: x\r\nAuthorization: Bearer rct_t_s\r\nContent-Type: application/json";
        connection.send(format!("POST {path} HTTP/1.1\r\n{headers}\r\nContent-Length: {}\r\n\r\n{body}", body.len()));
        wait_for(&running.world, |call| matches!(call, Call::Status(_)));

        running.world.restriction.lock().unwrap().scopes = Some([scope].into_iter().collect());
        running.world.access_version.fetch_add(1, Ordering::SeqCst);
        drop(held);

        let answer = connection.answer();
        assert_eq!(answer.status(), status, "{answer:?}");
        assert_eq!(answer.body.contains("secret"), scope == Scope::Call, "{answer:?}");
    }
}
