//! The outcome of a publish, which is either known immediately or resolved by a future.

use futures_util::future::BoxFuture;
use rollcall_contracts::LeaseGate;
use rollcall_session::PublishVerdict;
use rollcall_types::Incarnation;
use std::{
    fmt,
    future::Future,
    pin::Pin,
    task::{Context, Poll, ready},
};

/// `Ok` if all recipients have the message; otherwise the failure to report to the publisher.
pub(crate) type Taken = Result<(), PublishVerdict>;

/// The outcome when a queue is found full after other subscribers may already have received the message.
pub(crate) const REJECTED_LATE: PublishVerdict = PublishVerdict::QueueFull { may_have_happened: true };

/// Fails a publish if this node has lost its lease, because the other nodes may have stopped routing to it.
pub(crate) fn taken_under_lease(lease: &dyn LeaseGate, incarnation: Incarnation) -> Taken {
    if lease.may_serve(incarnation) { Ok(()) } else { Err(PublishVerdict::Failed) }
}

/// The state of a publish when the call that started it returns.
#[derive(Debug)]
pub enum Published {
    /// The outcome is known.
    Now(PublishVerdict),
    /// The local sessions have the message. The outcome waits for other nodes or for a slow consumer.
    Later(LaterVerdict),
    /// The message must be retained, or its recipient looked up, before it is dispatched. The caller must not dispatch
    /// the client's later messages until this resolves to [`Published::Now`] or [`Published::Later`].
    First(BeforeDelivery),
}

/// The work that must finish before a message is dispatched.
pub struct BeforeDelivery(pub(crate) Pin<Box<dyn Future<Output = Published> + Send>>);

impl Future for BeforeDelivery {
    type Output = Published;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Published> {
        self.0.as_mut().poll(cx)
    }
}

impl fmt::Debug for BeforeDelivery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PreDispatchFuture")
    }
}

impl Published {
    /// Calls `next` with [`Published::Now`] or [`Published::Later`] once the message is dispatched.
    pub(crate) fn then(mut self, next: impl FnOnce(Published) -> Published + Send + 'static) -> Published {
        if !matches!(self, Published::First(_)) {
            return next(self);
        }
        Published::First(BeforeDelivery(Box::pin(async move {
            while let Published::First(first) = self {
                self = first.await;
            }
            next(self)
        })))
    }

    /// Makes acceptance also depend on `others`, the delivery to further recipients.
    pub(crate) fn and(self, others: BoxFuture<'static, Taken>) -> Published {
        self.then(|published| {
            let all = match published {
                Published::Now(PublishVerdict::Accepted { .. }) => others,
                Published::Later(later) => Box::pin(async move { later.all.await.and(others.await) }),
                refused => return refused,
            };
            Published::Later(LaterVerdict { matched: true, all })
        })
    }

    /// Waits for the final outcome, without a timeout.
    pub async fn verdict(self) -> PublishVerdict {
        let mut published = self;
        loop {
            published = match published {
                Published::Now(verdict) => return verdict,
                Published::Later(later) => return later.await,
                Published::First(first) => first.await,
            };
        }
    }
}

/// Resolves to the outcome of a publish once the other nodes have responded and the backpressure wait has ended. It
/// always resolves, because an unresponsive node is fenced and the backpressure wait is bounded.
pub struct LaterVerdict {
    pub(crate) matched: bool,
    pub(crate) all: Pin<Box<dyn Future<Output = Taken> + Send>>,
}

impl Future for LaterVerdict {
    type Output = PublishVerdict;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<PublishVerdict> {
        let all = ready!(self.all.as_mut().poll(cx));
        Poll::Ready(all.err().unwrap_or(PublishVerdict::Accepted { matched: self.matched }))
    }
}

impl fmt::Debug for LaterVerdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PublishOutcomeFuture").field("matched", &self.matched).finish_non_exhaustive()
    }
}
