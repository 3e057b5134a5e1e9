//! The shared storage of format 11: how far queues grow, who waits at its end, and what suspended subscriptions keep.

use rollcall_test_stored_bytes::{decode, hold_in, stored_in};

use crate::world::*;

const STORAGE_BYTES: u64 = 1_000_000;
const MESSAGE_BYTES: u32 = 10_000;

fn storage(used_by_others: u64) -> InboxMaintenance {
    let used_by_others = StorageUsage { bytes: used_by_others, memory_bytes: 0 };
    InboxMaintenance::SetStorage(SharedStorage { groups: 4, memory_bytes_max: u64::MAX, used_by_others })
}

fn world() -> World {
    let mut world = World::limited(u32::MAX, u64::MAX, STORAGE_BYTES / 4).with_policy(QueuePolicy::Wait);
    world.housekeep(InboxMaintenance::SetUserLimits { revision: 0, limits: Arc::default() });
    world.housekeep(storage(0));
    world
}

fn offline(world: &mut World, name: &str, filter: &str) {
    let attachment = world.subscriber(name, filter);
    world.detach(attachment, 0, u32::MAX);
}

fn is_full(world: &World, topic: &str) -> bool {
    let query = FillQuery { target: FillTarget::Topic(topic.into()), bytes: MESSAGE_BYTES };
    world.answer(Query::Fill(query.into())) == InboxQueryResponse::Fill(FillLevel::Full)
}

fn large(topic: &str) -> Publish {
    publish(topic, &"x".repeat(MESSAGE_BYTES as usize - topic.len()), AtLeastOnce)
}

/// Publishes as a node does, and returns the percentage of the storage that the topic has taken.
fn fill(world: &mut World, topic: &str) -> u64 {
    let mut bytes = 0;
    while !is_full(world, topic) {
        world.publish(large(topic));
        bytes += u64::from(MESSAGE_BYTES);
    }

    bytes * 100 / STORAGE_BYTES
}

fn filling(world: &World) -> Vec<String> {
    let routes = world.state.routes("", usize::MAX);
    routes.iter().filter_map(|route| Some(route.filter.strip_prefix(FILLING_PREFIX)?.to_owned())).collect()
}

fn suspension(suspend: &[&str], resume: &[&str]) -> SuspensionChange {
    let owned = |filters: &[&str]| filters.iter().map(|filter| (*filter).into()).collect();
    SuspensionChange { suspend: owned(suspend), resume: owned(resume) }
}

#[test]
fn one_queue_takes_over_half_of_the_storage_and_leaves_room_for_others() {
    let mut world = world();
    for name in ["a", "b", "c"] {
        offline(&mut world, name, name);
    }

    let shares = ["a", "b", "c"].map(|topic| fill(&mut world, topic));
    assert!((55..=60).contains(&shares[0]) && (9..=14).contains(&shares[1]) && shares[2] > 0, "{shares:?}");

    world.subscriber("new", "d");
    assert!(!is_full(&world, "d"));
    assert_eq!(world.state.counts().dropped_full, 0);
}

#[test]
fn the_other_groups_use_the_same_storage() {
    let mut world = world();
    offline(&mut world, "a", "a");
    world.housekeep(storage(STORAGE_BYTES / 2));
    assert!((17..=20).contains(&fill(&mut world, "a")));

    world.housekeep(storage(0));
    assert!(!is_full(&world, "a"));
}

#[test]
fn a_full_queue_takes_the_messages_in_flight_and_has_room_once_its_client_returns() {
    let mut world = world();
    offline(&mut world, "a", "a");
    fill(&mut world, "a");

    world.publish_times(3, large("a"));
    assert_eq!(world.state.counts().dropped_full, 0);

    world.attach(connection("a", 2));
    assert!(!is_full(&world, "a"));
}

#[test]
fn only_the_topics_of_a_queue_that_is_over_half_full_are_announced() {
    let mut world = world();
    offline(&mut world, "backend", "a/#");
    offline(&mut world, "other", "b/#");
    world.publish_times(20, large("a/1"));
    assert_eq!(filling(&world), [""; 0]);

    fill(&mut world, "a/1");
    assert_eq!(filling(&world), ["+/p2p/backend", "a/#"]);

    world.attach(Attach { session: Epoch(2), ..connection("backend", 2) });
    assert_eq!(filling(&world), [""; 0]);
}

#[test]
fn a_user_that_may_lose_messages_holds_up_no_publisher() {
    let mut world = world();
    let by_username = [("user".to_owned(), Some(QueuePolicy::DropOldest))].into();
    world.housekeep(InboxMaintenance::SetUserPolicies(Arc::new(UserPolicies { by_username, ..Default::default() })));
    offline(&mut world, "a", "a");

    world.publish_times(100, large("a"));

    assert!(!is_full(&world, "a") && filling(&world).is_empty());
    assert!((40..=45).contains(&world.state.counts().dropped_full));
}

#[test]
fn a_will_enters_a_full_queue() {
    let mut world = world();
    offline(&mut world, "a", "a");
    fill(&mut world, "a");

    world.housekeep(from_feed(vec![large("a")], &[], &[]));

    assert_eq!(world.state.counts().dropped_full, 0);
}

#[test]
fn a_suspended_subscription_keeps_its_messages_until_it_resumes_or_ends() {
    let mut world = world();
    let car = world.subscriber("car", "t");
    for filter in ["u", "v"] {
        world.subscribe(car, subscription(filter, AtLeastOnce));
    }
    world.operate(Operation::ChangeSuspensions(car, suspension(&["t", "v"], &[])));

    for topic in ["t", "u", "v"] {
        world.publish(publish(topic, topic, AtLeastOnce));
    }
    assert_eq!(world.inbox("car"), "0:u");

    world.operate(Operation::Unsubscribe(car, vec!["v".into()]));
    world.operate(Operation::ChangeSuspensions(car, suspension(&[], &["t", "v"])));
    assert_eq!(world.inbox("car"), "0:u 1:t");
}

#[test]
fn the_messages_of_a_suspended_subscription_are_limited_like_a_queue() {
    let mut world = world();
    let car = world.subscriber("car", "t");
    world.operate(Operation::ChangeSuspensions(car, suspension(&["t"], &[])));

    assert!((55..=60).contains(&fill(&mut world, "t")));
    assert!(filling(&world).contains(&"t".to_owned()));
}

#[test]
fn kept_messages_count_as_queued_and_make_room_when_they_expire() {
    let mut world = world();
    let car = world.subscriber("car", "t");
    world.operate(Operation::ChangeSuspensions(car, suspension(&["t"], &[])));
    world.publish_times(70, expiring(large("t"), 60));

    let InboxQueryResponse::Sessions(views) = world.answer(Query::Session(client("car"))) else { panic!() };
    assert!(views[0].messages == 70 && is_full(&world, "t"));

    world.now = world.state.next_expiry().unwrap();
    world.housekeep(InboxMaintenance::Expire(1));
    assert!(!is_full(&world, "t"));
}

#[test]
fn the_commands_and_the_snapshot_of_format_11_keep_their_bytes() {
    let mut world = World::limited(2, u64::MAX, STORAGE_BYTES).with_policy(QueuePolicy::Wait);
    let by_prefix = [("sensor-".to_owned(), Some(QueuePolicy::DropOldest))].into();
    world.housekeep(storage(7));
    world.housekeep(InboxMaintenance::SetUserPolicies(Arc::new(UserPolicies { by_prefix, ..Default::default() })));

    let car = world.subscriber("car", "t");
    world.operate(Operation::ChangeSuspensions(car, suspension(&["t"], &[])));
    world.publish_times(2, publish("t", "kept", AtLeastOnce));
    hold_in(11, "storage-log", &[("log", world.log.clone())]);

    let stored = stored_in(11, "storage-snapshot", &[("snapshot", stored_bytes(&world.state))]);
    let (snapshot, sections): (Snapshot, _) = decode(&stored[0]);
    let state = InboxState::from_snapshot(snapshot.with_sections(sections), world.index().0);
    assert_eq!(stored_bytes(&state), stored_bytes(&world.state));
    assert_eq!(state.keeping_filters(&client("car")).count(), 1);
}

/// Returns a world in which `a` has missed a will at the end of the storage, and `b` has got it.
fn after_a_missed_will() -> World {
    let mut world = world();
    offline(&mut world, "a", "t");
    fill(&mut world, "t");
    offline(&mut world, "b", "t");

    world.housekeep(storage(STORAGE_BYTES / 4));
    world.housekeep(from_feed(vec![large("t")], &[], &[("car", 7)]));
    assert_eq!(world.state.counts().dropped_full, 1);
    world
}

fn repetition(step: RepetitionStep, next: Option<&str>, payload: &str) -> InboxMaintenance {
    let will = Publish { publisher: Some((client("car"), Epoch(7))), ..publish("t", payload, AtLeastOnce) };
    let notice = publish("$events/gap", "gap", AtLeastOnce);
    InboxMaintenance::Repeat(Repetition { step, next: next.map(client), notice, messages: vec![will] }.into())
}

fn empty_queue(world: &mut World, name: &str) {
    let attachment = world.attach(connection(name, 2)).attachment;
    let InboxQueryResponse::Sessions(views) = world.answer(Query::Session(client(name))) else { panic!() };
    world.report(below(attachment, views[0].messages.into()));
}

#[test]
fn a_missed_will_is_repeated_once_to_its_subscriber_alone_when_that_has_room() {
    let mut world = after_a_missed_will();
    assert_eq!(world.state.next_repetition(PartitionId(2)), None);

    empty_queue(&mut world, "a");
    empty_queue(&mut world, "b");
    let step = world.state.next_repetition(PartitionId(2)).unwrap();
    assert_eq!((step.kind, &step.subscribers), (ResyncKind::Wills, &vec![FeedSubscriber::Session(client("a"))]));

    for _ in 0..2 {
        world.housekeep(repetition(step.clone(), Some("car"), "first"));
    }
    let step = world.state.next_repetition(PartitionId(2)).unwrap();
    world.housekeep(repetition(step, None, "second"));

    assert_eq!([world.inbox("a"), world.inbox("b")].map(|all| all.split_whitespace().count()), [2, 0]);
    assert!(!world.state.has_missed(PartitionId(2)));
    hold_in(11, "repetition-log", &[("log", world.log[world.log.len() - 2..].to_vec())]);
}

#[test]
fn one_gap_notice_precedes_the_repeated_wills() {
    for qos in [AtMostOnce, AtLeastOnce] {
        let mut world = after_a_missed_will();
        empty_queue(&mut world, "a");
        let attachment = world.attach(connection("a", 3)).attachment;
        world.subscribe(attachment, subscription("$events/gap", qos));

        for (next, payload) in [(Some("car"), "first"), (None, "second")] {
            let step = world.state.next_repetition(PartitionId(2)).unwrap();
            world.housekeep(repetition(step, next, payload));
        }

        let items = world.items(Reader::Client(client("a")));
        let payloads = Vec::from_iter(items.iter().map(|item| world.message(item.message.unwrap()).payload.clone()));
        assert_eq!(payloads, ["gap", "first", "second"].map(str::as_bytes));
        assert_eq!(items[0].qos, qos);
    }
}

#[test]
fn a_member_takes_a_backlog_in_large_steps_at_the_end_of_the_storage() {
    let mut world = world();
    world.subscriber("worker", "$share/g/t");
    world.housekeep(storage(STORAGE_BYTES));

    let answer = world.answer(Query::MemberCapacity("$share/g/t".into()));
    let InboxQueryResponse::MemberCapacity(capacity) = answer else { panic!("{answer:?}") };
    assert!(capacity.connected.bytes >= STORAGE_BYTES, "{capacity:?}");
}

#[test]
fn a_will_is_not_repeated_behind_a_message_of_its_next_connection() {
    let mut world = after_a_missed_will();
    empty_queue(&mut world, "a");
    let step = world.state.next_repetition(PartitionId(2)).unwrap();

    world.publish(Publish { publisher: Some((client("car"), Epoch(9))), ..publish("t", "online", AtLeastOnce) });
    world.housekeep(repetition(step, None, "offline"));

    assert!(world.inbox("a").ends_with(":online"), "{}", world.inbox("a"));
}

#[test]
fn a_new_session_gets_nothing_that_the_previous_one_has_missed() {
    let mut world = after_a_missed_will();
    world.attach(Attach { session: Epoch(2), ..connection("a", 2) });
    assert!(!world.state.has_missed(PartitionId(2)));
}
