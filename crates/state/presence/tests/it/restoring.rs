//! What a partition takes over from another cluster's.

use crate::world::{World, claim, details, owner, release, will};
use rollcall_presence::{
    ClaimDetails, MaintenanceStep, Operation, Outcome, RESTORED_EPOCHS_SKIPPED, RestoredClient, RestoredInbox,
    Transition,
    invariants::{InvariantCheckpoint, check, check_incremental},
};
use rollcall_types::{DisconnectReason, Epoch};

/// One client online with a will, one offline, one whose will waits.
fn old() -> World {
    let mut old = World::new(100);
    old.now = 1_000;

    let at = owner(2, 5);
    let with_will = |id: &str, delay_s| {
        let mut claimed = details(id);
        claimed.session_expiry_s = 3_600;
        claimed.will = Some(will(id, delay_s));
        Operation::Claim(Box::new(claimed))
    };

    old.operate(at, with_will("online", 0));
    old.operate(at, claim("offline"));
    old.operate(at, with_will("waits", 60));

    for (id, epoch, reason) in
        [("offline", 2, DisconnectReason::Normal), ("waits", 3, DisconnectReason::ConnectionLost)]
    {
        old.operate(at, release(id, epoch, reason));
    }

    old
}

/// A new partition with all of it.
fn restored(old: World) -> World {
    let (last, clients) = old.state.into_restored(0);
    let clients: Vec<RestoredClient> = clients.collect();
    let sent: Vec<RestoredClient> = postcard::from_bytes(&postcard::to_vec(&clients).unwrap()).unwrap();
    assert_eq!(sent, clients);

    let mut new = World::new(100);
    new.now = 2_000;
    new.apply(new.command(Vec::new(), Vec::new()));
    assert!(new.state.is_unused());

    new.state.restore(last, sent.clone());
    check(&new.state).unwrap();

    let once = new.state.clone();
    new.state.restore(last, sent);
    assert_eq!(new.state, once, "the same once more");

    new.restore();
    new
}

#[test]
fn restored_clients_are_known_and_offline() {
    let mut new = restored(old());
    assert!(!new.state.is_unused());
    assert_eq!((new.state.online_count(), new.state.feed().len()), (0, 0));
    let ended = |id: &str| new.state.record(id).unwrap().offline().unwrap();
    assert_eq!((ended("online").reason, ended("online").at.0), (DisconnectReason::NodeLost, 1_000));
    assert_eq!(ended("offline").reason, DisconnectReason::Normal);
    assert_eq!(new.state.status("online").epoch, Some(Epoch(1)));

    // What the lost connection owed is fired once, and so is what waited.
    new.now = 100_000;
    new.housekeep(MaintenanceStep::FireWills { limit: 10 });
    new.housekeep(MaintenanceStep::FireWills { limit: 10 });
    let fired = new.state.feed().after(None, 10).unwrap();
    let fired: Vec<_> = fired.iter().map(|entry| (entry.client_id.as_str(), entry.epoch.0)).collect();
    assert_eq!(fired, [("online", 1), ("waits", 3)]);
}

#[test]
fn epochs_after_a_restore_exceed_all_earlier_ones() {
    let mut new = restored(old());
    let Outcome::Claimed { epoch, displaced } = new.operate(owner(1, 1), claim("online")) else { panic!() };
    assert_eq!((epoch.0, displaced), (3 + RESTORED_EPOCHS_SKIPPED + 1, None));
    assert!(new.state.status("online").online);
    let entries = new.state.feed().after(None, 10).unwrap();
    // The new connection goes on with the session; what the lost one owed without a delay is told first.
    assert!(matches!(entries.last().unwrap().transition, Transition::Connected));
}

#[test]
fn the_invariant_checkpoint_resets_after_an_epoch_jump() {
    let mut new = World::new(10);
    let mut watch = InvariantCheckpoint::new(&new.state);
    let (last, clients) = old().state.into_restored(0);
    new.state.restore(last, clients.collect());
    let violation = check_incremental(&mut watch, &new.state).unwrap_err();
    assert_eq!(violation.name, "epochs_only_grow");
    check_incremental(&mut watch, &new.state).unwrap();
}

fn inbox(id: &str, epoch: u64) -> MaintenanceStep {
    let claimed = details(id);
    let node = owner(2, 5).node;
    let client_id = claimed.client_id;
    let username = claimed.username;
    let epoch = Epoch(epoch);
    MaintenanceStep::AdoptInbox(Box::new(RestoredInbox {
        client_id,
        username,
        epoch,
        node,
        expiry_s: 3_600,
        expires_in_ms: 60_000,
    }))
}

#[test]
fn a_restored_inbox_is_resumed_although_its_record_was_missing_outdated_or_expired() {
    for (id, epoch) in [("unknown", 4), ("offline", 5), ("online", 6), ("waits", 3)] {
        for (after_ms, resumes) in [(59_000, true), (60_000, false)] {
            let mut new = restored(old());
            new.now = 10_000_000;
            new.housekeep(inbox(id, epoch));
            new.housekeep(inbox(id, epoch));
            check(&new.state).unwrap();
            assert!(new.state.record("online").unwrap().has_will());

            new.now += after_ms;
            let claim = Operation::SessionClaim(Box::new(ClaimDetails { clean_start: false, ..details(id) }));
            let Outcome::SessionClaimed { session, .. } = new.operate(owner(1, 1), claim) else { panic!() };
            assert_eq!(session == Epoch(0), resumes, "{id} after {after_ms} ms");
        }
    }
}

#[test]
fn an_inbox_from_before_the_last_claim_changes_no_record() {
    let mut new = restored(old());
    let before = new.state.record("offline").cloned();
    new.housekeep(inbox("offline", 1));
    assert_eq!(new.state.record("offline").cloned(), before);
    rollcall_test_stored_bytes::hold_in(9, "adopt-inbox", &[("a restored inbox", inbox("car", 4))]);
}
