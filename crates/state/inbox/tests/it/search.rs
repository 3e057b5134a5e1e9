//! Searches for sessions and subscriptions.

use crate::world::*;
use rollcall_search::{Ranking, Window};

#[test]
fn the_longest_queue_is_found() {
    let mut world = World::default();
    for (name, messages) in [("a", 1), ("b", 3), ("c", 2)] {
        world.subscriber(name, name);
        world.publish_times(messages, publish(name, "x", AtLeastOnce));
    }

    let search = SessionSearch { sort: SessionSort::QueuedMessages, ..SessionSearch::default() };
    let mut ranking = Ranking::new(Window::new(true, None, 1));
    let response = world.answer(Query::SearchSessions(Box::new((search, ranking.window().clone())), None));
    let InboxQueryResponse::FoundSessions(found, None) = response else { panic!("expected the last step") };
    ranking.merge(found);

    let page = ranking.into_page();
    assert_eq!((page.rows[0].client_id.as_str(), page.rows[0].queued_messages, page.total), ("b", 3, 3));
}

#[test]
fn long_filters_end_a_step_early_and_the_next_step_continues() {
    let mut world = World::default();
    for number in 0..12 {
        world.subscriber(&format!("c{number}"), &"t".repeat(60_000));
    }

    let mut ranking = Ranking::new(Window::new(false, None, 100));
    let mut after = None::<rollcall_types::ClientId>;
    let mut steps = 0;
    while steps == 0 || after.is_some() {
        let search = Box::new((SubscriptionSearch::default(), ranking.window().clone()));
        let response = world.answer(Query::SearchSubscriptions(search, after));
        let InboxQueryResponse::FoundSubscriptions(found, resume) = response else { panic!("expected subscriptions") };
        ranking.merge(found);
        after = resume;
        steps += 1;
    }

    let page = ranking.into_page();
    assert_eq!((page.rows.len(), page.total, steps), (12, 12, 2));
}
