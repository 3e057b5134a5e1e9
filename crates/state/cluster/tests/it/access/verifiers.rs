//! Password verifiers follow their user and their key.

use crate::access::{Cluster, by};
use rollcall_cluster::{
    ClusterChange, ClusterState, HashUpgrade, PasswordHash, PasswordVerifier, RestoreStep, Role, User, UserCredentials,
    UserVerifier, VerifierChange, WrappedVerifierKey,
};
use rollcall_test_stored_bytes::hold_in;
use rollcall_types::{BackupId, NodeId};

fn key(id: u8, copy: u8) -> Option<WrappedVerifierKey> {
    Some(WrappedVerifierKey { id: [id; 16], copies: vec![[copy; 32]] })
}

fn set_key(expected: Option<WrappedVerifierKey>, new: Option<WrappedVerifierKey>) -> ClusterChange {
    ClusterChange::Verifiers(VerifierChange::SetKey { expected, new })
}

fn user(hash: &str, role: Role) -> ClusterChange {
    ClusterChange::PutUser(User { username: "meter".into(), password_hash: hash.into(), role })
}

fn put(hash: &str, upgrades: Vec<HashUpgrade>) -> ClusterChange {
    let verifier = UserVerifier {
        username: "meter".into(),
        password_hash: PasswordHash(hash.into()),
        verifier: PasswordVerifier([9; 16]),
    };
    ClusterChange::Verifiers(VerifierChange::Put { key: [1; 16], upgrades, verifiers: vec![verifier] })
}

fn upgrade() -> Vec<HashUpgrade> {
    let upgraded =
        UserCredentials { username: "meter".into(), password_hash: PasswordHash("$new".into()), scram_keys: None };
    vec![HashUpgrade { verified: PasswordHash("$old".into()), upgraded }]
}

pub(super) fn with_format(version: u8) -> Cluster {
    let mut cluster = Cluster::new();
    cluster.apply(ClusterChange::FoundInboxes { asked: [NodeId(1)].into() });
    cluster.apply(ClusterChange::AdoptFormat { version, asked: [NodeId(1)].into() });
    cluster
}

fn with_verifier() -> Cluster {
    let mut cluster = with_format(8);
    cluster.apply(user("$old", Role::Client));
    let revision = cluster.state.permissions_revision();
    cluster.apply(set_key(None, key(1, 1)));
    cluster.apply(put("$old", Vec::new()));
    assert_eq!((cluster.state.verifiers().count(), cluster.state.permissions_revision()), (1, revision));
    cluster
}

#[test]
fn a_verifier_ends_with_its_hash_role_user_or_key_and_a_late_write_does_not_revive_it() {
    for (change, remaining) in [
        (user("$new", Role::Client), 0),
        (user("$old", Role::Viewer), 0),
        (ClusterChange::DeleteUser { username: "meter".into() }, 0),
        (ClusterChange::UpgradeHashes(upgrade()), 0),
        (set_key(key(1, 1), None), 0),
        (set_key(key(1, 1), key(2, 1)), 0),
        (set_key(key(1, 1), key(1, 2)), 1),
        (set_key(None, key(2, 1)), 1),
        (put("$new", upgrade()), 1),
    ] {
        let mut cluster = with_verifier();
        for step in [change.clone(), put("$old", Vec::new())] {
            cluster.apply(step);
            assert_eq!(cluster.state.verifiers().count(), remaining, "{change:?}");
        }
    }
}

#[test]
fn verifiers_survive_a_snapshot_and_a_restore() {
    let old = with_verifier().state;
    let mut new = with_format(8);
    assert_eq!(ClusterState::default().with_sections(old.sections()).verifiers(), old.verifiers());

    new.apply(set_key(None, key(2, 2)));
    let backup = BackupId([7; 16]);
    let partitions = old.settings().unwrap().partitions;
    let items: Vec<_> = old.clone().into_restore_items().collect();
    for step in [
        RestoreStep::Begin { backup, partitions, by: by("root"), attempt: 1 },
        RestoreStep::Accounts { backup, number: 0, items: items.clone() },
        RestoreStep::Complete { backup, accounts: 1 },
    ] {
        new.apply(ClusterChange::Restore(Box::new(step)));
    }
    assert_eq!(new.state.verifiers(), old.verifiers());

    hold_in(8, "verifier-changes", &[("a key", set_key(key(1, 1), key(1, 2))), ("a batch", put("$new", upgrade()))]);
    hold_in(8, "verifier-sections", &[("one verifier", old.sections())]);
    hold_in(8, "verifier-restore", &[("a key and a verifier", items[items.len() - 2..].to_vec())]);
}
