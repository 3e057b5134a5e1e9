//! A session that moves between nodes receives a QoS 0 message at most once, although both nodes get a copy.

use super::lookups::{FILTER, PUBLISHER_NODE, TOPIC, lookups, start_fleet};
use rollcall_contracts::mutants::Mutant;
use rollcall_proto::Kind;
use rollcall_test_simulation::script::{Calls, Check, Client, Cluster, Connect, Setup, catches};
use rollcall_types::QoS;

fn move_ahead_of_a_copy(c: &mut Cluster, publisher: &Client) -> Check {
    let device = c.connect(4, Connect::persistent("sensor"));
    c.subscribe(&device, FILTER, QoS::AtLeastOnce);

    let delay = c.hold(Calls::of(Kind::Stream).from(PUBLISHER_NODE).to(3));
    publisher.publish(TOPIC, "before", QoS::AtMostOnce);
    c.until("the first copy", |_| device.payloads() == ["before"]);
    device.disconnect();

    let moved = c.connect(3, Connect::persistent("sensor"));
    publisher.publish(TOPIC, "after", QoS::AtMostOnce);
    publisher.disconnect();
    c.run(300);
    c.release(delay);
    c.expect_payloads(&moved, &["after"])
}

#[test]
fn a_copy_for_every_announcer_skips_a_session_that_resumed_after_it_was_sent() {
    catches(Mutant::ForwardingDelayIgnored, Setup::default(), |c| {
        let publisher = start_fleet(c);
        c.lose(lookups());
        move_ahead_of_a_copy(c, &publisher)
    });
}

#[test]
fn a_copy_for_another_subscriber_skips_a_session_that_resumed_after_it_was_sent() {
    catches(Mutant::ForwardingDelayIgnored, Setup::default(), |c| {
        let publisher = c.connect(PUBLISHER_NODE, Connect::clean("backend"));
        let monitor = c.connect(3, Connect::clean("monitor"));
        c.subscribe(&monitor, "devices/#", QoS::AtMostOnce);
        move_ahead_of_a_copy(c, &publisher)?;
        c.expect_payloads(&monitor, &["before", "after"])
    });
}
