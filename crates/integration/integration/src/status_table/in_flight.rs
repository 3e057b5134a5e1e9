//! Finds the clients whose events are still on their way to a sink, so that lag is not taken for damage.

use crate::leader::GroupLeader;
use rollcall_inbox::SpoolId;
use rollcall_raft::read_feed;
use rollcall_resources::integration::decode_record;
use rollcall_types::{ClientId, FeedPosition, PartitionId};
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::time::timeout;

/// With a larger backlog in a spool or the feed, repairs wait for the sink.
const PENDING_BYTES_MAX: usize = 4 << 20;
const CLIENTS_MAX: usize = 20_000;
/// How long to wait for a replica that lags.
const FEED_TIMEOUT: Duration = Duration::from_millis(250);

/// Covers the events up to `feed_end`. It reads in the direction in which they move, so it misses none. Returns `None`
/// if they cannot be listed now.
pub(super) async fn clients(
    leader: &GroupLeader,
    sink: &Arc<str>,
    partition: PartitionId,
    feed_end: Option<FeedPosition>,
) -> Option<BTreeSet<ClientId>> {
    let mut cursor = leader.inspect(|spools| spools.feed_offsets().get(&partition).copied())?;
    let mut clients = BTreeSet::new();
    while Some(cursor) < feed_end {
        let read = timeout(FEED_TIMEOUT, read_feed(leader.node.replication.groups(), partition, cursor)).await.ok()?;
        let read = read.filter(|read| !read.gap && read.last > cursor && clients.len() < CLIENTS_MAX)?;
        clients.extend(read.entries.iter().map(|entry| entry.client_id.clone()));
        cursor = read.last;
    }

    for id in [SpoolId::Sink(sink.clone()), SpoolId::Retries(sink.clone())] {
        let spool = leader.spool(&id);
        (spool.pending_bytes() <= PENDING_BYTES_MAX as u64).then_some(())?;

        let mut offset = spool.head.offset;
        while offset < spool.tail.offset {
            let records = leader.read(&spool, offset, PENDING_BYTES_MAX).await.ok()?;
            if records.is_empty() {
                offset = Some(leader.spool(&id).head.offset).filter(|head| *head > offset)?;
            }

            for stored in records {
                offset += stored.spool_bytes();
                clients.extend(decode_record(&id.original_record(stored)).map(|record| record.client_id));
            }
        }
    }

    Some(clients)
}
