//! Tracks due wills that other nodes and inbox groups may not have read from the feed yet. The client's next CONNECT
//! waits for them. Otherwise its "online" message could overtake the "offline" will of its previous connection.

use crate::wills::watermark::Watermark;
use parking_lot::Mutex;
use rollcall_contracts::InboxLog;
use rollcall_inbox::{InboxQueryResponse, Query};
use rollcall_types::{ClientId, FeedPosition, InboxGroup, PartitionId, QoS};
use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};
use tokio::time::Instant;

/// Maximum number of tracked wills. The oldest are evicted first.
const WILLS_MAX: usize = 131_072;
/// How long a due will is tracked. Afterwards it counts among its partition's untracked wills.
const RETENTION: Duration = Duration::from_secs(60);
/// Delay between two queries for how far an inbox group has read the feed.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DueWill {
    pub(crate) partition: PartitionId,
    pub(crate) position: FeedPosition,
    pub(crate) topic: Arc<str>,
    pub(crate) qos: QoS,
}

#[derive(Debug, Default)]
pub(crate) struct PendingWills {
    recent: Mutex<RecentWills>,
}

/// How far each inbox group has copied each feed.
#[derive(Default)]
pub(super) struct IngestOffsets(Mutex<BTreeMap<(InboxGroup, PartitionId), Arc<Watermark>>>);

#[derive(Debug, Default)]
struct RecentWills {
    latest_by_client: BTreeMap<ClientId, DueWill>,
    oldest_first: VecDeque<(Instant, ClientId, FeedPosition)>,
    /// Any client may have a will up to this position, which was evicted or which this node never read.
    untracked_through: BTreeMap<PartitionId, FeedPosition>,
}

impl RecentWills {
    fn record(&mut self, client_id: &ClientId, will: DueWill, now: Instant) {
        self.oldest_first.push_back((now, client_id.clone(), will.position));
        self.latest_by_client.insert(client_id.clone(), will);
        self.evict_old(now);
    }

    fn latest(&mut self, client_id: &ClientId, now: Instant) -> Option<DueWill> {
        self.evict_old(now);
        self.latest_by_client.get(client_id).cloned()
    }

    fn record_untracked(&mut self, partition: PartitionId, through: FeedPosition) {
        let known = self.untracked_through.entry(partition).or_default();
        *known = through.max(*known);
    }

    fn evict_old(&mut self, now: Instant) {
        while let Some((noted, client_id, position)) = self.oldest_first.front()
            && (self.oldest_first.len() > WILLS_MAX || *noted + RETENTION <= now)
        {
            if self.latest_by_client.get(client_id).is_some_and(|last| last.position == *position)
                && let Some(will) = self.latest_by_client.remove(client_id)
            {
                self.record_untracked(will.partition, will.position);
            }
            self.oldest_first.pop_front();
        }
    }
}

impl PendingWills {
    pub(crate) fn record(&self, client_id: &ClientId, will: DueWill) {
        self.recent.lock().record(client_id, will, Instant::now());
    }

    /// Returns the client's latest will if it became due recently.
    pub(crate) fn latest(&self, client_id: &ClientId) -> Option<DueWill> {
        self.recent.lock().latest(client_id, Instant::now())
    }

    pub(super) fn record_untracked(&self, partition: PartitionId, through: FeedPosition) {
        self.recent.lock().record_untracked(partition, through);
    }

    /// Returns the latest will that the client has or may have. An untracked will is assumed to look like `assumed`.
    pub(super) fn latest_possible(&self, client_id: &ClientId, assumed: Option<&DueWill>) -> Option<DueWill> {
        let mut recent = self.recent.lock();
        let tracked = recent.latest(client_id, Instant::now());
        let untracked = assumed.and_then(|assumed| {
            Some(DueWill { position: *recent.untracked_through.get(&assumed.partition)?, ..assumed.clone() })
        });
        untracked.into_iter().chain(tracked).max_by_key(|will| will.position)
    }
}

impl IngestOffsets {
    /// Waits until the group has copied the will from the feed. The caller sets the timeout.
    pub(super) async fn wait_for(
        &self,
        log: &dyn InboxLog,
        group: InboxGroup,
        partition: PartitionId,
        will: FeedPosition,
    ) {
        let offset = Arc::clone(self.0.lock().entry((group, partition)).or_default());
        let query = || async {
            match log.query(group, Query::FeedOffset(partition)).await {
                Ok((_, InboxQueryResponse::FeedOffset(offset))) => offset,
                _ => None,
            }
        };
        offset.wait_for(will, POLL_INTERVAL, query).await;
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use rollcall_types::LogIndex;

    #[test]
    fn a_clients_last_will_is_remembered_for_its_own_time() {
        let will = |index| DueWill {
            partition: PartitionId(0),
            position: FeedPosition { index: LogIndex(index), ordinal: 0 },
            qos: QoS::AtLeastOnce,
            topic: "offline".into(),
        };

        let mut recent = RecentWills::default();
        let car = ClientId::new("car").unwrap();
        let start = Instant::now();
        recent.record(&car, will(1), start);

        recent.record(&car, will(2), start + RETENTION / 2);
        assert_eq!(recent.latest(&car, start + RETENTION), Some(will(2)));
        assert_eq!(recent.latest(&car, start + RETENTION * 2), None);
        assert_eq!(recent.untracked_through[&PartitionId(0)], will(2).position);
    }
}
