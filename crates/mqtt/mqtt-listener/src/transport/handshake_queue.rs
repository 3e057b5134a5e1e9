//! Limits the TLS handshakes that one worker starts at a time, so that it serves its other clients between signatures.
//!
//! The other sockets wait here at no cost in CPU time; closing them would only make their clients retry sooner. The
//! connect timeout and the eviction of sockets before CONNACK bound the queue.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    time::Duration,
};
use tokio::{sync::oneshot, time::Instant};

/// With more, handshakes fill the worker's local task queue. Tasks that other threads wake then starve, new sockets wait
/// in the kernel, and their clients time out just after the signature.
const HANDSHAKES_STARTING_MAX: usize = 2;
/// How long a handshake keeps its permit. The timer fires only after the worker has polled its sockets, and thus
/// answered the hello.
pub(crate) const PERMIT_DURATION: Duration = Duration::from_millis(1);
/// While a socket has waited this long, the newest goes first. Otherwise a lasting overload would spend every signature
/// on a client that is about to time out.
const CONGESTION_DELAY: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(crate) struct HandshakeQueue {
    permits_in_use: Cell<usize>,
    next_position: Cell<u64>,
    waiting: RefCell<BTreeMap<u64, Waiter>>,
}

struct Waiter {
    since: Instant,
    granted: oneshot::Sender<()>,
}

/// When dropped, it leaves the queue or passes to the next socket.
pub(super) struct Permit<'a> {
    queue: &'a HandshakeQueue,
    position: u64,
}

impl HandshakeQueue {
    /// This method is cancel-safe.
    pub(super) async fn acquire(&self) -> Permit<'_> {
        let permit = Permit { queue: self, position: self.next_position.replace(self.next_position.get() + 1) };
        if self.permits_in_use.get() < HANDSHAKES_STARTING_MAX {
            self.permits_in_use.update(|count| count + 1);
        } else {
            let (granted, wait) = oneshot::channel();
            self.waiting.borrow_mut().insert(permit.position, Waiter { since: Instant::now(), granted });
            let _ = wait.await;
        }

        permit
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        let mut waiting = self.queue.waiting.borrow_mut();
        if waiting.remove(&self.position).is_some() {
            return;
        }

        let is_congested = waiting.values().next().is_some_and(|oldest| oldest.since.elapsed() >= CONGESTION_DELAY);
        let next = if is_congested { waiting.pop_last() } else { waiting.pop_first() };
        match next {
            Some((_, next)) => {
                let _ = next.granted.send(());
            }
            None => self.queue.permits_in_use.update(|count| count - 1),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{
        pin::Pin,
        task::{Context, Poll, Waker},
    };

    fn poll<F: Future>(future: &mut Pin<Box<F>>) -> Option<F::Output> {
        match future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(output) => Some(output),
            Poll::Pending => None,
        }
    }

    fn take_all(queue: &HandshakeQueue) -> Vec<Permit<'_>> {
        std::iter::from_fn(|| poll(&mut Box::pin(queue.acquire()))).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn the_oldest_socket_goes_first_until_the_queue_is_congested() {
        let queue = HandshakeQueue::default();
        let mut held = take_all(&queue);
        let mut waiting = [(); 3].map(|()| Box::pin(queue.acquire()));
        assert!(waiting.iter_mut().all(|socket| poll(socket).is_none()));

        held.pop();

        let oldest = poll(&mut waiting[0]).unwrap();
        tokio::time::advance(CONGESTION_DELAY).await;
        drop(oldest);
        assert!(poll(&mut waiting[1]).is_none());
        assert!(poll(&mut waiting[2]).is_some());
        assert!(poll(&mut waiting[1]).is_some(), "an old socket is served once no newer one waits");
    }

    #[tokio::test]
    async fn a_socket_that_closes_before_or_after_its_grant_keeps_no_permit() {
        let queue = HandshakeQueue::default();
        let held = take_all(&queue);
        let mut waiting = [(); 2].map(|()| Box::pin(queue.acquire()));
        assert!(waiting.iter_mut().all(|socket| poll(socket).is_none()));
        let [before, after] = waiting;
        drop((before, held, after));
        assert_eq!(take_all(&queue).len(), HANDSHAKES_STARTING_MAX);
    }
}
