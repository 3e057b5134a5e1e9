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

/// How long a commit index update or a purge may wait to share a disk sync with other writes before it is synced alone.
/// Before that, it may spend up to the same time in the write queue.
pub(crate) const BACKGROUND_WRITE_DELAY: Duration = Duration::from_millis(50);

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
    state: Mutex<State>,
    not_empty: Condvar,
}

struct State {
    ops: VecDeque<WriteOp>,
    closed: bool,
    /// True while the writer is in a short timed wait. Only a write with a waiting caller wakes it early.
    is_in_short_wait: bool,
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
            state: Mutex::new(State { ops: VecDeque::new(), closed: false, is_in_short_wait: false }),
            not_empty: Condvar::new(),
        }
    }

    /// Waits until the queue has capacity for `bytes` of records. Returns `None` if the queue is closed.
    pub(crate) async fn reserve_capacity(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        let units = u32::try_from(bytes.div_ceil(UNIT_BYTES)).unwrap_or(QUEUE_UNITS).clamp(1, QUEUE_UNITS);
        Arc::clone(&self.units).acquire_many_owned(units).await.ok()
    }

    /// Queues a write, or returns it if the queue is closed. The writer thread is woken only after all ready tasks have
    /// run, so that appends for several groups that arrive in one packet share one sync.
    pub(crate) fn push(self: &Arc<Self>, op: WriteOp) -> Result<(), WriteOp> {
        let mut state = self.state.lock();
        if state.closed {
            return Err(op);
        }

        let must_wake_writer = op.kind.has_waiter() || !state.is_in_short_wait;
        state.ops.push_back(op);
        drop(state);

        if must_wake_writer {
            // Polling `yield_now` once makes tokio defer the wake-up, without suspending the caller.
            let writer_waker = Waker::from(Arc::clone(self));
            let _ = pin!(yield_now()).poll(&mut Context::from_waker(&writer_waker));
        }

        Ok(())
    }

    /// Dequeues writes up to a total size of [`COMMIT_UNITS_MAX`]. If the queue is empty, blocks until `deadline`, or
    /// indefinitely if there is none.
    pub(crate) fn pop_batch(&self, deadline: Option<Instant>) -> DequeuedBatch {
        let mut state = self.state.lock();
        // Each append is followed by a commit index update. Under load, this short wait batches the update with the
        // next append.
        if state.ops.is_empty() && !state.closed {
            let soon = Instant::now() + BACKGROUND_WRITE_DELAY;
            state.is_in_short_wait = true;
            self.not_empty.wait_until(&mut state, deadline.map_or(soon, |deadline| deadline.min(soon)));
            state.is_in_short_wait = false;
        }
        while state.ops.is_empty() && !state.closed {
            match deadline {
                None => self.not_empty.wait(&mut state),
                Some(deadline) => {
                    if self.not_empty.wait_until(&mut state, deadline).timed_out() {
                        break;
                    }
                }
            }
        }

        // The first write is always taken, even if it exceeds the limit.
        let mut units = 0usize;
        let mut ops = Vec::new();
        while let Some(op) = state.ops.front() {
            units += op.permit.num_permits();
            if units > COMMIT_UNITS_MAX as usize && !ops.is_empty() {
                break;
            }
            ops.extend(state.ops.pop_front());
        }
        DequeuedBatch { closed: state.closed && state.ops.is_empty(), ops }
    }

    /// Rejects all further writes. Writes that are already queued can still be dequeued.
    pub(crate) fn close(&self) {
        self.units.close();
        self.state.lock().closed = true;
        self.not_empty.notify_all();
    }
}
