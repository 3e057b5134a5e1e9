//! `…/status?wait=SECONDS&for=online|offline`: long polls.

use crate::fakes::{Call, GOOD, online, start, start_with};
use rollcall_contracts::{ConnectPermission, StatusError};
use rollcall_http_gateway::GatewayConfig;
use std::time::Duration;

const PATH: &str = "/client-id/VIN0000001/status";

#[test]
fn a_long_poll_is_answered_like_a_query_and_costs_as_much() {
    let running = start();
    *running.world.otherwise.lock().unwrap() = Ok(online());

    let mut connection = running.connect();
    let answer = connection.ask("GET", &format!("{PATH}?wait=30&for=online&client_id=me"), GOOD);
    assert_eq!((answer.status(), answer.body.as_str()), (200, r#"{"online":true}"#));
    assert_eq!(answer.header("rollcall-node"), Some("n1"));

    let waited = Call::Wait("VIN0000001".into(), true, Duration::from_secs(30));
    let may = Call::MayConnect(Some("me".into()));
    let calls = running.world.calls();
    assert_eq!(calls[2..5], [may.clone(), Call::Charge(1), waited]);
    assert_eq!(calls.last(), Some(&may), "and once more at the end");
    assert_eq!(connection.ask("POST", &format!("{PATH}?for=offline&wait=0"), GOOD).status(), 200);

    let waited = Call::Wait("VIN0000001".into(), false, Duration::ZERO);
    assert!(running.world.calls().contains(&waited));
}

#[test]
fn an_invalid_wait_is_rejected_and_not_charged() {
    let running = start();
    let mut connection = running.connect();
    for query in [
        "wait=10",
        "for=online",
        "wait=61&for=online",
        "wait=-1&for=online",
        "wait=&for=online",
        "wait=1.5&for=online",
        "wait=10&for=",
        "wait=10&for=Online",
        "wait=10&wait=11&for=online",
    ] {
        let answer = connection.ask("GET", &format!("{PATH}?{query}"), GOOD);
        assert_eq!((answer.status(), answer.problem_code().as_str()), (400, "bad_parameter"), "{query}");
    }
    assert!(!running.world.calls().iter().any(|call| matches!(call, Call::Charge(_) | Call::Wait(..))));
}

#[test]
fn an_unknown_status_after_the_wait_returns_503() {
    let running = start();
    *running.world.otherwise.lock().unwrap() = Err(StatusError::NoQuorum);
    let answer = running.connect().ask("GET", &format!("{PATH}?wait=1&for=online"), GOOD);
    assert_eq!((answer.status(), answer.problem_code().as_str()), (503, "no_quorum"));
}

#[test]
fn losing_permission_during_a_long_poll_rejects_it() {
    let running = start();
    let held = running.runtime.block_on(running.world.held.write());
    let mut connection = running.connect();
    connection.send(format!("GET {PATH}?wait=60&for=online HTTP/1.1\r\nHost: x\r\n{GOOD}\r\n"));

    while !running.world.calls().iter().any(|call| matches!(call, Call::Wait(..))) {
        std::thread::yield_now();
    }

    *running.world.permission.lock().unwrap() = ConnectPermission::Denied;
    drop(held);
    assert_eq!(connection.answer().problem_code(), "not_authorized");
}

#[test]
fn long_polls_over_the_limit_are_rejected_while_queries_continue() {
    let running = start_with(GatewayConfig { long_polls_max: 2, ..GatewayConfig::default() });
    let target = format!("{PATH}?wait=60&for=online");
    let held = running.runtime.block_on(running.world.held.write());
    let mut waiting = [running.connect(), running.connect()];
    for connection in &mut waiting {
        connection.send(format!("GET {target} HTTP/1.1\r\nHost: x\r\n{GOOD}\r\n"));
    }

    let mut waits = 0;
    while waits < 2 {
        waits += running.world.calls().iter().filter(|call| matches!(call, Call::Wait(..))).count();
        std::thread::yield_now();
    }

    let mut connection = running.connect();
    let answer = connection.ask("GET", &target, GOOD);
    assert_eq!((answer.status(), answer.problem_code().as_str()), (503, "too_many_waiting"));
    assert!(answer.header("retry-after").is_some());

    let calls = running.world.calls();
    assert!(!calls.iter().any(|call| matches!(call, Call::Charge(_) | Call::Wait(..))), "{calls:?}");

    let metrics = running.connect_admin().ask("GET", "/metrics", "").body;
    for name in ["rollcall_long_polls_waiting", r#"rollcall_quota_limited_total{kind="long_polls"}"#] {
        assert!(metrics.contains(name), "{name}: {metrics}");
    }

    drop(held);
    for connection in &mut waiting {
        assert_eq!(connection.answer().status(), 200);
    }
    assert_eq!(connection.ask("GET", &target, GOOD).status(), 200, "their places are free again");
}

#[test]
fn pending_device_calls_leave_connections_for_queries() {
    let running = start_with(GatewayConfig { workers: 1, connections_max: 8, ..GatewayConfig::default() });
    let mut pending: Vec<_> = (0..7).map(|_| running.connect()).collect();
    for connection in &mut pending {
        connection.send(format!("POST /clients/silent/call?topic=t HTTP/1.1\r\nHost: x\r\n{GOOD}\r\n"));
    }

    // Any of the seven may be handled last.
    let began = std::time::Instant::now();
    while !pending.iter().any(crate::raw_http::Connection::is_readable) {
        assert!(began.elapsed() < crate::raw_http::DEADLINE, "a seventh call was accepted");
        std::thread::yield_now();
    }

    pending.sort_by_cached_key(|connection| !connection.is_readable());
    assert_eq!((pending[0].answer().status(), pending[1].is_readable()), (503, false));

    let mut connection = running.connect();
    assert_eq!(connection.ask("GET", PATH, GOOD).status(), 200);
}
