//! Full queues under each policy, lowered limits, and messages that stay unacknowledged.

use crate::world::*;

fn offline_with(policy: QueuePolicy, payloads: &str) -> World {
    let mut world = World::limited(3, 1 << 20, u64::MAX).with_policy(policy);
    let attachment = world.subscriber("car", "t");
    world.detach(attachment, 0, 10);
    for payload in payloads.split(' ') {
        world.publish(publish("t", payload, AtLeastOnce));
    }
    world
}

fn dropped(world: &World) -> InboxQueryResponse {
    world.answer(Query::Dropped(vec![client("car"), client("unknown")]))
}

fn fill(world: &World, target: FillTarget) -> InboxQueryResponse {
    world.answer(Query::Fill(Box::new(FillQuery { target, bytes: 100 })))
}

#[test]
fn each_policy_keeps_its_messages_and_the_session_counts_the_others() {
    for (policy, kept, lost) in [
        (QueuePolicy::DropNewest, "0:a 1:b 2:c", 4),
        (QueuePolicy::DropOldest, "4:e 5:f 6:g", 4),
        (QueuePolicy::Reject, "0:a 1:b 2:c 3:d 4:e 5:f 6:g", 0),
    ] {
        let world = offline_with(policy, "a b c d e f g");
        assert_eq!((world.inbox("car").as_str(), dropped(&world)), (kept, InboxQueryResponse::Dropped(vec![lost, 0])));
        assert_eq!(world.state.counts().dropped_full, lost);
    }
}

#[test]
fn a_publisher_can_learn_before_it_publishes_that_a_queue_is_full() {
    for (payloads, expected) in [("a", FillLevel::Low), ("a b", FillLevel::High), ("a b c", FillLevel::Full)] {
        let world = offline_with(QueuePolicy::Reject, payloads);
        assert_eq!(fill(&world, FillTarget::Topic("t".into())), InboxQueryResponse::Fill(expected));
        assert_eq!(fill(&world, FillTarget::Client(client("car"))), InboxQueryResponse::Fill(expected));
        assert_eq!(fill(&world, FillTarget::Topic("other".into())), InboxQueryResponse::Fill(FillLevel::Low));
    }
}

#[test]
fn wills_from_a_feed_cannot_be_rejected_so_they_do_not_exceed_the_limit() {
    let mut world = offline_with(QueuePolicy::Reject, "a b c");
    world.housekeep(from_feed(vec![publish("t", "will", AtLeastOnce)], &[], &[]));
    assert_eq!(
        (world.inbox("car").as_str(), dropped(&world)),
        ("0:a 1:b 2:c", InboxQueryResponse::Dropped(vec![1, 0]))
    );
}

#[test]
fn dropping_the_oldest_keeps_qos_2_messages_that_may_have_been_sent() {
    let mut world = World::limited(3, 1 << 20, u64::MAX).with_policy(QueuePolicy::DropOldest);
    let attachment = world.subscriber("car", JOBS);
    world.subscribe(attachment, subscription("t", ExactlyOnce));
    world.publish(publish("t", "sent", ExactlyOnce));
    world.detach(attachment, 1, 10);
    world.publish(expiring(job("shared", AtLeastOnce), 5));

    for payload in ["a", "b", "c"] {
        world.publish(publish("t", payload, ExactlyOnce));
    }
    assert_eq!((world.inbox("car").as_str(), world.state.shared_backlogs()), ("0:sent 3:b 4:c", vec![]));
}

#[test]
fn a_connected_session_drops_the_oldest_message_that_its_connection_cannot_have() {
    let mut world = World::limited(2, 1 << 30, u64::MAX).with_policy(QueuePolicy::DropOldest);
    world.subscriber("car", "t");
    world.publish_times(4096 + 5, publish("t", "", AtLeastOnce));
    let numbers: Vec<u64> = world.items(Reader::Client(client("car"))).iter().map(|item| item.number).collect();
    assert_eq!((numbers[0], &numbers[4095..]), (0, &[4095, 4099, 4100][..]));
}

#[test]
fn an_overflow_is_reported_again_after_expiry_has_emptied_the_queue() {
    let mut world = offline_with(QueuePolicy::DropNewest, "");
    let attachment = world.attach(connection("car", 2)).attachment;
    world.operate(Operation::Detach { progress: below(attachment, 1), sent_below: 1, expiry_s: 10 });

    for _ in 0..2 {
        world.publish_times(4, expiring(publish("t", "", AtLeastOnce), 1));
        assert_eq!(world.state.overflows(9).len(), 1);
        world.housekeep(InboxMaintenance::DropsReported(vec![client("car")]));
        world.now = world.now.plus_ms(2000);
        world.housekeep(InboxMaintenance::Expire(9));
    }
}

#[test]
fn an_overflow_is_reported_once_and_again_after_the_queue_was_empty() {
    let mut world = offline_with(QueuePolicy::DropNewest, "a b c d e");
    let reported = |world: &World| world.state.overflows(9).iter().map(|one| one.dropped).collect::<Vec<_>>();
    assert_eq!(reported(&world), [2]);

    world.housekeep(InboxMaintenance::DropsReported(vec![client("car")]));
    world.publish(publish("t", "f", AtLeastOnce));
    assert_eq!(reported(&world), []);

    let attachment = world.attach(connection("car", 2)).attachment;
    world.report(below(attachment, 3));
    world.detach(attachment, 3, 10);
    world.publish_times(4, publish("t", "g", AtLeastOnce));
    assert_eq!(reported(&world), [4]);
}

#[test]
fn a_limit_that_is_lowered_below_the_backlog_stops_only_the_long_queues() {
    let mut world = World::default().with_policy(QueuePolicy::DropNewest);
    let car = world.subscriber("car", "large");
    let _ = world.subscriber("reader", "t");

    world.detach(car, 0, 10);
    world.publish_times(10, publish("large", &"x".repeat(10_000), AtLeastOnce));
    world.housekeep(InboxMaintenance::SetLimits(InboxLimits { group_bytes: 20_000, ..InboxLimits::default() }));
    assert_eq!(world.publish(publish("t", "a", AtLeastOnce)).inboxes, 1);
    assert_eq!(world.publish(publish("large", "b", AtLeastOnce)).inboxes, 0);
}

#[test]
fn after_a_crash_the_first_4096_unfinished_messages_count_as_sent_whatever_their_numbers() {
    let mut world = World::default().with_policy(QueuePolicy::DropNewest);
    let attachment = world.subscriber("car", "t");
    world.publish_times(4000, publish("t", "", AtLeastOnce));
    let outcome = world.report(Progress { finished: (1..4000).collect(), ..below(attachment, 0) });
    assert_eq!(outcome, Outcome::ReportedByCount(vec![]));
    world.publish_times(5000, publish("t", "", AtLeastOnce));
    assert_eq!(world.attach(connection("car", 2)).sent_below, 4000 + UNREPORTED_MAX - 1);
}

#[test]
fn no_message_gets_the_packet_identifier_of_one_that_stays_unacknowledged() {
    let mut world = World::default().with_policy(QueuePolicy::DropNewest);
    let attachment =
        world.attach(Attach { expects_import: true, session: Epoch(0), ..connection("car", 1) }).attachment;
    world.subscribe(attachment, subscription("t", ExactlyOnce));

    let import = Import {
        messages: vec![(0, Some(direct("old", 0)))],
        sent_below: 65_534,
        awaiting_pubrel: vec![],
        is_last: true,
    };
    world.operate(Operation::Import(attachment, import.into()));
    world.publish_times(2, publish("t", "new", ExactlyOnce));
    assert_eq!(world.inbox("car"), "0:old 65534:new 65536:new");
}
