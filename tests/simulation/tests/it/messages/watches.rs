//! A node caches the location of a client that it sends many messages to.

use super::lookups::{FILTER, PUBLISHER_NODE, TOPIC, device_on, lookups, start_fleet};
use rollcall_contracts::mutants::Mutant;
use rollcall_proto::Kind;
use rollcall_test_simulation::script::{Calls, Client, Cluster, Connect, Setup, catches, ensure, passes};
use rollcall_types::{PartitionId, QoS};

fn is_watched(c: &Cluster) -> bool {
    let hosted = c.member(1).replication.groups().replica_of(PartitionId(0));
    hosted.is_some_and(|hosted| !hosted.replica().read().state.presence.watches().watchers_of("sensor").is_empty())
}

/// Publishes until the device's location is cached.
pub(super) fn make_busy(c: &mut Cluster, publisher: &Client) {
    for _ in 0..3 {
        c.publish(publisher, TOPIC, "busy", QoS::AtLeastOnce);
    }

    c.until("the watch is committed", is_watched);
    c.run(50);

    let reads = c.count(lookups().containing("sensor"));
    c.publish(publisher, TOPIC, "cached", QoS::AtLeastOnce);
    assert_eq!(c.matched(reads), 0, "a watched client was looked up");

    c.release(reads);
}

#[test]
fn the_suback_of_a_busy_client_that_moves_waits_for_its_watchers() {
    catches(Mutant::WatchersNotNotified, Setup::default(), |c| {
        let publisher = start_fleet(c);
        let old = device_on(c, 4);
        make_busy(c, &publisher);
        old.disconnect();
        c.until("the connection is closed", |_| old.is_closed());

        let notification = c.hold(Calls::of(Kind::ClaimEnded).to(PUBLISHER_NODE));
        let moved = c.connect(3, Connect::clean("sensor"));
        let suback = moved.subscribe(FILTER, QoS::AtLeastOnce);
        if c.within(200, "SUBACK", |_| suback.is_acked()).is_err() {
            c.release(notification);
            c.until("SUBACK", |_| suback.is_acked());
        }

        c.publish(&publisher, TOPIC, "after", QoS::AtLeastOnce);
        c.expect_payloads(&moved, &["after"])
    });
}

#[test]
fn a_frozen_node_delays_a_suback_only_if_it_watches_and_only_until_it_is_fenced() {
    passes(Setup { lease_ms: 1_000, ..Setup::default() }, |c| {
        let publisher = start_fleet(c);
        let _old = device_on(c, 4);
        make_busy(c, &publisher);
        c.publish(&publisher, "devices/quiet/cmd", "once", QoS::AtLeastOnce);
        c.run(100);
        c.freeze(PUBLISHER_NODE);

        let moved = c.connect(3, Connect::clean("sensor"));
        let delayed = moved.subscribe(FILTER, QoS::AtLeastOnce);
        let prompt = c.connect(3, Connect::clean("quiet")).subscribe("devices/quiet/#", QoS::AtLeastOnce);
        c.within(100, "the SUBACK of a client that got one message", |_| prompt.is_acked())?;
        ensure(!delayed.is_acked(), "the SUBACK did not wait for the watcher")?;

        c.within(3_000, "the SUBACK after the fence", |c| delayed.is_acked() && !is_watched(c))?;
        c.thaw(PUBLISHER_NODE);
        c.until("the node serves again", |c| publisher.is_closed() && c.is_ready(PUBLISHER_NODE));
        c.run(300);

        let publisher = c.connect(PUBLISHER_NODE, Connect::clean("backend"));
        c.publish(&publisher, TOPIC, "after", QoS::AtLeastOnce);
        c.expect_payloads(&moved, &["after"])
    });
}

#[test]
fn a_busy_clean_client_costs_no_inbox_write_until_it_becomes_persistent() {
    catches(Mutant::WatchersNotNotified, Setup::default(), |c| {
        let publisher = start_fleet(c);
        let clean = device_on(c, 4);

        for number in 0..20 {
            let stored = c.connect(3, Connect::persistent(&format!("stored{number}")));
            c.subscribe(&stored, &format!("devices/stored{number}/#"), QoS::AtLeastOnce);
        }

        let writes = [1, 2, 3].map(|replica| c.count(Calls::any().to(replica).containing(TOPIC)));
        make_busy(c, &publisher);
        c.publish(&clean, TOPIC, "own", QoS::AtLeastOnce);
        assert_eq!(writes.map(|rule| c.matched(rule)), [0; 3], "a clean client's message went to an inbox group");

        let persistent = c.connect(4, Connect::persistent("sensor"));
        c.subscribe(&persistent, FILTER, QoS::AtLeastOnce);
        persistent.disconnect();
        c.until("the connection is closed", |_| persistent.is_closed());
        c.publish(&publisher, TOPIC, "stored", QoS::AtLeastOnce);

        let resumed = c.connect(3, Connect::persistent("sensor"));
        c.expect_payloads(&resumed, &["stored"])
    });
}

#[test]
fn an_unused_watch_ends_together_with_its_cached_location() {
    passes(Setup::default(), |c| {
        let publisher = start_fleet(c);
        let _old = device_on(c, 4);
        make_busy(c, &publisher);
        c.within(21_000, "the watch ends", |c| !is_watched(c))?;

        let moved = device_on(c, 3);
        c.publish(&publisher, TOPIC, "after", QoS::AtLeastOnce);
        c.expect_payloads(&moved, &["after"])
    });
}
