//! A device resumes its session and repeats its SUBSCRIBE. Node 4 has no replica, so all its requests are visible.

use rollcall_proto::Kind;
use rollcall_test_simulation::script::{Calls, Client, Cluster, Connect, Setup, ensure, passes};
use rollcall_types::QoS::{AtLeastOnce, AtMostOnce};

const TOPIC: &str = "devices/car/commands";

fn disconnect(c: &mut Cluster, client: &Client) {
    client.disconnect();
    c.until("the connection closes", |_| client.is_closed());
}

/// Leaves a subscribed session offline, and returns a publisher.
fn prepare(c: &mut Cluster) -> Client {
    let car = c.connect(4, Connect::persistent("car"));
    c.subscribe(&car, TOPIC, AtLeastOnce);
    c.run(500);
    disconnect(c, &car);
    c.connect(5, Connect::clean("backend"))
}

#[test]
fn a_return_queries_no_status_commits_no_subscription_and_reads_the_retained_store_once() {
    passes(Setup::default(), |c| {
        let backend = prepare(c);
        let rules = [(Kind::Status, "car"), (Kind::InboxPropose, TOPIC), (Kind::RetainedRead, TOPIC)]
            .map(|(kind, text)| c.count(Calls::of(kind).from(4).containing(text)));
        let car = c.connect(4, Connect::persistent("car"));
        c.subscribe(&car, TOPIC, AtLeastOnce);
        c.run(500);

        let counts = rules.map(|rule| c.matched(rule));
        ensure(counts == [0, 0, 1], format!("status queries, proposals and reads: {counts:?}"))?;
        c.publish(&backend, TOPIC, "queued", AtLeastOnce);
        c.expect_payloads(&car, &["queued"])?;
        c.publish(&backend, TOPIC, "direct", AtMostOnce);
        c.expect_payloads(&car, &["queued", "direct"])
    });
}

#[test]
fn a_repeated_subscribe_gets_its_retained_message_even_if_the_connection_ends_after_the_suback() {
    for is_readable in [true, false] {
        passes(Setup::default(), |c| {
            let backend = prepare(c);
            let car = c.connect(4, Connect::persistent("car"));
            backend.publish_retained(TOPIC, "value", AtLeastOnce);
            c.expect_payloads(&car, &["value"])?;
            car.limit_acknowledgements(0);

            if !is_readable {
                c.lose(Calls::of(Kind::RetainedRead).from(4));
            }

            c.subscribe(&car, TOPIC, AtLeastOnce);
            disconnect(c, &car);

            let car = c.connect(5, Connect::persistent("car"));
            c.expect_payloads(&car, &["value"])
        });
    }
}

#[test]
fn a_repeated_subscribe_waits_for_the_route_of_one_that_was_never_acknowledged() {
    passes(Setup::default(), |c| {
        let backend = c.connect(5, Connect::clean("backend"));
        let routes = c.hold(Calls::of(Kind::InboxRoutes).from(5).replies());
        let first = c.connect(4, Connect::persistent("car"));
        first.subscribe(TOPIC, AtLeastOnce);
        c.run(300);

        let car = c.connect(4, Connect::persistent("car"));

        // The copy of retained messages that the first SUBSCRIBE began must end, or the second one is committed.
        c.run(300);

        let suback = car.subscribe(TOPIC, AtLeastOnce);
        c.run(300);
        ensure(suback.code().is_none(), "the SUBACK did not wait for the publisher's node")?;
        c.release(routes);
        c.until("the SUBACK", |_| suback.is_acked());
        c.publish(&backend, TOPIC, "a", AtLeastOnce);
        c.expect_payloads(&car, &["a"])
    });
}

#[test]
fn without_pattern_routes_a_suback_does_not_wait_for_the_routes_of_other_clients() {
    let mut setup = Setup::default();
    setup.groups.filtered_feeds = false;
    setup.groups.pattern_routes = false;
    passes(setup, |c| {
        prepare(c);
        let car = c.connect(4, Connect::persistent("car"));
        let other = c.connect(4, Connect::clean("other"));
        c.freeze(5);

        let unrelated = other.subscribe("unrelated", AtLeastOnce);
        c.run(50);

        let suback = car.subscribe(TOPIC, AtLeastOnce);
        c.within(150, "the SUBACK", |_| suback.is_acked())?;
        ensure(unrelated.code().is_none(), "a new route did not wait for the frozen node")
    });
}
