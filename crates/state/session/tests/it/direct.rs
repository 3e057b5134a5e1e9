//! Direct messages share the window and the packet identifiers, and end with their connection.

use crate::steps::{Machine, ROOM, at, delivery, open, packet, terms};
use rollcall_session::{DirectResult, InboxStart, Outgoing, OutgoingPublish, Packet, Session};
use rollcall_types::{MessageId, Protocol, QoS};

fn call_id() -> MessageId {
    MessageId::new(1, 2, 3)
}

fn attached(receive_maximum: u16) -> Machine {
    let mut machine = open(Protocol::V5);
    machine.session.attach(terms(receive_maximum));
    machine
}

fn as_publish(outgoing: Option<Outgoing>) -> Option<OutgoingPublish> {
    let Outgoing::Publish(publish) = outgoing? else { panic!("not a PUBLISH") };
    Some(publish)
}

fn direct(machine: &mut Machine, qos: QoS) -> Option<OutgoingPublish> {
    as_publish(machine.session.send_direct(call_id(), &delivery("call", qos), at(1)))
}

fn queued(machine: &mut Machine) -> Option<OutgoingPublish> {
    as_publish(machine.session.next_outgoing(at(1)))
}

#[test]
fn direct_and_queued_messages_share_the_receive_maximum() {
    let mut machine = attached(1);
    let sent = direct(&mut machine, QoS::AtLeastOnce).unwrap();
    machine.session.offer(delivery("t", QoS::AtLeastOnce), ROOM, at(1));
    assert_eq!((queued(&mut machine), direct(&mut machine, QoS::AtLeastOnce)), (None, None));

    packet(&mut machine, Packet::PubAckError(sent.packet_id.unwrap()));
    assert_eq!(machine.session.take_direct_results(), [(call_id(), DirectResult::Rejected)]);
    assert!(queued(&mut machine).is_some());
    assert_eq!(direct(&mut machine, QoS::AtLeastOnce), None);
}

#[test]
fn a_direct_message_is_not_resent() {
    let mut machine = attached(1);
    assert!(direct(&mut machine, QoS::AtLeastOnce).is_some());
    machine.session.attach(terms(1));
    assert_eq!(queued(&mut machine), None);
    assert!(direct(&mut machine, QoS::AtLeastOnce).is_some(), "the window is free");
}

#[test]
fn an_oversized_direct_message_is_reported_at_either_qos() {
    let mut machine = attached(1);
    for qos in [QoS::AtLeastOnce, QoS::AtMostOnce, QoS::AtLeastOnce] {
        let sent = direct(&mut machine, qos).unwrap();
        machine.session.discard_oversized(&sent);
        assert_eq!(machine.session.take_direct_results(), [(call_id(), DirectResult::TooLarge)]);
    }
}

#[test]
fn other_messages_skip_the_identifier_of_an_unacknowledged_direct_message() {
    let mut machine = attached(2);
    let held = direct(&mut machine, QoS::AtLeastOnce).unwrap().packet_id.unwrap();
    for _ in 0..=held.get() {
        machine.session.offer(delivery("t", QoS::AtLeastOnce), ROOM, at(1));
        let id = queued(&mut machine).unwrap().packet_id.unwrap();
        assert_ne!(id, held);
        packet(&mut machine, Packet::PubAck(id));
    }

    let start = InboxStart { first: 0, sent: 0, unreported_max: 4, accepted: Vec::new() };
    machine.session = Session::with_inbox(start, 60);
    machine.session.attach(terms(2));
    machine.session.bound_unreported_by_count();
    let held = direct(&mut machine, QoS::AtLeastOnce).unwrap().packet_id.unwrap();
    let number = u64::from(held.get()) - 1;
    machine.session.enqueue_from_inbox(vec![(number, Some(delivery("t", QoS::AtLeastOnce)))], number + 1);
    assert_ne!(queued(&mut machine).unwrap().packet_id, Some(held));
}

#[test]
fn a_puback_for_an_earlier_connection_leaves_a_direct_message_unacknowledged() {
    let mut machine = attached(1);
    let earlier = direct(&mut machine, QoS::AtLeastOnce).unwrap().packet_id.unwrap();
    machine.session.attach(terms(1));
    assert!(machine.session.send_direct(call_id(), &delivery("call", QoS::AtLeastOnce), at(100)).is_some());
    packet(&mut machine, Packet::PubAck(earlier));
    assert!(machine.session.take_direct_results().is_empty());
    assert_eq!((machine.session.unacknowledged_count(), machine.session.unacknowledged_ms(at(500))), (1, 400));
}
