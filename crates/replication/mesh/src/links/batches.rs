//! The write side of a link: combines the queued frames into a batch without waiting for more to arrive.
//!
//! Low-priority frames, called bulk frames (mainly inbox group traffic), alternate with other frames. A heartbeat or a
//! claim therefore waits for at most one batch of bulk frames, regardless of how many were queued before it.

use crate::{
    limits::{BATCH_BYTES, BATCH_FRAMES_MAX, BULK_BYTES},
    metrics::Metrics,
};
use futures_util::Stream;
use rollcall_proto::{Frame, FrameBatch, PROTOCOL_VERSION, frame, reply};
use rollcall_types::GroupId;
use std::{
    pin::Pin,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicUsize, Ordering},
    },
    task::{Context, Poll, ready},
};
use tokio::sync::mpsc;
use tonic::Status;

/// The number of payload bytes in a link's send queue.
pub(crate) type Backlog = Arc<AtomicUsize>;

/// Groups queued frames into batches. Ends when all senders are dropped and the queue is empty.
pub(crate) struct FrameBatcher {
    queue: mpsc::Receiver<Frame>,
    /// Frames that were read from the queue but did not fit into the previous batch.
    buffered: Vec<Frame>,
    /// True if the writer has already yielded once so that other tasks can queue more frames.
    yielded: bool,
    /// True if the previous batch contained a low-priority frame, such as a large response or an ordered call to an
    /// inbox group.
    sent_bulk: bool,
    backlog: Backlog,
    metrics: Arc<Metrics>,
}

impl FrameBatcher {
    pub(crate) fn new(queue: mpsc::Receiver<Frame>, backlog: Backlog, metrics: Arc<Metrics>) -> Self {
        FrameBatcher { queue, buffered: Vec::new(), yielded: false, sent_bulk: false, backlog, metrics }
    }

    fn poll_batch(&mut self, cx: &mut Context<'_>) -> Poll<Option<FrameBatch>> {
        if self.buffered.is_empty() {
            if self.queue.is_empty() || self.yielded {
                self.yielded = false;
                if ready!(self.queue.poll_recv_many(cx, &mut self.buffered, BATCH_FRAMES_MAX)) == 0 {
                    return Poll::Ready(None);
                }
            } else {
                // This task wakes as soon as the first frame is queued. Yield once so that other senders can add frames
                // to the batch.
                self.yielded = true;
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
        }

        if self.sent_bulk {
            let room = BATCH_FRAMES_MAX - self.buffered.len();
            self.buffered.extend(std::iter::from_fn(|| self.queue.try_recv().ok()).take(room));
            self.buffered.sort_by_key(is_bulk);
        }

        let mut bytes = 0;
        let mut count = 0;
        for frame in &self.buffered {
            let size = payload_bytes(frame);
            if count > 0 && bytes + size > BATCH_BYTES {
                break;
            }
            bytes += size;
            count += 1;
        }

        let rest = if count == self.buffered.len() { Vec::new() } else { self.buffered.split_off(count) };
        let frames = std::mem::replace(&mut self.buffered, rest);
        self.sent_bulk = frames.iter().any(is_bulk);
        self.backlog.fetch_sub(bytes, Ordering::Relaxed);
        self.metrics.batches.increment(1);
        self.metrics.frames.increment(count as u64);
        Poll::Ready(Some(FrameBatch { version: PROTOCOL_VERSION, frames }))
    }
}

/// Returns true if this frame has low priority, so that other frames may overtake it. All ordered calls to an inbox
/// group have low priority, so they cannot overtake each other.
fn is_bulk(frame: &Frame) -> bool {
    let is_large = payload_bytes(frame) > BULK_BYTES;
    let Some(frame::Body::Request(request)) = &frame.body else { return is_large };
    let lane = request.relayed.as_ref().map_or(request.lane, |relayed| relayed.lane);
    GroupId(request.group).as_inbox_group().is_some() && (is_large || lane != 0)
}

/// Returns the size of a frame as counted against the batch and queue limits.
pub(crate) fn payload_bytes(frame: &Frame) -> usize {
    match &frame.body {
        Some(frame::Body::Request(request)) => request.payload.len(),
        Some(frame::Body::Reply(answer)) => match &answer.result {
            Some(reply::Result::Payload(payload)) => payload.len(),
            Some(
                reply::Result::Refused(sentence)
                | reply::Result::NotPassedOn(sentence)
                | reply::Result::Unanswered(sentence),
            ) => sentence.len(),
            None => 0,
        },
        None => 0,
    }
}

/// The stream of frame batches that this node writes to a link.
pub(crate) struct RequestBatches(pub(crate) FrameBatcher);

impl Stream for RequestBatches {
    type Item = FrameBatch;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<FrameBatch>> {
        self.get_mut().0.poll_batch(cx)
    }
}

/// The stream of response batches on an inbound link, followed by the reason why the link closed.
pub(crate) struct ReplyBatches {
    batches: FrameBatcher,
    close_status: Arc<OnceLock<Status>>,
    ended: bool,
}

impl ReplyBatches {
    pub(crate) fn new(batches: FrameBatcher, close_status: Arc<OnceLock<Status>>) -> Self {
        ReplyBatches { batches, close_status, ended: false }
    }
}

impl Stream for ReplyBatches {
    type Item = Result<FrameBatch, Status>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        if this.ended {
            return Poll::Ready(None);
        }

        match ready!(this.batches.poll_batch(cx)) {
            Some(batch) => Poll::Ready(Some(Ok(batch))),
            None => {
                this.ended = true;
                Poll::Ready(this.close_status.get().cloned().map(Err))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use futures_util::{FutureExt as _, StreamExt as _};
    use rollcall_proto::Request;

    fn request(call: u64, bytes: usize) -> Frame {
        let request = Request { kind: 1, deadline_ms: 1, payload: vec![0; bytes].into(), ..Request::default() };
        Frame { call, body: Some(frame::Body::Request(request)) }
    }

    fn next(batches: &mut RequestBatches) -> Option<Vec<u64>> {
        // The first look gives way to others that are about to send.
        let first = batches.next().now_or_never();
        first.or_else(|| batches.next().now_or_never()).flatten().map(|b| b.frames.iter().map(|f| f.call).collect())
    }

    #[test]
    fn appends_of_inbox_groups_keep_their_order_and_take_turns_with_other_calls() {
        let (sender, queue) = mpsc::channel(100);
        let backlog = Backlog::default();
        let mut batches = RequestBatches(FrameBatcher::new(queue, Arc::clone(&backlog), Arc::new(Metrics::new())));
        let send = |call, group: GroupId, lane, bytes| {
            let request = Request { group: group.0, lane, payload: vec![0; bytes].into(), ..Request::default() };
            backlog.fetch_add(bytes, Ordering::Relaxed);
            sender.try_send(Frame { call, body: Some(frame::Body::Request(request)) }).unwrap();
        };

        let inboxes = GroupId::inbox_group(rollcall_types::InboxGroup(0));
        for (call, bytes) in [(1, BATCH_BYTES), (2, BATCH_BYTES), (3, 1)] {
            send(call, inboxes, 7, bytes);
        }
        assert_eq!(next(&mut batches), Some(vec![1]));

        send(4, GroupId::CLUSTER, 1, 10);
        send(5, inboxes, 0, 10);
        assert_eq!(next(&mut batches), Some(vec![4, 5]));

        send(6, GroupId::CLUSTER, 1, 10);
        assert_eq!(next(&mut batches), Some(vec![2]), "nor do they starve");
        assert_eq!(next(&mut batches), Some(vec![6, 3]));
    }

    #[test]
    fn queued_calls_are_batched_up_to_the_size_limit() {
        let (sender, queue) = mpsc::channel(100);
        let backlog = Backlog::default();
        let mut batches = RequestBatches(FrameBatcher::new(queue, Arc::clone(&backlog), Arc::new(Metrics::new())));

        for (call, bytes) in [(1, 10), (2, 0), (3, BATCH_BYTES - 10), (4, 1), (5, 2 * BATCH_BYTES), (6, 1), (7, 1)] {
            backlog.fetch_add(bytes, Ordering::Relaxed);
            sender.try_send(request(call, bytes)).unwrap();
        }

        assert_eq!(next(&mut batches), Some(vec![1, 2, 3]));
        assert_eq!(next(&mut batches), Some(vec![4]));
        assert_eq!(next(&mut batches), Some(vec![5]));
        assert_eq!(next(&mut batches), Some(vec![6, 7]));
        assert_eq!(backlog.load(Ordering::Relaxed), 0);
        assert_eq!(next(&mut batches), None);

        drop(sender);
        assert!(batches.next().now_or_never().unwrap().is_none());
    }
}
