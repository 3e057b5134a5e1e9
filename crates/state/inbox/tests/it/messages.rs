//! Order, exactly once, expiry, and retained messages.

use crate::world::*;

fn under(epoch: u64, payload: &str) -> Publish {
    Publish { publisher: Some((client("sensor"), Epoch(epoch))), ..publish("t", payload, ExactlyOnce) }
}

#[test]
fn an_earlier_connection_cannot_append_after_a_newer_one() {
    let mut world = World::default();
    world.subscriber("car", "t");
    world.publish(under(2, "new"));
    world.now = ClusterTime(3_600_000);
    assert_eq!(world.operate(Operation::Publish(under(1, "old"))), Outcome::Stale, "not after a long pause, either");
    assert_eq!(world.inbox("car"), "0:new");
}

#[test]
fn a_will_is_queued_once_and_is_the_last_message_of_its_connection() {
    let mut world = World::default();
    world.subscriber("car", "t");

    let sensor = world.attach(connection("sensor", 1)).attachment;
    for _ in 0..2 {
        let taken = world.housekeep(from_feed(vec![under(1, "will")], &[], &[("sensor", 1)]));
        assert_eq!(taken, Outcome::FeedOffset(Some(FIRST_READ), vec![]));
    }
    assert_eq!(world.operate(Operation::Publish(under(1, "late"))), Outcome::Stale);
    assert_eq!(world.operate(accept(sensor, under(1, "late"))), Outcome::Stale);

    world.publish(under(2, "back"));
    assert_eq!(world.inbox("car"), "0:will 1:back");
}

#[test]
fn a_received_packet_id_survives_owner_changes_until_pubrel() {
    let mut world = World::default();
    world.subscriber("car", "t");

    let first = world.attach(connection("sensor", 1)).attachment;
    world.operate(accept(first, under(1, "a")));
    world.fence();

    let AttachResult { attachment, awaiting_pubrel, .. } = world.attach(connection("sensor", 2));
    assert_eq!(world.operate(accept(attachment, under(2, "a"))), Outcome::Queued(EnqueueResult::default()));

    world.report(Progress { released: awaiting_pubrel, ..below(attachment, 0) });
    world.operate(accept(attachment, under(2, "b")));
    assert_eq!(world.inbox("car"), "0:a 1:b");
    assert_eq!(world.text(Reader::Group(InboxGroup(3))), "0:a 1:b");
}

#[test]
fn a_transfer_applies_only_at_the_expected_offset() {
    let mut world = World::default();
    world.subscriber("car", "t");
    for (from, until, payload, stands) in [(1, 2, "early", 0), (0, 1, "a", 1), (0, 2, "again", 1), (1, 5, "b", 5)] {
        assert_eq!(world.housekeep(from_group(from, until, vec![under(1, payload)])), Outcome::GroupOffset(stands));
    }
    assert_eq!(world.inbox("car"), "0:a 1:b");
}

#[test]
fn after_its_pubrec_a_message_is_never_read_again() {
    let mut world = World::default();
    let car = world.subscriber("car", "t");
    world.publish_times(4, under(1, "a"));

    let entry = world.index();
    world.report(Progress { received: vec![1], finished: vec![2], ..below(car, 1) });
    world.fence();
    assert_eq!(world.inbox("car"), "1:PUBREL 3:a");
    assert_eq!(world.state.needed_ordinals(entry), [3]);
}

#[test]
fn a_possibly_sent_qos_2_message_does_not_expire() {
    let mut world = World::default();
    let car = world.subscriber("car", "t");
    for (payload, qos) in [("held", ExactlyOnce), ("sent", AtLeastOnce), ("unsent", ExactlyOnce)] {
        world.publish(expiring(publish("t", payload, qos), 2));
    }
    assert_eq!(world.state.next_expiry(), None);

    world.detach(car, 2, 10);
    world.now = world.state.next_expiry().unwrap();
    world.housekeep(InboxMaintenance::Expire(1));
    assert_eq!(world.inbox("car"), "0:held");
    assert_eq!((world.state.counts().dropped_expired, world.state.next_expiry()), (2, Some(ClusterTime(10_000))));
}

#[test]
fn a_message_for_one_client_needs_no_filter_but_the_right_epoch() {
    let mut world = World::default();
    world.attach(connection("car", 2));
    assert_eq!(world.operate(Operation::Send(client("car"), Epoch(3), direct("early", 0))), Outcome::Stale);
    world.operate(Operation::Send(client("car"), Epoch(2), direct("a", 0)));
    assert_eq!(world.inbox("car"), "0:a");
}

#[test]
fn retained_messages_fill_half_an_inbox_and_the_next_owner_resumes() {
    let mut world = World::limited(4, u64::MAX, u64::MAX);
    let car = world.attach(connection("car", 1)).attachment;
    world.subscribe(car, with_retained("#"));
    assert_eq!(world.operate(copy(car, &["a", "b", "c"])), Outcome::Copied(2));

    world.subscribe(car, subscription("#", AtLeastOnce));
    let AttachResult { attachment: car, subscriptions, .. } = world.attach(connection("car", 2));
    assert_eq!(subscriptions[0].retained, Some(RetainedOffset { partition: PartitionId(2), after: Some("b".into()) }));

    world.report(below(car, 1));
    assert_eq!(world.operate(copy(car, &["c"])), Outcome::Copied(1));
    assert_eq!(world.operate(copy(car, &["c"])), Outcome::Stale);
    assert_eq!(world.inbox("car"), "1:b 2:c");
}

#[test]
fn a_live_retained_message_supersedes_its_stored_copy() {
    let mut world = World::default();
    let car = world.attach(connection("car", 1)).attachment;
    world.subscribe(car, with_retained("#"));
    world.publish(retained("a", "newer"));
    world.publish(publish("b", "passing", AtLeastOnce));
    assert_eq!(world.operate(copy(car, &["a", "b"])), Outcome::Copied(2));
    assert_eq!(world.inbox("car"), "0:newer 1:passing 2:b");
}

#[test]
fn retained_copies_are_dropped_once_too_many_topics_are_superseded() {
    let mut world = World::default();
    let car = world.attach(connection("car", 1)).attachment;
    world.subscribe(car, with_retained("#"));
    world.housekeep(from_group(0, 1, (0..=65_536).map(|topic| retained(&topic.to_string(), "")).collect()));
    world.report(below(car, u64::MAX));

    let before = world.state.counts();
    assert_eq!(world.operate(copy(car, &["65536", "other"])), Outcome::Copied(2));
    assert_eq!(world.state.counts(), InboxStats { dropped_full: before.dropped_full + 2, ..before });
}
