//! The last connect or disconnect of each client, rebuilt from its record.

use crate::world::{World, claim, owner, release};
use rollcall_presence::{ClientSelection, FeedEntry, LAST_TRANSITIONS_MAX};
use rollcall_types::{ClientId, DisconnectReason};

#[test]
fn a_rebuilt_transition_equals_the_feed_entry_except_for_its_position() {
    let mut world = World::new(100);
    for operation in [claim("a"), release("a", 1, DisconnectReason::Normal), claim("b")] {
        world.now += 10;
        world.operate(owner(1, 1), operation);
    }

    let ids = ["a", "b", "unknown"].map(|id| ClientId::new(id).unwrap());
    let found = world.state.clients().last_transitions(&ClientSelection::Listed(ids.to_vec()));
    let feed = world.state.feed().after(None, 10).unwrap();
    for (original, (_, rebuilt)) in feed[1..].iter().zip(&found.clients) {
        let rebuilt = FeedEntry::clone(rebuilt.as_ref().unwrap());
        assert_eq!(FeedEntry { position: original.position, ..rebuilt }, **original);
    }
    assert_eq!((&found.clients[2].1, found.feed_end), (&None, Some(feed[2].position)));
}

#[test]
fn pages_cover_clients_whose_feed_entries_are_evicted() {
    let mut world = World::new(10);
    for number in 0..=LAST_TRANSITIONS_MAX {
        world.operate(owner(1, 1), claim(&format!("c{number:04}")));
    }

    let first = world.state.clients().last_transitions(&ClientSelection::After(None));
    assert_eq!((first.clients.len(), first.is_complete), (LAST_TRANSITIONS_MAX, false));

    let second =
        world.state.clients().last_transitions(&ClientSelection::After(first.clients.last().map(|one| one.0.clone())));
    assert_eq!((second.clients.len(), second.is_complete), (1, true));
}
