//! The limits of storage format 8: limits per user, the budget for broadcasts, and the warnings.

use crate::limits::sized;
use crate::world::*;
use rollcall_test_stored_bytes::{hold_in, stored_in};
use std::num::NonZeroU64;

fn world(bytes: u64, group_bytes: u64) -> World {
    let mut world = World::limited(u32::MAX, bytes, group_bytes).with_policy(QueuePolicy::DropNewest);
    world.housekeep(InboxMaintenance::SetUserLimits { revision: 0, limits: Arc::default() });
    world
}

/// The username is the client id.
fn offline(world: &mut World, name: &str, filter: &str) {
    let attachment = world.attach(Attach { username: name.into(), ..connection(name, 1) }).attachment;
    world.subscribe(attachment, subscription(filter, AtLeastOnce));
    world.detach(attachment, 0, 10);
}

fn queued(world: &World, name: &str) -> usize {
    world.items(Reader::Client(client(name))).len()
}

fn messages(max: u32) -> UserLimit {
    UserLimit { queue_messages: Some(max), ..UserLimit::default() }
}

fn set_limits(revision: u64) -> InboxMaintenance {
    let backend = UserLimit { queue_bytes: NonZeroU64::new(900), inflight: NonZeroU16::new(7), ..messages(0) };
    let limits = UserLimits {
        by_username: [("backend".into(), backend)].into(),
        by_prefix: [("car".into(), messages(2))].into(),
    };
    InboxMaintenance::SetUserLimits { revision, limits: limits.into() }
}

#[test]
fn a_publish_is_unmatched_only_without_a_subscriber_and_from_format_8_on() {
    let mut world = world(500, u64::MAX);
    let publish = |topic| Operation::Publish(sized(topic, 100));
    offline(&mut world, "car", "full");
    world.publish_times(10, sized("full", 100));
    assert_eq!(world.operate(publish("full")), Outcome::Queued(EnqueueResult::default()));
    assert_eq!(world.operate(publish("other")), Outcome::Unmatched);
    assert_eq!(World::default().operate(publish("other")), Outcome::Queued(EnqueueResult::default()));
}

#[test]
fn limits_per_user_reach_offline_sessions_and_an_older_revision_is_ignored() {
    let mut world = world(500, u64::MAX);
    let names = ["backend", "car-1", "other"];
    names.iter().for_each(|name| offline(&mut world, name, "t"));
    world.publish_times(3, sized("t", 100));
    world.housekeep(set_limits(5));

    world.housekeep(InboxMaintenance::SetUserLimits { revision: 4, limits: Arc::default() });
    world.publish_times(20, sized("t", 100));
    assert_eq!(names.map(|name| queued(&world, name)), [9, 3, 5], "a lowered limit removes nothing");

    world.housekeep(InboxMaintenance::SetUserLimits { revision: 6, limits: Arc::default() });
    world.publish_times(20, sized("t", 100));
    assert_eq!(names.map(|name| queued(&world, name)), [9, 5, 5]);
}

#[test]
fn an_exact_username_wins_and_then_the_longest_prefix() {
    let by_prefix = [("a", 1), ("ab", 2), ("abc", 3), ("aä", 4)].map(|(key, max)| (key.to_owned(), messages(max)));
    let limits = UserLimits { by_username: [("abc".into(), messages(9))].into(), by_prefix: by_prefix.into() };
    let found = ["abc", "abcd", "abd", "ac", "aö", "b", ""].map(|name| limits.of(name).queue_messages.unwrap_or(0));
    assert_eq!(found, [9, 3, 2, 1, 1, 0, 0]);
}

#[test]
fn broadcasts_to_offline_devices_leave_space_for_backends_and_for_short_queues() {
    let mut world = world(u64::MAX, 4_000_000);
    (0..10).for_each(|number| offline(&mut world, &format!("car-{number}"), "all"));
    offline(&mut world, "backend", "#");
    world.publish_times(700, sized("all", 100));
    assert_eq!(world.state.counts().dropped_full, 0);
    world.publish_times(7300, sized("all", 100));
    assert_eq!(queued(&world, "car-9"), 500_000 / (100 + 11 * 32));
    let fill = Query::Fill(FillQuery { target: FillTarget::Topic("all".into()), bytes: 100 }.into());
    assert_eq!(world.answer(fill), InboxQueryResponse::Fill(FillLevel::Full));

    offline(&mut world, "parked", "all");
    world.publish_times(900, sized("all", 100));
    world.publish_times(1000, sized("telemetry", 1000));
    assert_eq!(["parked", "backend"].map(|name| queued(&world, name)), [900, 9900]);
}

#[test]
fn broadcasts_stop_at_their_budget_except_for_connected_devices() {
    let mut world = world(u64::MAX, 1_000_000);
    (0..40).for_each(|number| offline(&mut world, &format!("car-{number}"), "all"));
    world.subscriber("online", "all");
    world.publish_times(900, sized("all", 100));
    assert!(queued(&world, "car-0") < 300, "{}", queued(&world, "car-0"));
    assert_eq!(queued(&world, "online"), 900);

    // Expired sessions return their part of the budget.
    world.now = ClusterTime(20_000);
    world.housekeep(InboxMaintenance::Expire(100));
    (0..40).for_each(|number| offline(&mut world, &format!("van-{number}"), "all"));
    world.publish_times(10, sized("all", 100));
    assert_eq!(queued(&world, "van-0"), 10);
}

#[test]
fn a_long_queue_may_use_three_quarters_of_the_group_and_keeps_no_new_session_out() {
    let mut world = world(u64::MAX, 100_000);
    offline(&mut world, "backend", "t");
    world.publish_times(100, sized("t", 1000 - 32));
    offline(&mut world, "car", "c");
    world.publish_times(100, sized("c", 1000 - 32));
    assert_eq!(["backend", "car"].map(|name| queued(&world, name)), [73, 12]);
}

#[test]
fn the_report_names_the_largest_queues_that_are_over_half_full() {
    let mut world = world(1000, u64::MAX);
    for (name, count) in [("half", 5), ("more", 6), ("most", 7)] {
        offline(&mut world, name, name);
        world.publish_times(count, sized(name, 100));
    }

    let report = fill_report(&world.state, 1);
    assert_eq!((report.offline.sessions, report.offline.messages, report.offline.bytes), (3, 18, 1800));
    assert_eq!((report.filling_count, report.filling.as_slice()), (2, report.largest.as_slice()));
    assert_eq!(
        (report.filling[0].client_id.as_str(), report.filling[0].bytes),
        ("most", Fill { used: 700, limit: 1000 })
    );
}

#[test]
fn a_scan_in_steps_gives_the_same_report_as_one_pass() {
    let mut world = world(1000, u64::MAX);
    for (name, count) in [("most", 8), ("half", 5), ("more", 6), ("least", 1), ("many", 7)] {
        offline(&mut world, name, name);
        world.publish_times(count, sized(name, 100));
    }

    let mut scan = FillScan::new(2);
    assert_eq!(world.state.scan_fill(&mut scan, 2), None);
    assert_eq!(world.state.scan_fill(&mut scan, 2), None);
    let report = world.state.scan_fill(&mut scan, 2).unwrap();

    let listed = Vec::from_iter(report.filling.iter().map(|queue| queue.client_id.as_str()));
    assert_eq!((listed, report.filling_count), (vec!["most", "many"], 3));
    assert_eq!(report, fill_report(&world.state, 2));
}

#[test]
fn the_stored_bytes_of_limits_per_user_do_not_change() {
    let mut world = world(500, u64::MAX);
    world.housekeep(set_limits(5));

    hold_in(8, "user-limits-log", &world.log.iter().map(|entry| ("entry", entry.clone())).collect::<Vec<_>>());
    let snapshot = stored_bytes(&world.state);
    assert_eq!(stored_in(8, "user-limits-snapshot", &[("after the log", snapshot.clone())]), [snapshot]);
}

fn raise_limit(world: &mut World, name: &str) {
    let limit = UserLimit { queue_bytes: Some(NonZeroU64::MAX), ..UserLimit::default() };
    let limits = UserLimits { by_username: [(name.to_owned(), limit)].into(), ..UserLimits::default() };
    world.housekeep(InboxMaintenance::SetUserLimits { revision: 1, limits: Arc::new(limits) });
}

#[test]
fn a_backend_that_shares_a_filter_with_the_devices_keeps_its_messages() {
    let mut world = world(1 << 20, 1_000_000).with_policy(QueuePolicy::DropOldest);
    (0..40).for_each(|number| offline(&mut world, &format!("car-{number}"), "all"));

    for (name, filter) in [("busy", "telemetry"), ("wildcard", "all/#"), ("device", "command")] {
        let attachment = world.subscriber(name, filter);
        world.subscribe(attachment, subscription("all", AtLeastOnce));
        world.detach(attachment, 0, 10);
    }

    offline(&mut world, "raised", "all");
    raise_limit(&mut world, "raised");
    world.publish(publish("command", "unlock", AtLeastOnce));
    world.publish_times(100, sized("telemetry", 1000));
    world.publish_times(400, sized("all", 100));
    assert_eq!(["busy", "wildcard", "raised"].map(|name| queued(&world, name)), [500, 400, 400]);
    assert!(queued(&world, "device") < 200 && world.inbox("device").starts_with("0:unlock "));
}

#[test]
fn a_user_with_a_raised_limit_has_a_larger_share_of_a_full_group() {
    let mut world = world(1 << 20, 320_000);
    (0..19).for_each(|number| offline(&mut world, &format!("car-{number}"), &format!("command/{number}")));
    offline(&mut world, "backend", "telemetry");
    raise_limit(&mut world, "backend");

    for topic in ["command/0", "command/1", "telemetry"] {
        world.publish_times(300, sized(topic, 1000 - 32));
    }
    assert_eq!(["car-1", "backend"].map(|name| queued(&world, name)), [4, 20]);
}

/// Sends 1 MB of commands to ten devices that have been offline for `offline_ms`, and then 330 messages to a backend.
/// Returns the queue lengths of a device and of the backend.
fn after_commands(mut world: World, offline_ms: u64) -> [usize; 2] {
    let cars = (0..10).map(|number| (format!("car-{number}"), format!("command/car-{number}/#")));
    for (name, filter) in cars.chain([("backend".to_owned(), "telemetry/#".to_owned())]) {
        let attachment = world.attach(Attach { username: name.as_str().into(), ..connection(&name, 1) }).attachment;
        world.subscribe(attachment, subscription(&filter, AtLeastOnce));
        world.detach(attachment, 0, 86_400);
    }

    world.now = world.now.plus_ms(offline_ms);
    for number in 0..100 {
        world.publish(sized(&format!("command/car-{}", number % 10), 10_000 - 32));
    }

    world.publish_times(330, sized("telemetry", 1000 - 32));
    ["car-0", "backend"].map(|name| queued(&world, name))
}

#[test]
fn commands_to_abandoned_devices_leave_space_for_a_backend() {
    assert_eq!(after_commands(world(rollcall_inbox::DEFAULT_QUEUE_BYTES, 1_000_000), 3_600_000), [4, 330]);
}

#[test]
fn a_device_uses_the_whole_pool_if_it_was_online_recently_or_has_a_configured_limit_or_before_format_8() {
    let bytes = rollcall_inbox::DEFAULT_QUEUE_BYTES;
    assert_eq!(after_commands(world(bytes, 1_000_000), 3_599_999)[0], 8);
    assert_eq!(after_commands(world(1 << 20, 1_000_000), 3_600_000)[0], 8);
    assert_eq!(after_commands(World::limited(u32::MAX, bytes, 1_000_000), 3_600_000)[0], 5);
    let mut raised = world(bytes, 1_000_000);
    raise_limit(&mut raised, "car-0");
    assert_eq!(after_commands(raised, 3_600_000)[0], 10);
}

/// Returns a group for up to 100 sessions, in which `cars` devices and a backend have been offline for an hour.
fn idle_fleet(cars: usize, has_format_10: bool) -> World {
    let mut world = world(rollcall_inbox::DEFAULT_QUEUE_BYTES, 200 << 10);
    if has_format_10 {
        let configured = world.state.limits();
        world.housekeep(InboxMaintenance::SetConfiguredLimits(configured));
    }

    let cars = (0..cars).map(|number| (format!("car-{number}"), format!("command/{number}")));
    for (name, filter) in cars.chain([("backend".to_owned(), "telemetry/#".to_owned())]) {
        let attachment = world.attach(connection(&name, 1)).attachment;
        world.subscribe(attachment, subscription(&filter, AtLeastOnce));
        world.detach(attachment, 0, 86_400);
    }

    world.now = world.now.plus_ms(3_600_000);
    world
}

/// Publishes a message that takes 1 KiB of the group, and returns true if it was queued.
fn queues_command(world: &mut World, car: usize) -> bool {
    world.publish(sized(&format!("command/{car}"), 1024 - 32)).inboxes > 0
}

#[test]
fn idle_sessions_alone_restrict_an_offline_device_only_before_format_10() {
    assert!(queues_command(&mut idle_fleet(89, true), 0));
    assert!(!queues_command(&mut idle_fleet(89, false), 0));
}

#[test]
fn abandoned_devices_and_a_backend_divide_the_space_that_the_sessions_leave() {
    // The sessions take 90 of the pool's 150 KiB.
    let mut world = idle_fleet(89, true);
    assert_eq!((0..89).filter(|car| queues_command(&mut world, *car)).count(), 32);

    world.publish_times(60, sized("telemetry", 1024 - 32));
    assert_eq!(queued(&world, "backend"), 28);
}

#[test]
fn a_queue_with_most_of_the_messages_uses_all_the_space_that_the_sessions_leave() {
    let mut world = idle_fleet(89, true);
    world.publish_times(70, sized("command/0", 1024 - 32));
    assert_eq!(queued(&world, "car-0"), 60);
}

#[test]
fn the_group_is_reported_as_filling_before_a_message_for_an_abandoned_device_is_dropped() {
    for (cars, has_format_10) in [(9, false), (9, true), (49, true), (99, true)] {
        let mut world = idle_fleet(cars, has_format_10);
        let mut sent = 0;
        while !fill_report(&world.state, 0).storage.is_over_half() {
            assert!(queues_command(&mut world, sent % cars), "{cars} devices, {sent} messages");
            sent += 1;
        }

        assert!(queues_command(&mut world, sent % cars), "{cars} devices, after the report");
    }
}

/// Returns a group whose default limit for each queue is overridden with a higher one.
fn overridden_world(group_bytes: u64) -> World {
    let mut world = world(400 << 20, group_bytes);
    let configured = InboxLimits { messages: u32::MAX, bytes: rollcall_inbox::DEFAULT_QUEUE_BYTES, group_bytes };
    world.housekeep(InboxMaintenance::SetConfiguredLimits(configured));
    world
}

#[test]
fn abandoned_devices_leave_space_for_a_backend_after_an_override_raises_all_limits() {
    assert_eq!(after_commands(overridden_world(1_000_000), 3_600_000), [4, 330]);
    assert!(after_commands(world(400 << 20, 1_000_000), 3_600_000)[1] < 330, "the same limit in the file");
}

#[test]
fn a_user_keeps_its_larger_share_when_an_override_exceeds_its_limit() {
    let mut world = overridden_world(320_000);
    (0..19).for_each(|number| offline(&mut world, &format!("car-{number}"), &format!("command/{number}")));
    offline(&mut world, "billing", "telemetry");

    let limit = UserLimit { queue_bytes: NonZeroU64::new(400_000_000), ..UserLimit::default() };
    let limits = UserLimits { by_username: [("billing".to_owned(), limit)].into(), ..UserLimits::default() };
    world.housekeep(InboxMaintenance::SetUserLimits { revision: 1, limits: Arc::new(limits) });

    for topic in ["command/0", "command/1", "telemetry"] {
        world.publish_times(300, sized(topic, 1000 - 32));
    }
    assert_eq!(["car-1", "billing"].map(|name| queued(&world, name)), [4, 20]);
}

#[test]
fn the_stored_bytes_of_the_configured_limits_do_not_change() {
    let overridden = overridden_world(1_000_000);
    let entry = overridden.log.last().unwrap().clone();

    hold_in(10, "configured-limits-log", &[("entry", entry)]);
    let snapshot = stored_bytes(&overridden.state);
    assert_eq!(stored_in(10, "configured-limits-snapshot", &[("after the log", snapshot.clone())]), [snapshot]);
}
