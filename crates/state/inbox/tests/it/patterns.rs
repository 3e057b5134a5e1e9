//! Pattern routes, and the route changes that a SUBACK waits for.

use std::collections::BTreeSet;

use proptest::prelude::*;
use rollcall_test_stored_bytes::{hold_in, stored_in};

use crate::world::*;

const NO_WAIT: Outcome = Outcome::Subscribed(LogIndex(0));

fn group(has_patterns: bool) -> World {
    let mut world = World::limited(100, 1 << 20, 1 << 30).with_policy(QueuePolicy::DropNewest);
    world.housekeep(InboxMaintenance::SetPatternRoutes(has_patterns));
    world
}

fn own_filter(number: usize) -> String {
    format!("devices/d{number}/#")
}

fn device(world: &mut World, number: usize) -> Attachment {
    world.subscriber(&format!("d{number}"), &own_filter(number))
}

fn fleet(world: &mut World, count: usize) -> Vec<Attachment> {
    (0..count).map(|number| device(world, number)).collect()
}

fn routes(world: &World) -> Vec<String> {
    world.state.routes("", usize::MAX).into_iter().map(|route| route.filter).collect()
}

fn pattern() -> String {
    IdPattern::of("d0", &own_filter(0)).unwrap().route_key()
}

fn confirm(world: &mut World) {
    world.housekeep(InboxMaintenance::RoutesConfirmed(world.state.routes_to_confirm().unwrap()));
    assert_eq!(world.state.routes_to_confirm(), None);
}

#[test]
fn a_pattern_replaces_its_filters_from_the_threshold_until_its_last_session_ends() {
    let mut world = group(true);
    let devices = fleet(&mut world, FOLD_THRESHOLD - 1);
    assert_eq!(routes(&world).len(), FOLD_THRESHOLD - 1);

    let last = device(&mut world, 99);
    assert_eq!(routes(&world), [pattern()]);

    let announced_at = world.index();
    for attachment in devices.into_iter().chain([device(&mut world, 100)]) {
        world.detach(attachment, 0, 0);
    }

    world.detach(last, 0, 10);
    assert_eq!(world.publish(publish("devices/d99/x", "a", AtLeastOnce)).inboxes, 1);

    let last = world.attach(connection("d99", 2)).attachment;
    assert_eq!(world.state.routes_changed_at(), announced_at);

    world.detach(last, 0, 1);
    world.now = ClusterTime(1000);
    world.housekeep(InboxMaintenance::Expire(10));
    assert!(routes(&world).is_empty());
}

#[test]
fn another_clients_subscription_to_a_folded_filter_has_its_own_route() {
    let mut world = group(true);
    fleet(&mut world, FOLD_THRESHOLD);
    let app = world.subscriber("app", &own_filter(3));
    assert_eq!(routes(&world), [pattern(), own_filter(3)]);
    assert_eq!(world.state.subscription_routing(), SubscriptionRouting { folded: 16, broadcast: 1 });
    world.detach(app, 0, 0);
    assert_eq!(routes(&world), [pattern()]);
}

#[test]
fn the_switches_apply_to_existing_subscriptions() {
    let mut world = group(false);
    fleet(&mut world, FOLD_THRESHOLD + 2);

    let unfolded = routes(&world);
    for off in [InboxMaintenance::SetPatternRoutes(false), InboxMaintenance::SetQueueQos0(true)] {
        world.housekeep(InboxMaintenance::SetPatternRoutes(true));
        assert_eq!(routes(&world), [pattern()]);
        world.housekeep(off);
        assert_eq!(routes(&world), unfolded);
    }

    world.housekeep(InboxMaintenance::SetPatternRoutes(true));
    assert_eq!(routes(&world), unfolded);
}

#[test]
fn restored_sessions_are_folded() {
    let mut world = group(true);
    for number in 0..FOLD_THRESHOLD {
        let InboxMaintenance::Restore(mut part) = restore(number as u64, &format!("d{number}")) else { panic!() };
        part.sessions[0].subscriptions = vec![subscription(&own_filter(number), AtLeastOnce)];
        world.housekeep(InboxMaintenance::Restore(part));
    }
    assert_eq!(routes(&world), [pattern()]);
}

#[test]
fn a_pattern_beyond_the_limit_is_announced_at_its_next_change_after_another_is_withdrawn() {
    let mut world = group(true);
    let mut removals = Vec::new();
    for name in (0..FOLD_THRESHOLD).map(|number| format!("d{number}")) {
        let attachment = world.attach(connection(&name, 1)).attachment;
        let all = (0..=GROUP_PATTERNS_MAX).map(|kind| subscription(&format!("k{kind}/{name}"), AtLeastOnce));
        world.operate(Operation::Subscribe(attachment, all.collect()));
        removals.push(Operation::Unsubscribe(attachment, vec![format!("k0/{name}")]));
    }
    assert_eq!(routes(&world).len(), GROUP_PATTERNS_MAX + FOLD_THRESHOLD);

    world.operate_all(removals);
    world.subscriber("late", &format!("k{GROUP_PATTERNS_MAX}/late"));
    assert_eq!(routes(&world).len(), GROUP_PATTERNS_MAX);
}

#[test]
fn a_subscription_waits_only_for_its_own_unconfirmed_routes() {
    let mut world = group(true);
    world.subscriber("first", "all/#");
    fleet(&mut world, FOLD_THRESHOLD);

    let announced_at = world.index();
    let car = world.attach(connection("d99", 1)).attachment;
    let request = |filters: &[&str]| {
        Operation::Subscribe(car, filters.iter().map(|filter| subscription(filter, AtLeastOnce)).collect())
    };

    world.subscriber("other", "unrelated");
    assert_eq!(world.operate(request(&["devices/d99/#", "all/#"])), Outcome::Subscribed(announced_at));

    confirm(&mut world);
    world.subscriber("third", "new");

    let latest = Outcome::Subscribed(world.index());
    assert_eq!(world.operate(request(&["devices/d99/#", "all/#"])), NO_WAIT);
    assert_eq!(world.operate(request(&["all/#", "new"])), latest);
    assert_eq!(world.operate(request(&[])), latest);
}

#[test]
fn routes_from_before_the_switch_and_routes_that_return_are_unconfirmed() {
    let mut world = group(false);
    let car = world.subscriber("car", "t");
    let first = world.index();
    world.housekeep(InboxMaintenance::SetPatternRoutes(true));
    assert_eq!(world.subscribe(car, subscription("t", AtLeastOnce)), Outcome::Subscribed(first));

    world.operate(Operation::Unsubscribe(car, vec!["t".into()]));
    let second = world.subscribe(car, subscription("t", AtLeastOnce));
    world.housekeep(InboxMaintenance::RoutesConfirmed(first));
    assert_eq!(world.subscribe(car, subscription("t", AtLeastOnce)), second);
}

#[test]
fn the_encoding_of_pattern_routes_is_stable() {
    let mut world = group(true);
    fleet(&mut world, FOLD_THRESHOLD);

    let steps = [InboxMaintenance::SetPatternRoutes(true), InboxMaintenance::RoutesConfirmed(LogIndex(30))];
    let steps = steps.map(Step::Maintenance);
    world.apply(steps.to_vec());

    hold_in(8, "patterns-log", &steps.map(|step| ("step", step)));
    let snapshot = stored_bytes(&world.state);
    assert_eq!(stored_in(8, "patterns-snapshot", &[("one pattern", snapshot.clone())]), [snapshot]);
}

const DEVICES: usize = FOLD_THRESHOLD + 4;

fn change(world: &mut World, devices: &mut [Attachment], kind: u8, number: usize) {
    let attachment = devices[number];
    let filter = own_filter(number);
    let suspensions = |suspend, resume| Operation::ChangeSuspensions(attachment, SuspensionChange { suspend, resume });
    match kind {
        0 => world.subscribe(attachment, subscription(&filter, AtMostOnce)),
        1 => world.subscribe(attachment, subscription(&join_condition(&filter, Some("a = 1")), AtLeastOnce)),
        2 => world.subscribe(attachment, subscription(&own_filter(0), AtLeastOnce)),
        3 => world.operate(Operation::Unsubscribe(attachment, vec![filter])),
        4 => world.operate(suspensions(vec![filter], vec![])),
        5 => world.operate(suspensions(vec![], vec![filter])),
        6 => world.detach(attachment, 0, number as u32 % 2),
        7..=9 => world.housekeep(InboxMaintenance::SetPatternRoutes(kind > 7)),
        _ => {
            world.detach(attachment, 0, 10);
            let attach = Operation::Attach(connection(&format!("d{number}"), 1).into());
            if let Outcome::Attached(attached) | Outcome::AttachedWithSuspensions { attached, .. } =
                world.operate(attach)
            {
                devices[number] = attached.attachment;
            }

            world.subscribe(devices[number], subscription(&filter, AtLeastOnce))
        }
    };
}

/// Returns the device number and the filter of each active QoS 1 or 2 subscription.
fn routed_subscriptions(world: &World) -> BTreeSet<(usize, String)> {
    let mut all = BTreeSet::new();
    for number in 0..DEVICES {
        let id = client(&format!("d{number}"));
        let suspended = world.state.suspended_filters(&id);
        let InboxQueryResponse::Sessions(sessions) = world.answer(Query::Session(id)) else { panic!() };
        for one in sessions.into_iter().flat_map(|session| session.subscriptions) {
            if one.qos != AtMostOnce && !suspended.iter().any(|filter| filter == split_condition(&one.filter).0) {
                all.insert((number, one.filter));
            }
        }
    }

    all
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn a_subscription_has_a_route_after_every_single_route_change(
        changes in proptest::collection::vec((0..20_u8, 0..DEVICES), 40),
    ) {
        let mut world = group(false);
        let mut devices = fleet(&mut world, DEVICES);
        let mut table = BTreeSet::from_iter(routes(&world));
        let is_routed = |table: &BTreeSet<String>, (number, filter): &(usize, String)| {
            table.contains(filter) || (*filter == own_filter(*number) && table.contains(&pattern()))
        };
        for (kind, number) in changes {
            let index = world.index();
            let before = routed_subscriptions(&world);
            change(&mut world, &mut devices, kind, number);

            let after = routed_subscriptions(&world);
            for route in world.state.route_changes(index, usize::MAX).unwrap().routes {
                table.remove(&route.filter);
                table.extend((route.count > 0).then_some(route.filter));
                prop_assert!(before.intersection(&after).all(|one| is_routed(&table, one)));
            }

            prop_assert!(after.iter().all(|one| is_routed(&table, one)));
            prop_assert_eq!(&table, &BTreeSet::from_iter(routes(&world)));

            let routing = world.state.subscription_routing();
            prop_assert_eq!(routing, world.reloaded().subscription_routing());
            prop_assert_eq!(routing.folded + routing.broadcast, after.len() as u64);
        }
    }
}
