//! Members of shared subscriptions, and orphans.

use crate::world::*;

#[test]
fn connected_members_with_capacity_rotate_and_offline_members_come_last() {
    let mut world = World::limited(10, 150, u64::MAX);
    let [away, _, _, careless] = ["away", "one", "two", "careless"].map(|name| world.subscriber(name, JOBS));
    world.detach(away, 0, 10);
    world.subscribe(careless, subscription(JOBS, AtMostOnce));

    let unserved = ["a", "b", "c", "d", "e", "f", "g"].map(|text| world.publish(job(text, AtLeastOnce)).unserved.len());
    assert_eq!(unserved, [0, 0, 0, 0, 0, 0, 1]);
    assert_eq!(["one", "two", "away", "careless"].map(|name| world.inbox(name)), ["0:a 1:c", "0:b 1:d", "0:e 1:f", ""]);
    assert!(!world.state.has_orphans());
}

#[test]
fn a_hash_keeps_its_member_when_another_leaves() {
    let mut world = World::default();
    let [leaves, stays, _] = ["one", "two", "three"].map(|name| world.subscriber(name, JOBS));
    let round = |world: &mut World| {
        world.report(below(stays, u64::MAX));

        let by_hash = |hash| {
            let mut job = job("", AtLeastOnce);
            job.to.choice = MemberChoice::ByHash(hash);
            Operation::Publish(job)
        };
        world.operate_all((0..300).map(by_hash).collect());
        world.items(Reader::Connection(stays)).iter().map(|item| item.message.unwrap().ordinal).collect::<Vec<_>>()
    };

    let before = round(&mut world);
    world.detach(leaves, 0, 10);

    let after = round(&mut world);
    assert!((70..130).contains(&before.len()), "{}", before.len());
    assert!(before.iter().all(|hash| after.contains(hash)));
}

#[test]
fn a_member_returns_all_messages_except_possibly_sent_qos_2() {
    for expiry_s in [0, 10] {
        let mut world = World::default();
        let member = world.subscriber("one", JOBS);
        for (payload, qos) in [("held", ExactlyOnce), ("sent", AtLeastOnce), ("unsent", ExactlyOnce)] {
            world.publish(job(payload, qos));
        }

        world.detach(member, 2, expiry_s);
        if expiry_s > 0 {
            assert_eq!(world.state.filters_to_reassign(), [JOBS.into()]);
            world.housekeep(InboxMaintenance::Reassign(JOBS.into()));
            assert_eq!(world.inbox("one"), "0:held");
        }

        assert_eq!(world.state.filters_to_reassign(), []);
        assert_eq!(world.text(Reader::Orphans), "0:sent 1:unsent");
    }
}

#[test]
fn orphans_are_bounded_and_members_keep_messages_that_would_be_dropped() {
    let mut world = World::default();
    world.housekeep(from_group(0, 1, vec![job("", AtLeastOnce); 65_538]));
    assert_eq!((world.state.counts().messages, world.state.counts().dropped_full), (65_536, 2));

    world.housekeep(InboxMaintenance::RemoveOrphans(65_536 - 16_383));

    let member = world.subscriber("one", JOBS);
    world.publish_times(2, job("a", AtLeastOnce));
    world.detach(member, 0, 10);
    world.housekeep(InboxMaintenance::Reassign(JOBS.into()));
    assert_eq!((world.inbox("one").as_str(), world.state.filters_to_reassign()), ("1:a", vec![]));

    world.housekeep(InboxMaintenance::RemoveOrphans(u64::MAX));
    assert_eq!(world.state.filters_to_reassign(), [JOBS.into()]);
}
