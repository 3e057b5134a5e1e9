//! Tracks how far this node has delivered client events in each partition. The delivery itself is in `feeds.rs`.

use parking_lot::Mutex;
use rollcall_types::{FeedPosition, PartitionId};
use std::collections::BTreeMap;
use tokio::sync::Notify;

/// Tracks, per partition, how far this node has delivered client events.
#[derive(Default)]
pub struct EventDeliveryProgress {
    partitions: Mutex<BTreeMap<PartitionId, PartitionProgress>>,
    advanced: Notify,
}

#[derive(Clone, Copy, Default)]
struct PartitionProgress {
    /// The position up to which the feed has no unread entries.
    complete_through: FeedPosition,
    /// Events up to this position are in the subscribers' queues.
    delivered: FeedPosition,
}

impl EventDeliveryProgress {
    /// Records that the partition's feed has no unread entries up to this position.
    pub(crate) fn record_complete_through(&self, partition: PartitionId, at: FeedPosition) {
        self.advance(partition, |mark| &mut mark.complete_through, at);
    }

    /// Records that events up to this position were delivered or had no subscribers.
    pub(crate) fn record_delivered(&self, partition: PartitionId, at: FeedPosition) {
        self.advance(partition, |mark| &mut mark.delivered, at);
    }

    pub(crate) fn delivered(&self, partition: PartitionId) -> FeedPosition {
        self.partitions.lock().get(&partition).map(|mark| mark.delivered).unwrap_or_default()
    }

    /// Waits until the feed reader has handled every entry up to this position.
    pub(crate) async fn wait_until_read(&self, partition: PartitionId, through: FeedPosition) {
        let is_read = || self.partitions.lock().get(&partition).is_some_and(|mark| mark.complete_through >= through);
        self.wait_until(is_read).await;
    }

    async fn wait_until(&self, holds: impl Fn() -> bool) {
        loop {
            // Register for the notification before checking, so that no update is missed.
            let mut advanced = std::pin::pin!(self.advanced.notified());
            advanced.as_mut().enable();

            if holds() {
                return;
            }
            advanced.await;
        }
    }

    fn advance(
        &self,
        partition: PartitionId,
        which: impl FnOnce(&mut PartitionProgress) -> &mut FeedPosition,
        at: FeedPosition,
    ) {
        let mut partitions = self.partitions.lock();
        let place = which(partitions.entry(partition).or_default());
        *place = at.max(*place);
        drop(partitions);
        self.advanced.notify_waiters();
    }
}
