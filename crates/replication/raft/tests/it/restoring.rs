//! States of groups from any node, and what another cluster makes of them.

use crate::{
    cluster::{Cluster, TestNode, WITHIN, answered, claim},
    retained::{found, keep, pairs},
};
use bytes::Bytes;
use rollcall_contracts::PresenceStore as _;
use rollcall_raft::{RestoreOutcome, RestorePart, RestoreProposal, partition_parts};
use rollcall_types::{BackupId, GroupId, Incarnation, LogIndex, NodeId, PartitionId};

const PARTITIONS: u16 = 6;

async fn states(node: &TestNode) -> Vec<(LogIndex, Bytes)> {
    let mut states = Vec::new();
    for partition in (0..PARTITIONS).map(PartitionId) {
        let until = tokio::time::Instant::now() + WITHIN;
        states.push(loop {
            match node.replication.state_reads().read_state(GroupId::partition(partition)).await {
                Ok(state) => break state,
                Err(error) => assert!(tokio::time::Instant::now() < until, "no state: {error}"),
            }
        });
    }

    states
}

async fn propose(node: &TestNode, partition: PartitionId, part: RestorePart) -> RestoreOutcome {
    let fences = (1..=4).map(|node| (NodeId(node), Incarnation(1))).collect();
    let proposal = RestoreProposal { min_time: rollcall_types::ClusterTime(0), fences, part };
    node.replication.restore().propose_part(partition, &proposal, WITHIN).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_cluster_continues_from_a_restored_backup() {
    let old = Cluster::start(4, PARTITIONS, 3).await;
    old.serve();
    let texts: Vec<String> = (0..24).map(|n| format!("device-{n}")).collect();
    let mut last = 0;
    for text in &texts {
        last = last.max(old.node(2).replication.presence().claim(claim(text)).await.unwrap().epoch.0);
    }
    keep(old.node(3), "plant/1", "kept").await;
    // Also of partitions that have no replica on the node that is asked; and all nodes tell the same.
    let states_of_4 = states(old.node(4)).await;
    assert!(old.node(4).replication.groups().hosted_partitions().len() < usize::from(PARTITIONS));
    assert_eq!(
        states(old.node(1)).await.iter().map(|s| &s.1).collect::<Vec<_>>(),
        states_of_4.iter().map(|s| &s.1).collect::<Vec<_>>()
    );

    let new = Cluster::start(3, PARTITIONS, 3).await;
    let backup = BackupId([7; 16]);
    for (partition, (_, state)) in (0..PARTITIONS).map(PartitionId).zip(&states_of_4) {
        let (_, parts, _) = partition_parts(backup, state, Default::default()).unwrap();
        let parts: Vec<_> = parts.collect();
        for part in &parts {
            let next = part.number + 1;
            let outcome = propose(new.node(1), partition, part.clone()).await;
            assert_eq!(outcome, RestoreOutcome::Progress { next, done: part.last });
        }

        // Once more, from another node: nothing happens.
        let outcome = propose(new.node(2), partition, parts[0].clone()).await;
        assert_eq!(outcome, RestoreOutcome::Progress { next: parts.last().unwrap().number + 1, done: true });

        let other = RestorePart { backup: BackupId([8; 16]), ..parts[0].clone() };
        assert_eq!(propose(new.node(2), partition, other).await, RestoreOutcome::OtherBackup);
        assert_eq!(propose(old.node(1), partition, parts[0].clone()).await, RestoreOutcome::NotEmpty);
    }

    for text in &texts {
        let answer = answered(new.node(3), text).await;
        assert!(!answer.online && answer.epoch.is_some(), "{text}");
    }
    assert_eq!(found(new.node(2), "#").await, pairs(&[("plant/1", "kept")]));

    // Fenced incarnations bring nothing any more; the next ones go on above all epochs.
    for (id, node) in &new.nodes {
        let owner = rollcall_types::Owner { node: *id, incarnation: Incarnation(2) };
        node.replication.presence().start_serving(owner);
    }

    let again = new.node(1).replication.presence().claim(claim("device-0")).await.unwrap();
    assert!(again.epoch.0 > last && again.displaced.is_none(), "{} after {last}", again.epoch);
    assert!(answered(new.node(3), "device-0").await.online);

    for node in new.nodes.values() {
        assert!(node.replication.groups().handles().iter().all(|group| group.failure().is_none()));
    }
}
