//! The interface through which components receive the partitions' feeds.

use rollcall_presence::FeedEntry;
use rollcall_types::{Epoch, FeedPosition, PartitionId};
use std::sync::Arc;

/// Receives the entries that this node reads from the partitions' feeds.
pub trait FeedSink: Send + Sync + 'static {
    /// Receives new entries in log order. Must not block.
    fn on_entries(&self, partition: PartitionId, entries: &[Arc<FeedEntry>]);
    /// Reports that the feed evicted entries up to `until` before they were delivered, so the receiver must read the
    /// partition's state again. Delivery resumes with the entries that the feed still holds.
    fn on_gap(&self, partition: PartitionId, until: FeedPosition);
    /// Reports the start position: only entries after it are delivered. Must not block.
    fn on_start(&self, _partition: PartitionId, _at: FeedPosition) {}
    /// Reports that the undelivered entries up to `through` were filtered out, because this node does not need them.
    /// All claims up to `passed_epoch` have then been delivered or skipped. Must not block.
    fn on_skipped(&self, _partition: PartitionId, _through: FeedPosition, _passed_epoch: Option<Epoch>) {}
    /// Reports that no more feed entries up to this position will be delivered: each was already delivered, precedes
    /// the start position, was skipped, or was evicted unread. Must not block.
    fn on_progress(&self, _partition: PartitionId, _position: FeedPosition) {}
}
