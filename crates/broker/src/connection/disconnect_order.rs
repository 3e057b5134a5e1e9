//! Signals from other tasks to a connection's task: a close request or a keep-alive change. A close request needs no
//! queue space, takes priority over everything else and cannot be missed.

use parking_lot::Mutex;
use rollcall_session::Order;
use std::{
    sync::{
        OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Waker},
};

/// Any task may set a signal; only the connection's own task polls them.
#[derive(Debug, Default)]
pub(crate) struct DisconnectOrder {
    /// True once a close was requested. From then on, only the final disconnect packet may be sent.
    ended: AtomicBool,
    /// A close request that takes effect when the connection's QoS 2 handshakes have finished.
    deferred: OnceLock<Order>,
    inner: Mutex<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    order: Option<Order>,
    /// A new keep-alive that the connection's task has not polled yet.
    keep_alive_s: Option<u16>,
    waker: Option<Waker>,
    closed: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Ordered {
    /// The connection must close. Every later poll returns this signal again.
    End(Order),
    /// The keep-alive has changed to this many seconds. Each change is returned once.
    KeepAlive(u16),
}

impl DisconnectOrder {
    /// Requests a close. The first reason wins, except that a lost lease overrides any other. Returns false if the
    /// connection is already closed or closing.
    pub(crate) fn give(&self, order: Order) -> bool {
        self.ended.store(true, Ordering::SeqCst);
        let (first, waker) = {
            let mut inner = self.inner.lock();
            if inner.closed {
                return false;
            }
            let first = inner.order.is_none();
            if first || order == Order::NodeLost {
                inner.order = Some(order);
            }
            (first, inner.waker.take())
        };
        if let Some(waker) = waker {
            waker.wake();
        }
        first
    }

    /// Stores a close request for the connection's task to apply later, and wakes the task. The first request wins.
    pub(crate) fn defer(&self, order: Order) {
        self.deferred.get_or_init(|| order);
        let waker = self.inner.lock().waker.take();
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    pub(crate) fn deferred(&self) -> Option<Order> {
        self.deferred.get().copied()
    }

    /// Signals a new keep-alive, replacing any change that has not been polled yet.
    pub(crate) fn change_keep_alive(&self, keep_alive_s: u16) {
        let waker = {
            let mut inner = self.inner.lock();
            inner.keep_alive_s = Some(keep_alive_s);
            inner.waker.take()
        };
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Returns true if a close was requested or the connection is closed.
    pub(crate) fn is_ended(&self) -> bool {
        self.ended.load(Ordering::SeqCst)
    }

    pub(crate) fn get(&self) -> Option<Order> {
        self.inner.lock().order
    }

    /// Polls for the next signal. A close request takes priority.
    pub(crate) fn poll(&self, cx: &mut Context<'_>) -> Poll<Ordered> {
        let mut inner = self.inner.lock();
        if let Some(order) = inner.order {
            return Poll::Ready(Ordered::End(order));
        }
        if let Some(keep_alive_s) = inner.keep_alive_s.take() {
            return Poll::Ready(Ordered::KeepAlive(keep_alive_s));
        }
        match &mut inner.waker {
            Some(waker) => waker.clone_from(cx.waker()),
            none => *none = Some(cx.waker().clone()),
        }
        Poll::Pending
    }

    pub(crate) fn close(&self) {
        self.ended.store(true, Ordering::SeqCst);
        let mut inner = self.inner.lock();
        inner.closed = true;
        inner.waker = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn poll(order: &DisconnectOrder) -> Poll<Ordered> {
        order.poll(&mut Context::from_waker(Waker::noop()))
    }

    #[test]
    fn the_first_order_stands_and_a_lost_lease_silences_it() {
        let order = DisconnectOrder::default();
        assert_eq!((poll(&order), order.is_ended()), (Poll::Pending, false));
        assert!(order.give(Order::Takeover));
        assert!(order.is_ended());
        assert!(!order.give(Order::Kick), "the first order counts");
        assert_eq!(poll(&order), Poll::Ready(Ordered::End(Order::Takeover)));
        assert_eq!(poll(&order), Poll::Ready(Ordered::End(Order::Takeover)));
        order.give(Order::NodeLost);
        assert_eq!(poll(&order), Poll::Ready(Ordered::End(Order::NodeLost)), "a lost lease silences the farewell");
    }

    #[test]
    fn another_keep_alive_is_reported_once_and_behind_an_end() {
        let order = DisconnectOrder::default();
        order.change_keep_alive(60);
        order.change_keep_alive(90);
        assert!(!order.is_ended());
        assert_eq!(poll(&order), Poll::Ready(Ordered::KeepAlive(90)), "the last one counts");
        assert_eq!(poll(&order), Poll::Pending);
        order.change_keep_alive(30);
        order.give(Order::Kick);
        assert_eq!(poll(&order), Poll::Ready(Ordered::End(Order::Kick)));
    }

    #[test]
    fn a_closed_connection_takes_no_order() {
        let order = DisconnectOrder::default();
        order.close();
        assert!(!order.give(Order::Kick));
        assert!(order.is_ended());
    }
}
