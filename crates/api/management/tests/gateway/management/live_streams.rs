//! Packet traces and subscriptions as streams of JSON Lines.

use super::running_as;
use crate::{
    fakes::{Call, GOOD, Running, World, diagnostics::message},
    raw_http::{Connection, DEADLINE, parsed},
};
use rollcall_contracts::{AuthError, LiveEvent, LiveStreamError, PacketFilter, Restriction, Role, Scope, TracedPacket};
use rollcall_types::{NodeId, QoS};
use serde_json::{Value, json};
use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering},
};
use tokio::{sync::mpsc, time::timeout};

const TRACE: &str = "/api/v1/trace?client_id=dev";
const SUBSCRIBE: &str = "/api/v1/subscribe?filter=a%2F%23";

/// Opens a stream and reads its `started` notice.
fn open(running: &Running, target: &str) -> Connection {
    let mut connection = running.connect_admin();
    let head = connection.ask("GET", target, GOOD);
    assert_eq!((head.status(), head.header("content-type")), (200, Some("application/x-ndjson")), "{head:?}");
    assert_eq!(next_line(&mut connection)["notice"], "started");
    connection
}

fn next_line(connection: &mut Connection) -> Value {
    let mut chunks = std::iter::from_fn(|| connection.chunk());
    parsed(&chunks.find(|chunk| chunk != "\n").expect("the stream has ended"))
}

#[track_caller]
fn assert_ends(connection: &mut Connection, why: &str) {
    let line = next_line(connection);
    assert!(line["notice"] == "ended" && line["message"].as_str().unwrap().contains(why), "{line}");
    assert_eq!(connection.chunk(), None);
}

fn await_stopped<T>(running: &Running, source: &mpsc::Sender<T>) {
    running.runtime.block_on(async { timeout(DEADLINE, source.closed()).await }).expect("the stream is still running");
}

fn last_audit_record(connection: &mut Connection) -> [Value; 4] {
    let record = &parsed(&connection.ask("GET", "/api/v1/audit?limit=1", GOOD).body)["audit"][0];
    ["by", "action", "object", "detail"].map(|field| record[field].clone())
}

#[test]
fn a_trace_shows_packets_and_notices_and_is_audited() {
    let (running, mut admin) = running_as(Role::Operator);
    let mut stream = open(&running, &format!("{TRACE}&topic=a%2F%2B"));
    let filter = PacketFilter { client_id: Some("dev".into()), topic: Some("a/+".into()) };
    assert!(running.world.calls().contains(&Call::Trace(filter)));
    assert_eq!(last_audit_record(&mut admin), ["user0", "subscribe", "(packet trace)", "client dev and topic a/+"]);

    let publish = TracedPacket {
        at_ms: 5,
        client_id: "dev".into(),
        address: "10.0.0.1:2".into(),
        is_inbound: true,
        packet: "PUBLISH".into(),
        summary: "qos=0".into(),
        topic: Some("a/b".into()),
        payload: Some("€".repeat(100).as_bytes()[..256].to_vec()),
    };

    let ack =
        TracedPacket { is_inbound: false, packet: "PUBACK".into(), topic: None, payload: None, ..publish.clone() };
    let source = running.world.diagnostics.traces.lock().unwrap().remove(0);
    for event in [
        LiveEvent::Item((None, publish)),
        LiveEvent::Item((Some(NodeId(2)), ack)),
        LiveEvent::Dropped(12),
        LiveEvent::Unanswered(NodeId(4)),
        LiveEvent::Ended("The lease has expired.".into()),
    ] {
        source.blocking_send(event).unwrap();
    }

    assert_eq!(
        next_line(&mut stream),
        json!({"at": 5, "node": "n4", "client_id": "dev", "address": "10.0.0.1:2", "direction": "in",
               "packet": "PUBLISH", "summary": "qos=0", "topic": "a/b", "payload": "€".repeat(85)})
    );
    assert_eq!(
        next_line(&mut stream),
        json!({"at": 5, "node": "2", "client_id": "dev", "address": "10.0.0.1:2", "direction": "out",
               "packet": "PUBACK", "summary": "qos=0", "topic": null})
    );

    for (notice, text) in [("dropped", "12"), ("unanswered", "n4")] {
        let line = next_line(&mut stream);
        assert!(line["notice"] == notice && line["message"].as_str().unwrap().contains(text), "{line}");
    }
    assert_ends(&mut stream, "The lease has expired.");
}

#[test]
fn a_trace_ends_after_its_seconds() {
    let (running, _admin) = running_as(Role::Operator);
    assert_ends(&mut open(&running, &format!("{TRACE}&seconds=1")), "1 s");
    assert!(running.world.diagnostics.traces.lock().unwrap()[0].is_closed());
}

#[test]
fn a_subscription_shows_messages_and_heartbeats_until_the_caller_disconnects() {
    let (running, mut admin) = running_as(Role::Operator);
    let mut stream = open(&running, SUBSCRIBE);
    assert!(running.world.calls().contains(&Call::LiveSubscription("a/#".into(), QoS::AtLeastOnce)));
    assert_eq!(last_audit_record(&mut admin), ["user0", "subscribe", "(live subscription)", "a/#"]);

    let source = running.world.diagnostics.subscriptions.lock().unwrap().remove(0);
    source.blocking_send(LiveEvent::Item(message([0xff]))).unwrap();

    let line = next_line(&mut stream);
    let at = line["at"].as_u64().unwrap();
    assert_eq!(
        line,
        json!({"at": at, "topic": "a/b", "payload_base64": "/w==", "qos": 1, "retain": false, "properties": {}})
    );
    assert_eq!(stream.chunk().as_deref(), Some("\n"));

    drop(stream);
    await_stopped(&running, &source);
}

#[test]
fn a_caller_that_stops_reading_loses_its_stream() {
    let (running, _admin) = running_as(Role::Operator);
    let _stream = open(&running, SUBSCRIBE);
    let source = running.world.diagnostics.subscriptions.lock().unwrap().remove(0);
    let flood = async { while source.send(LiveEvent::Item(message(vec![b'x'; 65_536]))).await.is_ok() {} };
    assert!(running.runtime.block_on(async { timeout(DEADLINE, flood).await }).is_ok());
}

#[test]
fn no_message_follows_the_loss_of_access() {
    let losses: [fn(&World); 3] = [
        |world| *world.role.lock().unwrap() = Role::Viewer,
        |world| *world.blocked.lock().unwrap() = true,
        World::forget_credentials,
    ];

    for lose_access in losses {
        let (running, _admin) = running_as(Role::Operator);
        let mut stream = open(&running, SUBSCRIBE);
        lose_access(&running.world);
        running.world.access_version.fetch_add(1, Ordering::SeqCst);
        let source = running.world.diagnostics.subscriptions.lock().unwrap().remove(0);

        // A heartbeat may already have ended the stream.
        let _sent = source.blocking_send(LiveEvent::Item(message("secret")));
        assert_ends(&mut stream, "credentials");
    }
}

#[test]
fn no_message_follows_a_limit_to_a_scope_or_a_fleet() {
    for restriction in [
        Restriction { scopes: Some([Scope::Read].into_iter().collect()), fleets: None },
        Restriction { scopes: None, fleets: Some(Arc::new(BTreeSet::from(["trucks".to_owned()]))) },
    ] {
        let (running, mut stream) = running_as(Role::Operator);
        *running.world.bearer.lock().unwrap() = Some(("rct_t_s".into(), Role::Operator));
        assert_eq!(stream.ask("GET", SUBSCRIBE, "Authorization: Bearer rct_t_s\r\n").status(), 200);
        assert_eq!(next_line(&mut stream)["notice"], "started");

        *running.world.restriction.lock().unwrap() = restriction;
        running.world.access_version.fetch_add(1, Ordering::SeqCst);
        let source = running.world.diagnostics.subscriptions.lock().unwrap().remove(0);
        let _sent = source.blocking_send(LiveEvent::Item(message("secret")));

        assert_ends(&mut stream, "no longer allow");
    }
}

#[test]
fn no_message_follows_a_change_under_which_the_reader_cannot_be_verified() {
    for error in [AuthError::TooManyFailures { retry_after_s: 1 }, AuthError::Unavailable] {
        let (running, _admin) = running_as(Role::Operator);
        let mut stream = open(&running, SUBSCRIBE);

        *running.world.auth_error.lock().unwrap() = Some(error);
        *running.world.known.lock().unwrap() = false;
        running.world.access_version.fetch_add(1, Ordering::SeqCst);
        let source = running.world.diagnostics.subscriptions.lock().unwrap().remove(0);
        let _sent = source.blocking_send(LiveEvent::Item(message("secret")));

        assert_ends(&mut stream, "cannot verify");
    }
}

#[test]
fn a_shutdown_ends_the_streams_and_starts_no_more() {
    let (running, mut admin) = running_as(Role::Operator);
    let streams = [TRACE, SUBSCRIBE].map(|target| open(&running, target));
    running.world.leaving.send_replace(true);
    for mut stream in streams {
        assert_ends(&mut stream, "shutting down");
    }
    assert_eq!(admin.ask("GET", TRACE, GOOD).problem_code(), "not_ready");
}

#[test]
fn a_node_serves_sixteen_streams() {
    let (running, mut admin) = running_as(Role::Operator);
    let mut streams: Vec<_> = (0..16).map(|_| open(&running, &format!("{SUBSCRIBE}&qos=2"))).collect();
    let rejected = admin.ask("GET", TRACE, GOOD);
    assert_eq!((rejected.status(), rejected.problem_code().as_str()), (503, "too_many_streams"));
    drop(running.world.diagnostics.subscriptions.lock().unwrap().remove(0));
    assert_ends(&mut streams[0], "stopped");
    open(&running, TRACE);
}

#[test]
fn a_rejected_request_starts_nothing() {
    let (running, mut admin) = running_as(Role::Viewer);
    for target in [TRACE, SUBSCRIBE] {
        assert_eq!(admin.ask("GET", target, GOOD).problem_code(), "role_too_low");
    }

    *running.world.role.lock().unwrap() = Role::Operator;
    for (target, hint) in [
        ("trace", "client_id, topic or both"),
        ("trace?client_id=", "client_id"),
        ("trace?topic=a%23", "topic filter"),
        ("trace?topic=%24share/g/a", "shared"),
        ("trace?topic=a&seconds=0", "1 to 3600"),
        ("trace?topic=a&seconds=3601", "1 to 3600"),
        ("trace?filter=a", "unknown"),
        ("subscribe", "filter is required"),
        ("subscribe?filter=%23/a", "topic filter"),
        ("subscribe?filter=a&qos=3", "qos"),
        ("subscribe?topic=a", "unknown"),
    ] {
        let answer = admin.ask("GET", &format!("/api/v1/{target}"), GOOD);
        assert!(answer.status() == 400 && answer.body.contains(hint), "{target}: {answer:?}");
    }
    assert_eq!(admin.ask("HEAD", TRACE, GOOD).status(), 200);

    *running.world.cut_off.lock().unwrap() = true;
    assert_eq!(admin.ask("GET", TRACE, GOOD).problem_code(), "no_quorum", "the audit record comes first");
    assert!(!running.world.calls().iter().any(|call| matches!(call, Call::Trace(_) | Call::LiveSubscription(..))));
}

#[test]
fn the_brokers_errors_reach_the_caller() {
    let (running, mut admin) = running_as(Role::Operator);
    for (error, status, text) in [
        (LiveStreamError::InvalidFilter("the filter has too many levels".into()), 400, "too many levels"),
        (LiveStreamError::TooMany, 503, "too_many_streams"),
        (LiveStreamError::Unavailable, 503, "not_ready"),
    ] {
        *running.world.diagnostics.start_error.lock().unwrap() = Some(error);
        let answer = admin.ask("GET", SUBSCRIBE, GOOD);
        assert!(answer.status() == status && answer.body.contains(text), "{answer:?}");
    }
}
