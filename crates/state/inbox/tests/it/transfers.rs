//! Backlogs of shared subscriptions move between members, and the stored form of format 7.

use rollcall_test_stored_bytes::{hold_in, stored_in};

use crate::world::*;

const TARGET: InboxGroup = InboxGroup(3);

fn capacity(world: &World) -> MemberCapacity {
    let InboxQueryResponse::MemberCapacity(capacity) = world.answer(Query::MemberCapacity(JOBS.into())) else {
        panic!()
    };
    capacity
}

fn transfer(messages: u64, from_offline: bool) -> InboxMaintenance {
    let capacity = Capacity { messages, bytes: u64::MAX };
    InboxMaintenance::Transfer(Box::new(Transfer { filter: JOBS.into(), to: TARGET, capacity, from_offline }))
}

/// The take that the relay to the target proposes.
fn relayed(source: &World) -> InboxMaintenance {
    let items = source.items(Reader::Group(TARGET));
    let from = items[0].number;
    let until = items[items.len() - 1].number + 1;
    let publish = |item: Item<LogPosition>| Publish {
        message: source.message(item.message.unwrap()),
        publisher: None,
        id: 0,
        to: item.relay.unwrap().0,
    };

    from_group(from, until, items.into_iter().map(publish).collect())
}

/// An offline member with one QoS 2 message that it may have, and three more.
fn source() -> World {
    let mut world = World::default().with_policy(QueuePolicy::DropNewest);
    let member = world.subscriber("offline", JOBS);
    for payload in ["sent", "a", "b", "c"] {
        world.publish(job(payload, ExactlyOnce));
    }
    world.detach(member, 1, 10);
    world
}

#[test]
fn a_transfer_moves_only_what_the_target_can_take_and_repeats_change_nothing() {
    let mut source = source();
    let mut target = World::default().with_policy(QueuePolicy::DropNewest);
    target.subscriber("online", JOBS);
    for _ in 0..2 {
        source.housekeep(transfer(2, true));
        target.housekeep(relayed(&source));
        assert_eq!([source.inbox("offline"), target.inbox("online")], ["0:sent 3:c", "0:a 1:b"]);
    }
}

#[test]
fn transferred_messages_without_a_member_are_parked_whatever_the_limits() {
    let mut source = source();
    let mut target = World::limited(1, 1 << 20, 0).with_policy(QueuePolicy::DropNewest);
    source.housekeep(transfer(9, true));
    target.housekeep(relayed(&source));
    assert_eq!(target.text(Reader::Parked(JOBS.into())), "0:a 1:b 2:c");
    assert_eq!(target.state.counts().dropped_full, 0);
}

#[test]
fn only_a_connected_member_with_a_short_queue_attracts_the_backlog_of_others() {
    let mut world = World::default().with_policy(QueuePolicy::DropNewest);
    let member = world.subscriber("one", JOBS);
    world.publish_times(2047, job("", AtLeastOnce));
    assert_eq!(capacity(&world).connected.messages, 1);

    world.publish(job("", AtLeastOnce));
    assert!(capacity(&world).connected.is_empty() && !capacity(&world).all.is_empty());

    world.detach(member, 0, 10);
    assert!(capacity(&world).all.is_empty());
}

#[test]
fn the_messages_of_an_ended_session_are_parked_and_leave_before_those_of_offline_members() {
    let mut world = source();
    let member = world.subscriber("ends", JOBS);
    world.publish(job("parked", AtLeastOnce));
    world.detach(member, 0, 0);
    world.housekeep(transfer(9, false));
    assert_eq!(world.text(Reader::Group(TARGET)), "0:parked");
    assert_eq!(world.state.shared_backlogs(), [SharedBacklog { filter: JOBS.into(), has_parked: false }]);
}

#[test]
fn a_message_that_no_member_has_space_for_counts_as_the_loss_of_one() {
    let mut world = World::limited(1, 1 << 20, u64::MAX).with_policy(QueuePolicy::DropOldest);
    let member = world.subscriber("one", JOBS);
    world.detach(member, 0, 10);
    world.publish(job("old", AtLeastOnce));

    let mut new = job("new", AtLeastOnce);
    assert_eq!(world.publish(new.clone()).unserved.len(), 1);

    new.to.choice = MemberChoice::Overflow;
    world.publish(new);
    assert_eq!(world.inbox("one"), "1:new");
    assert_eq!(world.answer(Query::Dropped(vec![client("one")])), InboxQueryResponse::Dropped(vec![1]));
}

#[test]
fn format_7_keeps_its_bytes_and_takes_over_the_orphans_of_format_6() {
    let mut world = World::limited(1, 1 << 20, 1 << 20);
    world.housekeep(from_group(0, 1, ["a", "b", "c", "d"].map(|payload| job(payload, AtLeastOnce)).into()));

    let mut world = world.with_policy(QueuePolicy::DropOldest);
    world.housekeep(InboxMaintenance::Unpark(JOBS.into(), 1));
    world.housekeep(transfer(1, true));
    assert_eq!([world.text(Reader::Orphans), world.text(Reader::Parked(JOBS.into()))], ["", "2:c 3:d"]);

    for name in ["reported", "due"] {
        let member = world.subscriber(name, "t");
        world.report(below(member, 0));
        world.detach(member, 0, 10);
    }

    let mut overflow = publish("t", "e", AtLeastOnce);
    overflow.to.choice = MemberChoice::Overflow;
    world.publish_times(2, overflow);
    world.housekeep(InboxMaintenance::DropsReported(vec![client("reported")]));
    world.housekeep(InboxMaintenance::SetLimits(InboxLimits { messages: 1, bytes: 1 << 20, group_bytes: 1000 }));

    hold_in(7, "log", &world.log.iter().map(|entry| ("entry", entry.clone())).collect::<Vec<_>>());
    hold_in(7, "log-outcomes", &world.outcomes.iter().map(|all| ("outcomes", all.clone())).collect::<Vec<_>>());
    let snapshot = stored_bytes(&world.state);
    assert_eq!(stored_in(7, "snapshot", &[("after the log", snapshot.clone())]), [snapshot]);
    let fill = |target| Query::Fill(Box::new(FillQuery { target, bytes: 9 }));
    let queries = [
        fill(FillTarget::Topic("t".into())),
        fill(FillTarget::Shared(JOBS.into())),
        fill(FillTarget::Client(client("due"))),
        Query::MemberCapacity(JOBS.into()),
        Query::NumberRanges(vec![Reader::Parked(JOBS.into()), Reader::Group(TARGET)]),
        Query::Dropped(vec![client("due")]),
    ];
    hold_in(7, "query", &queries.map(|query| ("query and answer", (query.clone(), world.answer(query)))));
}
