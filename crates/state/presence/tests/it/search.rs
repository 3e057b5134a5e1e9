//! Searches: their criteria, their orders, and the bound on one step.

use crate::world::{World, claim, details, owner, release};
use rollcall_presence::{Batch, ClientFilter, ClientSearch, ClientSort, Operation};
use rollcall_search::{Ranking, SearchText, Window};
use rollcall_types::{ClusterTime, DisconnectReason, OperationNumber};

/// Returns the first three ids, the total and the number of steps.
fn find(world: &World, search: &ClientSearch) -> (String, u64, usize) {
    let mut ranking = Ranking::new(Window::new(false, None, 3));
    let mut after = None::<rollcall_types::ClientId>;
    let mut steps = 0;
    while steps == 0 || after.is_some() {
        let (found, resume) = world.state.clients().search(search, ranking.window(), after.as_ref());
        ranking.merge(found);
        after = resume;
        steps += 1;
    }

    let page = ranking.into_page();
    let ids: Vec<&str> = page.rows.iter().map(|row| row.summary.client_id.as_str()).collect();
    (ids.join(" "), page.total, steps)
}

#[test]
fn each_criterion_and_order_applies() {
    let mut world = World::new(0);
    for (id, username, peer) in [("a", "Zoe", "10.0.0.10:1"), ("b", "", "[::1]:1"), ("c", "Bob", "[::ffff:10.0.0.9]:1")]
    {
        let mut details = details(id);
        details.username = username.into();
        details.peer = peer.into();
        world.operate(owner(1, 1), Operation::Claim(Box::new(details)));
    }

    world.now = 2000;
    world.operate(owner(1, 1), release("a", 1, DisconnectReason::ConnectionLost));

    let any = ClientSearch::default;
    let network = Some(("10.0.0.0".parse().unwrap(), "10.0.0.9".parse().unwrap()));
    for (search, expected) in [
        (ClientSearch { text: SearchText::new("B"), ..any() }, "b c"),
        (ClientSearch { addresses: network, ..any() }, "c"),
        (ClientSearch { until: Some(ClusterTime(2000)), ..any() }, "b c"),
        (ClientSearch { sort: ClientSort::Status, ..any() }, "b c a"),
        (ClientSearch { sort: ClientSort::Since, ..any() }, "b c a"),
        (ClientSearch { sort: ClientSort::Username, ..any() }, "b c a"),
        (ClientSearch { sort: ClientSort::Address, ..any() }, "c a b"),
    ] {
        assert_eq!(find(&world, &search).0, expected, "{search:?}");
    }
}

#[test]
fn a_large_partition_is_read_in_steps_and_each_record_counts_once() {
    let mut world = World::new(0);
    let operations = (0..9_000).map(|number| claim(&format!("c{number:04}"))).collect();
    let command = world.command(vec![Batch { owner: owner(1, 1), first: OperationNumber(1), operations }], Vec::new());
    world.apply_unchecked(command);
    assert_eq!(find(&world, &ClientSearch::default()), ("c0000 c0001 c0002".to_owned(), 9_000, 3));

    let rare = ClientSearch { text: SearchText::new("8999"), ..ClientSearch::default() };
    assert_eq!(find(&world, &rare), ("c8999".to_owned(), 1, 3));

    let filter = ClientFilter { prefix: "c5".into(), ..ClientFilter::default() };
    let by_prefix = ClientSearch { filter, ..ClientSearch::default() };
    assert_eq!(find(&world, &by_prefix), ("c5000 c5001 c5002".to_owned(), 1_000, 1));
}
