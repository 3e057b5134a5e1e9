//! The order, limits and storage of revocation lists.

use crate::access::{Cluster, by, refused, verifiers::with_format};
use rollcall_cluster::{
    ClusterChange, ClusterOutcome, ClusterRefusal, ClusterState, IssuedSerial, ManagedChange, RestoreStep,
    RestoredItem, RevocationList, RevocationListUpdate, Serial, SerialSet, SnapshotSection,
};
use rollcall_test_stored_bytes::{encode, hold_in};
use rollcall_types::BackupId;
use std::ops::Range;

fn serial(number: u32) -> Serial {
    let mut serial = [7; 20];
    serial[16..].copy_from_slice(&number.to_be_bytes());
    serial
}

fn list(number: Option<u32>, this_update_s: u64, serials: Range<u32>) -> RevocationList {
    RevocationList {
        id: "a".to_owned(),
        issuer: [1; 32],
        issuer_name: "CN=ca".to_owned(),
        tag: this_update_s,
        number: number.map(|number| number.to_string()),
        this_update_s,
        next_update_s: Some(this_update_s + 1),
        serials: SerialSet::new(serials.map(serial).collect()),
    }
}

fn put(list: &RevocationList, base: Option<&RevocationList>) -> ManagedChange {
    ManagedChange::PutRevocationList(Box::new(RevocationListUpdate::new(list, base)))
}

fn with_list(list: &RevocationList) -> Cluster {
    let mut cluster = with_format(9);
    assert_eq!(cluster.always(1, put(list, None)), ClusterOutcome::Done);
    cluster
}

#[test]
fn an_older_list_never_replaces_a_newer_one() {
    for (older, newer) in [
        (list(Some(9), 6, 0..5), list(Some(10), 5, 1..6)),
        (list(Some(1), 5, 0..5), list(Some(1), 6, 0..6)),
        (list(Some(1), 5, 0..5), list(None, 6, 0..4)),
        (list(None, 5, 1..5), list(None, 5, 0..5)),
    ] {
        let mut cluster = with_list(&older);
        let revision = cluster.state.permissions_revision();
        assert_eq!(cluster.always(2, put(&newer, Some(&older))), ClusterOutcome::Done);

        for base in [None, Some(&newer)] {
            assert_eq!(cluster.always(3, put(&older, base)), refused(ClusterRefusal::OlderRevocationList));
            assert_eq!(cluster.always(4, put(&newer, base)), ClusterOutcome::Unchanged);
        }

        assert_eq!(cluster.state.revocation_lists().get("a"), Some(&newer));
        assert_eq!(cluster.state.permissions_revision(), revision + 1);
    }
}

#[test]
fn a_list_that_reuses_the_number_cannot_undo_a_revocation() {
    let mut cluster = with_list(&list(Some(1), 5, 0..5));
    assert_eq!(cluster.always(2, put(&list(Some(1), 6, 1..9), None)), refused(ClusterRefusal::OlderRevocationList));
}

#[test]
fn a_list_revokes_only_the_serials_of_its_issuer() {
    let link = |issuer: u8, number: u32| IssuedSerial { issuer: [issuer; 32], serial: serial(number) };
    assert!(list(None, 1, 3..5).revokes(&[link(2, 9), link(1, 4)]));
    assert!(!list(None, 1, 3..5).revokes(&[link(2, 4), link(1, 5)]));
}

#[test]
fn a_large_list_is_logged_once_shared_between_copies_and_limited() {
    let first = list(None, 1, 0..100_000);
    let second = list(None, 2, 1..100_001);
    let mut cluster = with_list(&first);
    let update = put(&second, Some(&first));
    assert!(encode(&put(&first, None)).len() < 2_000_200 && encode(&update).len() < 200);
    assert!(allocation_counter::measure(|| drop(cluster.state.clone())).bytes_total < 100_000);
    assert_eq!(cluster.always(2, update.clone()), ClusterOutcome::Done);
    assert_eq!(cluster.always(3, update), refused(ClusterRefusal::ConditionFailed));

    for request in 4..=8_u64 {
        let expected =
            if request < 8 { ClusterOutcome::Done } else { refused(ClusterRefusal::TooMany { limit: 500_000 }) };
        let other = RevocationList { id: request.to_string(), ..first.clone() };
        assert_eq!(cluster.always(request, put(&other, None)), expected);
    }
}

#[test]
fn lists_survive_a_snapshot_and_a_restore() {
    let one = list(Some(1), 5, 0..2);

    let old = with_list(&one).state;
    assert_eq!(ClusterState::default().with_sections(old.sections()).revocation_lists(), old.revocation_lists());

    let backup = BackupId([7; 16]);
    for (last, expected) in [
        (RestoreStep::Complete { backup, accounts: 1 }, Some(&one)),
        (RestoreStep::Abandon { backup, attempt: 1 }, None),
    ] {
        let mut new = with_format(9);
        let items = old.clone().into_restore_items().collect();
        let begin = RestoreStep::Begin { backup, partitions: 1, by: by("root"), attempt: 1 };
        for step in [begin, RestoreStep::Accounts { backup, number: 0, items }, last] {
            new.apply(ClusterChange::Restore(Box::new(step)));
        }
        assert_eq!(new.state.revocation_lists().get("a"), expected);
    }

    let changes = [put(&list(None, 6, 0..3), Some(&one)), ManagedChange::DeleteRevocationList { id: "a".to_owned() }];
    let section = SnapshotSection::RevocationLists(old.revocation_lists().clone());
    let stored = (changes, section, RestoredItem::RevocationList(one));
    hold_in(9, "revocation-lists", &[("changes, a section and a restored item", stored)]);
}
