//! Signals from other tasks to a connection's task: a close request or a keep-alive change. A close request needs no
//! queue space, takes priority over everything else and cannot be missed.

use parking_lot::Mutex;
use rollcall_session::CloseReason;
use std::{
    sync::{
        OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Waker},
};

/// Any task may set a signal; only the connection's own task polls them.
#[derive(Debug, Default)]
pub(crate) struct ConnectionSignals {
    /// True once a close was requested. From then on, only the final disconnect packet may be sent.
    closing: AtomicBool,
    /// A close request that takes effect when the connection's QoS 2 handshakes have finished.
    deferred: OnceLock<CloseReason>,
    inner: Mutex<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    close_reason: Option<CloseReason>,
    /// A new keep-alive that the connection's task has not polled yet.
    keep_alive_s: Option<u16>,
    waker: Option<Waker>,
    closed: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ConnectionSignal {
    /// The connection must close. Every later poll returns this signal again.
    Close(CloseReason),
    /// The keep-alive has changed to this many seconds. Each change is returned once.
    KeepAlive(u16),
}

impl ConnectionSignals {
    /// Requests a close. The first reason wins, except that a lost lease overrides any other. Returns false if the
    /// connection is already closed or closing.
    pub(crate) fn request_close(&self, reason: CloseReason) -> bool {
        self.closing.store(true, Ordering::SeqCst);

        let (is_first_request, waker) = {
            let mut inner = self.inner.lock();
            if inner.closed {
                return false;
            }

            let is_first_request = inner.close_reason.is_none();
            if is_first_request || reason == CloseReason::NodeLost {
                inner.close_reason = Some(reason);
            }

            (is_first_request, inner.waker.take())
        };

        if let Some(waker) = waker {
            waker.wake();
        }

        is_first_request
    }

    /// Stores a close request for the connection's task to apply later, and wakes the task. The first request wins.
    pub(crate) fn defer_close(&self, reason: CloseReason) {
        self.deferred.get_or_init(|| reason);
        let waker = self.inner.lock().waker.take();
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    pub(crate) fn deferred_reason(&self) -> Option<CloseReason> {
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

    /// Makes the connection's task poll again. Returns false if the connection is closed.
    pub(crate) fn wake(&self) -> bool {
        let (is_open, waker) = {
            let mut inner = self.inner.lock();
            (!inner.closed, inner.waker.take())
        };

        if let Some(waker) = waker {
            waker.wake();
        }

        is_open
    }

    /// Returns true if a close was requested or the connection is closed.
    #[inline]
    pub(crate) fn is_closing(&self) -> bool {
        self.closing.load(Ordering::SeqCst)
    }

    pub(crate) fn close_reason(&self) -> Option<CloseReason> {
        self.inner.lock().close_reason
    }

    /// Polls for the next signal. A close request takes priority.
    pub(crate) fn poll(&self, cx: &mut Context<'_>) -> Poll<ConnectionSignal> {
        let mut inner = self.inner.lock();
        if let Some(reason) = inner.close_reason {
            return Poll::Ready(ConnectionSignal::Close(reason));
        }

        if let Some(keep_alive_s) = inner.keep_alive_s.take() {
            return Poll::Ready(ConnectionSignal::KeepAlive(keep_alive_s));
        }

        match &mut inner.waker {
            Some(waker) => waker.clone_from(cx.waker()),
            none => *none = Some(cx.waker().clone()),
        }

        Poll::Pending
    }

    pub(crate) fn mark_closed(&self) {
        self.closing.store(true, Ordering::SeqCst);
        let mut inner = self.inner.lock();
        inner.closed = true;
        inner.waker = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn poll(order: &ConnectionSignals) -> Poll<ConnectionSignal> {
        order.poll(&mut Context::from_waker(Waker::noop()))
    }

    #[test]
    fn the_first_close_signal_wins_and_a_lost_lease_makes_it_silent() {
        let order = ConnectionSignals::default();
        assert_eq!((poll(&order), order.is_closing()), (Poll::Pending, false));
        assert!(order.request_close(CloseReason::Takeover));
        assert!(order.is_closing());
        assert!(!order.request_close(CloseReason::Kick), "the first order counts");
        assert_eq!(poll(&order), Poll::Ready(ConnectionSignal::Close(CloseReason::Takeover)));
        assert_eq!(poll(&order), Poll::Ready(ConnectionSignal::Close(CloseReason::Takeover)));

        order.request_close(CloseReason::NodeLost);
        assert_eq!(
            poll(&order),
            Poll::Ready(ConnectionSignal::Close(CloseReason::NodeLost)),
            "a lost lease silences the farewell"
        );
    }

    #[test]
    fn a_keep_alive_change_is_signalled_once_and_a_close_takes_priority() {
        let order = ConnectionSignals::default();
        order.change_keep_alive(60);
        order.change_keep_alive(90);
        assert!(!order.is_closing());
        assert_eq!(poll(&order), Poll::Ready(ConnectionSignal::KeepAlive(90)), "the last one counts");
        assert_eq!(poll(&order), Poll::Pending);

        order.change_keep_alive(30);
        order.request_close(CloseReason::Kick);
        assert_eq!(poll(&order), Poll::Ready(ConnectionSignal::Close(CloseReason::Kick)));
    }

    #[test]
    fn a_closed_connection_ignores_signals() {
        let order = ConnectionSignals::default();
        order.mark_closed();
        assert!(!order.request_close(CloseReason::Kick));
        assert!(order.is_closing());
    }
}
