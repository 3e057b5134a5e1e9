//! Messages between clients of different nodes.

use rollcall_contracts::mutants::Mutant;
use rollcall_proto::Kind;
use rollcall_test_simulation::script::{Calls, Connect, Setup, catches, ensure, passes};
use rollcall_types::QoS;

#[test]
fn an_acknowledged_message_survives_the_death_of_the_publishers_node() {
    catches(Mutant::AcknowledgedBeforePeerReceipt, Setup::default(), |c| {
        let subscriber = c.connect(4, Connect::clean("s"));
        let publisher = c.connect(5, Connect::clean("p"));
        c.subscribe(&subscriber, "orders", QoS::AtLeastOnce);

        let delayed = c.hold(Calls::of(Kind::Stream).from(5).to(4));
        let sent = publisher.publish("orders", "first", QoS::AtLeastOnce);
        if c.within(300, "PUBACK", |_| sent.is_acked()).is_err() {
            c.release(delayed);
            c.until("PUBACK", |_| sent.is_acked());
        }

        c.kill(5);
        c.expect_payloads(&subscriber, &["first"])
    });
}

#[test]
fn a_retransmitted_batch_is_delivered_once() {
    passes(Setup::default(), |c| {
        let subscriber = c.connect(4, Connect::clean("s"));
        let publisher = c.connect(5, Connect::clean("p"));
        c.subscribe(&subscriber, "orders", QoS::ExactlyOnce);

        let batches = c.count(Calls::of(Kind::Stream).from(5).to(4).containing("first"));
        let lost = c.lose(Calls::of(Kind::Stream).from(5).to(4).replies());

        publisher.publish("orders", "first", QoS::ExactlyOnce);
        c.expect_payloads(&subscriber, &["first"])?;
        c.release(lost);
        c.publish(&publisher, "orders", "second", QoS::ExactlyOnce);
        assert_eq!(c.matched(batches), 2);

        c.expect_payloads(&subscriber, &["first", "second"])
    });
}

#[test]
fn a_session_that_resumes_on_another_node_receives_its_queued_messages_and_wills() {
    passes(Setup::default(), |c| {
        let publisher = c.connect(5, Connect::clean("p").will("orders", "will", QoS::AtLeastOnce));
        let retained = publisher.publish_retained("orders", "retained", QoS::AtLeastOnce);
        c.until("PUBACK", |_| retained.is_acked());

        let first = c.connect(4, Connect::persistent("s"));
        c.subscribe(&first, "orders", QoS::ExactlyOnce);
        c.expect_payloads(&first, &["retained"])?;
        first.disconnect();
        c.until("the connection closes", |_| first.is_closed());
        c.publish(&publisher, "orders", "queued", QoS::ExactlyOnce);
        publisher.abort();

        let second = c.connect(1, Connect::persistent("s"));
        ensure(second.session_present(), "the session is lost")?;
        c.expect_payloads(&second, &["queued", "will"])
    });
}

#[test]
fn inbox_messages_do_not_overtake_a_qos_0_will_that_waits_for_retained_messages() {
    passes(Setup::default(), |c| {
        let device = Connect::clean("d").will("status/d", "offline", QoS::AtMostOnce);
        c.connect(5, device.clone());

        let subscriber = c.connect(4, Connect::persistent("s"));
        let retained_reads = c.hold(Calls::of(Kind::RetainedRead).from(4));
        c.subscribe(&subscriber, "status/+", QoS::AtLeastOnce);

        let successor = c.connect(5, device);
        c.publish(&successor, "status/d", "online", QoS::AtLeastOnce);
        c.run(100);
        assert!(c.matched(retained_reads) > 0);

        c.release(retained_reads);
        c.expect_payloads(&subscriber, &["offline", "online"])
    });
}

#[test]
fn a_restarted_node_sends_a_shared_subscription_one_copy_although_routes_arrive_late() {
    passes(Setup::default(), |c| {
        let members = [3, 4].map(|node| c.connect(node, Connect::clean(&format!("worker{node}"))));
        members.iter().for_each(|member| c.subscribe(member, "$share/workers/orders", QoS::ExactlyOnce));

        c.kill(5);
        let routes = [3, 4].map(|node| c.hold(Calls::of(Kind::Stream).from(node).to(5)));
        c.world.start(5);
        if c.within(3000, "the node is ready", |c| c.is_ready(5)).is_err() {
            routes.into_iter().for_each(|held| c.release(held));
            c.until("the node is ready", |c| c.is_ready(5));
        }

        let publisher = c.connect(5, Connect::clean("p"));
        c.publish(&publisher, "orders", "first", QoS::ExactlyOnce);
        c.run(100);
        let copies: usize = members.iter().map(|member| member.payloads().len()).sum();
        ensure(copies == 1, format!("{copies} copies"))
    });
}

#[test]
fn a_qos_2_message_reaches_one_member_although_a_members_node_never_confirms() {
    for fails_after_delivery in [false, true] {
        passes(Setup::default(), |c| {
            let members = [3, 4].map(|node| c.connect(node, Connect::clean(&format!("worker{node}"))));
            members.iter().for_each(|member| c.subscribe(member, "$share/workers/orders", QoS::ExactlyOnce));
            let publisher = c.connect(5, Connect::clean("p"));

            // The node responds until the message is on its way, or not at all.
            let to_member = || Calls::of(Kind::Stream).from(5).to(4);
            let delay = c.hold(if fails_after_delivery { to_member().containing("order-") } else { to_member() });
            let sent = ["order-a", "order-b"].map(|payload| publisher.publish("orders", payload, QoS::ExactlyOnce));
            c.run(50);

            c.lose(to_member().replies());
            c.release(delay);
            c.run(100);
            ensure(members[1].payloads().len() == usize::from(fails_after_delivery), "the node's member has others")?;

            c.kill(4);
            c.wait_until_fenced(4);
            c.until("both messages are acknowledged", |_| sent.iter().all(|one| one.is_acked()));
            c.run(100);

            let mut payloads = Vec::from_iter(members.iter().flat_map(|member| member.payloads()));
            payloads.sort();
            ensure(payloads == ["order-a", "order-b"], format!("{payloads:?}"))
        });
    }
}

#[test]
fn scripts_start_with_filtered_feeds_and_pattern_routes() {
    passes(Setup::default(), |c| {
        (1..=5).try_for_each(|node| {
            let gate = c.member(node).replication.groups().scale_out().clone();
            ensure(gate.filtered_feeds() && gate.pattern_routes(), format!("node {node} has {gate:?}"))
        })
    });
}
