//! What a new member waits for before it reports ready.

use crate::{access::Cluster, notation::directory};
use rollcall_cluster::{ClusterChange, MissingRedundancy, NodeAddresses};
use rollcall_types::{NodeId, NodeName, PartitionId};

const PARTITION: PartitionId = PartitionId(0);

fn ids(ids: &[u64]) -> Vec<NodeId> {
    ids.iter().copied().map(NodeId).collect()
}

fn add(cluster: &mut Cluster, number: u8) {
    let name = NodeName(format!("n{number}"));
    let addresses = NodeAddresses::default();
    cluster.apply(ClusterChange::AddMember { name, directory: directory(number), addresses });
}

fn place(cluster: &mut Cluster, replicas: &[u64]) {
    cluster.apply(ClusterChange::SetPlacement { partition: PARTITION, replicas: ids(replicas) });
}

fn confirm(cluster: &mut Cluster, replicas: &[u64]) {
    cluster.apply(ClusterChange::ConfirmPlacement { partition: PARTITION, replicas: ids(replicas) });
}

fn missing(cluster: &Cluster, node: u64, voters: &[&[u64]]) -> Option<MissingRedundancy> {
    let voters: Vec<_> = voters.iter().map(|set| ids(set).into_iter().collect()).collect();
    cluster.state.missing_redundancy(NodeId(node), &voters)
}

#[test]
fn a_new_member_waits_for_missing_replicas_and_former_members_but_not_for_balancing() {
    let mut cluster = Cluster::wanting_replicas(3, 1, Vec::new());
    assert_eq!(missing(&cluster, 2, &[&[1]]), Some(MissingRedundancy::StateBehind));
    (2..=3).for_each(|number| add(&mut cluster, number));
    assert_eq!(missing(&cluster, 3, &[&[1, 2, 3]]), Some(MissingRedundancy::UnderReplicated(PARTITION)));
    place(&mut cluster, &[1, 2, 3]);
    assert_eq!(missing(&cluster, 3, &[&[1, 2, 3]]), Some(MissingRedundancy::UnderReplicated(PARTITION)));
    confirm(&mut cluster, &[1, 2, 3]);
    assert_eq!(missing(&cluster, 3, &[&[1, 2]]), Some(MissingRedundancy::ClusterVoters));
    assert_eq!(missing(&cluster, 3, &[&[1, 2], &[1, 2, 3]]), Some(MissingRedundancy::ClusterVoters));
    assert_eq!(missing(&cluster, 3, &[&[1, 2, 3]]), None);

    add(&mut cluster, 4);
    place(&mut cluster, &[1, 2, 4]);
    assert_eq!(missing(&cluster, 4, &[&[1, 2, 3]]), None, "node 3 still votes");

    cluster.apply(ClusterChange::Leave { node: NodeId(3) });
    let former = MissingRedundancy::FormerMember { node: NodeId(3), name: NodeName("n3".to_owned()) };
    assert_eq!(missing(&cluster, 4, &[&[1, 2, 4]]), Some(former));
    confirm(&mut cluster, &[1, 2, 4]);
    cluster.apply(ClusterChange::RemoveMember { node: NodeId(3) });
    assert_eq!(missing(&cluster, 4, &[&[1, 2, 3]]), Some(MissingRedundancy::ClusterVoters));
    assert_eq!(missing(&cluster, 4, &[&[1, 2, 4]]), None);
}
