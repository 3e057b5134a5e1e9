//! A claim lets the client's previous connection on another node finish first.

use super::lookups::{PUBLISHER_NODE, TOPIC, device_on, lookups, start_fleet};
use rollcall_proto::Kind;
use rollcall_test_simulation::script::{Calls, Connect, Setup, ensure, passes};
use rollcall_types::QoS::AtMostOnce;

fn with_will(id: &str) -> Connect {
    Connect::clean(id).will(TOPIC, "will", AtMostOnce)
}

#[test]
fn a_reconnect_that_overtakes_the_release_after_disconnect_fires_no_will() {
    for nodes in [3, 5] {
        passes(Setup { nodes, ..Setup::default() }, |c| {
            let leader = c.leader(0);
            let follower = leader % 3 + 1;
            let device = device_on(c, leader);
            let old = c.connect(follower, with_will("car"));
            let release = c.hold(Calls::of(Kind::Propose).from(follower));

            old.disconnect();
            c.until("the release is proposed", |c| c.matched(release) > 0);
            c.begin_connect(leader, Connect::clean("car")).publish(TOPIC, "new", AtMostOnce);
            c.run(700);
            c.release(release);
            c.expect_payloads(&device, &["new"])
        });
    }
}

#[test]
fn a_takeover_does_not_overtake_messages_that_wait_for_a_lookup() {
    passes(Setup::default(), |c| {
        let without_will = start_fleet(c);
        let device = device_on(c, 4);
        let car = c.connect(PUBLISHER_NODE, with_will("car"));
        c.hold(lookups().replies());
        c.hold(Calls::of(Kind::ClaimEnded).to(PUBLISHER_NODE));
        c.hold(Calls::of(Kind::ReadFeed).from(PUBLISHER_NODE).replies());

        for (old, id) in [(without_will, "backend"), (car, "car")] {
            old.publish(TOPIC, "old", AtMostOnce);
            c.run(20);
            c.connect(4, Connect::clean(id)).publish(TOPIC, "new", AtMostOnce);
            c.run(20);
        }

        c.expect_payloads(&device, &["old", "new", "old", "will", "new"])
    });
}

#[test]
fn a_client_returns_to_its_former_node_although_the_deferral_is_lost() {
    passes(Setup::default(), |c| {
        let _old = [4, 5].map(|node| c.connect(node, with_will("car")));
        let deferral = c.lose(Calls::of(Kind::Propose).from(4).replies());
        let back = c.begin_connect(4, with_will("car"));
        c.until("the reply is lost", |c| c.matched(deferral) > 0);
        c.release(deferral);
        c.within(3_000, "CONNACK", |_| back.has_connack())
    });
}

#[test]
fn a_takeover_waits_for_an_owner_that_replies_slowly() {
    passes(Setup::default(), |c| {
        let device = device_on(c, 4);
        let old = c.connect(5, with_will("car"));
        let release = c.hold(Calls::of(Kind::Propose).from(5));
        let reply = c.hold(Calls::of(Kind::SessionHandover).from(4).to(5).replies());
        old.disconnect();
        c.until("the release is proposed", |c| c.matched(release) > 0);

        let new = c.begin_connect(4, Connect::clean("car"));
        new.publish(TOPIC, "new", AtMostOnce);
        c.until("the owner replies", |c| c.matched(reply) > 0);
        c.run(700);
        ensure(!new.has_connack(), "the claim did not wait")?;
        c.release(reply);
        c.release(release);

        c.expect_payloads(&device, &["new"])
    });
}

#[test]
fn a_frozen_owner_delays_only_the_first_takeover_and_only_briefly() {
    passes(Setup::default(), |c| {
        let device = device_on(c, 4);
        let _old = ["first", "second"].map(|id| c.connect(5, with_will(id)));
        c.freeze(5);

        let first = c.begin_connect(4, Connect::clean("first"));
        c.within(1_150, "the first CONNACK", |_| first.has_connack())?;

        let claims = c.count(Calls::of(Kind::Propose).from(4).containing("second"));
        let second = c.begin_connect(4, Connect::clean("second"));
        c.within(150, "the second CONNACK", |_| second.has_connack())?;
        ensure(c.matched(claims) == 1, "the second claim was deferred")?;
        c.expect_payloads(&device, &["will", "will"])
    });
}
