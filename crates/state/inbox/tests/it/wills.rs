//! The second copy of a QoS 2 will.

use crate::world::*;

fn format_8() -> World {
    let mut world = World::default().with_policy(QueuePolicy::DropNewest);
    world.housekeep(InboxMaintenance::SetUserLimits { revision: 0, limits: Arc::default() });
    world
}

fn will(payload: &str, number: u64) -> Publish {
    Publish { id: WILL_ID_TAG | number, ..publish("t", payload, ExactlyOnce) }
}

#[test]
fn a_reissued_will_is_queued_once_from_format_8() {
    for (mut world, expected) in [(format_8(), "0:a 1:b"), (World::default(), "0:a 1:a 2:b")] {
        world.subscriber("app", "t");
        world.publish(will("a", 1));
        world.subscriber("late", "t");
        world.housekeep(from_feed(vec![will("a", 1), will("b", 2)], &[], &[]));
        assert_eq!([world.inbox("app"), world.inbox("late")], [expected, "0:a 1:b"]);
    }
}

#[test]
fn a_shared_subscription_counts_only_the_copy_that_a_member_accepted() {
    let mut world = format_8();
    let copy = Publish { id: WILL_ID_TAG, ..job("a", ExactlyOnce) };
    assert_eq!(world.publish(copy.clone()).unserved.len(), 1);
    world.subscriber("one", JOBS);
    world.subscriber("two", JOBS);
    assert!(world.publish_times(2, copy).unserved.is_empty());
    assert_eq!([world.inbox("one"), world.inbox("two")], ["0:a", ""]);
}

#[test]
fn a_will_that_arrives_twice_during_an_import_is_queued_once() {
    let mut world = format_8();
    let app = world.attach(Attach { expects_import: true, ..connection("app", 1) }).attachment;
    world.subscribe(app, subscription("t", ExactlyOnce));
    world.publish_times(2, will("a", 1));
    world.operate(Operation::Import(app, Import { is_last: true, ..Import::default() }.into()));
    assert_eq!(world.inbox("app"), "0:a");
}
