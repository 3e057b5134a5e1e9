//! QoS 0 messages for offline clients.

use crate::world::*;
use rollcall_test_stored_bytes::{hold_in, stored_in};

fn queueing(policy: QueuePolicy) -> World {
    let mut world = World::limited(3, 1 << 20, u64::MAX).with_policy(policy);
    world.housekeep(InboxMaintenance::SetQueueQos0(true));
    world
}

/// Publishes from a node that knows the current routes.
fn publish_now(world: &mut World, payload: &str, qos: QoS) {
    let mut publish = publish("t", payload, qos);
    publish.to.routes_index = world.index();
    world.publish(publish);
}

#[test]
fn qos_0_is_queued_only_for_a_client_that_the_sender_knew_was_offline() {
    let mut world = queueing(QueuePolicy::DropNewest);
    let attachment = world.attach(connection("car", 1)).attachment;
    world.subscribe(attachment, subscription("t", QoS::AtMostOnce));
    publish_now(&mut world, "online", QoS::AtMostOnce);

    let mut in_flight = publish("t", "delivered directly", QoS::AtMostOnce);
    in_flight.to.routes_index = world.index();
    world.detach(attachment, 0, 10);
    world.publish(in_flight);
    publish_now(&mut world, "a", QoS::AtMostOnce);
    publish_now(&mut world, "b", AtLeastOnce);
    assert_eq!(world.inbox("car"), "0:a 1:b");

    let items = world.items(Reader::Client(client("car")));
    assert!(items.iter().all(|item| item.qos == QoS::AtMostOnce && item.shared.is_none()), "{items:?}");
}

#[test]
fn every_detach_announces_the_route_and_turning_the_setting_off_withdraws_it() {
    let mut world = queueing(QueuePolicy::DropNewest);
    let announced = |world: &World| {
        let changes = world.state.route_changes(LogIndex(world.index().0 - 1), 10).unwrap();
        changes.routes.iter().map(|route| (route.count, route.offline)).collect::<Vec<_>>()
    };

    for name in ["car", "bus"] {
        let attachment = world.subscriber(name, "t");
        world.detach(attachment, 0, 10);
        assert_eq!(announced(&world), [(1, true)]);
    }

    world.housekeep(InboxMaintenance::SetQueueQos0(false));
    assert_eq!(announced(&world), [(1, false)]);

    publish_now(&mut world, "a", QoS::AtMostOnce);
    assert_eq!(world.inbox("car"), "");
}

#[test]
fn qos_0_messages_never_exceed_the_queue_limit() {
    for (policy, kept) in [
        (QueuePolicy::DropNewest, "0:a 1:b 2:c"),
        (QueuePolicy::DropOldest, "1:b 2:c 3:d"),
        (QueuePolicy::Reject, "0:a 1:b 2:c"),
    ] {
        let mut world = queueing(policy);
        let attachment = world.subscriber("car", "t");
        world.detach(attachment, 0, 10);

        for payload in ["a", "b", "c", "d"] {
            publish_now(&mut world, payload, QoS::AtMostOnce);
        }
        assert_eq!((world.inbox("car").as_str(), world.state.counts().dropped_full), (kept, 1));
    }
}

#[test]
fn the_stored_bytes_of_queued_qos_0_and_read_checks_do_not_change() {
    let mut world = queueing(QueuePolicy::DropNewest);
    let attachment = world.subscriber("car", "t");
    world.detach(attachment, 0, 10);
    publish_now(&mut world, "a", QoS::AtMostOnce);
    world.operate(Operation::RequireReadChecks);
    hold_in(7, "qos-0-log", &world.log.iter().map(|entry| ("entry", entry.clone())).collect::<Vec<_>>());

    let snapshot = stored_bytes(&world.state);
    assert_eq!(stored_in(7, "qos-0-snapshot", &[("after the log", snapshot.clone())]), [snapshot]);
    assert!(world.reloaded().requires_read_checks());
}
