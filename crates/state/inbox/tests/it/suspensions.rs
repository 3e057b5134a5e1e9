//! Suspended subscriptions.

use rollcall_test_stored_bytes::{hold_in, stored_in};

use crate::world::*;

fn suspend(filter: &str) -> SuspensionChange {
    SuspensionChange { suspend: vec![filter.into()], resume: Vec::new() }
}

fn resume(filter: &str) -> SuspensionChange {
    SuspensionChange { suspend: Vec::new(), resume: vec![filter.into()] }
}

fn offline(epoch: u64, change: SuspensionChange) -> InboxMaintenance {
    InboxMaintenance::ChangeSuspensions(client("car"), Epoch(epoch), change)
}

#[test]
fn a_suspended_subscription_keeps_its_queue_and_matches_nothing_until_it_resumes() {
    let mut world = World::default();
    let car = world.subscriber("car", "t");
    world.publish(publish("t", "before", AtLeastOnce));
    world.operate(Operation::ChangeSuspensions(car, suspend("t")));
    assert_eq!(world.housekeep(offline(1, resume("t"))), Outcome::Stale, "the client is connected");

    world.detach(car, 0, 10);
    assert_eq!(world.housekeep(offline(2, resume("t"))), Outcome::Stale, "another connection");

    world.publish(publish("t", "during", AtLeastOnce));
    assert_eq!((world.state.routes("", 9), world.state.counts().offline_subscriptions), (vec![], 1));

    world.housekeep(offline(1, resume("t")));
    world.publish(publish("t", "after", AtLeastOnce));
    assert_eq!(world.inbox("car"), "0:before 1:after");
}

#[test]
fn a_suspended_subscription_gets_no_retained_messages_and_a_new_subscribe_resumes_it() {
    let mut world = World::default();
    let car = world.attach(connection("car", 1)).attachment;
    world.subscribe(car, with_retained("#"));
    world.operate(Operation::ChangeSuspensions(car, suspend("#")));
    assert_eq!(world.operate(copy(car, &["a"])), Outcome::Stale);

    world.subscribe(car, with_retained("#"));
    world.operate(copy(car, &["b"]));
    assert_eq!(world.inbox("car"), "0:b");
}

#[test]
fn a_suspended_member_takes_no_messages_but_keeps_its_shared_subscription_alive() {
    let mut world = World::default();
    let [car, van] = ["car", "van"].map(|name| world.subscriber(name, JOBS));
    world.operate(Operation::ChangeSuspensions(car, suspend(JOBS)));
    world.publish_times(2, job("a", AtLeastOnce));
    assert_eq!([world.inbox("car"), world.inbox("van")], ["", "0:a 1:a"]);

    for (leaving, has_members) in [(van, true), (car, false)] {
        world.operate(Operation::Unsubscribe(leaving, vec![JOBS.into()]));
        assert_eq!(world.answer(Query::HasMembers(JOBS.into())), InboxQueryResponse::HasMembers(has_members));
    }
}

#[test]
fn the_stored_bytes_of_suspensions_do_not_change() {
    let mut world = World::default();
    let car = world.subscriber("car", JOBS);
    world.operate(Operation::ChangeSuspensions(car, resume("unknown")));
    world.detach(car, 0, 10);
    world.housekeep(offline(1, suspend(JOBS)));

    let outcome = world.operate(Operation::Attach(connection("car", 2).into()));
    assert!(matches!(&outcome, Outcome::AttachedWithSuspensions { suspended, .. } if suspended == &[JOBS]));

    hold_in(8, "suspensions-log", &world.log.iter().map(|entry| ("entry", entry.clone())).collect::<Vec<_>>());
    let queries = [Query::SuspendedFilters(client("car")), Query::HasMembers(JOBS.into())];
    hold_in(8, "suspensions-query", &queries.map(|query| ("query and response", (query.clone(), world.answer(query)))));

    let snapshot = stored_bytes(&world.state);
    assert_eq!(stored_in(8, "suspensions-snapshot", &[("after the log", snapshot.clone())]), [snapshot]);
}

#[test]
fn a_subscription_that_is_added_as_suspended_matches_nothing_until_it_resumes() {
    let mut world = World::default();
    let car = world.attach(connection("car", 1)).attachment;
    let mut added = vec![subscription("t", AtLeastOnce)];
    mark_suspended(&mut added, &["t".to_owned()]);
    world.operate_all(vec![Operation::Subscribe(car, added), Operation::Publish(publish("t", "denied", AtLeastOnce))]);

    world.operate(Operation::ChangeSuspensions(car, resume("t")));
    world.publish(publish("t", "allowed", AtLeastOnce));
    assert_eq!(world.inbox("car"), "0:allowed");
}

#[test]
fn only_the_identity_of_the_last_connection_is_replaced() {
    let mut world = World::default();
    world.subscriber("car", "t");
    let set = |epoch| InboxMaintenance::SetIdentity(client("car"), Epoch(epoch), vec![7]);
    assert_eq!([world.housekeep(set(2)), world.housekeep(set(1))], [Outcome::Stale, Outcome::Done]);
    hold_in(8, "identity-log", &[("step", Step::Maintenance(set(1)))]);
}
