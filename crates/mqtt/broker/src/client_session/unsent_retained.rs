//! Tracks the retained messages that a client's new subscriptions have not received yet. The client's later requests
//! wait for them, so that no reply overtakes them, and no publish of its own replaces a value before it is read.

use crate::{
    batch,
    client_session::{ClientSession, Inner},
    order_timeouts::OrderWait,
};
use rollcall_types::BootTime;
use std::{
    sync::{Arc, atomic::Ordering},
    task::{Context, Poll, Waker},
};

/// The limit of a wait for messages that are already read. A client may withhold its acknowledgements until it has the
/// reply, or have a backlog ahead of them, and its library gives up on a request after a few seconds.
const SEND_TIMEOUT_MS: u64 = 3000;

#[derive(Debug, Default)]
pub(super) struct UnsentRetained {
    /// The subscriptions whose retained messages are not all queued, or copied into the inbox.
    reads: u32,
    /// The number of queued messages up to the last retained one.
    queued: u32,
    /// When the latest read was requested.
    requested_at: BootTime,
    /// Set when a wait has ended early. The same reads then delay no further request.
    is_abandoned: bool,
    /// Wakes the read that continues when `queued` is 0.
    reader: Option<Waker>,
}

impl UnsentRetained {
    #[inline]
    pub(super) fn count_sent(&mut self) {
        self.queued = self.queued.saturating_sub(1);
        if let Some(reader) = self.reader.take_if(|_| self.queued == 0) {
            batch::wake(reader);
        }
    }

    /// Returns `Ready` if the queued retained messages are sent.
    pub(super) fn poll_sent(&mut self, cx: &Context<'_>) -> Poll<()> {
        self.reader = (self.queued > 0).then(|| cx.waker().clone());
        if self.queued > 0 { Poll::Pending } else { Poll::Ready(()) }
    }
}

/// A subscription's read of the retained store, which is pending until this value is dropped.
pub(crate) struct PendingRead(Arc<ClientSession>);

impl PendingRead {
    pub(crate) fn begin(session: &Arc<ClientSession>, now: BootTime) -> Self {
        let mut inner = session.inner.lock();
        let unsent = &mut inner.unsent_retained;
        if unsent.reads == 0 {
            unsent.is_abandoned = false;
        }
        unsent.reads += 1;
        unsent.requested_at = now;

        session.may_owe_retained.store(true, Ordering::Relaxed);
        PendingRead(session.clone())
    }
}

impl Drop for PendingRead {
    fn drop(&mut self) {
        let mut inner = self.0.inner.lock();
        inner.unsent_retained.reads -= 1;
        let is_last = inner.unsent_retained.reads == 0;
        let waker = inner.waker.take_if(|_| is_last);
        drop(inner);

        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

/// One request's wait for retained messages.
#[derive(Clone, Copy, Debug)]
pub struct RetainedWait {
    /// The limit of the wait, measured from the latest SUBACK.
    pub timeout_ms: u64,
    /// Since when the client's packets have been waiting for retained messages. They all share one limit.
    pub waiting_since: BootTime,
}

impl RetainedWait {
    /// Returns the time until which the request must still wait, or `None` if it may proceed. The waker is woken when
    /// more messages can be sent.
    pub(crate) fn check(self, session: &ClientSession, waker: &Waker, now: BootTime) -> Option<BootTime> {
        let mut inner = session.inner.lock();
        let deadline = inner.retained_deadline(self);

        match deadline {
            Some(deadline) if now < deadline => {
                inner.waker = Some(waker.clone());
                return Some(deadline);
            }
            Some(_) => inner.unsent_retained.is_abandoned = true,
            None => {}
        }

        session.may_owe_retained.store(false, Ordering::Relaxed);
        drop(inner);

        if deadline.is_some() {
            OrderWait::RetainedBeforeRequest.record_timeout();
        }
        None
    }

    pub(crate) fn abandon(session: &ClientSession) {
        session.inner.lock().unsent_retained.is_abandoned = true;
    }
}

impl Inner {
    /// Call it after retained messages were added to the queue.
    pub(super) fn mark_retained_queued(&mut self) {
        self.unsent_retained.queued = u32::try_from(self.session.queue_usage(true).messages).unwrap_or(u32::MAX);
    }

    /// Returns `None` if there is nothing to wait for.
    fn retained_deadline(&self, wait: RetainedWait) -> Option<BootTime> {
        let unsent = &self.unsent_retained;
        if unsent.is_abandoned || self.ended {
            return None;
        }

        let start = unsent.requested_at.min(wait.waiting_since);
        let is_queued = unsent.queued > 0 && self.session.has_queued_messages();
        if is_queued || self.inbox_read.has_unread_copies() {
            return Some(start.plus_ms(wait.timeout_ms.min(SEND_TIMEOUT_MS)));
        }

        (unsent.reads > 0).then(|| start.plus_ms(wait.timeout_ms))
    }
}
