//! Locations, and the nodes that a claim must notify.

use crate::world::{World, details, owner};
use rollcall_presence::{ClaimDetails, ClaimHistory, Location, MaintenanceStep, Operation, Outcome, WatchChange};
use rollcall_types::{ClientId, Incarnation, NodeId};

fn ids() -> Vec<ClientId> {
    vec![ClientId::new("a").unwrap()]
}

/// Claims like a node that uses no pattern routes.
fn claim(world: &mut World, session_expiry_s: u32) -> Option<ClaimHistory> {
    let details = ClaimDetails { session_expiry_s, clean_start: false, ..details("a") };
    match world.operate(owner(1, 1), Operation::SessionClaim(Box::new(details))) {
        Outcome::ClaimedWithHistory { history, .. } => Some(*history),
        _ => None,
    }
}

#[test]
fn every_claim_lists_a_watcher_until_it_is_fenced_or_removes_its_watch() {
    let mut world = World::new(100);
    for node in [2, 3] {
        world.operate(owner(node, 1), Operation::ChangeWatches(WatchChange::Add(ids())));
    }
    assert_eq!(claim(&mut world, 0).unwrap().watchers, [owner(2, 1), owner(3, 1)]);

    world.housekeep(MaintenanceStep::Fence { node: NodeId(2), up_to: Incarnation(1) });
    assert_eq!(claim(&mut world, 0).unwrap().watchers, [owner(3, 1)]);

    world.operate(owner(3, 1), Operation::ChangeWatches(WatchChange::Remove(ids())));
    assert!(claim(&mut world, 0).unwrap().watchers.is_empty());
}

#[test]
fn a_takeover_lists_the_former_owner_once_any_claim_has_requested_a_history() {
    let mut world = World::new(100);
    assert_eq!([claim(&mut world, 0), claim(&mut world, 0)], [None, None]);
    world.operate(owner(2, 1), Operation::ClaimWithHistory { details: Box::new(details("a")), with_session: true });
    assert!(claim(&mut world, 60).unwrap().revoked.iter().any(|revoked| revoked.owner == owner(2, 1)));
}

#[test]
fn only_a_persistent_or_resumed_session_may_have_an_inbox() {
    let mut world = World::new(100);
    assert_eq!(world.state.locations(&ids()), [Location::default()]);

    for (expiry_s, may_have_inbox) in [(0, false), (60, true), (0, true), (0, false), (60, true)] {
        claim(&mut world, expiry_s);
        assert_eq!(world.state.locations(&ids()), [Location { node: Some(NodeId(1)), may_have_inbox }]);
    }

    world.housekeep(MaintenanceStep::Fence { node: NodeId(1), up_to: Incarnation(1) });
    assert_eq!(world.state.locations(&ids()), [Location { node: None, may_have_inbox: true }]);
}
