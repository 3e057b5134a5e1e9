//! Waits for the messages that other threads are routing.
//!
//! A thread can be preempted between reading the routes and queueing its message. A flush does not see that message, so
//! a subscription could close its old delivery path before the message takes it.

use std::{
    sync::atomic::{AtomicUsize, Ordering::SeqCst},
    time::Duration,
};
use tokio::time::sleep;

/// Threads rarely share a counter, so each one is often zero, even under constant traffic.
const COUNTERS: usize = 64;
const POLL_INTERVAL: Duration = Duration::from_millis(1);

static NEXT_THREAD: AtomicUsize = AtomicUsize::new(0);
thread_local! {
    static OWN_COUNTER: usize = NEXT_THREAD.fetch_add(1, SeqCst) % COUNTERS;
}

#[repr(align(64))]
struct Counter(AtomicUsize);

pub(crate) struct RoutingBarrier([Counter; COUNTERS]);

/// Marks one message as being routed. Do not hold it across an await.
pub(crate) struct RoutingGuard<'a>(&'a AtomicUsize);

impl RoutingBarrier {
    pub(crate) fn new() -> Self {
        RoutingBarrier([const { Counter(AtomicUsize::new(0)) }; COUNTERS])
    }

    #[inline]
    pub(crate) fn enter(&self) -> RoutingGuard<'_> {
        let counter = &self.0[OWN_COUNTER.with(|own| *own)].0;
        counter.fetch_add(1, SeqCst);
        RoutingGuard(counter)
    }

    /// Waits until every guard that exists now is dropped. No guard outlasts the routing of one message.
    pub(crate) async fn wait(&self) {
        for Counter(counter) in &self.0 {
            while counter.load(SeqCst) > 0 {
                sleep(POLL_INTERVAL).await;
            }
        }
    }
}

impl Drop for RoutingGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;

    #[tokio::test(start_paused = true)]
    async fn the_barrier_waits_for_a_message_that_another_thread_is_routing() {
        let barrier = RoutingBarrier::new();
        let guard = std::thread::scope(|scope| scope.spawn(|| barrier.enter()).join().unwrap());
        assert_eq!(barrier.wait().now_or_never(), None);
        drop(guard);
        assert_eq!(barrier.wait().now_or_never(), Some(()));
    }
}
