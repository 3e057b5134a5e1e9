//! How a node without a replica follows a feed.

use crate::cluster::{Cluster, claim, eventually};
use rollcall_contracts::PresenceStore as _;
use rollcall_proto::Kind;
use rollcall_types::PartitionId;
use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Instant,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_burst_of_connects_reaches_a_node_without_a_replica_in_few_calls() {
    const CLAIMS: usize = 100;
    let cluster = Cluster::start(2, 1, 1).await;
    let partition = PartitionId(0);
    cluster.serve();
    let has_replica = |id: &u64| cluster.node(*id).replication.groups().hosted_partitions().contains_key(&partition);
    let holder = [1, 2].into_iter().find(has_replica).unwrap();
    let reader = &cluster.node(3 - holder).replication;
    let holder = cluster.node(holder);
    reader.follow_feeds(&[]);
    eventually("the reader follows the feed", || reader.feeds().cached_end(partition).is_some()).await;
    let start = reader.feeds().cached_end(partition).unwrap();

    let calls = Arc::new(AtomicU64::new(0));
    let began = Instant::now();
    let counted = calls.clone();
    holder.treat_calls(move |kind, _| {
        counted.fetch_add(u64::from(kind == Kind::ReadFeed), Ordering::Relaxed);
        None
    });

    for number in 0..CLAIMS {
        holder.replication.presence().claim(claim(&format!("c{number}"))).await.unwrap();
    }

    let received = || reader.feeds().read_cached(partition, start, CLAIMS).map_or(0, |read| read.entries.len());
    eventually("every connect has arrived", || received() == CLAIMS).await;

    let calls = calls.load(Ordering::Relaxed);
    let elapsed = began.elapsed();
    assert!(u128::from(calls) <= elapsed.as_millis() / 50 + 2, "{calls} calls in {elapsed:?}");
}
