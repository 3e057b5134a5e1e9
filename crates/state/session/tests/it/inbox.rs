//! A connection to a replicated inbox: identifiers from its numbers, and packets that wait for a commit.

use crate::steps::{Machine, at, connect, delivery, fresh, id, open, packet, publish, terms};
use rollcall_session::{
    Connect, Delivery, Effect, Event, InboxProgressReport, InboxStart, Limits, Outgoing, Packet, QueueLimits,
    ReportDue, Session,
};
use rollcall_types::{Protocol, QoS};

/// Four numbers may be sent beyond a report, and the client's message 9 awaits its PUBREL.
fn attached(first: u64, sent: u64, items: Vec<(u64, Option<Delivery>)>) -> Machine {
    let mut machine = open(Protocol::V5);
    machine.session = Session::with_inbox(InboxStart { first, sent, unreported_max: 4, accepted: vec![id(9)] }, 60);
    machine.session.attach(terms(10));
    let next = items.last().map_or(first, |(number, _)| number + 1);
    machine.session.enqueue_from_inbox(items, next);
    machine
}

fn item(number: u64, qos: QoS) -> (u64, Option<Delivery>) {
    (number, Some(delivery("t", qos)))
}

fn sent(machine: &mut Machine) -> Vec<String> {
    let name = |outgoing| match outgoing {
        Outgoing::Publish(one) if one.packet_id.is_none() => one.delivery.message.topic.clone(),
        Outgoing::Publish(one) => format!("{}{}", one.packet_id.unwrap(), if one.dup { " again" } else { "" }),
        Outgoing::PubRel(id, _) => format!("PUBREL {id}"),
        Outgoing::PubComp(id, _) => format!("PUBCOMP {id}"),
        Outgoing::PingResp => "PINGRESP".to_owned(),
        other => panic!("{other:?}"),
    };

    std::iter::from_fn(|| machine.session.next_outgoing(at(5))).map(name).collect()
}

/// Commits a report that must be due at once, before which nothing leaves.
fn commit(machine: &mut Machine) -> InboxProgressReport {
    assert!(sent(machine).is_empty());
    assert_eq!(machine.session.inbox().unwrap().report_due(), ReportDue::Now);
    let report = machine.session.take_report().unwrap();
    assert!(sent(machine).is_empty());
    machine.session.report_committed(&report);
    report
}

#[test]
fn unacknowledged_messages_are_resent_in_order_with_the_same_packet_ids() {
    let items = vec![item(65_533, QoS::AtLeastOnce), (65_534, None), item(65_536, QoS::ExactlyOnce)];
    assert_eq!(sent(&mut attached(65_533, 65_535, items)), ["65534 again", "PUBREL 65535", "2"]);
}

#[test]
fn pubrel_and_pubcomp_wait_for_the_commit_however_often_the_client_asks() {
    let mut machine = attached(0, 0, vec![item(0, QoS::ExactlyOnce)]);
    assert_eq!(sent(&mut machine), ["1"]);

    for _ in 0..2 {
        assert_eq!(packet(&mut machine, Packet::PubRec { packet_id: id(1), refused: false }), []);
        assert_eq!(packet(&mut machine, Packet::PubRel(id(9))), []);
    }

    assert_eq!(
        commit(&mut machine),
        InboxProgressReport { received: vec![0], released: vec![id(9)], ..InboxProgressReport::default() }
    );
    assert_eq!(sent(&mut machine), ["PUBREL 1", "PUBCOMP 9"]);
}

#[test]
fn a_closing_connection_finishes_its_handshakes_and_begins_no_new_one() {
    let mut machine = attached(0, 0, Vec::new());
    machine.session.stop_new_handshakes();
    assert_eq!(packet(&mut machine, Packet::Publish(publish("t", QoS::ExactlyOnce, Some(10)))), []);

    let effects = packet(&mut machine, Packet::Publish(publish("t", QoS::AtLeastOnce, Some(11))));
    assert!(matches!(effects[..], [Effect::Publish { .. }]), "{effects:?}");
    assert!(machine.session.has_open_handshakes(), "PUBREL is awaited");

    packet(&mut machine, Packet::PubRel(id(9)));
    assert!(machine.session.has_open_handshakes(), "its commit is awaited");

    commit(&mut machine);
    assert!(machine.session.has_open_handshakes(), "PUBCOMP is not sent");
    assert_eq!(sent(&mut machine), ["PUBCOMP 9"]);
    assert!(!machine.session.has_open_handshakes());
}

#[test]
fn a_pubrec_for_a_message_that_is_not_read_again_yet_gets_no_pubrel() {
    assert_eq!(packet(&mut attached(0, 1, Vec::new()), Packet::PubRec { packet_id: id(1), refused: false }), []);
}

#[test]
fn sends_past_the_last_progress_report_stay_within_the_resend_window() {
    let mut machine = attached(0, 0, [0, 1, 2, 3, 4, 5].map(|number| item(number, QoS::AtLeastOnce)).into());
    assert_eq!(sent(&mut machine), ["1", "2", "3", "4"]);

    packet(&mut machine, Packet::PubAck(id(3)));
    packet(&mut machine, Packet::PubAck(id(1)));
    assert_eq!(
        commit(&mut machine),
        InboxProgressReport { below: 1, finished: vec![2], ..InboxProgressReport::default() }
    );
    assert_eq!(sent(&mut machine), ["5"]);
}

#[test]
fn a_wide_sequence_gap_is_reported_and_skipped() {
    let mut machine = attached(0, 0, vec![item(100, QoS::AtLeastOnce)]);
    assert_eq!(commit(&mut machine).below, 100);
    assert_eq!(sent(&mut machine), ["101"]);
}

#[test]
fn an_expired_message_is_sent_only_where_its_qos_2_handshake_may_have_begun() {
    let expired = |number, qos| (number, Some(Delivery { expires_at: Some(at(1)), ..delivery("t", qos) }));
    let items = vec![expired(0, QoS::AtLeastOnce), expired(1, QoS::ExactlyOnce), expired(2, QoS::ExactlyOnce)];
    let mut machine = attached(0, 2, items);
    assert_eq!(sent(&mut machine), ["2 again"]);
    assert_eq!(
        machine.session.take_report(),
        Some(InboxProgressReport { below: 1, finished: vec![2], ..InboxProgressReport::default() })
    );
}

#[test]
fn connack_says_when_a_session_gets_no_inbox() {
    let mut machine = fresh(Limits::default());
    packet(&mut machine, Packet::Connect(Box::new(Connect { session_expiry_s: 60, ..connect(Protocol::V5) })));
    machine.connection.announce_transient_session();
    let effects = machine.handle(Event::Admitted { session_present: false }, at(1));
    assert!(matches!(&effects[..], [Effect::Send(Outgoing::ConnAck(connack))] if connack.session_expiry_s == Some(0)));
}

#[test]
fn one_unacknowledged_message_does_not_stop_the_others() {
    let mut machine = attached(0, 0, (0..8).map(|number| item(number, QoS::AtLeastOnce)).collect());
    machine.session.bound_unreported_by_count();
    assert_eq!(sent(&mut machine), ["1", "2", "3", "4"]);

    for acknowledged in 2..=4 {
        packet(&mut machine, Packet::PubAck(id(acknowledged)));
    }

    commit(&mut machine);
    assert_eq!(sent(&mut machine), ["5", "6", "7"]);
}

#[test]
fn an_identifier_that_an_old_message_holds_is_replaced_at_qos_1_and_awaited_at_qos_2() {
    for (qos, at_once, after_the_old_one) in [(QoS::AtLeastOnce, "1 65535", ""), (QoS::ExactlyOnce, "1", "1")] {
        let mut machine = attached(0, 0, vec![item(0, QoS::AtLeastOnce), item(65_535, qos)]);
        machine.session.bound_unreported_by_count();
        assert_eq!(sent(&mut machine).join(" "), at_once);

        packet(&mut machine, Packet::PubAck(id(1)));
        assert!(sent(&mut machine).is_empty(), "the identifier is free only after a commit");

        let report = machine.session.take_report().unwrap();
        machine.session.report_committed(&report);
        assert_eq!(sent(&mut machine).join(" "), after_the_old_one);
    }
}

#[test]
fn pingresp_waits_until_a_refusal_is_committed() {
    let mut machine = attached(0, 0, vec![item(0, QoS::AtLeastOnce)]);
    assert_eq!(sent(&mut machine), ["1"]);
    packet(&mut machine, Packet::PubAckError(id(1)));
    assert_eq!(packet(&mut machine, Packet::PingReq), []);
    assert_eq!(commit(&mut machine).below, 1);
    assert_eq!(sent(&mut machine), ["PINGRESP"]);
    assert_eq!(packet(&mut machine, Packet::PingReq), [Effect::Send(Outgoing::PingResp)]);
}

#[test]
fn a_qos_0_message_behind_a_barrier_comes_at_the_position_of_the_barrier() {
    let mut machine = attached(0, 0, Vec::new());
    machine.session.place_barrier();
    machine.session.offer(delivery("online", QoS::AtMostOnce), QueueLimits { messages: 9, bytes: 999 }, at(1));
    assert!(sent(&mut machine).is_empty());
    assert!(machine.session.may_be_overtaken("online") && !machine.session.may_be_overtaken("other"));

    machine.session.resolve_barriers(machine.session.barriers_placed(), 1);
    assert!(!machine.session.may_be_overtaken("online"));
    assert!(sent(&mut machine).is_empty());

    machine.session.enqueue_from_inbox(vec![item(0, QoS::AtLeastOnce), item(1, QoS::AtLeastOnce)], 2);
    assert_eq!(sent(&mut machine), ["1", "online", "2"]);
}

#[test]
fn stored_qos_0_messages_keep_their_order_need_no_acknowledgement_and_are_never_resent() {
    let items =
        vec![item(0, QoS::AtMostOnce), item(1, QoS::AtMostOnce), item(2, QoS::AtLeastOnce), item(3, QoS::AtMostOnce)];
    let mut machine = attached(0, 1, items);
    assert_eq!(sent(&mut machine), ["t", "3", "t"]);
    assert_eq!((machine.session.in_flight_count(), machine.session.inbox().unwrap().sent()), (1, 4));
    let report = machine.session.take_report().unwrap();
    assert_eq!((report.below, report.finished), (2, vec![3]));
}

#[test]
fn a_withheld_message_frees_its_slot_and_a_resent_one_at_qos_2_is_released() {
    let mut machine = attached(0, 1, vec![item(0, QoS::ExactlyOnce), item(1, QoS::ExactlyOnce)]);
    while let Some(Outgoing::Publish(publish)) = machine.session.next_outgoing(at(5)) {
        machine.session.withhold(&publish);
    }
    let report = commit(&mut machine);
    assert_eq!((report.received, report.finished), (vec![0], vec![1]));
    assert_eq!(sent(&mut machine), ["PUBREL 1"]);
}
