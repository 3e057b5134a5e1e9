//! A bounded queue for openraft, whose core polls three mostly empty queues several times for each message.
//!
//! With one lock, such a poll costs a fraction of what it does with tokio's channel.

use openraft::rt::mpsc::{self, MpscReceiver, MpscSender, MpscWeakSender, SendError, TryRecvError};
use parking_lot::Mutex;
use std::{
    collections::VecDeque,
    future::poll_fn,
    ops::RangeInclusive,
    sync::{Arc, Weak},
    task::{Poll, Waker, ready},
};
use tokio::{sync::Notify, task::coop::poll_proceed};

pub struct Mpsc;

pub struct Sender<T>(Arc<SendingSide<T>>);

pub struct WeakSender<T>(Weak<SendingSide<T>>);

pub struct Receiver<T>(Arc<Shared<T>>);

/// Closes the queue when the last sender is dropped.
struct SendingSide<T>(Arc<Shared<T>>);

struct Shared<T> {
    state: Mutex<State<T>>,
    capacity: usize,
    has_capacity: Notify,
}

struct State<T> {
    queue: VecDeque<T>,
    receiver: Option<Waker>,
    is_closed: bool,
}

impl mpsc::Mpsc for Mpsc {
    type Sender<T: Send> = Sender<T>;
    type Receiver<T: Send> = Receiver<T>;
    type WeakSender<T: Send> = WeakSender<T>;

    fn channel<T: Send>(capacity: usize) -> (Sender<T>, Receiver<T>) {
        let state = Mutex::new(State { queue: VecDeque::new(), receiver: None, is_closed: false });
        let shared = Arc::new(Shared { state, capacity, has_capacity: Notify::new() });
        (Sender(Arc::new(SendingSide(Arc::clone(&shared)))), Receiver(shared))
    }

    fn buffer_size_range() -> RangeInclusive<usize> {
        1..=usize::MAX
    }
}

impl<T> Shared<T> {
    fn pop(&self, state: &mut State<T>) -> Option<T> {
        if state.queue.len() == self.capacity {
            self.has_capacity.notify_waiters();
        }
        state.queue.pop_front()
    }
}

impl<T: Send> MpscSender<Mpsc, T> for Sender<T> {
    async fn send(&self, message: T) -> Result<(), SendError<T>> {
        let shared = &*self.0.0;
        let receiver = loop {
            let has_capacity = {
                let mut state = shared.state.lock();
                if state.is_closed {
                    return Err(SendError(message));
                }

                if state.queue.len() < shared.capacity {
                    state.queue.push_back(message);
                    break state.receiver.take();
                }

                // Created under the lock, so that it receives the next notification.
                shared.has_capacity.notified()
            };
            has_capacity.await;
        };

        receiver.into_iter().for_each(Waker::wake);
        Ok(())
    }

    fn downgrade(&self) -> WeakSender<T> {
        WeakSender(Arc::downgrade(&self.0))
    }
}

impl<T: Send> MpscWeakSender<Mpsc, T> for WeakSender<T> {
    fn upgrade(&self) -> Option<Sender<T>> {
        self.0.upgrade().map(Sender)
    }
}

impl<T: Send> MpscReceiver<T> for Receiver<T> {
    fn recv(&mut self) -> impl Future<Output = Option<T>> + Send {
        poll_fn(|context| {
            let mut state = self.0.state.lock();
            if state.queue.is_empty() && !state.is_closed {
                state.receiver.get_or_insert_with(|| context.waker().clone()).clone_from(context.waker());
                return Poll::Pending;
            }

            ready!(poll_proceed(context)).made_progress();
            Poll::Ready(self.0.pop(&mut state))
        })
    }

    fn try_recv(&mut self) -> Result<T, TryRecvError> {
        let mut state = self.0.state.lock();
        self.0.pop(&mut state).ok_or(if state.is_closed { TryRecvError::Disconnected } else { TryRecvError::Empty })
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        Sender(Arc::clone(&self.0))
    }
}

impl<T> Clone for WeakSender<T> {
    fn clone(&self) -> Self {
        WeakSender(Weak::clone(&self.0))
    }
}

impl<T> Drop for SendingSide<T> {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.is_closed = true;
        let receiver = state.receiver.take();
        drop(state);
        receiver.into_iter().for_each(Waker::wake);
    }
}

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        let closed = State { queue: VecDeque::new(), receiver: None, is_closed: true };
        // The messages are dropped outside the lock, because one may contain a sender.
        let _unread = std::mem::replace(&mut *self.0.state.lock(), closed);
        self.0.has_capacity.notify_waiters();
    }
}
