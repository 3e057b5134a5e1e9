//! Taking over the accounts of another cluster: from the first step to the last, out of order, twice, and into what is
//! not empty.

use crate::{
    access::{Cluster, block, by, token, user},
    stored_v2::{authority, certificate},
};
use rollcall_cluster::{
    AuditAction, CertificateState, ClusterChange, ClusterOutcome, ClusterRefusal, ManagedChange, NodeAddresses, Policy,
    RestoreStep, RestoredItem, Role, ScramKeys,
};
use rollcall_test_stored_bytes::hold_in;
use rollcall_types::{BackupId, Incarnation, NodeId};

const BACKUP: BackupId = BackupId([7; 16]);
const OTHER: BackupId = BackupId([8; 16]);

fn begin(backup: BackupId, partitions: u16) -> ClusterChange {
    ClusterChange::Restore(Box::new(RestoreStep::Begin { backup, partitions, by: by("root"), attempt: 9 }))
}

fn accounts(number: u32, items: Vec<RestoredItem>) -> ClusterChange {
    ClusterChange::Restore(Box::new(RestoreStep::Accounts { backup: BACKUP, number, items }))
}

fn complete(accounts: u32) -> ClusterChange {
    ClusterChange::Restore(Box::new(RestoreStep::Complete { backup: BACKUP, accounts }))
}

fn abandon(attempt: u64) -> ClusterChange {
    ClusterChange::Restore(Box::new(RestoreStep::Abandon { backup: BACKUP, attempt }))
}

fn register() -> ClusterChange {
    ClusterChange::RegisterIncarnation {
        node: NodeId(1),
        directory: crate::notation::directory(1),
        addresses: NodeAddresses::default(),
        after: Incarnation(0),
    }
}

fn refused(refusal: ClusterRefusal) -> ClusterOutcome {
    ClusterOutcome::Refused(refusal)
}

fn restoring(next: u32) -> ClusterOutcome {
    ClusterOutcome::Restoring { next }
}

fn policy(name: &str) -> Policy {
    let text = format!(r#"{{"name":"{name}","effect":"allow","actions":["pub"],"resources":["up/#"]}}"#);
    serde_json::from_str(&text).unwrap()
}

/// One of each kind.
fn items() -> Vec<RestoredItem> {
    let mut old = Cluster::new();
    old.always(1, ManagedChange::PutUser(user("dev", Role::Client)));

    let keys = ScramKeys { salt: vec![1], iterations: 300, stored_key: [3; 32], server_key: [4; 32] };
    old.always(
        2,
        ManagedChange::SetScramKeys {
            username: "dev".to_owned(),
            password_hash: rollcall_cluster::PasswordHash(user("dev", Role::Client).password_hash),
            keys,
        },
    );

    old.always(3, ManagedChange::PutPolicy(Box::new(policy("second"))));
    old.always(4, ManagedChange::PutPolicy(Box::new(policy("first"))));
    old.always(5, ManagedChange::MovePolicy { name: "first".to_owned(), to: 0 });
    old.always(6, ManagedChange::PutBlockRule(Box::new(block("b", None))));
    old.always(7, ManagedChange::AddToken(Box::new(token("t", None))));
    old.always(8, ManagedChange::RegisterAuthority { id: "a1".to_owned(), authority: Box::new(authority()) });

    old.always(
        9,
        ManagedChange::RegisterCertificate {
            id: "c1".to_owned(),
            certificate: Box::new(certificate(CertificateState::Active)),
        },
    );

    old.state.into_restore_items().collect()
}

#[test]
fn a_restore_is_invisible_and_no_node_serves_until_it_completes() {
    let mut cluster = Cluster::new();
    assert_eq!(cluster.apply(begin(BACKUP, 1)), restoring(0));
    assert!(cluster.state.is_restoring());
    assert_eq!(cluster.apply(register()), refused(ClusterRefusal::Restoring));
    let put = ManagedChange::PutUser(user("late", Role::Client));
    assert_eq!(cluster.always(1, put.clone()), refused(ClusterRefusal::Restoring));

    let items = items();
    let (first, second) = items.split_at(4);
    assert_eq!(cluster.apply(accounts(0, first.to_vec())), restoring(1));
    // The same once more, one too early, and a completion that does not know of what is missing.
    assert_eq!(cluster.apply(accounts(0, first.to_vec())), restoring(1));
    assert_eq!(cluster.apply(accounts(2, second.to_vec())), restoring(1));
    assert_eq!(cluster.apply(complete(2)), restoring(1));
    assert!(cluster.state.user("dev").is_none() && cluster.state.policies().is_empty());
    // Begun again by whoever goes on with it.
    assert_eq!(cluster.apply(begin(BACKUP, 1)), restoring(1));
    assert_eq!(cluster.apply(begin(OTHER, 1)), refused(ClusterRefusal::OtherRestore));
    assert_eq!(cluster.apply(accounts(1, second.to_vec())), restoring(2));
    assert_eq!(cluster.apply(complete(2)), ClusterOutcome::Done);

    let state = &cluster.state;
    assert!(!state.is_restoring() && state.restore().unwrap().completed_at().is_some());
    let names: Vec<_> = state.policies().iter().map(|policy| policy.name.as_str()).collect();
    assert_eq!(names, ["first", "second"]);
    assert_eq!(state.user("dev").unwrap().role, Role::Client);
    let access = state.access();
    assert!(access.scram_keys("dev").is_some() && access.is_certificate_trusted("c1"));
    assert!(access.block_rules().contains_key("b") && access.tokens().contains_key("t"));
    let last: Vec<_> = access.audit().iter().rev().take(2).map(|record| (record.number, &*record.action)).collect();
    assert_eq!(last, [(10, "restore"), (9, "register_certificate")]);

    // What comes late changes nothing, and all goes on as ever.
    assert_eq!(cluster.apply(complete(2)), ClusterOutcome::Unchanged);
    assert_eq!(cluster.apply(begin(BACKUP, 1)), ClusterOutcome::Unchanged);
    assert_eq!(cluster.apply(begin(OTHER, 1)), refused(ClusterRefusal::OtherRestore));
    assert_eq!(cluster.apply(accounts(2, vec![RestoredItem::User(user("late", Role::Admin))])), restoring(2));
    assert_eq!(cluster.always(20, put), ClusterOutcome::Done);
    assert_eq!(cluster.apply(register()), ClusterOutcome::Registered { incarnation: Incarnation(1) });
}

#[test]
fn restore_is_rejected_with_a_different_layout_or_existing_users() {
    let mut cluster = Cluster::new();
    let shape = ClusterRefusal::OtherPartitions { present: 1, wanted: 2 };
    assert_eq!(cluster.apply(begin(BACKUP, 2)), refused(shape));

    let note = ManagedChange::Note { deed: AuditAction::TakeBackup, object: String::new(), detail: String::new() };
    cluster.always(1, note);
    cluster.always(2, ManagedChange::PutUser(user("dev", Role::Client)));
    assert_eq!(cluster.apply(begin(BACKUP, 1)), refused(ClusterRefusal::NotEmpty));
    assert!(!cluster.state.is_restoring() && cluster.state.restore().is_none());
    assert_eq!(cluster.apply(complete(0)), refused(ClusterRefusal::OtherRestore));
}

#[test]
fn the_initiator_can_abort_an_incomplete_restore() {
    let mut cluster = Cluster::new();
    cluster.apply(begin(BACKUP, 1));
    assert_eq!(cluster.apply(abandon(8)), ClusterOutcome::Unchanged);
    assert!(cluster.state.is_restoring());
    assert_eq!(cluster.apply(abandon(9)), ClusterOutcome::Done);
    assert!(cluster.state.restore().is_none());
    assert_eq!(cluster.apply(register()), ClusterOutcome::Registered { incarnation: Incarnation(1) });

    cluster.apply(begin(BACKUP, 1));
    assert_eq!(cluster.apply(complete(0)), ClusterOutcome::Done);
    assert_eq!(cluster.apply(abandon(9)), ClusterOutcome::Unchanged);
    assert!(cluster.state.restore().is_some());
}

#[test]
fn a_restore_leaves_at_least_one_administrator() {
    let mut cluster = Cluster::new();
    cluster.apply(begin(BACKUP, 1));
    cluster.apply(accounts(0, vec![RestoredItem::User(user("dev", Role::Client))]));
    cluster.apply(complete(1));
    assert_eq!(cluster.state.users().keys().collect::<Vec<_>>(), ["dev", "root"]);
}

#[test]
fn restore_step_encoding_is_stable() {
    let steps = [
        ("the beginning", begin(BACKUP, 300)),
        ("some of the accounts", accounts(300, items())),
        ("the end", complete(301)),
        ("it is given up", abandon(300)),
    ];
    hold_in(3, "restore", &steps);

    let outcomes = [
        ("under way", restoring(300)),
        ("refused: something else", refused(ClusterRefusal::Restoring)),
        ("refused: another backup", refused(ClusterRefusal::OtherRestore)),
        ("refused: not empty", refused(ClusterRefusal::NotEmpty)),
        ("refused: another shape", refused(ClusterRefusal::OtherPartitions { present: 6, wanted: 300 })),
    ];

    hold_in(3, "restore-outcome", &outcomes);

    let note = ManagedChange::Note { deed: AuditAction::TakeBackup, object: String::new(), detail: String::new() };

    hold_in(3, "backup-note", &[("a backup is taken", note)]);
    let mut cluster = Cluster::new();
    cluster.apply(begin(BACKUP, 1));
    cluster.apply(accounts(0, items()));

    let waiting = cluster.state.restore().cloned();
    cluster.apply(complete(1));

    let states = [("under way", waiting), ("completed", cluster.state.restore().cloned())];
    hold_in(3, "restore-state", &states);
}

#[test]
fn a_confirmed_backup_survives_a_snapshot_and_leaves_the_cluster_empty() {
    let mut cluster = Cluster::new();
    let note = |deed| ManagedChange::Note { deed, object: String::new(), detail: String::new() };

    cluster.state = cluster.state.clone().with_sections(vec![rollcall_cluster::SnapshotSection::Format(8)]);
    cluster.always(2, note(AuditAction::TakeBackup));
    assert_eq!(cluster.state.last_backup_at(), None);

    cluster.always(3, note(AuditAction::ConfirmBackup));
    cluster.always(4, note(AuditAction::CompareSecrets));
    assert!(Cluster::new().state.with_sections(cluster.state.sections()).last_backup_at().is_some());

    cluster.apply(begin(BACKUP, 1));
    assert!(cluster.state.is_restoring());
}
