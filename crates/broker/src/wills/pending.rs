//! Tracks due wills that other nodes and inbox groups may not have read from the feed yet. The client's next CONNECT
//! waits for them. Otherwise its "online" message could overtake the "offline" will of its previous connection.

use parking_lot::Mutex;
use rollcall_contracts::InboxLog;
use rollcall_inbox::{InboxQueryResponse, Query};
use rollcall_types::{ClientId, FeedPosition, InboxGroup, PartitionId};
use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};
use tokio::time::{Instant, sleep};

/// Maximum number of tracked wills. The oldest are evicted first.
const WILLS_MAX: usize = 131_072;
/// How long a due will is tracked. Live nodes, and inbox groups that have a quorum, read it much sooner.
const RETENTION: Duration = Duration::from_secs(60);
/// Delay between two queries for how far an inbox group has read the feed.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A due will's position in the feed, and the inbox groups that have subscribers for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DueWill {
    pub(crate) partition: PartitionId,
    pub(crate) position: FeedPosition,
    pub(crate) groups: Vec<InboxGroup>,
    pub(crate) topic: Arc<str>,
}

/// The last feed offset that a group reported. The lock holder queries the group on behalf of all waiting CONNECTs.
type CachedOffset = Arc<tokio::sync::Mutex<Option<FeedPosition>>>;

#[derive(Debug, Default)]
pub(crate) struct PendingWills {
    recent: Mutex<RecentWills>,
    offsets: Mutex<BTreeMap<(InboxGroup, PartitionId), CachedOffset>>,
}

#[derive(Debug, Default)]
struct RecentWills {
    latest_by_client: BTreeMap<ClientId, DueWill>,
    oldest_first: VecDeque<(Instant, ClientId, FeedPosition)>,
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

    fn evict_old(&mut self, now: Instant) {
        while let Some((noted, client_id, position)) = self.oldest_first.front()
            && (self.oldest_first.len() > WILLS_MAX || *noted + RETENTION <= now)
        {
            if self.latest_by_client.get(client_id).is_some_and(|last| last.position == *position) {
                self.latest_by_client.remove(client_id);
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

    /// Waits until every inbox group with subscribers for the will has copied it from the feed. The caller sets the
    /// timeout.
    pub(crate) async fn wait_until_ingested(&self, log: &dyn InboxLog, will: DueWill) {
        for group in will.groups {
            let bookmark = Arc::clone(self.offsets.lock().entry((group, will.partition)).or_default());
            let mut bookmark = bookmark.lock().await;
            while *bookmark < Some(will.position) {
                match log.query(group, Query::FeedOffset(will.partition)).await {
                    Ok((_, InboxQueryResponse::FeedOffset(now))) if now > *bookmark => *bookmark = now,
                    _ => sleep(POLL_INTERVAL).await,
                }
            }
        }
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
            groups: vec![InboxGroup(1)],
            topic: "offline".into(),
        };
        let (mut recent, car, start) = (RecentWills::default(), ClientId::new("car").unwrap(), Instant::now());
        recent.record(&car, will(1), start);
        recent.record(&car, will(2), start + RETENTION / 2);
        assert_eq!(recent.latest(&car, start + RETENTION), Some(will(2)));
        assert_eq!(recent.latest(&car, start + RETENTION * 2), None);
    }
}
