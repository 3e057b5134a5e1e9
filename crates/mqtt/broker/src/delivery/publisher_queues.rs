//! Runs the waiting work of each publisher in order and in the background, so that it delays no other publisher.

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rollcall_types::ClientId;
use std::{
    collections::{HashMap, HashSet, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};
use tokio_util::{
    sync::{CancellationToken, DropGuard, WaitForCancellationFutureOwned},
    task::TaskTracker,
};

/// The memory of one job, without its message.
const JOB_BYTES: usize = 2_048;
/// After this many jobs, the thread's other tasks may run.
const JOBS_PER_TURN: usize = 256;

struct Job {
    work: BoxFuture<'static, ()>,
    bytes: usize,
    _done: DropGuard,
}

#[derive(Default)]
struct Queue {
    /// Excludes the running job.
    waiting: VecDeque<Job>,
    bytes: usize,
    /// The numbers of the sessions that the jobs deliver to.
    sessions: HashSet<u64>,
    /// Cancelled when the last job is done.
    last_done: CancellationToken,
}

/// The callers bound the queues by [`Self::bytes`]. Messages of the broker itself have the publisher `None`.
pub(crate) struct PublisherQueues {
    pub(crate) tasks: TaskTracker,
    queues: Mutex<HashMap<Option<ClientId>, Queue>>,
    /// The sum over `queues`. It is usually 0, which spares every message the lock.
    total_bytes: AtomicUsize,
}

impl PublisherQueues {
    pub(crate) fn new(tasks: TaskTracker) -> Arc<Self> {
        Arc::new(PublisherQueues { tasks, queues: Mutex::default(), total_bytes: AtomicUsize::new(0) })
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.total_bytes.load(Ordering::Acquire) == 0
    }

    #[inline]
    fn inspect<T>(&self, publisher: Option<&ClientId>, look: impl FnOnce(&Queue) -> T) -> Option<T> {
        if self.is_empty() {
            return None;
        }

        self.queues.lock().get(&publisher.cloned()).map(look)
    }

    /// Returns the size of the publisher's jobs, and of all jobs.
    #[inline]
    pub(crate) fn bytes(&self, publisher: Option<&ClientId>) -> (usize, usize) {
        (self.inspect(publisher, |queue| queue.bytes).unwrap_or(0), self.total_bytes.load(Ordering::Acquire))
    }

    /// If the publisher has jobs, returns a future that resolves once they are done.
    pub(crate) fn pending(&self, publisher: Option<&ClientId>) -> Option<WaitForCancellationFutureOwned> {
        self.inspect(publisher, |queue| queue.last_done.clone().cancelled_owned())
    }

    /// Returns the sessions that the publisher's jobs deliver to.
    #[inline]
    pub(crate) fn sessions(&self, publisher: Option<&ClientId>) -> Option<HashSet<u64>> {
        self.inspect(publisher, |queue| queue.sessions.clone())
    }

    /// Runs `job` after the publisher's earlier jobs.
    pub(crate) fn push(
        self: &Arc<Self>,
        publisher: Option<ClientId>,
        (bytes, sessions): (usize, HashSet<u64>),
        job: impl Future<Output = ()> + Send + 'static,
    ) {
        let done = CancellationToken::new();
        let job = Job { work: Box::pin(job), bytes: bytes + JOB_BYTES, _done: done.clone().drop_guard() };
        let mut queues = self.queues.lock();
        let queue = queues.entry(publisher.clone()).or_default();
        let is_running = queue.bytes > 0;

        queue.last_done = done;
        queue.bytes += job.bytes;
        queue.sessions.extend(sessions);
        self.total_bytes.fetch_add(job.bytes, Ordering::AcqRel);

        if is_running {
            queue.waiting.push_back(job);
            return;
        }

        drop(queues);
        self.tasks.spawn(self.clone().run(publisher, job));
    }

    /// One task runs all ready jobs in a row, so that the queue of a fast publisher empties and its messages bypass it again.
    async fn run(self: Arc<Self>, publisher: Option<ClientId>, mut job: Job) {
        loop {
            for _ in 0..JOBS_PER_TURN {
                job.work.as_mut().await;
                let Some(next) = self.release(&publisher, job.bytes) else { return };
                job = next;
            }
            tokio::task::yield_now().await;
        }
    }

    /// Subtracts the size of a finished job, and returns the publisher's next job. Removes the queue if there is none.
    fn release(&self, publisher: &Option<ClientId>, bytes: usize) -> Option<Job> {
        let mut queues = self.queues.lock();
        let queue = queues.get_mut(publisher)?;
        queue.bytes -= bytes;

        let next = queue.waiting.pop_front();
        if next.is_none() {
            queues.remove(publisher);
        }

        self.total_bytes.fetch_sub(bytes, Ordering::AcqRel);
        next
    }
}
