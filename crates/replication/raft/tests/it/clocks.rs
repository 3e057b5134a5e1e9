//! Replicas share the time of their group through Raft's messages.

use crate::cluster::{Cluster, Fault, claim, eventually};
use rollcall_contracts::PresenceStore as _;
use rollcall_proto::Kind;
use rollcall_types::{GroupId, PartitionId};

/// A replica that starts or joins is in the same position: the last entry is old when it applies it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_applies_the_last_entry_late_learns_how_long_the_group_was_idle() {
    const IDLE_MS: u64 = 1_000;
    let cluster = Cluster::start(3, 1, 3).await;
    cluster.serve();
    let replica = |node| cluster.node(node).replication.groups().replica_of(PartitionId(0)).unwrap();
    let late = (1..=3).find(|node| !replica(*node).handle().is_leader()).unwrap();
    let other = late % 3 + 1;
    let append = (Kind::RaftAppend, GroupId::partition(PartitionId(0)));
    cluster.node(late).treat_calls(move |kind, group| ((kind, group) == append).then_some(Fault::Refused));
    cluster.node(other).replication.presence().claim(claim("device")).await.unwrap();
    let late_replica = replica(late);
    let other_replica = replica(other);
    let claimed = other_replica.replica().now();
    eventually("the group has been idle", || other_replica.replica().now().since(claimed) >= IDLE_MS).await;

    cluster.node(late).treat_calls(|_, _| None);
    let has_claim = || late_replica.replica().read().state.presence.record("device").is_some();
    eventually("the replica has the entry", has_claim).await;
    eventually("both replicas have the same time", || {
        late_replica.replica().now().0.abs_diff(other_replica.replica().now().0) < IDLE_MS / 10
    })
    .await;
}
