//! Which session a claim has across the loss of a node, a snapshot and a backup, and the bytes of format 6.

use crate::world::{World, details, owner};
use rollcall_presence::{ClaimDetails, MaintenanceStep, Operation, Outcome, ReplacedClaim};
use rollcall_test_stored_bytes::hold_in;
use rollcall_types::{Epoch, ExpiryExtension, Incarnation, NodeId};

fn claim(id: &str) -> Operation {
    Operation::SessionClaim(Box::new(ClaimDetails { session_expiry_s: 60, ..details(id) }))
}

fn session(world: &mut World, node: u64, id: &str) -> u64 {
    match world.operate(owner(node, 1), claim(id)) {
        Outcome::SessionClaimed { session, .. } => session.0,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_session_outlives_its_node_and_record_retention_until_it_expires() {
    let mut world = World::new(100);
    assert_eq!(["b", "a"].map(|id| session(&mut world, 1, id)), [1, 2]);

    world.housekeep(MaintenanceStep::Fence { node: NodeId(1), up_to: Incarnation(1) });
    world.now = 59_999;
    world.housekeep(MaintenanceStep::Forget { keep_ms: 0, limit: 100 });
    world.restore();
    assert_eq!(session(&mut world, 2, "b"), 1);

    world.now = 60_000;
    assert_eq!(session(&mut world, 2, "a"), 4);
}

#[test]
fn an_extension_keeps_connected_and_offline_sessions_longer_but_revives_none() {
    let mut world = World::new(100);
    let lose_node = |world: &mut World, node| {
        world.housekeep(MaintenanceStep::Fence { node: NodeId(node), up_to: Incarnation(1) });
    };

    assert_eq!(
        [(1, "expired"), (2, "offline"), (3, "online")].map(|(node, id)| session(&mut world, node, id)),
        [1, 2, 3]
    );
    lose_node(&mut world, 1);
    world.now = 30_000;
    lose_node(&mut world, 2);

    world.now = 60_000;
    world.housekeep(MaintenanceStep::ExtendSessions(ExpiryExtension { from_s: 60, to_s: 600 }));
    lose_node(&mut world, 3);

    world.now = 599_999;
    world.housekeep(MaintenanceStep::Forget { keep_ms: 0, limit: 100 });
    world.restore();
    assert_eq!(["expired", "offline", "online"].map(|id| session(&mut world, 4, id)), [4, 2, 3]);
}

#[test]
fn format_10_extension_encoding_is_stable() {
    let step = MaintenanceStep::ExtendSessions(ExpiryExtension { from_s: 604_800, to_s: u32::MAX });
    hold_in(10, "extend-sessions", &[("housekeeping: sessions are extended", step)]);
}

#[test]
fn a_restored_session_continues_under_epoch_0() {
    let mut old = World::new(100);
    let mut new = World::new(100);
    assert_eq!(session(&mut old, 1, "a"), 1);
    let (last_epoch, clients) = old.state.into_restored(0);
    new.state.restore(last_epoch, clients.collect());
    new.restore();
    assert_eq!([1, 2].map(|node| session(&mut new, node, "a")), [0, 0]);
}

#[test]
fn format_6_session_encoding_is_stable() {
    let displaced = Some(ReplacedClaim { owner: owner(2, 5), epoch: Epoch(8) });
    let outcome = Outcome::SessionClaimed { epoch: Epoch(300), displaced, session: Epoch(7) };

    hold_in(6, "operation", &[("operation: a claim asks for its session", claim("a"))]);
    hold_in(6, "outcome", &[("outcome: the claim holds, with this session", outcome)]);

    let mut world = World::new(100);
    world.operate(owner(1, 1), Operation::GuardedClaim(Box::new(details("b"))));
    assert_eq!(world.state.session_epochs(), None, "an earlier format can say it");
    assert_eq!(["c", "a", "c"].map(|id| session(&mut world, 1, id)), [2, 3, 2]);

    let epochs = world.state.session_epochs().unwrap();
    hold_in(6, "sessions", &[("the sessions of three records", epochs.clone())]);
    assert_eq!(World::new(100).state.with_session_epochs(epochs), None, "they belong to other records");
}
