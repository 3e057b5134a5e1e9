//! Skips the polls of a future that waits for a rare event, such as a shutdown, in a task that is busy with other work.

use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
};

/// Polls its future only after that future's own wake-up. Most signals take a shared lock in every poll.
pub struct WhenWoken<F> {
    future: Pin<Box<F>>,
    signal: Option<Arc<Signal>>,
}

struct Signal {
    is_woken: AtomicBool,
    task: Waker,
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::Release);
        self.task.wake_by_ref();
    }
}

impl<F: Future> WhenWoken<F> {
    pub fn new(future: F) -> Self {
        WhenWoken { future: Box::pin(future), signal: None }
    }

    #[cold]
    fn poll_future(&mut self, task: &Waker) -> Poll<F::Output> {
        let signal = Arc::new(Signal { is_woken: AtomicBool::new(false), task: task.clone() });
        let result = self.future.as_mut().poll(&mut Context::from_waker(&Waker::from(Arc::clone(&signal))));
        self.signal = result.is_pending().then_some(signal);
        result
    }
}

impl<F: Future> Future for WhenWoken<F> {
    type Output = F::Output;

    #[inline]
    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let this = self.get_mut();
        match &this.signal {
            Some(signal) if !signal.is_woken.load(Ordering::Acquire) && signal.task.will_wake(context.waker()) => {
                Poll::Pending
            }
            _ => this.poll_future(context.waker()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{cell::RefCell, future::poll_fn};

    #[test]
    fn the_future_is_polled_only_after_its_wake_up_or_by_another_task() {
        let task = || Arc::new(Signal { is_woken: AtomicBool::new(false), task: Waker::noop().clone() });
        let first = task();
        let second = task();
        let wakers = RefCell::new(Vec::new());
        let mut future = WhenWoken::new(poll_fn(|context| {
            wakers.borrow_mut().push(context.waker().clone());
            Poll::<()>::Pending
        }));

        let mut polls_after = |task: &Arc<Signal>| {
            let waker = Waker::from(Arc::clone(task));
            assert!(Pin::new(&mut future).poll(&mut Context::from_waker(&waker)).is_pending());
            wakers.borrow().len()
        };
        assert_eq!([&first, &first, &second, &second].map(&mut polls_after), [1, 1, 2, 2]);

        wakers.borrow()[1].wake_by_ref();
        assert!(second.is_woken.load(Ordering::Acquire));
        assert_eq!([&second, &second].map(&mut polls_after), [3, 3]);
    }
}
