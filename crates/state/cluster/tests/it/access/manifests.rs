//! The conditional changes with which a manifest is applied.

use crate::access::{Cluster, by, refused, user};
use rollcall_cluster::{
    AuditAction, ClusterChange, ClusterOutcome, ClusterRefusal, Condition, ManagedChange, ManagedRequest, Policy, Role,
    UserBatch, UserChange,
};
use rollcall_test_stored_bytes::hold_in;
use rollcall_types::NodeId;

fn in_format_8() -> Cluster {
    let mut cluster = Cluster::new();
    cluster.apply(ClusterChange::FoundInboxes { asked: [NodeId(1)].into() });
    cluster.apply(ClusterChange::AdoptFormat { version: 8, asked: [NodeId(1)].into() });
    cluster
}

fn replace_root(only_if: Condition, role: Role) -> ManagedChange {
    let put = (Condition::Absent, UserChange::Put(user("new", role), None));
    ManagedChange::ChangeUsers(UserBatch(vec![put, (only_if, UserChange::Delete("root".to_owned()))]))
}

fn policies(names: &str) -> ManagedChange {
    let named = |name: &str| Policy { name: name.to_owned(), ..Policy::default_policy() };
    ManagedChange::ReplacePolicies(names.split_whitespace().map(named).collect())
}

#[test]
fn a_batch_of_users_is_atomic_and_leaves_an_administrator() {
    let mut cluster = in_format_8();
    let stale = replace_root(Condition::Tagged(vec![1]), Role::Admin);
    assert_eq!(cluster.always(1, stale), refused(ClusterRefusal::ConditionFailed));
    assert_eq!(cluster.always(2, replace_root(Condition::Present, Role::Viewer)), refused(ClusterRefusal::LastAdmin));
    assert!(cluster.state.user("new").is_none());

    let revision = cluster.state.permissions_revision();
    assert_eq!(cluster.always(3, replace_root(Condition::Present, Role::Admin)), ClusterOutcome::Done);
    assert!(cluster.state.deleted_users().last_deletion("root").is_some());
    assert!(cluster.state.permissions_revision() > revision);
}

#[test]
fn the_policy_list_is_replaced_in_one_revision_unless_its_order_has_changed() {
    let mut cluster = in_format_8();
    assert_eq!(cluster.always(1, policies("a b c")), ClusterOutcome::Done);
    let tag = cluster.state.policies_tag();
    let revision = cluster.state.access_revision();
    let mut replace = |request, names: &str| {
        let only_if = Condition::Tagged(vec![tag]);
        let change = policies(names);
        cluster.apply(ClusterChange::Manage(Box::new(ManagedRequest { by: by("root"), request, only_if, change })))
    };
    assert_eq!(replace(2, "a a"), refused(ClusterRefusal::ConditionFailed));
    assert_eq!(replace(3, "a b c"), ClusterOutcome::Unchanged);
    assert_eq!(replace(4, "c b a"), ClusterOutcome::Done);
    assert_eq!(replace(5, "d"), refused(ClusterRefusal::ConditionFailed));
    assert_eq!(cluster.state.access_revision(), revision + 1);

    assert_eq!(cluster.always(6, policies("")), ClusterOutcome::Done);
    assert_eq!(cluster.state.stored_policies(), [Policy::end_of_list()]);
}

#[test]
fn the_changes_need_format_8_and_keep_their_bytes() {
    let users = replace_root(Condition::Tagged(vec![1]), Role::Admin);
    let note = ManagedChange::Note { deed: AuditAction::CompareSecrets, object: "a".into(), detail: String::new() };
    hold_in(8, "manifest-changes", &[("users", users), ("policies", policies("a")), ("comparison", note)]);
}

#[test]
fn repeated_dry_runs_do_not_displace_a_change_from_the_audit_log() {
    let mut cluster = in_format_8();
    cluster.always(1, policies("a"));

    let note = ManagedChange::Note { deed: AuditAction::CompareSecrets, object: "a".into(), detail: String::new() };
    for request in 2..=1_100 {
        cluster.always(request, note.clone());
    }

    let log = cluster.state.access().audit();
    assert_eq!((log.len(), log[0].action.as_str(), log[999].request), (1_000, "replace_policies", 1_100));
}
