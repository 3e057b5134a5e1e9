//! Limits of an inbox and of its group, and pressure.

use crate::world::*;

/// Counts so many bytes.
pub(crate) fn sized(topic: &str, bytes: usize) -> Publish {
    publish(topic, &"x".repeat(bytes - 64 - topic.len()), AtLeastOnce)
}

#[test]
fn an_inbox_takes_a_thousand_messages_and_a_window_more_while_connected() {
    let mut world = World::default();
    let [away, _] = ["away", "here"].map(|name| world.subscriber(name, "t"));
    world.detach(away, 0, 10);
    world.publish_times(5100, sized("t", 100));
    assert_eq!(["away", "here"].map(|name| world.items(Reader::Client(client(name))).len()), [1000, 5096]);
    assert_eq!(world.state.counts().dropped_full, 4104);
    assert_eq!(world.state.counts().bytes, 5096 * 100 + 6096 * 32 + 2 * 1024);
}

#[test]
fn an_empty_inbox_accepts_any_message_and_a_full_one_reports_missed_events() {
    let mut world = World::limited(10, 100, u64::MAX);
    let car = world.subscriber("car", "$events/#");
    assert_eq!(world.publish(sized("$events/a", 500)).inboxes, 1);

    let before = world.index();
    assert_eq!(world.publish(sized("$events/a", 80)).inboxes, 0);

    let ask = InboxReadRequest { reader: Reader::Connection(car), from: 1, max_messages: 1, max_bytes: 1 };
    assert_eq!(world.state.read(&ask, world.now).unwrap().missed_events, 1);
    assert_eq!(world.state.changes_after(world.node, before).attachments, Some(vec![car]));
}

#[test]
fn a_half_full_group_enforces_equal_shares_and_rejects_new_inboxes() {
    let mut world = World::limited(u32::MAX, u64::MAX, 60_000);
    for name in ["a", "b"] {
        let away = world.subscriber(name, name);
        world.detach(away, 0, 10);
    }

    world.subscriber("c", "c");
    world.publish_times(50, sized("a", 1000 - 32));
    world.publish_times(50, sized("b", 1000 - 32));

    assert_eq!(["a", "b"].map(|name| world.items(Reader::Client(client(name))).len()), [26, 10]);
    assert_eq!(world.publish(sized("c", 30_000)).inboxes, 0, "never more than the whole");
    assert_eq!(world.publish(sized("c", 15_000)), EnqueueResult { inboxes: 1, unserved: vec![], pressure: 1000 });
    assert_eq!(world.publish(sized("c", 100)).inboxes, 0);
    assert_eq!(world.operate(Operation::Attach(connection("d", 1).into())), Outcome::Full);
    assert!(world.attach(connection("a", 2)).resumed);
}

#[test]
fn messages_awaiting_relay_to_another_group_are_never_dropped() {
    let mut world = World::limited(0, 0, 2048);
    let sensor = world.attach(connection("sensor", 1)).attachment;
    let large = Publish { id: 9, ..sized("t", 5000) };
    world.operate(accept(sensor, large.clone()));
    world.detach(sensor, 0, 0);
    assert_eq!(world.state.pending_relays(), [(InboxGroup(3), 5000)]);
    assert_eq!(world.items(Reader::Group(InboxGroup(3)))[0].relay, Some(Box::new((large.to, 9))));

    world.housekeep(InboxMaintenance::Relayed(InboxGroup(3), 1));
    assert_eq!((world.state.pending_relays(), world.state.counts()), (vec![], InboxStats::default()));
}

#[test]
fn only_a_progressing_reader_causes_backpressure() {
    let mut world = World::limited(1000, 2000, u64::MAX);
    let car = world.subscriber("car", "t");
    world.now = ClusterTime(5000);
    assert_eq!(world.publish_times(10, sized("t", 100)).pressure, 0);
    assert_eq!(world.publish(sized("t", 100)).pressure, 100, "being idle is not being stalled");
    assert_eq!([5999, 6000].map(|now| world.state.pressure("t", ClusterTime(now))), [100, 0]);

    world.now = ClusterTime(6000);
    world.report(below(car, 0));
    assert_eq!(world.publish(sized("t", 100)).pressure, 0);

    world.report(below(car, 1));
    assert_eq!(world.publish(sized("t", 100)).pressure, 200);

    world.detach(car, 0, 10);
    assert_eq!(world.publish(sized("t", 100)).pressure, 0);
}

#[test]
fn a_congested_subscriber_is_slow_until_it_stalls_or_disconnects() {
    let is_slow = |world: &mut World, topic: &str, client_id: &str| {
        let topics = vec![topic.to_owned()];
        let clients = vec![client(client_id)];
        let audience = rollcall_inbox::Audience { topics, clients, stalled_after_ms: 10_000 };
        world.answer(Query::SlowSubscriber(Box::new(audience)))
            == InboxQueryResponse::SlowSubscriber(Some(client("car")))
    };

    let mut world = World::limited(1000, 2000, u64::MAX);
    let car = world.subscriber("car", "t");
    world.now = ClusterTime(5000);
    world.publish_times(10, sized("t", 100));
    assert!(!is_slow(&mut world, "t", "car"));

    world.publish_times(2, sized("t", 100));
    world.now = ClusterTime(14_999);
    assert!(is_slow(&mut world, "t", "other") && is_slow(&mut world, "other", "car"));
    assert!(!is_slow(&mut world, "other", "other"));

    world.now = ClusterTime(15_000);
    assert!(!is_slow(&mut world, "t", "car"));

    world.report(below(car, 1));
    assert!(is_slow(&mut world, "t", "car"));

    world.detach(car, 0, 10);
    assert!(!is_slow(&mut world, "t", "car"));
}

#[test]
fn a_topic_is_congested_by_its_subscriber_or_by_the_client_that_it_addresses() {
    let mut world = World::limited(1000, 2000, u64::MAX);
    let car = world.subscriber("car", "t");
    world.publish_times(15, sized("t", 100));

    let topics = vec![("t".into(), None), ("other".into(), None), ("direct".into(), Some(client("car")))];
    let query = rollcall_inbox::CongestionQuery { topics, stalled_after_ms: 10_000 };
    let expected = ["t", "direct"].map(|topic| rollcall_inbox::CongestedTopic {
        topic: topic.into(),
        client_id: client("car"),
        pressure: 500,
    });

    let query = Query::CongestedTopics(Box::new(query));
    let expected = InboxQueryResponse::CongestedTopics(expected.into());
    assert_eq!(world.answer(query.clone()), expected);

    world.now = ClusterTime(5000);
    world.detach(car, 0, u32::MAX);
    world.now = ClusterTime(14_999);
    assert_eq!(world.answer(query.clone()), expected);

    world.now = ClusterTime(15_000);
    assert_eq!(world.answer(query), InboxQueryResponse::CongestedTopics(Vec::new()));
}

#[test]
fn a_backlog_is_returned_if_it_is_congested_or_its_client_is_listed() {
    let backlogs = |world: &mut World, client_id: &str| {
        let topics = vec!["t".to_owned()];
        let clients = vec![client(client_id)];
        world.answer(Query::Backlogs(Box::new(rollcall_inbox::Audience { topics, clients, stalled_after_ms: 10_000 })))
    };

    let of_car = |messages: u64, is_congested: bool| {
        let bytes = 100 * messages;
        let client_id = client("car");
        InboxQueryResponse::Backlogs(vec![rollcall_inbox::ClientBacklog { messages, bytes, client_id, is_congested }])
    };

    let mut world = World::limited(1000, 2000, u64::MAX);
    world.subscriber("car", "t");
    world.publish_times(10, sized("t", 100));
    assert_eq!(backlogs(&mut world, "other"), InboxQueryResponse::Backlogs(Vec::new()));
    assert_eq!(backlogs(&mut world, "car"), of_car(10, false));

    world.publish_times(2, sized("t", 100));
    assert_eq!(backlogs(&mut world, "other"), of_car(12, true));
    assert_eq!(backlogs(&mut world, "car"), of_car(12, true));
}
