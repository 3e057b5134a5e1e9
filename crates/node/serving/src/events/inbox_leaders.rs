//! For each inbox group that this node leads, runs the task that copies wills and client events from the feeds into its
//! inboxes. The task restarts when the Raft term changes.

use crate::events::{feeds::EventFeeds, ingester::FeedIngester};
use futures_util::future::join_all;
use rollcall_broker::Broker;
use rollcall_raft::{Replication, next_tick};
use rollcall_types::{GroupId, InboxGroup, PartitionId};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// How often the node checks which inbox groups it leads.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Copies wills and client events from the feeds into the inbox groups that this node leads, until `stop` is cancelled.
pub(crate) async fn ingest_feeds(
    replication: Arc<Replication>,
    broker: Arc<Broker>,
    events: Arc<EventFeeds>,
    stop: CancellationToken,
) {
    let groups = replication.groups();
    if stop.run_until_cancelled(groups.until_serving_format()).await.is_none() {
        return;
    }

    let partitions = groups.topology().partitions;
    let feeds: Vec<_> = (0..partitions).filter_map(|partition| events.watch(PartitionId(partition))).collect();
    let mut led: BTreeMap<InboxGroup, (Option<u64>, JoinSet<()>)> = BTreeMap::new();
    while !stop.is_cancelled() {
        for group in InboxGroup::all(partitions) {
            let term = groups.handle(GroupId::inbox_group(group)).and_then(|handle| handle.leading_term());
            let (known, takers) = led.entry(group).or_default();
            if std::mem::replace(known, term) == term {
                continue;
            }

            takers.shutdown().await;
            let Some(term) = term else { continue };
            let taker = Arc::new(FeedIngester::new(Arc::clone(&replication), Arc::clone(&broker), group, term));
            for feed in &feeds {
                takers.spawn(Arc::clone(&taker).follow(feed.clone()));
            }
        }

        stop.run_until_cancelled(next_tick(LEADER_CHECK_INTERVAL)).await;
    }

    join_all(led.values_mut().map(|(_, takers)| takers.shutdown())).await;
}
