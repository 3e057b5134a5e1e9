//! Which claims are deferred, and what their retries return.

use crate::world::{World, details, owner, release, will};
use rollcall_presence::{Batch, Claim, ClaimDetails, ClaimKind, Operation, Outcome, Refusal, ReplacedClaim};
use rollcall_test_stored_bytes::hold_in;
use rollcall_types::{DisconnectReason, Epoch, OperationNumber, Owner};

fn held_on_node_1(has_will: bool) -> World {
    let mut world = World::new(100);
    let held = ClaimDetails { will: has_will.then(|| will("t", 0)), ..details("a") };
    world.operate(owner(1, 1), Operation::SessionClaim(Box::new(held)));
    world
}

fn claim(exempt: &[Owner]) -> Operation {
    encoded(ClaimKind::Session, false, Some(exempt))
}

fn encoded(kind: ClaimKind, with_history: bool, exempt: Option<&[Owner]>) -> Operation {
    let defer_except = exempt.map(Box::from);
    Claim { details: Box::new(details("a")), kind, with_history, defer_except, defer_without_will: false }.encode()
}

#[test]
fn a_claim_is_encoded_as_the_oldest_operation_that_can_store_it() {
    use ClaimKind::{Guarded, Plain, Session};

    let a = || Box::new(details("a"));
    let exempt = [owner(3, 1)];
    for ignored in [None, Some(exempt.as_slice())] {
        assert_eq!(encoded(Plain, false, ignored), Operation::Claim(a()));
        assert_eq!(encoded(Guarded, false, ignored), Operation::GuardedClaim(a()));
        assert_eq!(encoded(Guarded, true, ignored), Operation::ClaimWithHistory { details: a(), with_session: false });
    }

    assert_eq!(encoded(Session, false, None), Operation::SessionClaim(a()));
    assert_eq!(encoded(Session, true, None), Operation::ClaimWithHistory { details: a(), with_session: true });
    assert_eq!(encoded(Session, false, Some(&[])), Operation::DeferrableClaim(a()));
    assert_eq!(encoded(Session, true, Some(&[])), Operation::DeferrableClaimWithHistory(a()));

    for with_history in [false, true] {
        let expected = Operation::DeferrableClaimExcept { details: a(), with_history, exempt: exempt.into() };
        assert_eq!(encoded(Session, with_history, Some(&exempt)), expected);
    }
}

#[test]
fn only_a_permitted_takeover_from_another_node_is_deferred() {
    let outcome = |has_will, node, operation| held_on_node_1(has_will).operate(owner(node, 1), operation);
    let deferred =
        Outcome::Deferred { holder: Some(ReplacedClaim { owner: owner(1, 1), epoch: Epoch(1) }), revoked: None };
    let with_history = Operation::DeferrableClaimWithHistory(Box::new(details("a")));
    assert_eq!(outcome(true, 2, claim(&[])), deferred);
    assert_eq!(outcome(true, 2, claim(&[owner(3, 1)])), deferred);
    assert_eq!(outcome(false, 2, with_history.clone()), deferred);

    for (has_will, node, exempt) in [(false, 2, None), (true, 1, None), (true, 2, Some(owner(1, 1)))] {
        assert!(matches!(outcome(has_will, node, claim(exempt.as_slice())), Outcome::SessionClaimed { .. }));
    }

    let other = Box::new(ClaimDetails { username: "bob".to_owned(), bind_account: true, ..details("a") });
    assert_eq!(outcome(true, 2, Operation::DeferrableClaim(other)), Outcome::Refused(Refusal::OtherAccount));

    let stored = (vec![claim(&[]), with_history, claim(&[owner(3, 1)])], deferred);
    hold_in(8, "deferrals", &[("three deferrable claims and a deferral", stored)]);
}

#[test]
fn a_retry_distinguishes_a_deferred_claim_from_a_revoked_one() {
    let retry = |world: &mut World, number| {
        let batch = Batch { owner: owner(2, 1), first: OperationNumber(number), operations: vec![claim(&[])] };
        world.apply(world.command(vec![batch], Vec::new())).remove(0).remove(0)
    };

    let mut world = held_on_node_1(true);
    world.operate(owner(2, 1), claim(&[]));
    world.operate(owner(1, 1), release("a", 1, DisconnectReason::Normal));
    assert_eq!(retry(&mut world, 1), Outcome::Deferred { holder: None, revoked: None });

    let granted = world.operate(owner(2, 1), claim(&[]));
    assert_eq!(retry(&mut world, 2), granted);

    world.operate(owner(3, 1), claim(&[]));
    assert_eq!(retry(&mut world, 2), Outcome::Deferred { holder: None, revoked: Some(Epoch(2)) });
}

#[test]
fn since_format_9_a_connection_without_a_will_defers_a_claim() {
    let claim = |exempt: Owner| {
        let details = Box::new(details("a"));
        let defer_except = Some([exempt].into());
        Claim { details, kind: ClaimKind::Session, with_history: false, defer_except, defer_without_will: true }
            .encode()
    };

    let outcome = |node, exempt| held_on_node_1(false).operate(owner(node, 1), claim(owner(exempt, 1)));
    assert!(matches!(outcome(2, 3), Outcome::Deferred { holder: Some(_), .. }));
    assert!(matches!(outcome(2, 1), Outcome::SessionClaimed { .. }));
    assert!(matches!(outcome(1, 3), Outcome::SessionClaimed { .. }));

    hold_in(9, "deferrals", &[("a claim that any connection defers", claim(owner(3, 1)))]);
}
