//! Pages, and the changes that nodes follow.

use crate::world::*;

#[test]
fn a_page_is_bounded_and_returns_the_next_position() {
    let mut world = World::default();
    let car = world.subscriber("car", "t");
    world.publish_times(5, publish("t", "a", AtLeastOnce));
    world.report(Progress { finished: vec![2, 4], ..below(car, 0) });

    for _connected_then_away in 0..2 {
        let read = |from, max_messages, max_bytes| {
            let ask = InboxReadRequest { reader: Reader::Client(client("car")), from, max_messages, max_bytes };
            let page = world.state.read(&ask, world.now).unwrap();
            (page.items.iter().map(|item| item.number).collect::<Vec<_>>(), page.next, page.has_more)
        };

        assert_eq!(read(0, 2, 1000), (vec![0, 1], 3, true));
        assert_eq!(read(0, 9, 1), (vec![0], 1, true));
        assert_eq!(read(2, 1, 1000), (vec![3], 5, false));
        assert_eq!(read(7, 1, 1000), (vec![], 7, false), "a replica that lags sends no reader back");

        world.fence();
    }
}

#[test]
fn a_follower_never_rewinds_and_sees_gaps_caused_by_a_snapshot() {
    let mut world = World::default();
    world.subscriber("car", "t");
    world.publish(publish("t", "a", AtLeastOnce));
    world.state = world.reloaded();
    world.subscriber("van", "u");

    let state = &world.state;
    let through = LogIndex(99);
    assert_eq!(state.changes_after(world.node, through), ChangedAttachments { through, attachments: Some(vec![]) });
    assert_eq!(state.route_changes(through, 1), Some(RouteChanges { through, routes: vec![] }));
    assert_eq!([2, 3].map(|after| state.changes_after(world.node, LogIndex(after)).attachments), [None, Some(vec![])]);
    assert_eq!([1, 2].map(|after| state.route_changes(LogIndex(after), 1).is_some()), [false, true]);
}

#[test]
fn route_changes_come_in_whole_entries_while_they_are_kept() {
    let mut world = World::default();
    let car = world.attach(connection("car", 1)).attachment;
    let many = |count, prefix: &str| {
        Operation::Subscribe(car, (0..count).map(|n| subscription(&format!("{n}{prefix}"), AtLeastOnce)).collect())
    };
    let outcomes = [3, 3, 4].map(|count| world.operate(many(count, "")));
    assert_eq!(outcomes, [2, 2, 4].map(|index| Outcome::Subscribed(LogIndex(index))));

    let changes = world.state.route_changes(LogIndex(0), 1).unwrap();
    assert_eq!((changes.through, changes.routes.len()), (LogIndex(2), 3));
    assert_eq!(world.state.routes("0", 2), changes.routes[1..]);

    world.operate(many(70, &"x".repeat(65_000)));
    assert_eq!(world.state.route_changes(LogIndex(4), 1), None);
}

#[test]
fn pages_of_sessions_are_bounded_in_number_and_bytes() {
    let mut world = World::default();
    world.attach(connection("c", 1));
    world.attach(connection("a", 1));
    world.attach(Attach { identity: vec![0; 512 << 10], ..connection("b", 1) });

    let names = |after: Option<&str>, most| {
        let InboxQueryResponse::Sessions(page) =
            world.state.execute_query(&Query::Sessions(after.map(client), most), world.now)
        else {
            panic!()
        };
        page.iter().map(|view| view.client_id.as_str()).collect::<String>()
    };
    assert_eq!([names(None, 1), names(None, 9), names(Some("b"), 9), names(Some("c"), 9)], ["a", "ab", "c", ""]);
}

#[test]
fn queries_report_the_subscribers_of_a_filter_and_member_lag() {
    let mut world = World::default();
    world.subscriber("car", "t");
    world.subscriber("one", JOBS);
    world.publish_times(2, job("a", AtLeastOnce));
    world.fence();

    let row = |filter: &str, members| {
        InboxQueryResponse::Filters(vec![FilterSubscribers {
            filter: filter.into(),
            offline: vec![(world.node, 1)],
            members,
        }])
    };

    let member = Member { client_id: client("one"), node: world.node, connected: false, lag: 2 };
    assert_eq!(world.state.execute_query(&filters(JOBS, ""), world.now), row(JOBS, vec![member]));
    assert_eq!(world.state.execute_query(&filters("", JOBS), world.now), row("t", vec![]));
    assert_eq!(["jobs", "t"].map(|topic| world.state.has_shared_match(topic)), [true, false]);
}

#[test]
fn an_entry_has_readers_when_it_is_for_a_connection_or_for_another_group() {
    let mut world = World::default();
    let car = world.subscriber("car", "t");
    let van = world.subscriber("van", "u");
    world.publish(publish("t", "a", AtLeastOnce));
    assert!(world.state.has_readers_for_last_entry());

    world.detach(car, 0, 60);
    world.publish(publish("t", "b", AtLeastOnce));
    assert!(!world.state.has_readers_for_last_entry(), "its client is away");

    world.operate(accept(van, publish("t", "c", ExactlyOnce)));
    assert!(world.state.has_readers_for_last_entry());
}

#[test]
fn one_operation_with_unsorted_and_repeated_filters_equals_one_operation_for_each() {
    let added = [("m", AtLeastOnce), ("a", AtLeastOnce), ("t", ExactlyOnce), ("m", ExactlyOnce), ("z", AtLeastOnce)];
    let added = added.map(|(filter, qos)| subscription(filter, qos));

    let [together, separately] = [added.len(), 1].map(|per_operation| {
        let mut world = World::default();
        let car = world.subscriber("car", "t");
        for some in added.chunks(per_operation) {
            world.operate(Operation::Subscribe(car, some.to_vec()));
        }

        (world.state.routes("", 10), world.attach(connection("car", 2)).subscriptions)
    });

    assert_eq!(together, separately);
    assert_eq!(together.1, [1, 3, 2, 4].map(|index| added[index].clone()));
}
