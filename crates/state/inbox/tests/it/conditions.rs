//! Subscriptions with `$where` conditions, subscriptions added to offline sessions, and their stored forms.

use rollcall_test_stored_bytes::{hold_in, stored_in};

use crate::world::*;

const HOT: &str = "payload.temp > 30";
const RED: &str = "color = 'red'";

fn conditional(filter: &str, condition: Option<&str>) -> Subscription {
    subscription(&join_condition(filter, condition), ExactlyOnce)
}

fn subscriber(world: &mut World, name: &str, filter: &str, condition: Option<&str>) -> Attachment {
    world.subscriber(name, &join_condition(filter, condition))
}

fn ids(conditions: &[&str]) -> Vec<ConditionId> {
    let mut ids: Vec<_> = conditions.iter().copied().map(ConditionId::of).collect();
    ids.sort_unstable();
    ids
}

/// A message on the topic `t` that passed these conditions.
fn passing(payload: &str, conditions: &[&str]) -> Publish {
    let mut publish = publish("t", payload, ExactlyOnce);
    publish.to.conditions = ids(conditions);
    publish
}

fn jobs_key(condition: &str) -> String {
    share_key(JOBS, Some(ConditionId::of(condition))).into_owned()
}

fn job_for(condition: &str, payload: &str) -> Publish {
    let mut job = job(payload, AtLeastOnce);
    job.to.shared = vec![jobs_key(condition).into()];
    job
}

fn route(filter: &str, condition: Option<&str>, count: u32) -> Route {
    Route { filter: join_condition(filter, condition).into_owned(), count, offline: false }
}

/// Subscribes and returns the resulting route changes.
fn route_changes(world: &mut World, attachment: Attachment, subscription: Subscription) -> Vec<Route> {
    let before = world.index();
    world.subscribe(attachment, subscription);
    world.state.route_changes(before, 100).unwrap().routes
}

fn offline_subscribe(name: &str, epoch: u64, subscription: Subscription, subscriptions_max: u32) -> InboxMaintenance {
    let request = OfflineSubscribe { client_id: client(name), epoch: Epoch(epoch), subscription, subscriptions_max };
    InboxMaintenance::Subscribe(Box::new(request))
}

fn subscriptions_of(world: &World, name: &str) -> Vec<Subscription> {
    let InboxQueryResponse::Sessions(mut found) = world.answer(Query::Session(client(name))) else { panic!() };
    found.remove(0).subscriptions
}

fn fill_query(conditions: &[&str]) -> Query {
    Query::Fill(Box::new(FillQuery {
        target: FillTarget::TopicWithConditions("t".into(), ids(conditions)),
        bytes: 100,
    }))
}

#[test]
fn a_subscription_with_a_condition_receives_only_the_messages_that_list_it() {
    let mut world = World::default();
    for (name, condition) in [("hot", Some(HOT)), ("red", Some(RED)), ("all", None)] {
        subscriber(&mut world, name, "t", condition);
    }

    for publish in [passing("a", &[]), passing("b", &[HOT]), passing("c", &[HOT, RED])] {
        world.publish(publish);
    }

    assert_eq!(["hot", "red", "all"].map(|name| world.inbox(name)), ["0:b 1:c", "0:c", "0:a 1:b 2:c"]);
    assert_eq!(["t", "u"].map(|topic| world.state.conditions_for(topic)), [ids(&[HOT, RED]), vec![]]);
}

#[test]
fn conditions_apply_before_overlapping_subscriptions_are_merged() {
    let mut world = World::default();
    let car = subscriber(&mut world, "car", "t", Some(HOT));
    world.subscribe(car, Subscription { qos: AtLeastOnce, ..conditional("+", Some(RED)) });
    world.publish(passing("a", &[RED]));
    world.publish(passing("b", &[HOT, RED]));
    let levels: Vec<_> = world.items(Reader::Connection(car)).iter().map(|item| item.qos).collect();
    assert_eq!(levels, [AtLeastOnce, ExactlyOnce]);
}

#[test]
fn pages_of_any_size_list_each_route_once_and_in_order() {
    let mut world = World::default();
    let subscriptions = [
        ("t", None),
        ("t", Some(HOT)),
        ("t", Some(HOT)),
        ("t", Some(RED)),
        ("t/u", None),
        (JOBS, None),
        (JOBS, Some(HOT)),
    ];

    for (number, (filter, condition)) in subscriptions.into_iter().enumerate() {
        subscriber(&mut world, &number.to_string(), filter, condition);
    }

    let direct = world.attach(connection("direct", 1)).attachment;
    world.subscribe(direct, Subscription { qos: AtMostOnce, ..conditional("qos-0", Some(HOT)) });

    let expected = [
        route(&jobs_key(HOT), Some(HOT), 1),
        route(JOBS, None, 1),
        route("t", None, 1),
        route("t", Some(RED), 1),
        route("t", Some(HOT), 1),
        route("t/u", None, 1),
    ];

    for size in 1..=expected.len() {
        let mut listed: Vec<Route> = Vec::new();
        for _ in 0..=expected.len() {
            let page = world.state.routes(listed.last().map_or("", |last| last.filter.as_str()), size);
            assert!(page.len() <= size);
            listed.extend(page);
        }
        assert_eq!(listed, expected, "pages of {size}");
    }
}

#[test]
fn a_changed_condition_adds_its_route_before_it_removes_the_old_one() {
    for (old, new) in [(None, Some(HOT)), (Some(HOT), Some(RED)), (Some(RED), None)] {
        let mut world = World::default();
        let car = subscriber(&mut world, "car", "t", old);
        assert_eq!(route_changes(&mut world, car, conditional("t", new)), [route("t", new, 1), route("t", old, 0)]);
        assert_eq!(route_changes(&mut world, car, conditional("t", new)), []);
    }
}

#[test]
fn a_route_with_a_condition_lasts_until_its_last_subscription_ends() {
    let mut world = World::default();
    let [car, van] = ["car", "van"].map(|name| subscriber(&mut world, name, "t", Some(HOT)));
    world.operate(Operation::Unsubscribe(car, vec!["t".into()]));
    assert_eq!(world.state.routes("", 9), [route("t", Some(HOT), 1)]);
    world.detach(van, 0, 0);
    assert_eq!((world.state.routes("", 9), world.state.conditions_for("t")), (vec![], vec![]));
}

#[test]
fn a_replaced_condition_applies_only_to_messages_that_were_routed_before_the_change() {
    for (old, expected) in [(Some(HOT), "0:old 1:new"), (None, "0:neither 1:old 2:new")] {
        let mut world = World::default();
        let car = subscriber(&mut world, "car", "t", old);
        let stale = world.index();
        let Outcome::Subscribed(current) = world.operate(Operation::Subscribe(car, vec![conditional("t", Some(RED))]))
        else {
            panic!()
        };

        // Neither a repeated SUBSCRIBE nor a snapshot changes which messages are stale.
        world.subscribe(car, conditional("t", Some(RED)));
        world.state = world.reloaded();
        assert_eq!(subscriptions_of(&world, "car"), [conditional("t", Some(RED))]);

        let messages = [("neither", None, stale), ("old", Some(HOT), stale)].into_iter();
        let later = [("late", None, current), ("late", Some(HOT), current), ("new", Some(RED), current)];
        for (payload, passed, routes_index) in messages.chain(later) {
            let mut publish = passing(payload, passed.as_slice());
            publish.to.routes_index = routes_index;
            world.publish(publish);
        }
        assert_eq!(world.inbox("car"), expected);
    }
}

#[test]
fn another_condition_moves_a_member_to_another_shared_subscription() {
    let mut world = World::default();
    let member = subscriber(&mut world, "member", JOBS, Some(HOT));
    let unserved = |world: &mut World, payload: &str| {
        [job_for(HOT, payload), job_for(RED, payload), job(payload, AtLeastOnce)]
            .map(|publish| world.publish(publish).unserved.len())
    };
    assert_eq!(unserved(&mut world, "a"), [0, 1, 1]);

    let changes = route_changes(&mut world, member, conditional(JOBS, Some(RED)));
    assert_eq!(changes, [route(&jobs_key(RED), Some(RED), 1), route(&jobs_key(HOT), Some(HOT), 0)]);
    assert_eq!(unserved(&mut world, "b"), [1, 0, 1]);
    assert_eq!(world.inbox("member"), "0:a 1:b");

    world.operate(Operation::Unsubscribe(member, vec![JOBS.into()]));
    assert_eq!(world.state.routes("", 9), []);
}

#[test]
fn an_offline_subscribe_needs_the_last_epoch_of_a_live_offline_session() {
    let mut world = World::default();
    let car = world.attach(connection("car", 1)).attachment;
    let add = |world: &mut World, name: &str, epoch: u64| {
        world.housekeep(offline_subscribe(name, epoch, conditional("t", Some(HOT)), 0))
    };
    assert_eq!(add(&mut world, "car", 1), Outcome::Stale, "the client is connected");

    world.detach(car, 0, 10);
    assert_eq!([add(&mut world, "car", 2), add(&mut world, "unknown", 1)], [Outcome::Stale, Outcome::Stale]);

    let outcome = add(&mut world, "car", 1);
    assert_eq!(outcome, Outcome::Subscribed(world.index()));

    world.publish(passing("a", &[HOT]));
    assert_eq!((world.inbox("car").as_str(), world.state.counts().offline_subscriptions), ("0:a", 1));

    world.now = world.now.plus_ms(11_000);
    assert_eq!(add(&mut world, "car", 1), Outcome::Stale, "the session has expired");
}

#[test]
fn an_offline_session_at_its_limit_accepts_only_a_replacement() {
    let mut world = World::default();
    let car = subscriber(&mut world, "car", "t", Some(HOT));
    world.detach(car, 0, 10);
    assert_eq!(world.housekeep(offline_subscribe("car", 1, conditional("u", None), 1)), Outcome::Full);

    world.housekeep(offline_subscribe("car", 1, conditional("t", Some(RED)), 1));
    assert_eq!(subscriptions_of(&world, "car"), [conditional("t", Some(RED))]);

    world.housekeep(offline_subscribe("car", 1, conditional("u", None), 2));
    assert_eq!(subscriptions_of(&world, "car").len(), 2);
}

#[test]
fn a_full_queue_affects_only_the_messages_that_pass_its_condition() {
    let mut world = World::limited(3, 1 << 20, u64::MAX).with_policy(QueuePolicy::DropNewest);
    let car = subscriber(&mut world, "car", "t", Some(HOT));
    world.detach(car, 0, 10);
    world.publish_times(3, passing("a", &[HOT]));
    world.publish_times(5, passing("b", &[RED]));
    assert_eq!((world.inbox("car").as_str(), world.state.counts().dropped_full), ("0:a 1:a 2:a", 0));

    let levels = [fill_query(&[]), fill_query(&[RED]), fill_query(&[HOT, RED])].map(|query| world.answer(query));
    assert_eq!(levels, [FillLevel::Low, FillLevel::Low, FillLevel::Full].map(InboxQueryResponse::Fill));
}

fn restore_with(condition: Option<&str>) -> InboxMaintenance {
    let InboxMaintenance::Restore(mut part) = restore(0, "saved") else { panic!() };
    part.sessions[0].subscriptions = vec![conditional("t", condition)];
    InboxMaintenance::Restore(part)
}

#[test]
fn conditions_and_offline_subscribes_keep_their_stored_bytes() {
    let mut world = World::default().with_policy(QueuePolicy::DropNewest);
    world.housekeep(restore_with(Some(HOT)));

    // The snapshot holds both kinds of replaced condition, a share key, and a relayed message with conditions.
    let [car, van] = [("car", Some(HOT)), ("van", None)].map(|(name, old)| subscriber(&mut world, name, "t", old));
    for attachment in [car, van] {
        world.subscribe(attachment, conditional("t", Some(RED)));
    }

    world.subscribe(car, conditional(JOBS, Some(HOT)));
    world.publish(job_for(HOT, "job"));
    world.publish(passing("round robin", &[HOT, RED]));

    let mut by_hash = passing("by hash", &[RED]);
    by_hash.to.choice = MemberChoice::ByHash(300);
    by_hash.to.routes_index = world.index();
    world.operate(accept(car, by_hash));
    world.detach(van, 0, 10);
    world.housekeep(offline_subscribe("van", 1, conditional("u", Some(HOT)), 2));
    world.housekeep(offline_subscribe("van", 1, conditional("v", None), 2));

    hold_in(7, "conditions-log", &world.log.iter().map(|entry| ("entry", entry.clone())).collect::<Vec<_>>());
    let outcomes: Vec<_> = world.outcomes.iter().map(|all| ("outcomes", all.clone())).collect();
    hold_in(7, "conditions-log-outcomes", &outcomes);
    let snapshot = stored_bytes(&world.state);
    assert_eq!(stored_in(7, "conditions-snapshot", &[("after the log", snapshot.clone())]), [snapshot]);
    let queries = [fill_query(&[HOT, RED]), Query::Session(client("car")), filters("", "")];
    hold_in(7, "conditions-query", &queries.map(|query| ("query and answer", (query.clone(), world.answer(query)))));
    hold_in(7, "conditions-route-changes", &[("routes", world.state.route_changes(LogIndex(0), 100).unwrap())]);
}
