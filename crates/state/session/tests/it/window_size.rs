//! The size of the in-flight window, with and without an inbox.

use crate::steps::{at, delivery, open, terms};
use rollcall_session::{AttachParams, Event, InboxStart, InflightLimit, Outgoing, Packet, QueueLimits, Session};
use rollcall_types::{Protocol, QoS};
use std::num::NonZeroU16;

const BACKLOG: u64 = 6000;

fn adaptive() -> AttachParams {
    AttachParams { inflight_limit: InflightLimit::Adaptive, ..terms(u16::MAX) }
}

/// Returns how many messages are sent at each time. The client acknowledges all of them just before the next time.
fn drain(session: Session, params: AttachParams, times_ms: &[u64]) -> Vec<usize> {
    let mut machine = open(Protocol::V311);
    machine.session = session;
    machine.session.attach(params);

    let mut sizes = Vec::new();
    for ms in times_ms {
        let sent: Vec<_> = std::iter::from_fn(|| machine.session.next_outgoing(at(*ms))).collect();
        sizes.push(sent.len());
        for outgoing in sent {
            let Outgoing::Publish(publish) = outgoing else { panic!("{outgoing:?}") };
            if publish.delivery.qos == QoS::AtLeastOnce {
                machine.handle(Event::Packet(Packet::PubAck(publish.packet_id.unwrap())), at(*ms));
            }
        }
    }

    sizes
}

fn windows_of(params: AttachParams, qos_of: impl Fn(u64) -> QoS, times_ms: &[u64]) -> Vec<usize> {
    let mut in_memory = Session::default();
    let mut with_inbox =
        Session::with_inbox(InboxStart { first: 0, sent: 0, unreported_max: BACKLOG, accepted: vec![] }, 60);
    for number in 0..BACKLOG {
        let delivery = delivery("t", qos_of(number));
        in_memory.offer(delivery.clone(), QueueLimits { messages: usize::MAX, bytes: usize::MAX }, at(0));
        with_inbox.enqueue_from_inbox(vec![(number, Some(delivery))], number + 1);
    }

    let sizes = drain(in_memory, params, times_ms);
    assert_eq!(drain(with_inbox, params, times_ms), sizes);

    sizes
}

pub(crate) fn windows(params: AttachParams, qos: QoS, times_ms: &[u64]) -> Vec<usize> {
    windows_of(params, |_| qos, times_ms)
}

#[test]
fn the_window_doubles_up_to_its_maximum_while_the_client_is_prompt() {
    assert_eq!(windows(adaptive(), QoS::AtLeastOnce, &[0; 8]), [16, 32, 64, 128, 256, 512, 1024, 1024]);
}

#[test]
fn the_window_of_a_slow_client_stays_or_shrinks_to_its_initial_size() {
    let times = [0, 1000, 2000, 4000, 8000, 12_000, 16_000, 20_000];
    assert_eq!(windows(adaptive(), QoS::AtLeastOnce, &times), [16, 32, 64, 64, 64, 32, 16, 16]);
}

#[test]
fn a_configured_window_never_grows() {
    let fixed = AttachParams { inflight_limit: InflightLimit::Fixed(NonZeroU16::new(16).unwrap()), ..adaptive() };
    assert_eq!(windows(fixed, QoS::AtLeastOnce, &[0; 3]), [16; 3]);
}

#[test]
fn qos_2_keeps_the_initial_window() {
    let qos_of = |number| if number < 48 { QoS::AtLeastOnce } else { QoS::ExactlyOnce };
    assert_eq!(windows_of(adaptive(), qos_of, &[0; 3]), [16, 32, 16]);
}

#[test]
fn the_time_without_an_acknowledgement_starts_at_the_first_send_and_at_each_acknowledgement() {
    let mut machine = open(Protocol::V311);
    machine.session.attach(adaptive());
    assert!(machine.session.next_outgoing(at(0)).is_none());
    assert_eq!(machine.session.unacknowledged_ms(at(90)), 0);

    let ids = [100, 200].map(|ms| {
        let limits = QueueLimits { messages: usize::MAX, bytes: usize::MAX };
        machine.session.offer(delivery("t", QoS::AtLeastOnce), limits, at(ms));
        let Some(Outgoing::Publish(publish)) = machine.session.next_outgoing(at(ms)) else { panic!("nothing is sent") };
        publish.packet_id.unwrap()
    });
    assert_eq!(machine.session.unacknowledged_ms(at(500)), 400);

    for (id, ms, waited) in [(ids[0], 600, 50), (ids[1], 700, 0)] {
        machine.handle(Event::Packet(Packet::PubAck(id)), at(ms));
        assert!(machine.session.next_outgoing(at(ms)).is_none());
        assert_eq!(machine.session.unacknowledged_ms(at(ms + 50)), waited);
    }
}

#[test]
fn a_backlog_within_the_window_counts_as_a_wait_once_it_is_half_a_second_of_work() {
    for qos in [QoS::AtMostOnce, QoS::AtLeastOnce] {
        let mut session = Session::default();
        session.attach(terms(u16::MAX));
        let mut wait_after = |messages: usize, ms: u64| {
            for _ in 0..messages {
                session.offer(delivery("t", qos), QueueLimits { messages: usize::MAX, bytes: usize::MAX }, at(ms));
            }
            session.track_delay(None, false, at(ms));
            session.wait_ms(0)
        };

        // The pace would give 2 s, but the client may be collecting a batch.
        assert_eq!([wait_after(15, 0), wait_after(5, 10), wait_after(0, 100)], [0, 0, 500], "{qos:?}");
        assert_eq!(wait_after(980, 100), 100_000, "{qos:?}");
    }
}
