//! Deletes expired client records incrementally. Each `Forget` command resumes the scan where the previous one stopped,
//! and the scan restarts from the beginning after it reaches the end.

use crate::{PartitionState, Record};
use rollcall_types::ClientId;
use std::ops::Bound;

impl PartitionState {
    /// Scans the next `limit` records and deletes the expired ones.
    pub(crate) fn delete_expired_records(
        &mut self,
        keep_ms: u64,
        limit: u32,
        keeps: &mut dyn FnMut(&ClientId, &Record) -> bool,
    ) {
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
                if !keeps(client_id, record) {
                    over.push(client_id.clone());
                }
            } else if let Some(at) = record.retention_start(keep_ms) {
                self.forgetting.update_pass_oldest(at);
            }
        }
        for client_id in over {
            self.records.remove(client_id.as_str());
            self.takeover_wills.reissued.remove(&client_id);
        }
        match stopped_at {
            _ if reached_end => self.forgetting.finish_pass(),
            Some(client_id) => self.forgetting.stop_at(client_id),
            None => {}
        }
    }
}
