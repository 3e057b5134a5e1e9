//! The operations of one incarnation for one inbox group: sent in numbered batches, one after the other, each repeated
//! unchanged until it is answered.
//!
//! An entry costs as much as some fifty messages. Publishers that were just acknowledged come back within moments, so a busy
//! lane waits briefly for them. Otherwise the first to return would take an entry of its own.

use crate::{
    groups::Groups,
    inboxes::{
        bounds::{
            BATCH_BYTES_MAX, BATCH_OPERATIONS_MAX, BATCH_PLACES_MAX, GATHER_WITHIN, GATHERED_ENOUGH, WAITING_BYTES_MAX,
        },
        proposer::Proposal,
        steps,
    },
};
use parking_lot::Mutex;
use rollcall_contracts::InboxError;
use rollcall_inbox::{Batch, Operation, Outcome, Step, StepOutcome};
use rollcall_types::{InboxGroup, OperationNumber, Owner};
use std::{collections::VecDeque, sync::Arc, time::Duration};
use tokio::{
    sync::{Notify, oneshot},
    time::{Instant, timeout},
};
use tokio_util::sync::CancellationToken;

/// Memory that a queued operation takes beside its bytes in an entry: its slot, its message's fields, its way back.
const QUEUED_BYTES: usize = 384;

type Reply = oneshot::Sender<Result<Outcome, InboxError>>;

/// The queue to one group.
#[derive(Default)]
pub(crate) struct Lane {
    queue: Mutex<Queue>,
    filled: Notify,
    settled: Notify,
}

#[derive(Default)]
struct Queue {
    waiting: VecDeque<Queued>,
    /// Of what waits, and of the batch under way.
    bytes: usize,
    /// The sender is woken when so many wait.
    awaited: usize,
    is_closed: bool,
}

struct Queued {
    operation: Operation,
    bytes: usize,
    reply: Reply,
}

impl Lane {
    /// Queues an operation. The way back is dropped when the incarnation is over.
    pub(crate) fn push(&self, operation: Operation, reply: Reply) {
        let bytes = operation.bytes();
        let mut queue = self.queue.lock();
        if queue.is_closed {
            return;
        }
        queue.bytes += bytes + QUEUED_BYTES;
        queue.waiting.push_back(Queued { operation, bytes, reply });
        let is_filled = queue.waiting.len() == queue.awaited;
        drop(queue);
        if is_filled {
            self.filled.notify_one();
        }
    }

    pub(crate) fn has_room(&self) -> bool {
        self.queue.lock().bytes < WAITING_BYTES_MAX
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.queue.lock().bytes == 0
    }

    /// Waits for [`Self::has_room`] or [`Self::is_empty`]. Both hold once the incarnation is over.
    pub(crate) async fn until(self: Arc<Self>, holds: fn(&Self) -> bool) {
        loop {
            let settled = self.settled.notified();
            if holds(&self) {
                return;
            }
            settled.await;
        }
    }

    /// Sends until stopped, or until the group knows that the incarnation is over.
    pub(crate) async fn run(
        self: Arc<Self>,
        groups: Arc<Groups>,
        group: InboxGroup,
        owner: Owner,
        stop: CancellationToken,
    ) {
        stop.run_until_cancelled(self.send(&groups, group, owner)).await;
        *self.queue.lock() = Queue { is_closed: true, ..Queue::default() };
        self.settled.notify_waiters();
    }

    async fn send(&self, groups: &Groups, group: InboxGroup, owner: Owner) {
        let (mut number, mut most) = (OperationNumber(1), BATCH_OPERATIONS_MAX);
        loop {
            self.filled_with(1).await;
            let (operations, replies, bytes) = self.next_batch(most);
            let (began, mut in_flight) = (Instant::now(), operations.len());
            let proposal = Proposal::of(&Step::Batch(Batch { owner, number, operations }));
            if let Some(proposal) = proposal {
                let StepOutcome::Batch(outcomes) = steps::settle(groups, group, &proposal).await else {
                    return tracing::warn!(%group, incarnation = %owner.incarnation, "an inbox group refuses this incarnation");
                };
                number.0 += 1;
                most = operations_after(&outcomes);
                in_flight += self.queue.lock().waiting.len();
                replies.into_iter().zip(outcomes).for_each(|(reply, outcome)| drop(reply.send(Ok(outcome))));
            } else {
                // One operation that no entry can carry. It must not hold up those behind it.
                replies.into_iter().for_each(|reply| drop(reply.send(Err(InboxError::Unavailable))));
            }
            self.queue.lock().bytes -= bytes;
            self.settled.notify_waiters();
            self.gather(in_flight.min(most), began.elapsed()).await;
        }
    }

    /// Waits until most of what was in flight is here again, and at most half as long as the last batch took.
    async fn gather(&self, in_flight: usize, took: Duration) {
        let awaited = (in_flight * 3 / 4).min(GATHERED_ENOUGH);
        let _ = timeout(GATHER_WITHIN.min(took / 2), self.filled_with(awaited)).await;
    }

    async fn filled_with(&self, operations: usize) {
        let is_filled = || {
            let mut queue = self.queue.lock();
            queue.awaited = operations;
            queue.waiting.len() >= operations || queue.bytes >= BATCH_BYTES_MAX
        };
        while !is_filled() {
            self.filled.notified().await;
        }
    }

    /// The operations of a batch, their ways back, and what they count in the queue.
    fn next_batch(&self, most: usize) -> (Vec<Operation>, Vec<Reply>, usize) {
        let waiting = &mut self.queue.lock().waiting;
        let (mut count, mut bytes) = (0, 0);
        for queued in waiting.iter().take(most) {
            if count > 0 && bytes + queued.bytes > BATCH_BYTES_MAX {
                break;
            }
            count += 1;
            bytes += queued.bytes;
        }
        let (operations, replies) = waiting.drain(..count).map(|queued| (queued.operation, queued.reply)).unzip();
        if waiting.is_empty() {
            waiting.shrink_to(BATCH_OPERATIONS_MAX);
        }
        (operations, replies, bytes + count * QUEUED_BYTES)
    }
}

/// How many operations the next batch may have, if its messages enter as many inboxes as these did.
fn operations_after(outcomes: &[Outcome]) -> usize {
    let places = |outcome: &Outcome| if let Outcome::Queued(queued) = outcome { queued.inboxes as usize } else { 0 };
    let places: usize = outcomes.iter().map(places).sum();
    (BATCH_PLACES_MAX * outcomes.len() / places.max(1)).clamp(1, BATCH_OPERATIONS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_inbox::Attachment;

    #[test]
    fn a_batch_is_bounded_by_count_and_by_bytes_and_a_large_operation_goes_alone() {
        let lane = Lane::default();
        for bytes in [1, 1, 1, 1, BATCH_BYTES_MAX, 1] {
            lane.push(Operation::Unsubscribe(Attachment(1), vec!["f".repeat(bytes)]), oneshot::channel().0);
        }
        assert_eq!([(); 5].map(|()| lane.next_batch(3).0.len()), [3, 1, 1, 1, 0]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_lane_waits_for_most_of_those_it_has_answered_but_not_for_long_nor_for_a_lone_one() {
        let waited_ms = async |in_flight, took_ms, returning| {
            let (lane, began) = (Lane::default(), Instant::now());
            let come_back = async {
                tokio::time::sleep(Duration::from_millis(1)).await;
                for _ in 0..returning {
                    lane.push(Operation::Progress(Vec::new()), oneshot::channel().0);
                }
            };
            let gathered = async {
                lane.gather(in_flight, Duration::from_millis(took_ms)).await;
                began.elapsed().as_millis()
            };
            tokio::join!(gathered, come_back).0
        };
        assert_eq!(waited_ms(1, 6, 0).await, 0);
        assert_eq!(waited_ms(16, 6, 12).await, 1);
        assert_eq!(waited_ms(16, 6, 11).await, 3);
        assert_eq!(waited_ms(16, 1000, 0).await, GATHER_WITHIN.as_millis());
    }

    #[test]
    fn messages_for_many_inboxes_go_in_small_batches() {
        let after =
            |inboxes| operations_after(&[Outcome::Queued(rollcall_inbox::Queued { inboxes, ..Default::default() })]);
        assert_eq!([0, 1, 10_000, 1_000_000].map(after), [BATCH_OPERATIONS_MAX, BATCH_OPERATIONS_MAX, 5, 1]);
    }
}
