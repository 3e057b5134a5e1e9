//! The bounded queue of one outgoing stream. It holds numbered items until the peer acknowledges them.

use crate::limits::{STREAM_BATCH_BYTES, STREAM_BATCH_ITEMS_MAX, STREAM_QUEUE_KIB_MAX, STREAM_THROTTLE_MAX};
use bytes::Bytes;
use parking_lot::Mutex;
use rollcall_proto::{SlowItem, StreamAnswer, StreamBatch};
use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::{Notify, OwnedSemaphorePermit, Semaphore, oneshot},
    time::{Instant, sleep_until},
};

/// A batch tells the receiver how long its items were queued only if an urgent one waited at least this long.
const REPORTED_WAIT_MS_MIN: u32 = 2;

/// The reason why a stream item was not queued.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum EnqueueError {
    /// The queue has no free capacity, or the item is too large.
    #[error("the peer's queue is full")]
    Full,
    /// The stream to the peer does not exist or was closed.
    #[error("there is no stream to the peer")]
    NoStream,
}

/// A handle for awaiting the acknowledgement of a queued item.
#[derive(Debug)]
pub struct PendingReceipt(oneshot::Receiver<Receipt>);

/// The peer's acknowledgement of an item.
#[derive(Debug, Default)]
struct Receipt {
    /// The peer's response to the item, usually empty.
    response: Bytes,
    may_be_resent: bool,
    /// The time until which the sender must wait, if the peer requested throttling.
    throttle_until: Option<Instant>,
}

impl PendingReceipt {
    /// Waits for the peer's acknowledgement and any (capped) throttle delay. Returns false if the stream closed first,
    /// which happens when the peer is removed.
    pub async fn wait_for_ack(self) -> bool {
        self.wait_for_response().await.is_some()
    }

    /// Waits for the peer's acknowledgement and returns its response, which is usually empty. Returns `None` if the
    /// stream closed first.
    pub async fn wait_for_response(self) -> Option<Bytes> {
        self.wait_for_receipt().await.map(|(response, _)| response)
    }

    /// Like [`Self::wait_for_response`], but also returns whether the item may have been sent more than once. If so, the
    /// peer may have handled it differently before a restart.
    pub async fn wait_for_receipt(self) -> Option<(Bytes, bool)> {
        let receipt = self.0.await.ok()?;
        if let Some(until) = receipt.throttle_until {
            // Throttling is rare, so the timer is boxed to keep this future small for every message.
            Box::pin(sleep_until(until)).await;
        }
        Some((receipt.response, receipt.may_be_resent))
    }
}

struct Item {
    bytes: Bytes,
    /// The time at which the caller submitted the item.
    submitted_at: Instant,
    /// `None` if the caller does not wait for the acknowledgement.
    receipt: Option<oneshot::Sender<Receipt>>,
    /// The queue capacity reserved for this item. `None` for the items that initialize a new stream, which are exempt
    /// from the limit.
    permit: Option<OwnedSemaphorePermit>,
    /// Whether the item may wait for the batches in flight, so that it shares the next one with other items.
    can_wait: bool,
}

#[derive(Default)]
struct QueueState {
    items: VecDeque<Item>,
    stream: u64,
    /// The id of the stream that the peer last reported as current.
    peer_stream: u64,
    /// The sequence number of the first item in `items`.
    first: u64,
    /// The number of items at the front of the queue that are in flight.
    in_flight: usize,
    /// Items with a lower sequence number may have been sent more than once.
    resent_below: u64,
    closed: bool,
}

/// The queue of unacknowledged stream items for one peer.
pub(crate) struct StreamQueue {
    state: Mutex<QueueState>,
    capacity: Arc<Semaphore>,
    /// Notified when an item is queued.
    pub(crate) item_queued: Notify,
}

impl StreamQueue {
    pub(crate) fn new() -> Self {
        let capacity = Arc::new(Semaphore::new(STREAM_QUEUE_KIB_MAX as usize));
        StreamQueue { state: Mutex::default(), capacity, item_queued: Notify::new() }
    }

    /// Queues an item, waiting for capacity. This applies backpressure to the caller.
    pub(crate) async fn push(&self, bytes: Bytes) -> Result<PendingReceipt, EnqueueError> {
        let submitted_at = Instant::now();
        let permit = Arc::clone(&self.capacity)
            .acquire_many_owned(cost_kib(&bytes))
            .await
            .map_err(|_| EnqueueError::NoStream)?;

        let (sender, receiver) = oneshot::channel();
        self.enqueue(Item { bytes, submitted_at, receipt: Some(sender), permit: Some(permit), can_wait: false })?;
        Ok(PendingReceipt(receiver))
    }

    /// Queues an item, or fails immediately if the queue is full.
    pub(crate) fn try_push(&self, bytes: Bytes, can_wait: bool) -> Result<PendingReceipt, EnqueueError> {
        let (sender, receiver) = oneshot::channel();
        let permit = Some(self.try_reserve(&bytes)?);
        self.enqueue(Item { bytes, submitted_at: Instant::now(), receipt: Some(sender), permit, can_wait })?;
        Ok(PendingReceipt(receiver))
    }

    /// Queues an item without tracking its acknowledgement, or fails immediately if the queue is full.
    pub(crate) fn try_push_without_receipt(&self, bytes: Bytes) -> Result<(), EnqueueError> {
        let permit = Some(self.try_reserve(&bytes)?);
        self.enqueue(Item { bytes, submitted_at: Instant::now(), receipt: None, permit, can_wait: false })
    }

    /// Returns the number of unacknowledged items.
    pub(crate) fn len(&self) -> usize {
        self.state.lock().items.len()
    }

    /// Returns true if the unsent items fill a batch, or one of them must not wait for the batches in flight.
    pub(crate) fn has_urgent_items(&self) -> bool {
        let state = self.state.lock();
        let mut unsent = state.items.range(state.in_flight..);
        unsent.len() >= STREAM_BATCH_ITEMS_MAX || unsent.any(|item| !item.can_wait)
    }

    /// Records the stream id that the peer reported as current.
    pub(crate) fn set_peer_stream(&self, stream: u64) {
        self.state.lock().peer_stream = stream;
    }

    /// Starts a new stream with the given id. Puts the items that initialize the receiver at the front of the queue,
    /// and renumbers all items from 1.
    pub(crate) fn restart(&self, stream: u64, initial_items: Vec<Bytes>) {
        let mut state = self.state.lock();
        state.stream = stream;
        state.first = 1;
        state.in_flight = 0;

        while state.items.front().is_some_and(|item| item.permit.is_none()) {
            state.items.pop_front(); // an unacknowledged initial item of the previous stream
        }

        for bytes in initial_items.into_iter().rev() {
            state.items.push_front(Item {
                bytes,
                submitted_at: Instant::now(),
                receipt: None,
                permit: None,
                can_wait: false,
            });
        }

        state.resent_below = state.first + state.items.len() as u64;
    }

    /// Marks all in-flight items for retransmission.
    pub(crate) fn rewind(&self) {
        let mut state = self.state.lock();
        state.in_flight = 0;
        state.resent_below = state.first + state.items.len() as u64;
    }

    /// Returns the next batch of unsent items and the sequence number that follows its last item.
    pub(crate) fn next_batch(&self) -> Option<(StreamBatch, u64)> {
        let mut state = self.state.lock();
        let unsent = state.items.range(state.in_flight..).take(STREAM_BATCH_ITEMS_MAX);

        // Take items up to the size limit of a batch. The first item is taken whatever its size.
        let mut bytes = 0;
        let fits = |item: &&Item| {
            let is_first = bytes == 0;
            bytes += item.bytes.len();
            bytes <= STREAM_BATCH_BYTES || is_first
        };

        let count = unsent.clone().take_while(fits).count();
        if count == 0 {
            return None;
        }

        let unsent = unsent.take(count);
        let now = Instant::now();
        let queued_ms = |item: &Item| u32::try_from((now - item.submitted_at).as_millis()).unwrap_or(u32::MAX);
        let reports_waits = unsent.clone().any(|item| !item.can_wait && queued_ms(item) >= REPORTED_WAIT_MS_MIN);
        let waited_ms = if reports_waits { unsent.clone().map(queued_ms).collect() } else { Vec::new() };

        let items: Vec<Bytes> = unsent.map(|item| item.bytes.clone()).collect();
        let first = state.first + state.in_flight as u64;
        state.in_flight += items.len();

        let batch_end = first + items.len() as u64;
        // All items before `settled` are acknowledged. `after` is the stream that this one replaces at the receiver.
        let settled = state.first;
        let after = Some(state.peer_stream);
        Some((
            StreamBatch { stream: state.stream, first, items, settled, after, waited_ms, sent_by_us: None },
            batch_end,
        ))
    }

    /// Removes all items with a sequence number below `next` and passes the peer's responses to the waiting callers.
    /// The items in `slow` went to slow consumers, so their callers are throttled by an extra delay that starts now.
    /// Throttled items still release their queue capacity immediately and do not block other items.
    pub(crate) fn acknowledge_before(&self, next: u64, answers: Vec<StreamAnswer>, slow: &[SlowItem]) {
        let throttle_until = |item: &SlowItem| {
            let wait = Duration::from_millis(u64::from(item.wait_ms)).min(STREAM_THROTTLE_MAX);
            (item.number, Instant::now() + wait)
        };

        let throttle_ends: BTreeMap<u64, Instant> = slow.iter().map(throttle_until).collect();
        let mut answers: BTreeMap<u64, Bytes> = answers.into_iter().map(|entry| (entry.number, entry.answer)).collect();
        let mut state = self.state.lock();
        while state.first < next
            && let Some(item) = state.items.pop_front()
        {
            let response = answers.remove(&state.first).unwrap_or_default();
            let throttle_until = throttle_ends.get(&state.first).copied();
            let may_be_resent = state.first < state.resent_below;
            state.first += 1;
            state.in_flight = state.in_flight.saturating_sub(1);

            if let Some(sender) = item.receipt {
                let _ = sender.send(Receipt { response, may_be_resent, throttle_until });
            }
        }
    }

    /// Closes the stream and fails all waiting callers.
    pub(crate) fn close(&self) {
        self.capacity.close();
        let mut state = self.state.lock();
        state.closed = true;
        state.items = VecDeque::new();
        state.in_flight = 0;
    }

    fn try_reserve(&self, bytes: &Bytes) -> Result<OwnedSemaphorePermit, EnqueueError> {
        Arc::clone(&self.capacity).try_acquire_many_owned(cost_kib(bytes)).map_err(|error| match error {
            tokio::sync::TryAcquireError::NoPermits => EnqueueError::Full,
            tokio::sync::TryAcquireError::Closed => EnqueueError::NoStream,
        })
    }

    fn enqueue(&self, item: Item) -> Result<(), EnqueueError> {
        {
            let mut state = self.state.lock();
            if state.closed {
                return Err(EnqueueError::NoStream);
            }
            state.items.push_back(item);
        }

        self.item_queued.notify_one();
        Ok(())
    }
}

/// Returns the queue capacity that an item uses, in KiB.
fn cost_kib(bytes: &Bytes) -> u32 {
    u32::try_from(bytes.len().div_ceil(1024)).unwrap_or(u32::MAX).clamp(1, STREAM_QUEUE_KIB_MAX)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[tokio::test]
    async fn a_receipt_reports_that_its_item_preceded_a_restart() {
        let queue = StreamQueue::new();
        let earlier = queue.try_push(Bytes::new(), false).unwrap();
        queue.restart(7, vec![Bytes::new()]);
        let later = queue.try_push(Bytes::new(), false).unwrap();
        queue.acknowledge_before(4, Vec::new(), &[]);
        assert_eq!(earlier.wait_for_receipt().await, Some((Bytes::new(), true)));
        assert_eq!(later.wait_for_receipt().await, Some((Bytes::new(), false)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_batch_says_how_long_its_items_have_waited() {
        let queue = StreamQueue::new();
        let waited = || queue.next_batch().unwrap().0.waited_ms;
        queue.try_push_without_receipt(Bytes::from_static(b"old")).unwrap();
        assert!(waited().is_empty(), "mostly nothing is said");

        queue.state.lock().items[0].submitted_at -= Duration::from_secs(60);
        queue.try_push_without_receipt(Bytes::from_static(b"new")).unwrap();
        queue.rewind();

        let [old, new] = waited()[..] else { panic!("one for each") };
        assert!(old >= 60_000 && new < 60_000, "it was lost, and goes again: {old} {new}");
    }
}
