//! The incremental scan for expired client records. Each `Forget` command resumes the scan where the previous one
//! stopped, and the scan restarts from the beginning after it reaches the end.

use crate::{Record, records::Records};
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

    /// Scans the next `limit` records and returns the ids of those to delete.
    pub(crate) fn next_expired(
        &mut self,
        records: &Records,
        now: ClusterTime,
        keep_ms: u64,
        limit: u32,
        keeps: &mut dyn FnMut(&ClientId, &Record) -> bool,
    ) -> Vec<ClientId> {
        let limit = usize::try_from(limit).unwrap_or(usize::MAX);
        if self.cursor.is_none() {
            self.oldest_in_pass = None;
        }

        let start = self.cursor.as_ref().map_or(Bound::Unbounded, |c| Bound::Excluded(c.as_str()));
        let page: Vec<(&ClientId, &Record)> = records.range(start).take(limit).collect();
        let reached_end = page.len() < limit;

        let stopped_at = page.last().map(|(client_id, _)| (*client_id).clone());
        let mut expired = Vec::new();
        for (client_id, record) in page {
            if record.is_expired(now, keep_ms) {
                if !keeps(client_id, record) {
                    expired.push(client_id.clone());
                }
            } else if let Some(at) = record.retention_start(keep_ms) {
                self.update_pass_oldest(at);
            }
        }

        if reached_end {
            self.cursor = None;
            self.oldest = self.oldest_in_pass.take();
        } else if stopped_at.is_some() {
            self.cursor = stopped_at;
        }

        expired
    }

    fn update_pass_oldest(&mut self, at: ClusterTime) {
        self.oldest_in_pass = earlier(self.oldest_in_pass, at);
    }
}

fn earlier(known: Option<ClusterTime>, at: ClusterTime) -> Option<ClusterTime> {
    Some(known.map_or(at, |known| known.min(at)))
}
