//! What a publisher hears of its message, now or later.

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

/// Whether all recipients have a message, or the verdict if not.
pub(crate) type Taken = Result<(), PublishVerdict>;

/// A queue was found full only after other subscribers may have received the message.
pub(crate) const REJECTED_LATE: PublishVerdict = PublishVerdict::QueueFull { may_have_happened: true };

/// A publish counts only while this node holds its lease: without it, the other nodes may have stopped routing to it.
pub(crate) fn taken_under_lease(lease: &dyn LeaseGate, incarnation: Incarnation) -> Taken {
    if lease.may_serve(incarnation) { Ok(()) } else { Err(PublishVerdict::Failed) }
}

/// What became of a publish.
#[derive(Debug)]
pub enum Published {
    /// It is decided.
    Now(PublishVerdict),
    /// The sessions of this node have it; whether those of the other nodes have is not known yet, or a slow consumer is
    /// waited for.
    Later(LaterVerdict),
    /// It is to be retained before anybody gets it, or its receiver has to be looked up. Nothing that the client publishes
    /// after it may be handed on before this resolves, to `Now` or `Later`.
    First(BeforeDelivery),
}

/// What a publish waits for before it is handed on.
pub struct BeforeDelivery(pub(crate) Pin<Box<dyn Future<Output = Published> + Send>>);

impl Future for BeforeDelivery {
    type Output = Published;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Published> {
        self.0.as_mut().poll(cx)
    }
}

impl fmt::Debug for BeforeDelivery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("FirstSteps")
    }
}

impl Published {
    /// Goes on once the message is handed on, with `Now` or `Later`.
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

    /// Accepted only if others who want the message have it, too.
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

    /// The verdict, however long it takes.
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

/// The verdict of a publish, once the other nodes have answered and slow consumers are eased. Resolves in any case: a
/// silent node is fenced, and a wait is bounded.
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
        f.debug_struct("LaterVerdict").field("matched", &self.matched).finish_non_exhaustive()
    }
}
