//! A message that must wait before it is routed: for its commit, lookups, conditions or earlier messages.
//!
//! Its lookups start when it arrives, so those of consecutive messages overlap. Its recipients are chosen once, when all
//! earlier messages of the publisher are routed.

use crate::{
    delivery::outcome::{PreDispatchFuture, PublishOutcomeFuture, PublishProgress},
    inboxes::write::CAPACITY_TIMEOUT,
    locations::{Locations, PendingLocations},
    pause_timeout::timeout_after_pause,
    publish::{Publisher, origin::Origin},
    retained::in_flight::InFlightGuard,
};
use futures_util::future::BoxFuture;
use rollcall_contracts::{CapacityWait, MessageFields};
use rollcall_inbox::counted_bytes;
use rollcall_session::{CloseReason, PublishOutcome};
use rollcall_types::{Message, QoS, QueuePolicy};
use std::{
    collections::HashSet,
    sync::{Arc, atomic::Ordering},
};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

/// The state of a message whose turn has come: all earlier messages of its publisher are routed.
#[derive(Clone)]
pub(super) struct Turn {
    pub(super) locations: Locations,
    /// True if the message waited in the background queue, so the publisher's later messages may already be accepted.
    is_queued: bool,
}

pub(super) struct Unrouted<O> {
    publisher: Arc<Publisher>,
    from: O,
    message: Arc<Message>,
    in_flight: Option<Arc<InFlightGuard>>,
}

impl<O: Origin> Unrouted<O> {
    pub(super) fn new(publisher: &Arc<Publisher>, from: &O, message: &Arc<Message>) -> Self {
        Unrouted { publisher: publisher.clone(), from: from.clone(), message: message.clone(), in_flight: None }
    }

    /// Keeps the guard until the message is routed.
    pub(super) fn holding(self, guard: Arc<InFlightGuard>) -> Self {
        Unrouted { in_flight: Some(guard), ..self }
    }

    /// Starts the message's lookups, and routes it when they are done. Usually that happens in the background, but some
    /// publishers without a connection wait for it. `is_first` is true if none of the publisher's messages is waiting.
    pub(super) fn route_later(self, is_first: bool) -> PublishProgress {
        let pending = self.begin_lookups();

        // The caller either waits until the message is routed, or continues while it waits in the background queue.
        let caller_waits = if self.from.is_source() {
            // A source repeats a rejected message, so its next one must not be accepted yet.
            !pending.has_lookups() || self.publisher.config.queue_policy == QueuePolicy::Reject
        } else {
            // Concurrent HTTP requests have no order, even if they use one client id.
            pending.has_lookups() && self.from.connection().is_none()
        };
        if is_first && caller_waits {
            return preparing(
                async move { self.route(Turn { locations: pending.finish().await, is_queued: false }).await },
            );
        }

        let connection_end = if pending.has_lookups() { self.connection_end() } else { None };

        // A later retained message on this topic can be stored while this one waits. New subscriptions must know that.
        let in_flight = self.publisher.retained.in_flight.track(&self.message.topic);
        self.holding(in_flight).enqueue(async move { Ok(locate_until(pending, connection_end).await) })
    }

    /// Routes a retained message in the background once `commit` succeeds. The lookups follow the commit, so that a
    /// client that subscribes after them finds the message in the store.
    pub(super) fn route_after_commit(
        self,
        commit: impl Future<Output = Result<(), PublishOutcome>> + Send + 'static,
    ) -> PublishProgress {
        // `self` goes into the publisher's queue, so the future needs its own copy to start the lookups.
        let for_lookups = Unrouted::new(&self.publisher, &self.from, &self.message);
        let connection_end = self.connection_end();
        let commit_and_locate = async move {
            commit.await?;
            Ok(locate_until(for_lookups.begin_lookups(), connection_end).await)
        };

        // A topic that matches no pattern route needs no lookup.
        if self.publisher.peers.pattern_matches(&self.message.topic, self.message.qos).is_empty() {
            return self.enqueue(commit_and_locate);
        }

        // The queue polls one message at a time. A separate task lets the lookups of consecutive messages overlap.
        let task = self.publisher.publish_tasks.spawn(commit_and_locate);
        self.enqueue(async move { task.await.unwrap_or(Err(PublishOutcome::Failed)) })
    }

    /// Returns a token that is cancelled when the publisher's connection ends or is about to be taken over.
    pub(super) fn connection_end(&self) -> Option<CancellationToken> {
        self.from.connection().map(|from| from.lookup_waits.lock().get_or_insert_default().clone())
    }

    fn begin_lookups(&self) -> PendingLocations {
        self.publisher.locator.begin(self.from.incarnation(), &self.message.topic, self.message.qos)
    }

    /// Routes the message in the background, so that the publisher's connection is still read.
    fn enqueue(
        self,
        locate: impl Future<Output = Result<Locations, PublishOutcome>> + Send + 'static,
    ) -> PublishProgress {
        let unrouted = self.publisher.delivery.unrouted.clone();
        let (sender, receiver) = oneshot::channel();
        let client_id = self.from.client_id().clone();
        let bytes = counted_bytes(&self.message) as usize;

        // The queue polls this future once the publisher's earlier messages are routed.
        unrouted.push(Some(client_id), (bytes, HashSet::new()), async move {
            let _in_flight = self.in_flight.clone();
            let lookup_result = locate.await;
            if self.follows_abandoned_message() {
                return;
            }

            let progress = match lookup_result {
                Ok(locations) => self.route(Turn { locations, is_queued: true }).await,
                Err(outcome) => PublishProgress::Complete(outcome),
            };
            let _ = sender.send(progress.dispatched().await);
        });

        // The sender is dropped if the message is abandoned. `Err` also carries the outcome "accepted, but unmatched".
        let deliveries = Box::pin(async move {
            match receiver.await.map_err(|_| PublishOutcome::Failed)?.outcome().await {
                PublishOutcome::Accepted { matched: true } => Ok(()),
                other => Err(other),
            }
        });
        PublishProgress::Pending(PublishOutcomeFuture { matched: true, deliveries })
    }

    /// Returns true if an earlier message of the connection has failed. The client will resend it, so this one must not
    /// be routed ahead of it.
    fn follows_abandoned_message(&self) -> bool {
        self.message.qos > QoS::AtMostOnce
            && self.from.connection().is_some_and(|from| from.has_abandoned_publish.load(Ordering::Relaxed))
    }

    /// Evaluates the conditions and routes the message, now that its turn has come.
    fn route(self, turn: Turn) -> PreDispatchFuture {
        let Unrouted { publisher, from, mut message, .. } = self;
        PreDispatchFuture(Box::pin(async move {
            // An attempt returns `Ok` if it routed the message, `Err` with a tagged copy that must be routed instead,
            // or `None` if the evaluator must evaluate conditions and call it again. A message is tagged only once, so
            // the loop repeats at most once.
            loop {
                let attempt = |fields: &MessageFields<'_>| {
                    let _routing = publisher.inboxes.routing.enter();
                    // A subscription may have started to change its delivery path while the message waited.
                    match publisher.inboxes.tagger.tag(fields.message()) {
                        Some(tagged) => Some(Err(tagged)),
                        None => publisher.try_route(&from, fields, Some(&turn)).map(Ok),
                    }
                };

                let routed = publisher.evaluator.run(&message, Some(from.client_id()), attempt).await;
                match routed {
                    Ok(progress) => return progress,
                    Err(tagged) => message = tagged,
                }
            }
        }))
    }

    /// Routes the message again once a full inbox group has capacity. After a timeout the publish fails, unless the
    /// message is queued and cannot be abandoned.
    pub(super) fn route_after(self, capacity_wait: CapacityWait, turn: Option<Turn>) -> PublishProgress {
        preparing(async move {
            let has_capacity =
                timeout_after_pause(&*self.publisher.lease, CAPACITY_TIMEOUT, capacity_wait).await.is_ok();
            match turn {
                // After a timeout, a queued message that must not fail is routed again, and so waits again.
                Some(turn) if has_capacity || (turn.is_queued && !self.try_abandon()) => self.route(turn).await,
                // The message has no lookup results yet.
                None if has_capacity => {
                    let locations = self.begin_lookups().finish().await;
                    self.route(Turn { locations, is_queued: false }).await
                }
                _ => PublishProgress::Complete(PublishOutcome::Failed),
            }
        })
    }

    /// Routes the message again once its recipients have the publisher's previous wills. After a timeout, it closes the
    /// connection, so that no retry follows the client's later messages.
    pub(super) fn route_after_wills(self, wills_wait: BoxFuture<'static, bool>, turn: Option<Turn>) -> PublishProgress {
        preparing(async move {
            if !wills_wait.await {
                if let Some(connection) = self.from.connection() {
                    connection.has_abandoned_publish.store(true, Ordering::Relaxed);
                    connection.request_close(CloseReason::NodeLost);
                }
                return PublishProgress::Complete(PublishOutcome::Failed);
            }

            let turn = match turn {
                Some(turn) => turn,
                None => Turn { locations: self.begin_lookups().finish().await, is_queued: false },
            };

            self.route(turn).await
        })
    }

    /// Decides whether a queued message that has timed out may fail. Its publisher's later messages may already be
    /// accepted, and a retry would follow them. So this returns false, and the message keeps waiting, until the
    /// publisher's connection or this node's incarnation has ended.
    pub(super) fn try_abandon(&self) -> bool {
        let Some(connection) = self.from.connection() else {
            // Among publishers without a connection, only a source needs its messages to stay in order.
            return !self.from.is_source() || self.publisher.lease.has_ended(self.from.incarnation());
        };

        // The flag keeps the connection's later messages from being routed ahead of the client's retry.
        let is_closed = !connection.may_send();
        connection.has_abandoned_publish.fetch_or(is_closed, Ordering::Relaxed);
        is_closed
    }
}

/// Waits for the lookups, or until the publisher's connection ends. In that case it returns no locations, so the
/// message goes to every node that announced the pattern. A longer wait would let the client's next connection overtake
/// it.
async fn locate_until(pending: PendingLocations, connection_end: Option<CancellationToken>) -> Locations {
    let Some(connection_end) = connection_end else { return pending.finish().await };
    tokio::select! {
        biased;
        locations = pending.finish() => locations,
        () = connection_end.cancelled() => Locations::default(),
    }
}

fn preparing(step: impl Future<Output = PublishProgress> + Send + 'static) -> PublishProgress {
    PublishProgress::Preparing(PreDispatchFuture(Box::pin(step)))
}
