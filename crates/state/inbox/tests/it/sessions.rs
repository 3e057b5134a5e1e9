//! Connections, the beginning and end of sessions, batches, imports and backups.

use crate::world::*;

#[test]
fn commands_for_a_stale_connection_are_ignored() {
    let mut world = World::default();
    let former = world.subscriber("car", "t");

    world.publish(publish("t", "a", ExactlyOnce));
    assert!(world.attach(connection("car", 3)).resumed);
    assert_eq!(world.report(below(former, 1)), Outcome::Reported(vec![former]));
    assert_eq!(world.detach(former, 1, 0), Outcome::Stale);
    assert_eq!(world.subscribe(former, subscription("u", AtLeastOnce)), Outcome::Stale);
    assert_eq!(world.operate(accept(former, publish("t", "b", ExactlyOnce))), Outcome::Stale);
    assert_eq!(world.operate(Operation::Attach(connection("car", 2).into())), Outcome::Stale);
    assert_eq!(world.housekeep(InboxMaintenance::Delete(client("car"), Epoch(2))), Outcome::Stale);
    assert_eq!(world.inbox("car"), "0:a");
}

#[test]
fn an_inbox_is_not_resumed_by_another_session_or_user_or_after_expiry() {
    let next = || connection("car", 2);
    for (attach, now) in [
        (Attach { session: Epoch(2), ..next() }, 0),
        (Attach { username: "other".into(), ..next() }, 0),
        (next(), 10_000),
    ] {
        let mut world = World::default();
        let car = world.subscriber("car", "t");
        world.publish(publish("t", "a", AtLeastOnce));
        world.detach(car, 0, 10);
        world.now = ClusterTime(now);

        let found = world.attach(attach);
        assert_eq!((found.resumed, found.next, found.ended), (false, 0, Some(ended("car", 1, 1))));
        assert!(!world.state.has_plain_match("t"));
    }
}

#[test]
fn a_session_with_expiry_0_has_an_inbox_and_no_late_attach_brings_it_back() {
    let mut world = World::default();
    world.attach(Attach { expiry_s: 0, ..connection("car", 2) });
    assert_eq!(world.fence(), Outcome::Ended(vec![ended("car", 2, 0)]));
    assert_eq!(world.operate(Operation::Attach(connection("car", 1).into())), Outcome::Stale);
}

#[test]
fn a_clean_start_claim_ends_only_an_earlier_session() {
    let mut world = World::default();
    world.attach(connection("car", 1));
    world.attach(connection("van", 3));
    let taken = world.housekeep(from_feed(vec![], &[("car", 2), ("van", 3)], &[]));
    assert_eq!(taken, Outcome::FeedOffset(Some(FIRST_READ), vec![ended("car", 1, 0)]));
}

#[test]
fn a_connection_that_never_reports_its_end_may_have_sent_a_whole_window() {
    for dies in [false, true] {
        let mut world = World::default();
        let car = world.subscriber("car", "t");
        world.publish_times(4200, publish("t", "a", AtLeastOnce));
        world.report(below(car, 5));

        if dies {
            world.fence();
        }

        let found = world.attach(connection("car", 2));
        assert_eq!((found.first, found.sent_below, found.next), (5, 5 + UNREPORTED_MAX, 4200));

        world.detach(found.attachment, 6, 10);
        assert_eq!(world.attach(connection("car", 3)).sent_below, found.sent_below);
    }
}

#[test]
fn a_batch_applies_once_in_sequence_and_never_after_its_fence() {
    let mut world = World::default();
    world.subscriber("car", "t");

    let [a, b, c] = ["a", "b", "c"].map(|text| world.batch(vec![Operation::Publish(publish("t", text, AtLeastOnce))]));
    let queued = || StepOutcome::Batch(vec![Outcome::Queued(EnqueueResult { inboxes: 1, ..EnqueueResult::default() })]);
    let outcomes = world.apply(vec![b.clone(), a.clone(), a.clone(), b, a]);
    assert_eq!(outcomes, [StepOutcome::Refused, queued(), queued(), queued(), StepOutcome::Refused]);

    world.fence();
    let first = world.log[0].steps[0].clone();
    assert_eq!(world.apply(vec![c, first]), [StepOutcome::Refused, StepOutcome::Refused]);
    assert_eq!(world.inbox("car"), "0:a 1:b");
}

#[test]
fn a_subscription_is_revoked_only_while_the_session_is_offline() {
    let mut world = World::default();
    let car = world.subscriber("car", "t");
    let revoke = |epoch| InboxMaintenance::Revoke(client("car"), Epoch(epoch), "t".into());
    assert_eq!(world.housekeep(revoke(1)), Outcome::Stale);
    world.detach(car, 0, 10);
    assert_eq!([0, 1, 1].map(|epoch| world.housekeep(revoke(epoch))), [Outcome::Stale, Outcome::Done, Outcome::Stale]);
    assert!(!world.state.has_plain_match("t"));
}

#[test]
fn an_import_keeps_sequence_numbers_and_removes_duplicates() {
    let mut world = World::default();
    let car = world.attach(Attach { expects_import: true, ..connection("car", 1) }).attachment;
    world.subscribe(car, subscription("t", ExactlyOnce));

    let live = |payload, id| Publish { id, ..publish("t", payload, ExactlyOnce) };
    world.publish(live("both", 1));
    world.publish(live("new", 3));

    let messages = vec![(5, None), (7, Some(direct("both", 1))), (8, Some(direct("late", 2)))];
    assert_eq!(world.operate(Operation::Import(car, Import { messages, ..Import::default() }.into())), Outcome::Done);

    let last = Import { messages: vec![], sent_below: 11, awaiting_pubrel: vec![NonZeroU16::MAX], is_last: true };
    let found = attached(world.operate(Operation::Import(car, last.into())));
    assert_eq!((found.first, found.sent_below, found.next, found.awaiting_pubrel), (5, 11, 12, vec![NonZeroU16::MAX]));

    world.now = ClusterTime(60_000);
    world.publish(live("late", 2));
    world.now = ClusterTime(120_000);
    world.publish(live("forgotten", 2));
    assert_eq!(world.inbox("car"), "5:PUBREL 7:both 8:late 11:new 12:forgotten");
}

#[test]
fn an_inbox_whose_import_never_ends_holds_no_session() {
    let mut world = World::default();
    let importing = |epoch| Attach { expects_import: true, ..connection("car", epoch) };
    world.attach(importing(1));

    let second = world.attach(importing(2));
    assert_eq!((second.resumed, second.ended), (false, None));

    world.subscribe(second.attachment, subscription("t", AtLeastOnce));
    world.publish(publish("t", "a", AtLeastOnce));
    assert_eq!(world.detach(second.attachment, 0, 10), Outcome::Ended(vec![]));
    assert_eq!(world.state.counts(), InboxStats::default());

    world.attach(importing(3));
    world.fence();
    assert_eq!(world.state.counts(), InboxStats::default());
}

#[test]
fn backup_parts_apply_once_and_bypass_limits() {
    let mut world = World::limited(0, 0, 0);
    let outcomes = [1, 0, 0].map(|number| world.housekeep(restore(number, "car")));
    assert_eq!(outcomes, [Outcome::Stale, Outcome::Done, Outcome::Done]);
    assert_eq!(world.state.next_expiry(), Some(ClusterTime(5000)));
    let found = world.attach(Attach { session: Epoch(0), expects_import: true, ..connection("car", 2) });
    assert_eq!((found.resumed, found.sent_below, found.subscriptions.len()), (true, 0, 1));
    assert_eq!(world.inbox("car"), "0:saved");
}
