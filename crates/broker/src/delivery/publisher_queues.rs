//! Runs the waiting work of each publisher in order and in the background, so that it delays no other publisher.

use parking_lot::Mutex;
use rollcall_types::ClientId;
use std::{
    collections::{HashMap, HashSet},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};
use tokio_util::{
    sync::{CancellationToken, WaitForCancellationFutureOwned},
    task::TaskTracker,
};

/// The memory of the task that runs one job.
const TASK_BYTES: usize = 2_048;

#[derive(Default)]
struct Queue {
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

    fn inspect<T>(&self, publisher: Option<&ClientId>, look: impl FnOnce(&Queue) -> T) -> Option<T> {
        (self.total_bytes.load(Ordering::Acquire) > 0).then_some(())?;
        self.queues.lock().get(&publisher.cloned()).map(look)
    }

    /// Returns the size of the publisher's jobs, and of all jobs.
    pub(crate) fn bytes(&self, publisher: Option<&ClientId>) -> (usize, usize) {
        (self.inspect(publisher, |queue| queue.bytes).unwrap_or(0), self.total_bytes.load(Ordering::Acquire))
    }

    /// If the publisher has jobs, returns a future that resolves once they are done.
    pub(crate) fn pending(&self, publisher: Option<&ClientId>) -> Option<WaitForCancellationFutureOwned> {
        self.inspect(publisher, |queue| queue.last_done.clone().cancelled_owned())
    }

    /// Returns the sessions that the publisher's jobs deliver to.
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
        let (bytes, done) = (bytes + TASK_BYTES, CancellationToken::new());
        let previous = {
            let mut queues = self.queues.lock();
            let queue = queues.entry(publisher.clone()).or_default();
            let previous = Some(std::mem::replace(&mut queue.last_done, done.clone())).filter(|_| queue.bytes > 0);
            queue.bytes += bytes;
            queue.sessions.extend(sessions);
            self.total_bytes.fetch_add(bytes, Ordering::AcqRel);
            previous
        };
        let this = self.clone();
        self.tasks.spawn(async move {
            let _done = done.drop_guard();
            if let Some(previous) = previous {
                previous.cancelled().await;
            }
            job.await;
            this.release(&publisher, bytes);
        });
    }

    fn release(&self, publisher: &Option<ClientId>, bytes: usize) {
        let mut queues = self.queues.lock();
        let Some(queue) = queues.get_mut(publisher) else { return };
        queue.bytes -= bytes;
        if queue.bytes == 0 {
            queues.remove(publisher);
        }
        self.total_bytes.fetch_sub(bytes, Ordering::AcqRel);
    }
}
