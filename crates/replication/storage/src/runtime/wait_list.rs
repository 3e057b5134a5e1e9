//! The tasks that wait for a change of one watch channel.
//!
//! openraft's tasks start and cancel a wait in every round of their loops. With tokio's `Notify`, each of them would
//! lock the list to enter it, and again to leave it. Here a waiter stays in the list, and a wait only sets its flag.

use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use smallvec::SmallVec;
use std::{
    future::poll_fn,
    sync::{
        Arc,
        atomic::{
            AtomicBool, AtomicUsize,
            Ordering::{Relaxed, SeqCst},
        },
    },
    task::{Poll, Waker},
};

/// The number of tasks that can be woken without an allocation: one for each follower, and the group's own.
const USUAL_WAITERS: usize = 6;

#[derive(Default)]
pub(super) struct WaitList {
    waiters: Mutex<Vec<Arc<Waiter>>>,
}

/// A place in a [`WaitList`], for one wait at a time.
pub(super) struct Waiter {
    is_waiting: AtomicBool,
    waker: AtomicWaker,
    /// The waiter's index in the list. It is read and written only while the list is locked.
    index: AtomicUsize,
}

/// Clears the waiter's flag when its wait ends or is cancelled, so that a later change wakes no task in vain.
struct ActiveWait<'a>(&'a Waiter);

impl WaitList {
    pub(super) fn join(&self) -> Arc<Waiter> {
        let mut waiters = self.waiters.lock();
        let waiter = Arc::new(Waiter {
            is_waiting: AtomicBool::new(false),
            waker: AtomicWaker::new(),
            index: AtomicUsize::new(waiters.len()),
        });

        waiters.push(Arc::clone(&waiter));
        waiter
    }

    pub(super) fn leave(&self, waiter: &Waiter) {
        let mut waiters = self.waiters.lock();
        let index = waiter.index.load(Relaxed);
        waiters.swap_remove(index);

        if let Some(moved) = waiters.get(index) {
            moved.index.store(index, Relaxed);
        }
    }

    /// Wakes the tasks that are waiting now. The caller has already made the change that they wait for.
    pub(super) fn wake_all(&self) {
        let mut wakers = SmallVec::<Waker, USUAL_WAITERS>::new();
        for waiter in self.waiters.lock().iter() {
            if waiter.is_waiting.load(SeqCst)
                && let Some(waker) = waiter.waker.take()
            {
                wakers.push(waker);
            }
        }

        // Waking can drop a task together with its waiters, so the list must be unlocked by now.
        for waker in wakers {
            waker.wake();
        }
    }
}

impl Waiter {
    /// Waits until `condition` holds. It must read what it depends on with `SeqCst`.
    pub(super) fn wait_until(&self, condition: impl Fn() -> bool) -> impl Future<Output = ()> {
        self.is_waiting.store(true, SeqCst);
        let wait = ActiveWait(self);

        poll_fn(move |context| {
            if condition() {
                return Poll::Ready(());
            }

            // A change just before the registration found no waker, so the condition is checked again.
            wait.register(context.waker());
            if condition() { Poll::Ready(()) } else { Poll::Pending }
        })
    }
}

impl ActiveWait<'_> {
    fn register(&self, waker: &Waker) {
        self.0.waker.register(waker);
    }
}

impl Drop for ActiveWait<'_> {
    fn drop(&mut self) {
        self.0.is_waiting.store(false, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::task::{Context, Wake};

    #[derive(Default)]
    struct WakeCount(AtomicUsize);

    impl Wake for WakeCount {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, SeqCst);
        }
    }

    fn begin_wait(waiter: &Waiter) -> (impl Sized, Arc<WakeCount>) {
        let count = Arc::new(WakeCount::default());
        let waker = Waker::from(Arc::clone(&count));

        let mut wait = Box::pin(waiter.wait_until(|| false));
        assert!(wait.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());

        (wait, count)
    }

    #[test]
    fn a_cancelled_wait_is_not_woken_and_the_next_one_is() {
        let list = WaitList::default();
        let waiter = list.join();

        let (cancelled, count) = begin_wait(&waiter);
        drop(cancelled);
        list.wake_all();
        assert_eq!(count.0.load(SeqCst), 0);

        let (_wait, count) = begin_wait(&waiter);
        list.wake_all();
        assert_eq!(count.0.load(SeqCst), 1);
    }

    #[test]
    fn waiters_leave_in_any_order_and_the_others_are_still_woken() {
        let list = WaitList::default();
        let waiters: Vec<_> = (0..4).map(|_| list.join()).collect();
        let waits: Vec<_> = waiters.iter().map(|waiter| begin_wait(waiter)).collect();

        list.leave(&waiters[0]);
        list.leave(&waiters[3]);
        list.wake_all();

        let counts: Vec<_> = waits.iter().map(|(_, count)| count.0.load(SeqCst)).collect();
        assert_eq!(counts, [0, 1, 1, 0]);
    }
}
