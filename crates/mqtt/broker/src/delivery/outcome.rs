//! The outcome of a publish, which is either known immediately or resolved by a future.

use crate::batch;
use futures_util::{FutureExt as _, future::BoxFuture};
use rollcall_contracts::{LeaseGate, LeaseState, mutants::Mutant};
use rollcall_session::PublishOutcome;
use rollcall_types::{Incarnation, QoS};
use std::{
    fmt,
    future::Future,
    pin::Pin,
    task::{Context, Poll, ready},
};

/// `Ok` if all recipients have the message; otherwise the outcome to report to the publisher. That is a failure, or
/// [`UNMATCHED`].
pub(crate) type DeliveryResult = Result<(), PublishOutcome>;

/// The outcome when the destinations of a message turn out to have no subscriber.
pub(crate) const UNMATCHED: PublishOutcome = PublishOutcome::Accepted { matched: false };

/// The outcome when a queue is found full after other subscribers may already have received the message.
pub(crate) const REJECTED_LATE: PublishOutcome = PublishOutcome::QueueFull { may_have_happened: true };

/// Fails a publish if this node's incarnation has ended, because the other nodes may have stopped routing to it. While
/// the node is paused, it does not know yet whether the incarnation will continue, so the publish waits to find out.
pub(crate) async fn require_lease(qos: QoS, lease: &dyn LeaseGate, incarnation: Incarnation) -> DeliveryResult {
    if has_lease_for(qos, lease, incarnation) {
        return Ok(());
    }

    if !lease.has_ended(incarnation) && lease.until_resumed(incarnation).await {
        Ok(())
    } else {
        Err(PublishOutcome::Failed)
    }
}

/// Returns true if [`require_lease`] would succeed at once. The QoS 1 messages of a batch share one check. The session
/// remembers the outcome of a QoS 2 message, so that needs a check of its own.
#[inline]
pub(crate) fn has_lease_for(qos: QoS, lease: &dyn LeaseGate, incarnation: Incarnation) -> bool {
    let state = if qos == QoS::AtLeastOnce { batch::lease_state(lease, incarnation) } else { lease.state(incarnation) };
    state == LeaseState::Valid || (state == LeaseState::Paused && Mutant::PublishCompletedWhilePaused.is_on())
}

/// A failure takes precedence over a match, and a match over [`UNMATCHED`].
fn combine(first: PublishOutcome, second: DeliveryResult) -> DeliveryResult {
    match (first, second) {
        (PublishOutcome::Accepted { matched: true }, Err(UNMATCHED)) => Ok(()),
        (PublishOutcome::Accepted { .. }, second) => second,
        (failure, _) => Err(failure),
    }
}

/// The state of a publish when the call that started it returns.
#[derive(Debug)]
pub enum PublishProgress {
    /// The outcome is known.
    Complete(PublishOutcome),
    /// The message is ahead of the publisher's later ones. The outcome waits for a lookup, other nodes or a slow consumer.
    Pending(PublishOutcomeFuture),
    /// The message must be retained, or its recipient looked up, before it is dispatched. The caller must not dispatch
    /// the client's later messages until this resolves to [`PublishProgress::Complete`] or [`PublishProgress::Pending`].
    Preparing(PreDispatchFuture),
}

/// The work that must finish before a message is dispatched.
pub struct PreDispatchFuture(pub(crate) Pin<Box<dyn Future<Output = PublishProgress> + Send>>);

impl Future for PreDispatchFuture {
    type Output = PublishProgress;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<PublishProgress> {
        self.0.as_mut().poll(cx)
    }
}

impl fmt::Debug for PreDispatchFuture {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PreDispatchFuture")
    }
}

impl PublishProgress {
    /// Waits until the state is [`PublishProgress::Complete`] or [`PublishProgress::Pending`].
    pub async fn dispatched(mut self) -> PublishProgress {
        while let PublishProgress::Preparing(step) = self {
            self = step.await;
        }
        self
    }

    /// Calls `next` with [`PublishProgress::Complete`] or [`PublishProgress::Pending`] once the message is dispatched.
    pub(crate) fn after_dispatch(
        self,
        next: impl FnOnce(PublishProgress) -> PublishProgress + Send + 'static,
    ) -> PublishProgress {
        if !matches!(self, PublishProgress::Preparing(_)) {
            return next(self);
        }
        PublishProgress::Preparing(PreDispatchFuture(Box::pin(async move { next(self.dispatched().await) })))
    }

    /// Makes the publish succeed only if `others`, the delivery to further recipients, also succeeds. It is unmatched
    /// only if both are.
    pub(crate) fn also_wait_for(
        self,
        others: impl Future<Output = DeliveryResult> + Send + 'static,
    ) -> PublishProgress {
        self.after_dispatch(|progress| {
            let deliveries: BoxFuture<'static, DeliveryResult> = match progress {
                // No subscriber has matched so far, so `others` alone decides the outcome.
                PublishProgress::Complete(UNMATCHED) => Box::pin(others),
                PublishProgress::Complete(first @ PublishOutcome::Accepted { .. }) => {
                    Box::pin(others.map(move |others| combine(first, others)))
                }
                PublishProgress::Pending(first_outcome) => {
                    Box::pin(async move { combine(first_outcome.await, others.await) })
                }
                // The publish has already failed.
                failed => return failed,
            };

            PublishProgress::Pending(PublishOutcomeFuture { matched: true, deliveries })
        })
    }

    /// Keeps `guard` until the outcome is known.
    pub(crate) fn holding(self, guard: impl Send + 'static) -> PublishProgress {
        self.after_dispatch(|progress| match progress {
            PublishProgress::Pending(PublishOutcomeFuture { matched, deliveries }) => {
                let deliveries = Box::pin(deliveries.inspect(|_| drop(guard)));
                PublishProgress::Pending(PublishOutcomeFuture { matched, deliveries })
            }
            complete => complete,
        })
    }

    /// Waits for the final outcome, without a timeout.
    pub async fn outcome(self) -> PublishOutcome {
        let mut progress = self;
        loop {
            progress = match progress {
                PublishProgress::Complete(outcome) => return outcome,
                PublishProgress::Pending(outcome_future) => return outcome_future.await,
                PublishProgress::Preparing(preparation) => preparation.await,
            };
        }
    }
}

/// Resolves to the outcome of a publish once the other nodes have responded and the backpressure wait has ended. It
/// always resolves, because an unresponsive node is fenced and the backpressure wait is bounded.
pub struct PublishOutcomeFuture {
    pub(crate) matched: bool,
    pub(crate) deliveries: Pin<Box<dyn Future<Output = DeliveryResult> + Send>>,
}

impl Future for PublishOutcomeFuture {
    type Output = PublishOutcome;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<PublishOutcome> {
        match ready!(self.deliveries.as_mut().poll(cx)) {
            Ok(()) => Poll::Ready(PublishOutcome::Accepted { matched: self.matched }),
            Err(outcome) => Poll::Ready(outcome),
        }
    }
}

impl fmt::Debug for PublishOutcomeFuture {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PublishOutcomeFuture").field("matched", &self.matched).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unmatched_destination_hides_neither_a_match_nor_a_failure() {
        assert_eq!(combine(UNMATCHED, Err(UNMATCHED)), Err(UNMATCHED));
        assert_eq!(combine(UNMATCHED, Ok(())), Ok(()));
        assert_eq!(combine(PublishOutcome::Accepted { matched: true }, Err(UNMATCHED)), Ok(()));
        assert_eq!(combine(UNMATCHED, Err(PublishOutcome::Failed)), Err(PublishOutcome::Failed));
        assert_eq!(combine(PublishOutcome::Failed, Err(UNMATCHED)), Err(PublishOutcome::Failed));
    }
}
