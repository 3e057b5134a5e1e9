//! Inbox groups are founded once and move with their partitions; and format version 6 is read and written alike for ever.

use crate::{access::Cluster, notation::directory};
use rollcall_cluster::{ClusterChange, ClusterOutcome, ClusterRefusal, NodeAddresses};
use rollcall_test_stored_bytes::hold_in;
use rollcall_types::{GroupId, InboxGroup, NodeId, NodeName, PartitionId};

const PARTITION: PartitionId = PartitionId(0);
const INBOXES: InboxGroup = InboxGroup(0);
const OLD: NodeId = NodeId(1);
const NEW: NodeId = NodeId(2);

fn two_members() -> Cluster {
    with_second_member(Cluster::new())
}

fn with_second_member(mut cluster: Cluster) -> Cluster {
    let name = NodeName("n2".to_owned());
    let addresses = NodeAddresses::default();
    cluster.apply(ClusterChange::AddMember { name, directory: directory(2), addresses });
    cluster
}

fn found() -> ClusterChange {
    ClusterChange::FoundInboxes { asked: [OLD, NEW].into() }
}

fn place(replicas: &[NodeId]) -> ClusterChange {
    ClusterChange::SetPlacement { partition: PARTITION, replicas: replicas.to_vec() }
}

fn confirm(group: GroupId, replicas: &[NodeId]) -> ClusterChange {
    let replicas = replicas.to_vec();
    match group.as_inbox_group() {
        Some(group) => ClusterChange::ConfirmInboxes { group, replicas },
        None => ClusterChange::ConfirmPlacement { partition: PARTITION, replicas },
    }
}

fn both() -> [GroupId; 2] {
    [GroupId::partition(PARTITION), GroupId::inbox_group(INBOXES)]
}

#[test]
fn inbox_groups_are_created_only_after_every_member_was_checked() {
    let mut cluster = two_members();
    assert_eq!(cluster.apply(ClusterChange::FoundInboxes { asked: [OLD].into() }), ClusterOutcome::Unchanged);
    assert!(!cluster.state.hosts(GroupId::inbox_group(INBOXES), OLD));
    assert_eq!(cluster.apply(found()), ClusterOutcome::Done);
    assert!(cluster.state.hosts(GroupId::inbox_group(INBOXES), OLD));
    assert_eq!(cluster.state.format_version_in_use(), 6);
}

#[test]
fn only_initial_voters_may_bootstrap_a_log_and_only_once() {
    let mut cluster = two_members();
    cluster.apply(found());
    cluster.apply(place(&[NEW]));
    assert_eq!(cluster.apply(found()), ClusterOutcome::Unchanged);
    assert_eq!(cluster.state.initial_voters(INBOXES), [OLD]);
    cluster.apply(confirm(GroupId::inbox_group(INBOXES), &[NEW]));
    assert_eq!(cluster.state.initial_voters(INBOXES), []);
}

#[test]
fn groups_on_the_same_nodes_have_one_leader() {
    let mut cluster = with_second_member(Cluster::founded(3, Vec::new()));
    for (partition, replicas) in [(PartitionId(1), vec![NEW, OLD]), (PartitionId(2), vec![OLD, NEW])] {
        assert_eq!(cluster.apply(ClusterChange::SetPlacement { partition, replicas }), ClusterOutcome::Done);
    }
    let leader = |group| cluster.state.preferred_leaders(group)[0];
    assert_eq!([0, 1, 2].map(|group| leader(GroupId::inbox_group(InboxGroup(group)))), [OLD, NEW, NEW]);
    assert_eq!([0, 1, 2].map(|partition| leader(GroupId::partition(PartitionId(partition)))), [OLD, NEW, NEW]);
}

#[test]
fn a_move_ends_when_both_groups_have_arrived_in_either_order() {
    let [partition, inboxes] = both();
    for (first, second) in [(partition, inboxes), (inboxes, partition)] {
        let mut cluster = two_members();
        for change in [found(), confirm(inboxes, &[OLD]), place(&[NEW]), confirm(first, &[NEW])] {
            assert_eq!(cluster.apply(change), ClusterOutcome::Done);
        }

        assert_eq!(cluster.apply(confirm(first, &[NEW])), ClusterOutcome::Unchanged, "a repeat");
        assert_eq!(cluster.apply(confirm(second, &[OLD])), ClusterOutcome::Unchanged, "a late report");
        assert!(!cluster.state.hosts(first, OLD) && cluster.state.hosts(second, OLD));

        let held = ClusterOutcome::Refused(ClusterRefusal::HoldsReplicas { partitions: 1 });
        assert_eq!(cluster.apply(ClusterChange::RemoveMember { node: OLD }), held);

        cluster.apply(confirm(second, &[NEW]));
        assert_eq!(cluster.apply(ClusterChange::RemoveMember { node: OLD }), ClusterOutcome::Done);
    }
}

#[test]
fn a_group_that_finished_moving_follows_a_new_placement() {
    let [partition, inboxes] = both();
    let mut cluster = two_members();
    for change in [place(&[NEW]), found(), confirm(inboxes, &[NEW]), place(&[OLD]), confirm(partition, &[OLD])] {
        assert_eq!(cluster.apply(change), ClusterOutcome::Done);
    }
    assert!(cluster.state.awaits_confirmation(inboxes) && cluster.state.hosts(inboxes, NEW));
}

#[test]
fn format_6_inbox_group_encoding_is_stable() {
    let [partition, inboxes] = both();
    hold_in(6, "inbox-changes", &[("they are founded", found()), ("one has arrived", confirm(inboxes, &[NEW]))]);
    let mut cluster = two_members();
    for change in [found(), place(&[NEW]), confirm(partition, &[NEW])] {
        cluster.apply(change);
    }
    hold_in(6, "inbox-groups", &[("in the middle of a move", cluster.state.inbox_groups().unwrap().clone())]);
}

#[test]
fn format_7_is_adopted_after_the_inbox_groups_and_only_if_every_member_agreed() {
    let adopt = |asked: &[NodeId]| ClusterChange::AdoptFormat { version: 7, asked: asked.iter().copied().collect() };
    let mut cluster = two_members();
    assert_eq!(cluster.apply(adopt(&[OLD, NEW])), ClusterOutcome::Unchanged);

    cluster.apply(found());
    assert_eq!(cluster.apply(adopt(&[OLD])), ClusterOutcome::Unchanged);
    assert_eq!(cluster.apply(adopt(&[OLD, NEW])), ClusterOutcome::Done);
    assert_eq!(cluster.state.format_version_in_use(), 7);

    hold_in(7, "format-changes", &[("format 7 is adopted", adopt(&[OLD, NEW]))]);
}
