//! The numbers of passwords, and the overlap of a rotation.

use crate::access::{Cluster, by, refused, verifiers::with_format};
use rollcall_cluster::{
    ClusterChange, ClusterOutcome, ClusterRefusal, ClusterState, HashUpgrade, ManagedChange, PasswordHash, PasswordId,
    PasswordRotation, PasswordStatus, PasswordVerifier, RestoreStep, RestoredItem, Role, User, UserCredentials,
    UserVerifier, VerifierChange, WrappedVerifierKey,
};
use rollcall_test_stored_bytes::hold_in;
use rollcall_types::{BackupId, ClusterTime, WallTime};

const OVERLAP_END: u64 = 50_000;
const KEY: [u8; 16] = [1; 16];

fn meter(hash: &str) -> User {
    User { username: "meter".into(), password_hash: hash.into(), role: Role::Client }
}

fn put(hash: &str) -> ManagedChange {
    ManagedChange::PutUser(meter(hash))
}

fn rotate(hash: &str) -> ManagedChange {
    ManagedChange::RotatePassword(Box::new(PasswordRotation {
        username: "meter".into(),
        role: None,
        password_hash: PasswordHash(hash.into()),
        scram_keys: None,
        overlap_ends_at: WallTime::from_unix_ms(OVERLAP_END),
    }))
}

fn end_overlap() -> ManagedChange {
    ManagedChange::EndPasswordOverlap { username: "meter".into() }
}

fn log_in(cluster: &Cluster) -> PasswordId {
    cluster.state.passwords("meter").unwrap().current_id()
}

fn status(cluster: &Cluster, id: PasswordId) -> PasswordStatus {
    cluster.state.passwords("meter").unwrap().valid_at(|| ClusterTime(cluster.at)).status(id)
}

/// Returns a cluster in an overlap, and the previous password, which has a verifier.
fn rotated() -> (Cluster, PasswordId) {
    let mut cluster = with_format(11);
    cluster.always(1, put("$old"));
    let old = log_in(&cluster);

    let key = Some(WrappedVerifierKey { id: KEY, copies: Vec::new() });
    let password_hash = PasswordHash("$old".into());
    let verifiers = vec![UserVerifier { username: "meter".into(), password_hash, verifier: PasswordVerifier([9; 16]) }];
    cluster.apply(ClusterChange::Verifiers(VerifierChange::SetKey { expected: None, new: key }));
    cluster.apply(ClusterChange::Verifiers(VerifierChange::Put { key: KEY, upgrades: Vec::new(), verifiers }));

    assert_eq!(cluster.always(2, rotate("$new")), ClusterOutcome::Done);
    (cluster, old)
}

#[test]
fn only_another_password_replaces_a_password() {
    for format in [10, 11] {
        let mut cluster = with_format(format);
        cluster.always(1, put("$foreign$md5"));
        let imported = log_in(&cluster);

        let upgraded = UserCredentials {
            username: "meter".into(),
            password_hash: PasswordHash("$native".into()),
            scram_keys: None,
        };
        let upgrade = HashUpgrade { verified: PasswordHash("$foreign$md5".into()), upgraded };
        cluster.apply(ClusterChange::UpgradeHashes(vec![upgrade]));
        cluster.always(2, ManagedChange::SetUserRole { username: "meter".into(), role: Role::Viewer });

        let native = log_in(&cluster);
        assert_eq!([imported, native].map(|id| status(&cluster, id)), [PasswordStatus::Current; 2]);

        cluster.always(3, put("$other"));
        assert_eq!(status(&cluster, native), PasswordStatus::Replaced, "format {format}");
        assert_eq!(status(&cluster, imported) == PasswordStatus::Replaced, format == 11);
    }
}

#[test]
fn an_overlap_ends_at_its_time_on_request_or_with_the_next_password() {
    for end in [None, Some(end_overlap()), Some(put("$third"))] {
        let (mut cluster, old) = rotated();
        assert_eq!(cluster.always(3, rotate("$new")), ClusterOutcome::Unchanged);
        assert_eq!(cluster.always(4, rotate("$third")), refused(ClusterRefusal::OverlapInProgress));
        assert_eq!(status(&cluster, old), PasswordStatus::Previous);
        assert_eq!(cluster.state.next_overlap_deadline(ClusterTime(0)), Some(ClusterTime(OVERLAP_END)));

        let revision = cluster.state.permissions_revision();
        if end.is_none() {
            cluster.at = OVERLAP_END;
            assert_eq!(status(&cluster, old), PasswordStatus::Replaced, "even before the next entry");
        }
        cluster.always(5, end.unwrap_or_else(|| put("$new")));

        assert_eq!(status(&cluster, old), PasswordStatus::Replaced);
        assert_eq!(cluster.state.next_overlap_deadline(ClusterTime(0)), None);
        assert!(cluster.state.permissions_revision() > revision);
    }
}

#[test]
fn a_new_user_of_the_same_name_has_no_previous_password() {
    let (mut cluster, _) = rotated();
    cluster.always(3, ManagedChange::DeleteUser { username: "meter".into() });
    cluster.always(4, put("$other"));

    assert_eq!(cluster.state.passwords("meter").unwrap().previous, None);
}

#[test]
fn an_overlap_needs_format_11_and_survives_a_snapshot_and_a_restore() {
    let mut older = with_format(10);
    older.always(1, put("$old"));
    assert_eq!(older.always(2, rotate("$new")), refused(ClusterRefusal::OlderMembers));

    let old = rotated().0.state;
    assert_eq!(ClusterState::default().with_sections(old.sections()).sections(), old.sections());

    let mut new = with_format(11);
    let backup = BackupId([7; 16]);
    let items: Vec<RestoredItem> = old.clone().into_restore_items().collect();
    for step in [
        RestoreStep::Begin { backup, partitions: 1, by: by("root"), attempt: 1 },
        RestoreStep::Accounts { backup, number: 0, items: items.clone() },
        RestoreStep::Complete { backup, accounts: 1 },
    ] {
        new.apply(ClusterChange::Restore(Box::new(step)));
    }

    assert_eq!(new.state.passwords("meter"), old.passwords("meter"));
    assert_eq!(new.state.verifier_of(&KEY, &meter("$old")), Some(PasswordVerifier([9; 16])));

    let changes = [rotate("$new"), end_overlap()];
    let stored = (changes, old.sections().pop(), items.last().cloned(), ClusterRefusal::OverlapInProgress);
    hold_in(11, "password-rotation", &[("changes, a section, a restored item and a refusal", stored)]);
}
