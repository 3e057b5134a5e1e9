//! Probes for the partitions that have retained messages for a wildcard filter.

use crate::{
    cluster::{Cluster, Fault, TestNode, WITHIN},
    retained::keep,
};
use futures_util::future::join_all;
use parking_lot::Mutex;
use rollcall_contracts::RetainedStore as _;
use rollcall_proto::Kind;
use rollcall_types::{PartitionId, partition_of};
use std::sync::Arc;
use tokio::time::timeout;

const PARTITIONS: u16 = 2;
const DEVICES: usize = 40;

/// Of three nodes, two have one partition each.
fn node_without_replica(cluster: &Cluster) -> &TestNode {
    cluster.nodes.values().find(|node| node.replication.groups().hosted_partitions().is_empty()).unwrap()
}

#[tokio::test]
async fn concurrent_filters_share_one_call_per_node_and_a_failed_call_excludes_no_partition() {
    let cluster = Cluster::with_inboxes(3, PARTITIONS, 1).await;
    let caller = node_without_replica(&cluster);
    timeout(WITHIN, caller.replication.groups().until_serving_format()).await.unwrap();

    let mut expected = vec![Some(Vec::new()); DEVICES];
    for n in (0..DEVICES).step_by(5) {
        let topic = format!("devices/{n}/config");
        keep(caller, &topic, "x").await;
        expected[n] = Some(vec![partition_of(&topic, PARTITIONS)]);
    }

    let calls = Arc::new(Mutex::new(0));
    for node in cluster.nodes.values() {
        let calls = Arc::clone(&calls);
        node.treat_calls(move |kind, _| {
            *calls.lock() += u16::from(kind == Kind::RetainedRead);
            None
        });
    }

    let store = caller.replication.retained();
    let filters: Vec<String> = (0..DEVICES).map(|n| format!("devices/{n}/#")).collect();

    // On a busy machine a probe may time out, and then names more partitions.
    let exact_round = async {
        loop {
            *calls.lock() = 0;
            let found = join_all(filters.iter().map(|filter| store.candidate_partitions(filter))).await;
            for (found, expected) in found.iter().zip(expected.iter().flatten()) {
                assert!(found.as_ref().is_none_or(|found| expected.iter().all(|one| found.contains(one))));
            }

            if found == expected && *calls.lock() == PARTITIONS {
                return;
            }

            tokio::task::yield_now().await;
        }
    };

    timeout(WITHIN, exact_round).await.expect("a round with exact results and one call per replica");
    assert_eq!(store.candidate_partitions("devices/0/config").await, None, "an exact filter has only one partition");

    for fault in [Fault::Refused, Fault::NeverAnswered] {
        for node in cluster.nodes.values() {
            node.treat_calls(move |kind, _| (kind == Kind::RetainedRead).then_some(fault));
        }
        let found = store.candidate_partitions("devices/1/#").await;
        assert!(found.is_none_or(|found| found == [PartitionId(0), PartitionId(1)]));
    }
}
