//! Stores retained messages in the cluster and sends them to new subscriptions.
//!
//! A new subscription puts a request into a bounded queue, which `retained/delivery.rs` serves. The session's live
//! messages are held back briefly, so that the retained ones arrive first (`client_session/held_back.rs`).

mod candidates;
pub(crate) mod delivery;
pub(crate) mod in_flight;
pub(crate) mod inbox_copy;
mod peer_flush;
pub(crate) mod request;

use crate::{
    conditions::ConditionEvaluator,
    connection::Connection,
    delivery::LocalDelivery,
    metrics::{DropReason, Metrics},
    modifiers::Modifiers,
    resources::Resources,
    retained::{
        candidates::Candidates,
        delivery::{READ_CONCURRENCY, SchedulerCommand},
        in_flight::InFlight,
        peer_flush::PeerFlush,
        request::RetainedRequest,
    },
    session_limits::SessionLimits,
    subscriptions::Subscriptions,
    system_topics::SystemTopics,
};
use parking_lot::Mutex;
use rollcall_contracts::{
    LeaseGate, LossReason, RetainError, RetainedCommit, RetainedPosition, RetainedPublisher, RetainedStore,
    WritePosition,
};
use rollcall_session::{PublishOutcome, RequestedSubscription};
use rollcall_types::{ClientId, Message, QoS, RetainedVersion, split_shared};
use std::{num::NonZeroU32, sync::Arc, time::Duration};
use tokio::sync::{Semaphore, mpsc};
use tokio_util::task::TaskTracker;

/// Maximum number of subscriptions that wait for retained messages. Further requests are dropped and counted.
const REQUESTS_MAX: usize = 262_144;

/// Stores retained messages and sends them to new subscriptions.
pub struct Retained {
    session_limits: Arc<SessionLimits>,
    metrics: Arc<Metrics>,
    lease: Arc<dyn LeaseGate>,
    subscriptions: Arc<Subscriptions>,
    evaluator: Arc<ConditionEvaluator>,
    delivery: Arc<LocalDelivery>,
    system_topics: Arc<SystemTopics>,
    store: Option<Arc<dyn RetainedStore>>,
    pub(crate) peer_flush: PeerFlush,
    pub(crate) in_flight: Arc<InFlight>,
    /// The store's queues bound these tasks, and end them with the incarnation. A drain does not wait for them.
    late_commits: TaskTracker,
    /// Limits the number of subscriptions that wait for retained messages. Each holds one permit.
    permits: Arc<Semaphore>,
    /// Limits the pages that [`Self::may_match`] reads concurrently.
    read_permits: Semaphore,
    command_sender: mpsc::Sender<SchedulerCommand>,
    command_receiver: Mutex<Option<mpsc::Receiver<SchedulerCommand>>>,
}

impl Retained {
    pub(crate) fn new(
        resources: &Resources,
        delivery: &Arc<LocalDelivery>,
        system_topics: &Arc<SystemTopics>,
        retained_store: Option<Arc<dyn RetainedStore>>,
    ) -> Arc<Self> {
        let (command_sender, waiting) = mpsc::channel(REQUESTS_MAX);
        Arc::new(Retained {
            session_limits: resources.session_limits.clone(),
            metrics: resources.metrics.clone(),
            lease: resources.lease.clone(),
            subscriptions: resources.subscriptions.clone(),
            evaluator: resources.evaluator.clone(),
            delivery: delivery.clone(),
            system_topics: system_topics.clone(),
            store: retained_store,
            peer_flush: PeerFlush::new(resources),
            in_flight: InFlight::new(resources.peer_client.clone()),
            late_commits: TaskTracker::new(),
            permits: Arc::new(Semaphore::new(REQUESTS_MAX)),
            read_permits: Semaphore::new(READ_CONCURRENCY),
            command_sender,
            command_receiver: Mutex::new(Some(waiting)),
        })
    }

    /// Stores a retained message and waits for the commit. The error is the outcome to report to the publisher.
    pub(crate) async fn store_message(
        &self,
        message: &Arc<Message>,
        publisher: RetainedPublisher<'_>,
    ) -> Result<(), PublishOutcome> {
        let Some(store) = self.store.as_ref() else { return Ok(()) };
        match store.store_message(message.clone(), publisher).await {
            // A will is delivered in any case.
            Err(RetainError::Outdated) if publisher.position.is_some_and(WritePosition::is_will) => Ok(()),
            result => result.map_err(|error| self.record_failure(error)),
        }
    }

    /// Like [`Self::store_message`]. A message whose topic may have changed since `version` is rejected as for a limit.
    pub(crate) async fn store_delayed(
        &self,
        message: &Arc<Message>,
        publisher: &ClientId,
        version: RetainedVersion,
    ) -> Result<(), PublishOutcome> {
        let Some(store) = self.store.as_ref() else { return Ok(()) };
        let is_stored = store
            .store_delayed(message.clone(), publisher.as_str(), version)
            .await
            .map_err(|error| self.record_failure(error))?;
        if is_stored { Ok(()) } else { Err(PublishOutcome::RetainedLimit) }
    }

    /// Queues a retained message for the store. The caller sets the timeouts and records a failure.
    pub(crate) async fn submit(
        &self,
        message: &Arc<Message>,
        publisher: RetainedPublisher<'_>,
    ) -> Result<RetainedCommit, RetainError> {
        let Some(store) = self.store.as_ref() else { return Ok(Box::pin(std::future::ready(Ok(())))) };
        store.submit(message.clone(), publisher).await
    }

    /// Keeps a submitted change queued, although its publisher no longer waits.
    pub(crate) fn commit_in_background(&self, commit: RetainedCommit) {
        self.late_commits.spawn(commit);
    }

    pub(crate) fn record_failure(&self, error: RetainError) -> PublishOutcome {
        let (reason, outcome) = classify_error(error);
        self.metrics.record_dropped(reason);
        outcome
    }

    /// Stores a retained message without waiting for the commit. Returns false if it was not queued.
    pub(crate) fn store_in_background(&self, message: &Arc<Message>, publisher: RetainedPublisher<'_>) -> bool {
        if let Some(store) = self.store.as_ref()
            && let Err(error) = store.store_in_background(message.clone(), publisher)
        {
            self.metrics.record_dropped(classify_error(error).0);
            return false;
        }
        true
    }

    /// Waits until the messages stored in the background so far are committed or have failed.
    pub(crate) async fn flush(&self, topic: Option<&str>) {
        if let Some(store) = self.store.as_ref() {
            store.flush(topic).await;
        }
    }

    /// Returns false if a new subscription would find no stored message. The caller sets the timeout.
    pub(crate) async fn may_match(&self, filter: &str) -> bool {
        let Some(store) = self.store.as_ref() else { return false };

        // Other nodes may have delivered matching retained messages that are not stored yet. Wait for those first.
        if let Some(outdated_round) = self.peer_flush.prepare(filter) {
            self.peer_flush.wait(outdated_round).await;
        }

        let _permit = self.read_permits.acquire().await;
        let mut candidates = Candidates::NotProbed;
        let mut position = RetainedPosition::default();
        while candidates.seek(&**store, filter, &mut position).await {
            // If the read fails, assume that there is a match.
            let Ok(page) = store.matching(filter, position).await else { return true };
            match page.next {
                Some(next) if page.messages.is_empty() => position = next,
                _ => return !page.messages.is_empty(),
            }
        }

        false
    }

    /// Schedules the delivery of the retained and `$SYS` messages that match these new subscriptions.
    pub fn send_matching(
        &self,
        connection: &Arc<Connection>,
        subscription_id: Option<NonZeroU32>,
        mut filters: Vec<RequestedSubscription>,
    ) {
        // The login's rules have rewritten the filters of the SUBSCRIBE, so apply them here too. Keep the non-shared
        // filters that were granted.
        if let Some(modifiers) = Modifiers::of(&connection.account, &connection.client_id, connection.source) {
            filters = filters.iter().flat_map(|subscription| modifiers.rewrite_subscription(subscription)).collect();
            filters.retain(|subscription| {
                split_shared(&subscription.filter).is_none()
                    && self.subscriptions.contains(&connection.session, &subscription.filter)
            });
        }

        for RequestedSubscription { filter, qos, .. } in filters {
            self.send_for_filter(connection, filter, qos, subscription_id);
        }
    }

    pub(crate) fn send_for_filter(
        &self,
        connection: &Arc<Connection>,
        filter: String,
        qos: QoS,
        subscription_id: Option<NonZeroU32>,
    ) {
        let condition = self.subscriptions.condition_of(&connection.session, &filter);
        self.system_topics.send_matching(connection, &filter, condition.as_ref(), subscription_id);

        // At QoS 1 and 2, retained messages are copied into a persistent session's inbox. The SUBSCRIBE has listed the
        // filter in `retained_copies`, unless it found that no stored message matches.
        let inbox = connection.session.inbox.as_ref().filter(|_| qos > QoS::AtMostOnce);
        if inbox.is_some_and(|link| !link.retained_copies.lock().contains_key(&filter)) {
            return;
        }

        if !self.has_no_match_now(connection, &filter) {
            self.enqueue_request(connection, filter, qos, subscription_id, RetainedPosition::default());
        } else if let Some(link) = inbox {
            link.end_retained_copy(&filter);
        }
    }

    /// Returns true if it is certain without a wait that a new subscription gets no stored message. A suspended one
    /// reads the store only when it resumes.
    fn has_no_match_now(&self, connection: &Connection, filter: &str) -> bool {
        self.peer_flush.prepare(filter).is_none()
            && self.store.as_ref().is_some_and(|store| store.has_no_match_now(filter))
            && self.subscriptions.is_active(&connection.session, filter)
    }

    /// Passes a subscription's request to the scheduler, and holds back the session's live messages until it is served.
    /// If too many requests wait, it is dropped and counted.
    pub(crate) fn enqueue_request(
        &self,
        connection: &Arc<Connection>,
        filter: String,
        qos: QoS,
        subscription_id: Option<NonZeroU32>,
        from: RetainedPosition,
    ) {
        if self.store.is_none() {
            return;
        }

        connection.session.hold_back();
        self.start_hold_timeout(connection);

        let permit = self.permits.clone().try_acquire_owned().ok();
        let now = self.lease.now();
        let is_queued = match permit {
            Some(permit) => {
                let request = RetainedRequest::new(connection.clone(), permit, filter, qos, subscription_id, from, now);
                self.command_sender.try_send(SchedulerCommand::RetainedRequest(Box::new(request))).is_ok()
            }
            None => false,
        };

        if !is_queued {
            self.metrics.record_dropped(DropReason::RetainedUnavailable);
            self.release_live_messages(connection);
        }
    }

    /// Holds back newly published messages for the session until [`Retained::release_live_messages`], so that a new
    /// subscription receives its retained messages first. A short timeout releases them in any case.
    pub fn hold_live_messages(&self, connection: &Arc<Connection>) {
        self.hold_without_timeout(connection);
        self.start_hold_timeout(connection);
    }

    /// The first half of [`Self::hold_live_messages`]. Release the messages or start the timeout before any wait.
    pub fn hold_without_timeout(&self, connection: &Connection) {
        connection.session.count_subscribe();
        connection.session.hold_back();
    }

    /// The second half of [`Self::hold_live_messages`]. Does nothing if the timeout is running.
    pub fn start_hold_timeout(&self, connection: &Arc<Connection>) {
        if connection.session.start_hold_timeout()
            && self.command_sender.try_send(SchedulerCommand::HeldBack(connection.clone())).is_err()
        {
            // The task that enforces the timeout did not receive the command, so release the held-back messages now.
            self.release_overdue(connection, Duration::ZERO);
        }
    }

    /// Undoes one call of [`Retained::hold_live_messages`].
    pub fn release_live_messages(&self, connection: &Connection) {
        let dropped = connection
            .session
            .release_hold(self.session_limits.memory_queue(&connection.session.username).max(), self.lease.now());
        self.record_held_back_drops(connection, dropped);
    }

    /// Releases the session's live messages if they were held back for at least `held_min`.
    fn release_overdue(&self, connection: &Connection, held_min: Duration) {
        let limits = self.session_limits.memory_queue(&connection.session.username).max();
        let dropped = connection.session.release_overdue_holds(held_min, limits, self.lease.now());
        self.record_held_back_drops(connection, dropped);
    }

    fn record_held_back_drops(&self, connection: &Connection, dropped: usize) {
        if dropped > 0 {
            self.metrics.record_loss(connection.session.loss_from_memory(LossReason::QueueFull), dropped);
            if !connection.session.has_inbox() {
                self.delivery.close_at_gap(&connection.session);
            }
        }
    }

    /// Returns true if a request may wait for a suspension to end, which leaves half of the queue to the others.
    pub(crate) fn has_spare_capacity(&self) -> bool {
        self.permits.available_permits() > REQUESTS_MAX / 2
    }
}

fn classify_error(error: RetainError) -> (DropReason, PublishOutcome) {
    match error {
        RetainError::LimitReached | RetainError::TooLarge => (DropReason::RetainedLimit, PublishOutcome::RetainedLimit),
        // A point-to-point message is sent before it is stored.
        RetainError::Outdated => (DropReason::PublisherGone, PublishOutcome::Unavailable { may_have_happened: true }),
        RetainError::Busy => {
            (DropReason::RetainedUnavailable, PublishOutcome::Unavailable { may_have_happened: false })
        }
        RetainError::Unavailable | RetainError::NotServing => {
            (DropReason::RetainedUnavailable, PublishOutcome::Unavailable { may_have_happened: true })
        }
    }
}
