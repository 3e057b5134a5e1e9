//! The deletion of several users in one change.

use crate::access::{Cluster, refused, user};
use rollcall_cluster::{ClusterChange, ClusterOutcome, ClusterRefusal, ManagedChange, Role};
use rollcall_test_stored_bytes::hold_in;
use rollcall_types::NodeId;

fn delete(names: &str) -> ManagedChange {
    ManagedChange::DeleteUsers(names.split(' ').map(String::from).collect())
}

#[test]
fn users_are_deleted_atomically_with_one_audit_record_and_an_administrator_remains() {
    let mut cluster = Cluster::new();
    cluster.apply(ClusterChange::PutUser(user("a", Role::Client)));
    cluster.apply(ClusterChange::PutUser(user("b", Role::Admin)));
    cluster.apply(ClusterChange::FoundInboxes { asked: [NodeId(1)].into() });
    cluster.apply(ClusterChange::AdoptFormat { version: 8, asked: [NodeId(1)].into() });
    assert_eq!(cluster.always(2, delete("a b root")), refused(ClusterRefusal::LastAdmin));
    assert!(cluster.state.user("a").is_some());

    let revision = cluster.state.permissions_revision();
    let records = cluster.state.access().audit().len();
    assert_eq!(cluster.always(3, delete("a b unknown")), ClusterOutcome::Done);
    assert_eq!(cluster.always(4, delete("a b unknown")), ClusterOutcome::Unchanged);
    let recorded = ["a", "b", "unknown"].map(|name| cluster.state.deleted_users().last_deletion(name).is_some());
    assert_eq!(recorded, [true, true, false]);
    assert!(cluster.state.permissions_revision() > revision);
    assert_eq!(cluster.state.access().audit().len(), records + 1);
}

#[test]
fn a_deletion_of_users_keeps_its_bytes() {
    hold_in(8, "user-deletion", &[("two users", delete("b a"))]);
}

#[test]
fn the_audit_detail_counts_the_users() {
    assert_eq!(delete("a").detail(8), "1 user");
    assert_eq!(delete("a b").detail(8), "2 users");
}
