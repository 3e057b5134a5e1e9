//! The subscriptions whose retained messages are not read yet. The client's own retained publish waits for them, because
//! it would otherwise replace or clear a value that the client has subscribed to and not received.

use rollcall_contracts::filter_matches;
use std::{collections::VecDeque, time::Duration};
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::{CancellationToken, DropGuard};

/// How long after its SUBACK a read can delay publishes. It covers the default lease of a failed node, and ends before
/// the listener closes a connection that makes no progress.
const READ_WAIT_TIMEOUT: Duration = Duration::from_secs(8);

/// The reads that started within [`READ_WAIT_TIMEOUT`], oldest first.
#[derive(Debug, Default)]
pub(crate) struct PendingReads(VecDeque<PendingRead>);

#[derive(Debug)]
struct PendingRead {
    filter: String,
    deadline: Instant,
    finished: CancellationToken,
}

impl PendingReads {
    /// The read is pending until the guard is dropped.
    pub(crate) fn insert(&mut self, filter: &str) -> DropGuard {
        self.remove_finished();
        let (deadline, finished) = (Instant::now() + READ_WAIT_TIMEOUT, CancellationToken::new());
        self.0.push_back(PendingRead { filter: filter.to_owned(), deadline, finished: finished.clone() });
        finished.drop_guard()
    }

    /// If a pending read matches the topic, returns a future that waits for it. Check again afterwards.
    pub(crate) fn wait_for(&mut self, topic: &str) -> Option<impl Future<Output = ()> + use<>> {
        self.remove_finished();
        let read = self.0.iter().rfind(|read| filter_matches(&read.filter, topic) && !read.finished.is_cancelled())?;
        let (deadline, finished) = (read.deadline, read.finished.clone());
        Some(async move {
            let _ = timeout_at(deadline, finished.cancelled()).await;
        })
    }

    fn remove_finished(&mut self) {
        while self.0.front().is_some_and(|read| read.finished.is_cancelled() || read.deadline <= Instant::now()) {
            self.0.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;

    #[tokio::test(start_paused = true)]
    async fn a_topic_waits_for_every_matching_read_and_no_other() {
        let mut reads = PendingReads::default();
        let [_other, wildcard, exact] = ["b", "a/#", "a/1"].map(|filter| reads.insert(filter));
        drop(exact);
        let mut wait = Box::pin(reads.wait_for("a/1").unwrap());
        assert!(wait.as_mut().now_or_never().is_none());
        drop(wildcard);
        assert!(wait.now_or_never().is_some());
        assert!(reads.wait_for("a/1").is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_read_delays_publishes_only_once() {
        let (mut reads, start) = (PendingReads::default(), Instant::now());
        let _stalled = reads.insert("#");
        reads.wait_for("a").unwrap().await;
        assert_eq!(start.elapsed(), READ_WAIT_TIMEOUT);
        assert!(reads.wait_for("a").is_none());
    }
}
