//! The change of the replication factor in the cluster state.

use crate::access::Cluster;
use rollcall_cluster::{
    Actor, ClusterChange, ClusterOutcome, ClusterRefusal, Condition, ManagedChange, ManagedRequest, invariants,
    rebalance::Layout,
};
use rollcall_test_stored_bytes::hold_in;
use rollcall_types::{NodeId, formats};

fn with_format(version: u8) -> Cluster {
    let mut cluster = Cluster::wanting_replicas(3, 1, Vec::new());
    cluster.apply(ClusterChange::FoundInboxes { asked: [NodeId(1)].into() });
    cluster.apply(ClusterChange::AdoptFormat { version, asked: [NodeId(1)].into() });
    cluster
}

fn set(cluster: &mut Cluster, request: u64, replicas: u8) -> ClusterOutcome {
    let change = ManagedChange::SetReplicas { replicas };
    let managed = ManagedRequest { by: Actor::default(), request, only_if: Condition::Always, change };
    cluster.apply(ClusterChange::Manage(Box::new(managed)))
}

#[test]
fn a_new_number_reaches_the_planner_is_audited_once_and_breaks_no_invariant() {
    let mut cluster = with_format(formats::MIN_SERVING_FORMAT);
    let before = cluster.state.clone();

    assert_eq!(set(&mut cluster, 1, 5), ClusterOutcome::Done);
    assert_eq!(set(&mut cluster, 2, 5), ClusterOutcome::Unchanged);
    assert_eq!(Layout::from_state(&cluster.state).replication_factor, 5);
    assert_eq!(invariants::check_transition(&before, &cluster.state), []);

    let records: Vec<_> =
        cluster.state.access().audit().iter().map(|record| (record.action.as_str(), record.detail.as_str())).collect();
    assert_eq!(records, [("set_replicas", "to 5")]);
}

#[test]
fn the_number_is_never_zero() {
    let mut new = with_format(formats::MIN_SERVING_FORMAT);
    assert_eq!(set(&mut new, 1, 0), ClusterOutcome::Refused(ClusterRefusal::InvalidPlacement));
}

#[test]
fn the_encoding_of_the_change_is_stable() {
    let change = ManagedChange::SetReplicas { replicas: 5 };
    hold_in(10, "replica-changes", &[("the number of replicas is set", change)]);
}
