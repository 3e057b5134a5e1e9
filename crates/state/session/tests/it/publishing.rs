//! PUBLISH on receipt: hand on once, acknowledge by version.

use crate::steps::{EVERY_PROTOCOL, Machine, at, connect, ended, id, open, open_with, packet, publish};
use rollcall_session::{
    ClientLimit, DecodeFault, DisconnectPacket, Effect, Event, Limits, Outgoing, Packet, Publish, PublishOutcome,
    ReasonCode, Receipt,
};
use rollcall_types::{DisconnectReason, Protocol, QoS};
use std::sync::Arc;

const ACCEPTED: PublishOutcome = PublishOutcome::Accepted { matched: true };

fn hand_on(connection: &mut Machine, qos: QoS, number: u16) -> Vec<Effect> {
    packet(connection, Packet::Publish(publish("a", qos, Some(number))))
}

fn receipt(number: u16, exactly_once: bool) -> Receipt {
    Receipt { packet_id: id(number), exactly_once }
}

fn verdict(connection: &mut Machine, receipt: Receipt, verdict: PublishOutcome) -> Vec<Effect> {
    connection.handle(Event::Published { receipt, outcome: verdict }, at(2))
}

#[test]
fn qos_1_is_acknowledged_after_its_verdict() {
    for protocol in EVERY_PROTOCOL {
        let mut connection = open(protocol);
        let effects = hand_on(&mut connection, QoS::AtLeastOnce, 9);
        assert!(matches!(&effects[..], [Effect::Publish { receipt: Some(got), .. }] if *got == receipt(9, false)));
        let effects = verdict(&mut connection, receipt(9, false), ACCEPTED);
        assert_eq!(effects, vec![Effect::Send(Outgoing::PubAck(id(9), ReasonCode::Success))]);
        // The identifier is free again.
        assert!(matches!(hand_on(&mut connection, QoS::AtLeastOnce, 9)[..], [Effect::Publish { .. }]));
    }
}

#[test]
fn a_repeated_qos_2_publish_is_dispatched_once() {
    // MQTT-4.3.3-10
    for protocol in EVERY_PROTOCOL {
        let mut connection = open(protocol);
        assert!(matches!(hand_on(&mut connection, QoS::ExactlyOnce, 3)[..], [Effect::Publish { .. }]));
        assert_eq!(hand_on(&mut connection, QoS::ExactlyOnce, 3), vec![], "its verdict is still out");

        let pubrec = vec![Effect::Send(Outgoing::PubRec(id(3), ReasonCode::Success))];
        assert_eq!(verdict(&mut connection, receipt(3, true), ACCEPTED), pubrec);
        assert_eq!(hand_on(&mut connection, QoS::ExactlyOnce, 3), pubrec);

        let pubcomp = vec![Effect::Send(Outgoing::PubComp(id(3), ReasonCode::Success))];
        assert_eq!(packet(&mut connection, Packet::PubRel(id(3))), pubcomp);
        assert!(matches!(hand_on(&mut connection, QoS::ExactlyOnce, 3)[..], [Effect::Publish { .. }]), "a new message");
    }
}

#[test]
fn a_second_retransmission_without_dup_closes_the_connection() {
    // MQTT-3.3.1-1
    for protocol in EVERY_PROTOCOL {
        let again = |connection: &mut Machine, dup| {
            packet(connection, Packet::Publish(Publish { dup, ..publish("a", QoS::ExactlyOnce, Some(3)) }))
        };
        let mut connection = open(protocol);
        again(&mut connection, false);

        let pubrec = verdict(&mut connection, receipt(3, true), ACCEPTED);
        for dup in [true, true, false, true] {
            assert_eq!(again(&mut connection, dup), pubrec);
        }

        let other = Packet::Publish(Publish { dup: false, ..publish("a", QoS::ExactlyOnce, Some(3)) });
        let mut other_message = other.clone();
        if let Packet::Publish(publish) = &mut other_message {
            Arc::make_mut(&mut publish.message).payload = vec![];
        }

        assert_eq!(packet(&mut connection, other_message), pubrec, "another message is not this one again");
        assert_eq!(packet(&mut connection, other), pubrec);

        let ending = ended(&again(&mut connection, false));
        assert_eq!(ending.reason, DisconnectReason::ProtocolError);

        if protocol == Protocol::V5 {
            assert_eq!(ending.disconnect_packet, DisconnectPacket::Disconnect(ReasonCode::ProtocolError));
        }
    }
}

#[test]
fn mqtt_5_reports_no_matching_subscribers() {
    let nobody = PublishOutcome::Accepted { matched: false };
    for protocol in EVERY_PROTOCOL {
        let code = if protocol == Protocol::V5 { ReasonCode::NoMatchingSubscribers } else { ReasonCode::Success };
        let mut connection = open(protocol);
        hand_on(&mut connection, QoS::AtLeastOnce, 4);

        let puback = vec![Effect::Send(Outgoing::PubAck(id(4), code))];
        assert_eq!(verdict(&mut connection, receipt(4, false), nobody), puback);

        hand_on(&mut connection, QoS::ExactlyOnce, 5);
        let pubrec = vec![Effect::Send(Outgoing::PubRec(id(5), ReasonCode::Success))];
        assert_eq!(verdict(&mut connection, receipt(5, true), nobody), pubrec);

        let pubcomp = vec![Effect::Send(Outgoing::PubComp(id(5), ReasonCode::Success))];
        assert_eq!(packet(&mut connection, Packet::PubRel(id(5))), pubcomp, "the identifier was kept");
    }
}

#[test]
fn an_unexpected_pubrel_is_answered_and_harmless() {
    for protocol in EVERY_PROTOCOL {
        let mut connection = open(protocol);
        let unknown = Effect::Send(Outgoing::PubComp(id(5), ReasonCode::PacketIdentifierNotFound));
        assert_eq!(packet(&mut connection, Packet::PubRel(id(5))), vec![unknown]);
        assert!(connection.is_open());
    }
}

#[test]
fn acknowledgements_of_messages_never_sent_do_no_harm() {
    let mut connection = open(Protocol::V5);
    assert_eq!(packet(&mut connection, Packet::PubAck(id(5))), vec![]);
    assert_eq!(packet(&mut connection, Packet::PubComp(id(5))), vec![]);
    let pubrel = Effect::Send(Outgoing::PubRel(id(5), ReasonCode::PacketIdentifierNotFound));
    assert_eq!(packet(&mut connection, Packet::PubRec { packet_id: id(5), refused: false }), vec![pubrel]);
}

#[test]
fn a_denied_or_unretained_publish_ends_an_mqtt_3_connection() {
    for outcome in [PublishOutcome::NotAuthorized, PublishOutcome::RetainedLimit] {
        let mut connection = open(Protocol::V311);
        hand_on(&mut connection, QoS::AtLeastOnce, 4);

        assert!(matches!(verdict(&mut connection, receipt(4, false), outcome)[..], [Effect::End(_)]), "{outcome:?}");
    }
}

#[test]
fn a_rejected_publish_is_reported_in_mqtt_5() {
    for (protocol, given, code) in [
        (Protocol::V5, PublishOutcome::NotAuthorized, ReasonCode::NotAuthorized),
        (Protocol::V5, PublishOutcome::OverQuota { retry_after_ms: 1 }, ReasonCode::QuotaExceeded),
        (Protocol::V5, PublishOutcome::RetainedLimit, ReasonCode::QuotaExceeded),
    ] {
        for exactly_once in [false, true] {
            let mut connection = open(protocol);
            let qos = if exactly_once { QoS::ExactlyOnce } else { QoS::AtLeastOnce };
            hand_on(&mut connection, qos, 4);

            let ack = if exactly_once { Outgoing::PubRec(id(4), code) } else { Outgoing::PubAck(id(4), code) };
            assert_eq!(verdict(&mut connection, receipt(4, exactly_once), given), vec![Effect::Send(ack)]);

            // A PUBREC with an error ends the handshake: the identifier is free (MQTT 5.0, 4.3.3).
            assert!(matches!(hand_on(&mut connection, qos, 4)[..], [Effect::Publish { .. }]));
        }
    }
}

#[test]
fn a_failed_mqtt_3_publish_closes_the_connection_and_can_be_retried() {
    for exactly_once in [false, true] {
        let qos = if exactly_once { QoS::ExactlyOnce } else { QoS::AtLeastOnce };
        let mut connection = open(Protocol::V311);
        connection.session.attach(crate::steps::terms(16));
        hand_on(&mut connection, qos, 4);
        ended(&verdict(&mut connection, receipt(4, exactly_once), PublishOutcome::Failed));
        connection.session.detach();
        connection.connection = open(Protocol::V311).connection;

        let again = Publish { dup: true, ..publish("a", qos, Some(4)) };
        let effects = packet(&mut connection, Packet::Publish(again));
        assert!(matches!(effects[..], [Effect::Publish { .. }]), "or it would never be answered: {effects:?}");
    }
}

#[test]
fn exceeding_receive_maximum_disconnects_with_0x93() {
    // MQTT-3.3.4-7, MQTT-3.3.4-9
    let limits = || Limits { receive_maximum: 2, ..Limits::default() };
    let mut connection = open_with(limits(), connect(Protocol::V5));
    for number in [1, 2] {
        hand_on(&mut connection, QoS::ExactlyOnce, number);
        verdict(&mut connection, receipt(number, true), ACCEPTED);
    }
    let pubrec = vec![Effect::Send(Outgoing::PubRec(id(2), ReasonCode::Success))];
    assert_eq!(hand_on(&mut connection, QoS::ExactlyOnce, 2), pubrec, "a repeat is not one more");
    let effects = hand_on(&mut connection, QoS::AtLeastOnce, 3);
    assert_eq!(effects[0], Effect::LimitReached(ClientLimit::ReceiveMaximum));
    assert_eq!(ended(&effects).disconnect_packet, DisconnectPacket::Disconnect(ReasonCode::ReceiveMaximumExceeded));

    let mut v3 = open_with(limits(), connect(Protocol::V311));
    for number in 1..=50 {
        assert!(matches!(hand_on(&mut v3, QoS::ExactlyOnce, number)[..], [Effect::Publish { .. }]), "v3 has none");
    }
}

#[test]
fn a_publish_refused_for_a_limit_names_it() {
    let limits = || Limits { payload_bytes_max: 3, topic_levels_max: 2, ..Limits::default() };
    let on = |topic: &str| publish(topic, QoS::AtMostOnce, None);
    let mut heavy = on("t");
    Arc::make_mut(&mut heavy.message).payload = vec![0; 4];

    for (bad, limit) in [
        (on(&"t".repeat(1025)), Some(ClientLimit::TopicBytes)),
        (on("a/b/c"), Some(ClientLimit::TopicLevels)),
        (heavy, Some(ClientLimit::PayloadBytes)),
        (Publish { topic_alias: Some(33), ..on("a") }, Some(ClientLimit::TopicAliases)),
        (Publish { topic_alias: Some(0), ..on("a") }, None),
        (on("+"), None),
    ] {
        let effects = packet(&mut open_with(limits(), connect(Protocol::V5)), Packet::Publish(bad));
        let got = match effects[..] {
            [Effect::LimitReached(limit), Effect::End(_)] => Some(limit),
            [Effect::End(_)] => None,
            _ => panic!("{effects:?}"),
        };
        assert_eq!(got, limit);
    }

    let too_large = Event::Undecodable(DecodeFault::TooLarge(Some(Protocol::V5)));
    let effects = open(Protocol::V5).handle(too_large, at(1));
    assert!(matches!(effects[..], [Effect::LimitReached(ClientLimit::PacketBytes), Effect::End(_)]), "{effects:?}");
}

#[test]
fn pubrel_frees_a_receive_maximum_slot() {
    let limits = Limits { receive_maximum: 1, ..Limits::default() };
    let mut connection = open_with(limits, connect(Protocol::V5));
    for number in 1..=100 {
        hand_on(&mut connection, QoS::ExactlyOnce, number);
        verdict(&mut connection, receipt(number, true), ACCEPTED);
        packet(&mut connection, Packet::PubRel(id(number)));
    }
    assert!(connection.is_open());
}

#[test]
fn a_publish_that_breaks_a_rule_ends_the_connection_with_its_code() {
    let base = || publish("a", QoS::AtMostOnce, None);
    let on = |topic: &str| publish(topic, QoS::AtMostOnce, None);
    let deep = "a/".repeat(128);
    let mut null_property = base();
    Arc::make_mut(&mut null_property.message).properties.content_type = Some("\0".into());

    let mut odd_response = base();
    Arc::make_mut(&mut odd_response.message).properties.response_topic = Some("+".into());
    for (bad, code) in [
        (Publish { dup: true, ..base() }, ReasonCode::MalformedPacket),
        (publish("a", QoS::AtMostOnce, Some(1)), ReasonCode::MalformedPacket),
        (publish("a", QoS::AtLeastOnce, None), ReasonCode::MalformedPacket),
        (on(""), ReasonCode::ProtocolError),
        (on("a\0"), ReasonCode::MalformedPacket),
        (on("+"), ReasonCode::TopicNameInvalid),
        (on(&"t".repeat(1025)), ReasonCode::TopicNameInvalid),
        (on(&deep), ReasonCode::TopicNameInvalid),
        (Publish { topic_alias: Some(33), ..base() }, ReasonCode::TopicAliasInvalid),
        (Publish { has_subscription_id: true, ..base() }, ReasonCode::ProtocolError),
        (null_property, ReasonCode::MalformedPacket),
        (odd_response, ReasonCode::ProtocolError),
    ] {
        let ending = ended(&packet(&mut open(Protocol::V5), Packet::Publish(bad.clone())));
        assert_eq!(ending.disconnect_packet, DisconnectPacket::Disconnect(code), "{bad:?}");
    }
}

#[test]
fn the_dup_flag_is_known_while_a_message_is_dispatched() {
    for dup in [false, true] {
        let mut connection = open(Protocol::V5);
        packet(&mut connection, Packet::Publish(Publish { dup, ..publish("a", QoS::ExactlyOnce, Some(3)) }));
        assert_eq!(connection.session.has_dup_flag(id(3)), dup);
    }
}
