//! Deletes expired client records incrementally. Each `Forget` command resumes the scan where the previous one stopped,
//! and the scan restarts from the beginning after it reaches the end.

use crate::{PartitionState, Record};
use rollcall_types::{ClientId, ClusterTime};
use serde::{Deserialize, Serialize};
use std::ops::Bound;

/// The cursor of the scan for expired client records, and a timestamp that shows when the next scan can find something
/// to delete.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ExpiryScan {
    /// The last client scanned in the current pass.
    pub(crate) cursor: Option<ClientId>,
    /// No record can be deleted before this time plus the retention period.
    pub(crate) oldest: Option<ClusterTime>,
    /// Like `oldest`, but only for the records that the current scan has visited and the clients that went offline
    /// during it.
    oldest_in_pass: Option<ClusterTime>,
}

impl ExpiryScan {
    /// Records that a client whose record can expire went offline. The next scan determines whether its session keeps
    /// the record beyond the retention period.
    pub(crate) fn record_offline(&mut self, at: ClusterTime) {
        self.oldest = earlier(self.oldest, at);
        self.update_pass_oldest(at);
    }

    fn start_pass(&mut self) {
        self.oldest_in_pass = None;
    }

    fn update_pass_oldest(&mut self, at: ClusterTime) {
        self.oldest_in_pass = earlier(self.oldest_in_pass, at);
    }

    fn stop_at(&mut self, cursor: ClientId) {
        self.cursor = Some(cursor);
    }

    fn finish_pass(&mut self) {
        self.cursor = None;
        self.oldest = self.oldest_in_pass.take();
    }
}

fn earlier(known: Option<ClusterTime>, at: ClusterTime) -> Option<ClusterTime> {
    Some(known.map_or(at, |known| known.min(at)))
}

impl PartitionState {
    /// Scans the next `limit` records and deletes the expired ones.
    pub(crate) fn delete_expired_records(&mut self, keep_ms: u64, limit: u32) {
        let limit = usize::try_from(limit).unwrap_or(usize::MAX);
        if self.forgetting.cursor.is_none() {
            self.forgetting.start_pass();
        }
        let now = self.timeline.time;
        let start = self.forgetting.cursor.as_ref().map_or(Bound::Unbounded, |c| Bound::Excluded(c.as_str()));
        let page: Vec<(&ClientId, &Record)> = self.records.range(start).take(limit).collect();
        let reached_end = page.len() < limit;
        let stopped_at = page.last().map(|(client_id, _)| (*client_id).clone());
        let mut over = Vec::new();
        for (client_id, record) in page {
            if record.is_expired(now, keep_ms) {
                over.push(client_id.clone());
            } else if let Some(at) = record.retention_start(keep_ms) {
                self.forgetting.update_pass_oldest(at);
            }
        }
        for client_id in over {
            self.records.remove(client_id.as_str());
        }
        match stopped_at {
            _ if reached_end => self.forgetting.finish_pass(),
            Some(client_id) => self.forgetting.stop_at(client_id),
            None => {}
        }
    }
}
