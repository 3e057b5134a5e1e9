//! Every way a connection ends leaves by one door, with its reason, its farewell and its will.

use crate::steps::{at, connect, ended, fresh, open, open_with, packet, publish};
use rollcall_session::{
    AuthPurpose, CloseReason, Connect, DecodeFault, DisconnectPacket, Effect, Event, Limits, Packet, Publish,
    ReasonCode, disconnect_plan,
};
use rollcall_types::{DisconnectReason as Reason, Protocol, QoS};
use std::sync::Arc;

type Drive = fn(Protocol) -> Vec<Effect>;

/// Name, how it comes about on an open connection, reason, DISCONNECT code for MQTT 5 (MQTT 3 never gets one), will.
const OPEN_ENDINGS: &[(&str, Drive, Reason, Option<ReasonCode>, bool)] = &[
    ("DISCONNECT 0x00", |p| left(p, 0), Reason::Normal, None, false),
    ("DISCONNECT 0x04", |p| left(p, 4), Reason::NormalWithWill, None, true),
    ("DISCONNECT 0x80", |p| left(p, 0x80), Reason::NormalWithWill, None, true),
    ("peer gone", |p| event(p, Event::ConnectionLost), Reason::ConnectionLost, None, true),
    ("keep-alive", keep_alive, Reason::KeepaliveTimeout, Some(ReasonCode::KeepAliveTimeout), true),
    (
        "malformed",
        |p| event(p, Event::Undecodable(DecodeFault::Malformed(Some(p)))),
        Reason::ProtocolError,
        Some(ReasonCode::MalformedPacket),
        true,
    ),
    (
        "too large",
        |p| event(p, Event::Undecodable(DecodeFault::TooLarge(Some(p)))),
        Reason::ProtocolError,
        Some(ReasonCode::PacketTooLarge),
        true,
    ),
    (
        "field rule",
        |p| event(p, Event::Undecodable(DecodeFault::ProtocolError(Some(p)))),
        Reason::ProtocolError,
        Some(ReasonCode::ProtocolError),
        true,
    ),
    ("second CONNECT", second_connect, Reason::ProtocolError, Some(ReasonCode::ProtocolError), true),
    (
        "AUTH",
        |p| packet(&mut open(p), crate::steps::auth(AuthPurpose::ReAuthenticate, "x")),
        Reason::ProtocolError,
        Some(ReasonCode::ProtocolError),
        true,
    ),
    (
        "server's packet",
        |p| packet(&mut open(p), Packet::ServerOnly),
        Reason::ProtocolError,
        Some(ReasonCode::ProtocolError),
        true,
    ),
    ("wildcard topic", |p| published(p, "a/#"), Reason::ProtocolError, Some(ReasonCode::TopicNameInvalid), true),
    ("topic alias", topic_alias, Reason::ProtocolError, Some(ReasonCode::TopicAliasInvalid), true),
    ("payload", large_payload, Reason::ProtocolError, Some(ReasonCode::PacketTooLarge), true),
    (
        "takeover",
        |p| event(p, CloseReason::Takeover.into()),
        Reason::Takeovered,
        Some(ReasonCode::SessionTakenOver),
        true,
    ),
    ("kick", |p| event(p, CloseReason::Kick.into()), Reason::Kicked, Some(ReasonCode::AdministrativeAction), true),
    ("node lost", |p| event(p, CloseReason::NodeLost.into()), Reason::NodeLost, None, true),
    (
        "drain that can be undone",
        |p| event(p, CloseReason::Drained.into()),
        Reason::ServerShutdown,
        Some(ReasonCode::UseAnotherServer),
        true,
    ),
    ("leave", |p| event(p, CloseReason::Moved.into()), Reason::ServerShutdown, Some(ReasonCode::ServerMoved), true),
    (
        "drain",
        |p| event(p, CloseReason::Shutdown.into()),
        Reason::ServerShutdown,
        Some(ReasonCode::ServerShuttingDown),
        true,
    ),
    (
        "permission gone",
        |p| event(p, CloseReason::NotAuthorized.into()),
        Reason::NotAuthorized,
        Some(ReasonCode::NotAuthorized),
        true,
    ),
    (
        "credentials expired",
        |p| event(p, CloseReason::AuthenticationExpired.into()),
        Reason::AuthenticationExpired,
        Some(ReasonCode::NotAuthorized),
        true,
    ),
    (
        "subscription change",
        |p| event(p, CloseReason::SubscriptionChangeTimedOut.into()),
        Reason::ConnectionLost,
        Some(ReasonCode::UnspecifiedError),
        true,
    ),
    (
        "limit",
        |p| event(p, CloseReason::QuotaExceeded.into()),
        Reason::QuotaExceeded,
        Some(ReasonCode::QuotaExceeded),
        true,
    ),
];

fn event(protocol: Protocol, event: Event) -> Vec<Effect> {
    open(protocol).handle(event, at(1))
}

fn left(protocol: Protocol, reason: u8) -> Vec<Effect> {
    packet(&mut open(protocol), Packet::Disconnect { reason, session_expiry_s: None })
}

fn keep_alive(protocol: Protocol) -> Vec<Effect> {
    let asked = Connect { keep_alive_s: 1, ..connect(protocol) };
    open_with(Limits::default(), asked).handle(Event::Tick, at(1500))
}

fn second_connect(protocol: Protocol) -> Vec<Effect> {
    packet(&mut open(protocol), Packet::Connect(Box::new(connect(protocol))))
}

fn published(protocol: Protocol, topic: &str) -> Vec<Effect> {
    packet(&mut open(protocol), Packet::Publish(publish(topic, QoS::AtMostOnce, None)))
}

fn topic_alias(protocol: Protocol) -> Vec<Effect> {
    let aliased = Publish { topic_alias: Some(0), ..publish("a", QoS::AtMostOnce, None) };
    packet(&mut open(protocol), Packet::Publish(aliased))
}

fn large_payload(protocol: Protocol) -> Vec<Effect> {
    let mut large = publish("a", QoS::AtMostOnce, None);
    Arc::make_mut(&mut large.message).payload = vec![0; 9];
    let limits = Limits { payload_bytes_max: 8, ..Limits::default() };
    packet(&mut open_with(limits, connect(protocol)), Packet::Publish(large))
}

#[test]
fn b_056_every_close_has_the_right_reason_disconnect_packet_and_will() {
    for (name, drive, reason, code, owes_will) in OPEN_ENDINGS {
        for protocol in crate::steps::EVERY_PROTOCOL {
            let got = ended(&drive(protocol));
            let farewell = match code {
                Some(code) if protocol == Protocol::V5 => DisconnectPacket::Disconnect(*code),
                _ => DisconnectPacket::NoPacket,
            };

            assert_eq!(got.reason, *reason, "{name} {protocol:?}");
            assert_eq!(got.disconnect_packet, farewell, "{name} {protocol:?}");
            assert_eq!(got.triggers_will, *owes_will, "{name} {protocol:?}");
            assert_eq!(got.triggers_will, got.reason.triggers_will(), "the release tells the same: {name}");
            assert!(!got.reason_string.is_empty() || code.is_none(), "a code without words: {name}");
        }
    }
}

#[test]
fn b_056_an_ended_connection_does_nothing_more() {
    for protocol in crate::steps::EVERY_PROTOCOL {
        let mut connection = open(protocol);
        ended(&connection.handle(CloseReason::Takeover.into(), at(1)));

        for late in [
            Event::ConnectionLost,
            Event::Tick,
            Event::Admitted { session_present: false },
            Event::Packet(Packet::PingReq),
            Event::Close(CloseReason::Kick),
            Event::Undecodable(DecodeFault::NotMqtt),
        ] {
            assert_eq!(connection.handle(late, at(2)), vec![]);
        }
        assert_eq!(connection.next_deadline(), None);
    }
}

#[test]
fn b_123_a_connection_without_connect_closes_silently_at_its_deadline() {
    let mut connection = fresh(Limits { connect_timeout_ms: 500, ..Limits::default() });
    assert_eq!(connection.next_deadline(), Some(at(500)));
    assert_eq!(connection.handle(Event::Tick, at(499)), vec![]);
    assert_eq!(ended(&connection.handle(Event::Tick, at(500))).disconnect_packet, DisconnectPacket::NoPacket);
}

#[test]
fn before_connack_errors_send_connack_and_close_requests_except_drain_are_silent() {
    let farewell = |event: Event| {
        let mut connection = fresh(Limits::default());
        connection.handle(Event::Packet(Packet::Connect(Box::new(connect(Protocol::V5)))), at(0));
        ended(&connection.handle(event, at(1))).disconnect_packet
    };
    assert_eq!(farewell(CloseReason::Takeover.into()), DisconnectPacket::NoPacket);
    assert_eq!(farewell(CloseReason::NodeLost.into()), DisconnectPacket::NoPacket);
    assert_eq!(farewell(Event::ConnectionLost), DisconnectPacket::NoPacket);

    let drain = DisconnectPacket::ConnAck(Protocol::V5, ReasonCode::ServerUnavailable);
    assert_eq!(farewell(CloseReason::Shutdown.into()), drain);

    // A malformed CONNECT of MQTT 5 is answered, one of MQTT 3 is not.
    let malformed = |protocol| {
        let fault = DecodeFault::Malformed(Some(protocol));
        ended(&fresh(Limits::default()).handle(Event::Undecodable(fault), at(0))).disconnect_packet
    };
    assert_eq!(malformed(Protocol::V5), DisconnectPacket::ConnAck(Protocol::V5, ReasonCode::MalformedPacket));
    assert_eq!(malformed(Protocol::V311), DisconnectPacket::NoPacket);
}

#[test]
fn a_session_that_ends_with_its_connection_cannot_be_prolonged_by_disconnect() {
    // MQTT 5.0, 3.14.2.2.2
    let end = |connect_expiry_s, disconnect_expiry_s| {
        let asked = Connect { session_expiry_s: connect_expiry_s, ..connect(Protocol::V5) };
        let mut connection = open_with(Limits::default(), asked);
        ended(&packet(&mut connection, Packet::Disconnect { reason: 0, session_expiry_s: Some(disconnect_expiry_s) }))
    };

    assert_eq!(end(0, 10).disconnect_packet, DisconnectPacket::Disconnect(ReasonCode::ProtocolError));
    assert!(end(0, 10).triggers_will);
    assert_eq!(end(0, 0).reason, Reason::Normal);
    assert_eq!(end(10, 0).reason, Reason::Normal);
    assert_eq!(end(10, 99).reason, Reason::Normal);
}

#[test]
fn a_response_too_large_for_the_client_closes_the_connection() {
    // It may not be sent (MQTT-3.1.2-24), and the client would wait for it for ever.
    let ending = ended(&open(Protocol::V5).handle(Event::ResponseTooLarge, at(1)));
    assert_eq!(ending.disconnect_packet, DisconnectPacket::Disconnect(ReasonCode::PacketTooLarge));
    assert_eq!((ending.reason, ending.triggers_will), (Reason::ProtocolError, true));
}

#[test]
fn a_connection_whose_task_is_dropped_counts_as_lost() {
    assert_eq!(open(Protocol::V5).connection.plan_for_abort().reason, Reason::ConnectionLost);
    assert_eq!(
        disconnect_plan(
            rollcall_session::DisconnectCause::ConnectionLost,
            rollcall_session::Phase::Open,
            Some(Protocol::V5)
        )
        .disconnect_packet,
        DisconnectPacket::NoPacket
    );
}
