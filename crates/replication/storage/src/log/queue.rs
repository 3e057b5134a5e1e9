//! The bounded queue between the groups' handles and the writer thread.

use crate::{
    log::{group::GroupLog, record::EncodedEntry},
    raft_types::{LogId, TypeConfig, Vote},
};
use bytes::Bytes;
use openraft::storage::IOFlushed;
use parking_lot::{Condvar, Mutex};
use std::{
    collections::VecDeque,
    io,
    pin::pin,
    sync::Arc,
    task::{Context, Wake, Waker},
    time::{Duration, Instant},
};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, oneshot},
    task::yield_now,
};

/// The write queue's capacity in multiples of [`UNIT_BYTES`]. Even the smallest write counts as one multiple. Callers
/// wait while the queue is full.
pub(crate) const QUEUE_UNITS: u32 = 65_536;

/// The granularity, in bytes, in which the size of a write is counted against the write queue's capacity.
pub(crate) const UNIT_BYTES: usize = 1024;

/// The maximum size of the writes that share one disk sync, in multiples of `UNIT_BYTES`. A single larger write is
/// committed alone.
pub(crate) const COMMIT_UNITS_MAX: u32 = 8_192;

/// Replaces [`COMMIT_UNITS_MAX`] while priority writes arrive, so that they do not wait for megabytes of other writes.
const PRIORITY_COMMIT_UNITS_MAX: usize = 1_024;

/// How long commits stay small after a priority write, because the next one must wait for the commit in progress.
const PRIORITY_PERIOD: Duration = Duration::from_millis(100);

/// How long a commit index update or a purge may wait to share a disk sync with other writes before it is synced alone.
/// Before that, it may spend up to the same time in the write queue.
pub(crate) const BACKGROUND_WRITE_DELAY: Duration = Duration::from_millis(50);

/// Decides which writes are dequeued first. Each priority has its own capacity. All writes of a group to one queue must
/// have the same priority, or they would be reordered.
#[derive(Clone, Copy)]
pub(crate) enum Priority {
    High,
    Normal,
}

/// One write to a group's log. A group's writes are applied in the order in which they were queued.
pub(crate) struct WriteOp {
    pub(crate) group: Arc<GroupLog>,
    pub(crate) kind: WriteOpKind,
    pub(crate) permit: OwnedSemaphorePermit,
}

pub(crate) enum WriteOpKind {
    /// Appends consecutive entries at the end of the log.
    Append {
        entries: Vec<EncodedEntry>,
        last: LogId,
        /// How often the log had been truncated when the entries were queued.
        truncations: u64,
        done: IOFlushed<TypeConfig>,
    },
    Vote {
        vote: Vote,
        done: CompletionSender,
    },
    Truncate {
        after: Option<LogId>,
        done: CompletionSender,
    },
    /// Stores excerpts. Only the journal supports this.
    Excerpts {
        excerpts: Vec<(u64, Bytes)>,
        done: CompletionSender,
    },
    /// Erases the log but keeps the vote.
    Erase {
        done: CompletionSender,
    },
    Purge {
        upto: LogId,
    },
    Committed {
        committed: Option<LogId>,
    },
}

/// Sends the result of a write to the waiting caller.
pub(crate) type CompletionSender = oneshot::Sender<io::Result<()>>;

impl WriteOpKind {
    /// Returns true if a caller waits for this write to become durable.
    pub(crate) fn has_waiter(&self) -> bool {
        !matches!(self, WriteOpKind::Purge { .. } | WriteOpKind::Committed { .. })
    }
}

/// A caller that waits for a write to become durable.
pub(crate) enum WriteWaiter {
    Append(IOFlushed<TypeConfig>),
    Other(CompletionSender),
}

impl WriteWaiter {
    pub(crate) fn from_op(kind: WriteOpKind) -> Option<WriteWaiter> {
        match kind {
            WriteOpKind::Append { done, .. } => Some(WriteWaiter::Append(done)),
            WriteOpKind::Vote { done, .. }
            | WriteOpKind::Truncate { done, .. }
            | WriteOpKind::Excerpts { done, .. }
            | WriteOpKind::Erase { done } => Some(WriteWaiter::Other(done)),
            WriteOpKind::Purge { .. } | WriteOpKind::Committed { .. } => None,
        }
    }

    pub(crate) fn complete(self, result: io::Result<()>) {
        match self {
            WriteWaiter::Append(done) => done.io_completed(result),
            // The send fails only if the caller has stopped waiting.
            WriteWaiter::Other(done) => drop(done.send(result)),
        }
    }
}

/// The write queue. Callers acquire a permit before they push, so they never wait for capacity while holding a lock.
pub(crate) struct Queue {
    units: Arc<Semaphore>,
    priority_units: Arc<Semaphore>,
    state: Mutex<State>,
    not_empty: Condvar,
}

#[derive(Default)]
struct State {
    ops: VecDeque<WriteOp>,
    priority_ops: VecDeque<WriteOp>,
    /// When a priority write was last dequeued.
    last_priority_at: Option<Instant>,
    /// True if the last batch had no capacity for any of the waiting normal writes.
    has_skipped_normal: bool,
    closed: bool,
    /// True while the writer is in a short timed wait. Only a write with a waiting caller wakes it early.
    is_in_short_wait: bool,
}

impl State {
    fn is_empty(&self) -> bool {
        self.ops.is_empty() && self.priority_ops.is_empty()
    }

    /// Removes the writes for one commit, with the priority writes first.
    fn take_batch(&mut self, now: Instant) -> Vec<WriteOp> {
        if !self.priority_ops.is_empty() {
            self.last_priority_at = Some(now);
        }

        let is_small = self.last_priority_at.is_some_and(|at| now < at + PRIORITY_PERIOD);
        let mut capacity = if is_small { PRIORITY_COMMIT_UNITS_MAX } else { COMMIT_UNITS_MAX as usize };
        let mut batch = take_ops(&mut self.priority_ops, &mut capacity, true);

        // A large write is skipped only once, so that priority writes cannot starve it.
        let must_take_one = batch.is_empty() || self.has_skipped_normal;
        let normal = take_ops(&mut self.ops, &mut capacity, must_take_one);
        self.has_skipped_normal = normal.is_empty() && !self.ops.is_empty();

        batch.extend(normal);
        batch
    }
}

/// Removes the oldest writes that fit into `capacity`, and reduces it by their size.
fn take_ops(queued: &mut VecDeque<WriteOp>, capacity: &mut usize, must_take_one: bool) -> Vec<WriteOp> {
    let mut taken = Vec::new();
    while let Some(op) = queued.front() {
        let units = op.permit.num_permits();
        let is_forced = must_take_one && taken.is_empty();
        if units > *capacity && !is_forced {
            break;
        }

        *capacity = capacity.saturating_sub(units);
        taken.extend(queued.pop_front());
    }

    taken
}

pub(crate) struct DequeuedBatch {
    pub(crate) ops: Vec<WriteOp>,
    /// True if the queue is closed and this is the last batch.
    pub(crate) closed: bool,
}

impl Wake for Queue {
    fn wake(self: Arc<Self>) {
        self.not_empty.notify_one();
    }
}

impl Queue {
    pub(crate) fn new() -> Self {
        Queue {
            units: Arc::new(Semaphore::new(QUEUE_UNITS as usize)),
            priority_units: Arc::new(Semaphore::new(QUEUE_UNITS as usize)),
            state: Mutex::new(State::default()),
            not_empty: Condvar::new(),
        }
    }

    /// Waits until the queue has capacity for `bytes` of records. Returns `None` if the queue is closed.
    pub(crate) async fn reserve_capacity(&self, bytes: usize, priority: Priority) -> Option<OwnedSemaphorePermit> {
        let units = u32::try_from(bytes.div_ceil(UNIT_BYTES)).unwrap_or(QUEUE_UNITS).clamp(1, QUEUE_UNITS);
        let capacity = match priority {
            Priority::High => &self.priority_units,
            Priority::Normal => &self.units,
        };

        Arc::clone(capacity).acquire_many_owned(units).await.ok()
    }

    /// Queues a write, or returns it if the queue is closed. The writer thread is woken only after all ready tasks have
    /// run, so that appends for several groups that arrive in one packet share one sync.
    pub(crate) fn push(self: &Arc<Self>, op: WriteOp, priority: Priority) -> Result<(), WriteOp> {
        let mut state = self.state.lock();
        if state.closed {
            return Err(op);
        }

        let must_wake_writer = op.kind.has_waiter() || !state.is_in_short_wait;
        match priority {
            Priority::High => state.priority_ops.push_back(op),
            Priority::Normal => state.ops.push_back(op),
        }
        drop(state);

        if must_wake_writer {
            // Polling `yield_now` once makes tokio defer the wake-up, without suspending the caller.
            let writer_waker = Waker::from(Arc::clone(self));
            let _ = pin!(yield_now()).poll(&mut Context::from_waker(&writer_waker));
        }

        Ok(())
    }

    /// Dequeues the writes for one commit. If the queue is empty, blocks until `deadline`, or indefinitely if there is
    /// none.
    pub(crate) fn pop_batch(&self, deadline: Option<Instant>) -> DequeuedBatch {
        let mut state = self.state.lock();
        // Each append is followed by a commit index update. Under load, this short wait batches the update with the
        // next append.
        if state.is_empty() && !state.closed {
            let soon = Instant::now() + BACKGROUND_WRITE_DELAY;
            state.is_in_short_wait = true;
            self.not_empty.wait_until(&mut state, deadline.map_or(soon, |deadline| deadline.min(soon)));
            state.is_in_short_wait = false;
        }
        while state.is_empty() && !state.closed {
            match deadline {
                None => self.not_empty.wait(&mut state),
                Some(deadline) => {
                    if self.not_empty.wait_until(&mut state, deadline).timed_out() {
                        break;
                    }
                }
            }
        }

        let ops = state.take_batch(Instant::now());
        DequeuedBatch { closed: state.closed && state.is_empty(), ops }
    }

    /// Rejects all further writes. Writes that are already queued can still be dequeued.
    pub(crate) fn close(&self) {
        self.units.close();
        self.priority_units.close();
        self.state.lock().closed = true;
        self.not_empty.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::{entry_cache::EntryCache, record::LogMetadata};
    use futures_util::FutureExt as _;
    use rollcall_types::GroupId;

    fn push(queue: &Arc<Queue>, units: usize, priority: Priority) {
        let permit = queue.reserve_capacity(units * UNIT_BYTES, priority).now_or_never().unwrap().unwrap();
        let group = Arc::new(GroupLog::new(GroupId(1), None, LogMetadata::default(), None, EntryCache::new(0)));
        let op = WriteOp { group, kind: WriteOpKind::Committed { committed: None }, permit };
        assert!(queue.push(op, priority).is_ok());
    }

    /// Returns the sizes of the writes in the next batch.
    fn take(queue: &Queue, now: Instant) -> Vec<usize> {
        let batch = queue.state.lock().take_batch(now);
        batch.iter().map(|op| op.permit.num_permits()).collect()
    }

    #[test]
    fn a_priority_write_overtakes_a_full_queue_and_keeps_commits_small_for_a_while() {
        let queue = Arc::new(Queue::new());
        for _ in 0..QUEUE_UNITS / 256 {
            push(&queue, 256, Priority::Normal);
        }
        push(&queue, 1, Priority::High);

        let now = Instant::now();
        assert_eq!(take(&queue, now), [1, 256, 256, 256]);
        assert_eq!(take(&queue, now), [256; 4]);
        assert_eq!(take(&queue, now + PRIORITY_PERIOD), [256; 32]);
    }

    #[test]
    fn priority_writes_do_not_starve_a_large_write() {
        let queue = Arc::new(Queue::new());
        let now = Instant::now();
        push(&queue, 4000, Priority::Normal);
        push(&queue, 4001, Priority::Normal);

        for expected in [vec![1], vec![1, 4000], vec![1], vec![1, 4001]] {
            push(&queue, 1, Priority::High);
            assert_eq!(take(&queue, now), expected);
        }
    }
}
