//! The publish path. The methods of [`Publisher`] are its steps, in order; the last two are in `route.rs`:
//!
//! 1. Authorize the message and charge it to the quota. The reply to a pending call goes only to its caller.
//! 2. Enrich it by the enhancement rules, and evaluate the rules that feed sinks.
//! 3. If one of its queues may be full, check that it fits into all of them.
//! 4. Wait until this node knows the routes of the inbox groups.
//! 5. Retain the message (`retain.rs`), and send a point-to-point message to its client.
//! 6. Route it to the spools, the inbox groups, this node's sessions and the other nodes. If a pattern route matches,
//!    locate the client that the topic names first (`unrouted.rs`).
//! 7. Acknowledge it once all of them have it, if this node still holds its lease.
//!
//! A step that need not wait calls the next one directly, so the usual publish creates no future.
//!
//! Terms used in this module and its submodules:
//!
//! * A *receipt* identifies the QoS 1 or 2 PUBLISH packet that must be acknowledged. A QoS 0 packet has none.
//! * An *inbox* is the replicated queue of a persistent session. An *inbox group* is a Raft group that stores inboxes.
//! * `acknowledged` is true if the publisher waits for the outcome. It is false for an MQTT client's QoS 0 message.
//! * `PublishProgress::Pending` lets the publisher send its next message. `Preparing` holds that message back.
//! * A *call* is a request to a client whose caller waits for the client to publish a reply.
//! * A *source* publishes messages without an MQTT connection, and paces itself. A republish sink counts as one.
//! * A *sink* exports messages. Its *spool* stores the records that it has not exported yet.
//! * An *incarnation* is one period in which this node holds its lease. Once it ends, other nodes may fence this node.
//! * A `Mutant` is a deliberate bug that a test can switch on, to prove that the tests detect it.

pub(crate) mod export;
pub(crate) mod full_queues;
pub(crate) mod http;
pub(crate) mod inbox_writer;
pub(crate) mod origin;
mod permission_cache;
pub(crate) mod point_to_point;
pub(crate) mod rate_wait;
pub(crate) mod republish;
mod retain;
mod route;
mod sender_texts;
pub(crate) mod slow_subscribers;
mod stable_plan;
mod unmatched;
mod unrouted;

use crate::{
    batch,
    client_session::backpressure::Backpressure,
    conditions::ConditionEvaluator,
    config::BrokerConfig,
    connection::{Connection, activity::UndeliveredCause, calls::AcceptedReply, registry::Registry},
    delivery::{
        BackpressureWait, LocalDelivery,
        outcome::{PreDispatchFuture, PublishOutcomeFuture, PublishProgress},
        shared::SharedDispatcher,
    },
    diagnostics::{denials::Requester, refusals::RefusalLog},
    enrichment::Enricher,
    inboxes::Inboxes,
    locations::Locator,
    metrics::{DropReason, Metrics},
    modifiers::Modifiers,
    permissions::{is_reserved, target_client},
    publish::{
        full_queues::QueueCheck,
        inbox_writer::InboxWriter,
        origin::{MqttOrigin, Origin, Sender},
        permission_cache::PermissionCache,
        point_to_point::PointToPoint,
        rate_wait::retry_delay_ms,
        retain::RetainedPublish,
    },
    resources::Resources,
    retained::Retained,
    session_limits::SessionLimits,
};
use rollcall_contracts::{Admission, LeaseGate, Loss, LossReason, PeerPublisher, mutants::Mutant};
use rollcall_export::Exporter;
use rollcall_routing::IgnoreConditions;
use rollcall_session::{ClientLimit, PublishOutcome, Receipt};
use rollcall_types::{ClientId, Message, Protocol, QoS, QueuePolicy};
use std::{
    hash::{BuildHasher as _, RandomState},
    sync::{Arc, atomic::AtomicU64},
};
use tokio_util::task::TaskTracker;

/// Runs the publish path.
pub struct Publisher {
    config: Arc<BrokerConfig>,
    session_limits: Arc<SessionLimits>,
    metrics: Arc<Metrics>,
    lease: Arc<dyn LeaseGate>,
    admission: Arc<dyn Admission>,
    permissions: PermissionCache,
    peers: Arc<dyn PeerPublisher>,
    registry: Arc<Registry>,
    publish_tasks: TaskTracker,
    enricher: Arc<Enricher>,
    exporter: Arc<Exporter>,
    refusals: Arc<RefusalLog>,
    evaluator: Arc<ConditionEvaluator>,
    inboxes: Arc<Inboxes>,
    delivery: Arc<LocalDelivery>,
    shared: Arc<SharedDispatcher>,
    retained: Arc<Retained>,
    inbox_writer: Arc<InboxWriter>,
    pub(crate) queue_check: Arc<QueueCheck>,
    pub(crate) point_to_point: Arc<PointToPoint>,
    pub(crate) locator: Arc<Locator>,
    /// Starts at a random value, so that the message ids of different nodes do not collide. It stays below the ids
    /// of wills and republished messages.
    next_message_id: AtomicU64,
    /// Keeps the MQTT 3 publishers that wait for rate limit quota in arrival order.
    rate_waiters: tokio::sync::Mutex<()>,
    /// Lets the sources that wait for quota take turns.
    source_waiters: tokio::sync::Mutex<()>,
}

impl Publisher {
    #[allow(clippy::too_many_arguments)]
    pub(crate) fn new(
        resources: &Resources,
        inboxes: &Arc<Inboxes>,
        delivery: &Arc<LocalDelivery>,
        shared: &Arc<SharedDispatcher>,
        retained: &Arc<Retained>,
        inbox_writer: &Arc<InboxWriter>,
        queue_check: &Arc<QueueCheck>,
        point_to_point: &Arc<PointToPoint>,
        locator: &Arc<Locator>,
    ) -> Arc<Self> {
        Arc::new(Publisher {
            config: resources.config.clone(),
            session_limits: resources.session_limits.clone(),
            metrics: resources.metrics.clone(),
            lease: resources.lease.clone(),
            admission: resources.admission.clone(),
            permissions: PermissionCache::new(resources.admission.clone()),
            peers: resources.peers.clone(),
            registry: resources.registry.clone(),
            publish_tasks: resources.publish_tasks.clone(),
            enricher: resources.enricher.clone(),
            exporter: resources.exporter.clone(),
            refusals: resources.refusals.clone(),
            evaluator: resources.evaluator.clone(),
            inboxes: inboxes.clone(),
            delivery: delivery.clone(),
            shared: shared.clone(),
            retained: retained.clone(),
            inbox_writer: inbox_writer.clone(),
            queue_check: queue_check.clone(),
            point_to_point: point_to_point.clone(),
            locator: locator.clone(),
            next_message_id: AtomicU64::new(RandomState::new().hash_one(()) >> 1),
            rate_waiters: tokio::sync::Mutex::default(),
            source_waiters: tokio::sync::Mutex::default(),
        })
    }

    /// Publishes an MQTT client's message without blocking. The client's next message may follow as soon as the call
    /// returns, unless the result is [`PublishProgress::Preparing`].
    pub fn publish(
        self: &Arc<Self>,
        from: &Arc<Connection>,
        message: &Arc<Message>,
        receipt: Option<Receipt>,
    ) -> PublishProgress {
        let Err(rejection) = self.authorize(from, message) else {
            return self.publish_authorized(from, message, receipt);
        };

        // The monitoring of fleets (named groups of devices) counts even a rejected publish as activity of the client.
        self.registry.activity.record_publish(from);
        if !matches!(rejection, PublishOutcome::OverQuota { .. }) {
            return PublishProgress::Complete(rejection);
        }

        // The message is over the quota. It is still accepted if it replies to a pending call, because the client has
        // already executed that request. Its cost is deducted from future quota.
        let Some(reply) = self.accept_reply(from, message) else { return PublishProgress::Complete(rejection) };
        self.admission.charge_with_debt(1);
        if reply == AcceptedReply::Consumed {
            return PublishProgress::Complete(PublishOutcome::Accepted { matched: true });
        }

        // The call has not consumed the reply, so it is also published like any other message.
        self.publish_authorized(from, message, receipt)
    }

    /// Publishes a message that was already authorized, without counting it or charging it to the quota again. Call it
    /// after [`Publisher::wait_for_quota`], or to retry after a temporary failure.
    pub fn publish_authorized(
        self: &Arc<Self>,
        from: &Arc<Connection>,
        message: &Arc<Message>,
        receipt: Option<Receipt>,
    ) -> PublishProgress {
        self.registry.activity.record_publish(from);
        if self.accept_reply(from, message) == Some(AcceptedReply::Consumed) {
            return PublishProgress::Complete(PublishOutcome::Accepted { matched: true });
        }

        let sender = Sender { account: &from.account, address: Some(from.source), id: None, source: None };
        let acknowledged = message.qos != QoS::AtMostOnce;

        // A login may carry modifiers, which are rules that rewrite the client's messages, including their QoS. With or
        // without them, `enrich` runs step 2 and then the remaining steps.
        if let Some(modifiers) = Modifiers::of(&from.account, &from.client_id, from.source)
            && let Some(modified) = modifiers.rewrite_message(message)
        {
            // The receipt makes the publisher's inbox record a QoS 2 packet identifier. Drop the receipt if a modifier
            // lowered the QoS, because an inbox records the identifier only with a QoS 2 message.
            let kept_receipt = if modified.qos >= message.qos { receipt } else { None };
            let origin = MqttOrigin(from.clone(), kept_receipt);
            let is_raised_from_qos_0 = receipt.is_none() && modified.qos > QoS::AtMostOnce;
            let progress = self.enrich(&origin, &sender, &Arc::new(modified), acknowledged);
            if !is_raised_from_qos_0 {
                return progress;
            }

            // The client sent QoS 0, but the message now has QoS 1 or 2. For a QoS 0 packet the caller drops a
            // `Pending` result, which would cancel retries and backpressure. So return `Preparing`, which is always
            // awaited.
            let finished = async move { PublishProgress::Complete(progress.outcome().await) };
            return PublishProgress::Preparing(PreDispatchFuture(Box::pin(finished)));
        }

        self.enrich(&MqttOrigin(from.clone(), receipt), &sender, message, acknowledged)
    }

    /// Records whether one of the client's publishes waits for this node. A client counts as publishing during that
    /// wait.
    pub fn record_waiting(&self, from: &Connection, is_waiting: bool) {
        self.registry.activity.record_waiting(from, is_waiting);
    }

    /// Returns true if publishers may be waiting for this client to acknowledge messages.
    pub async fn needs_acknowledgements_of(self: Arc<Self>, client: Arc<Connection>) -> bool {
        let owes_some = client.with_session(|session| session.is_some_and(|one| one.unacknowledged_count() > 0));
        owes_some && client.session.has_inbox() && self.queue_check.is_filling(client.client_id.clone()).await
    }

    /// Passes the message to the pending call that it answers. Returns `None` if it answers no call, and `Consumed` if
    /// it must not be published to subscribers as well.
    fn accept_reply(&self, from: &Connection, message: &Arc<Message>) -> Option<AcceptedReply> {
        let enhance_reply = || self.enricher.add_user_properties(&from.client_id, &from.account, message, None);
        if let Some(calls) = from.calls.get()
            && let Some(reply) = calls.accept_reply(from, message, enhance_reply)
        {
            return Some(reply);
        }

        // No call on this connection took the message. A listener that is registered for the client id may still await
        // it.
        let is_awaited = self.registry.reply_listeners.accept_reply(&from.client_id, message, enhance_reply);
        if is_awaited { Some(AcceptedReply::Consumed) } else { None }
    }

    /// Step 1: Counts the message, checks the client's permission and charges the rate limits.
    fn authorize(&self, from: &Connection, message: &Message) -> Result<(), PublishOutcome> {
        self.metrics.record_received(message);
        if !self.permissions.may_publish(from, message) {
            let is_acknowledged = from.protocol != Protocol::V5 && self.config.acknowledges_denied_publishes;
            let breaks_guarantee = is_acknowledged && self.is_guaranteed(&from.client_id, message);
            self.metrics.record_loss(
                Loss::of_client(LossReason::PublishDenied, &from.client_id).guaranteed_if(breaks_guarantee),
                1,
            );
            self.metrics.topics.record_undelivered(&message.topic);
            self.refusals.record_for(from, Requester::of(from, &*self.admission).publish_denied(message));
            return Err(PublishOutcome::NotAuthorized);
        }

        // After this node was paused, the messages sent during the pause arrive in a burst. The rate limits do not
        // reject that backlog, because the clients may have sent it within the limits.
        let has_backlog = || self.lease.has_backlog_at(batch::now(&*self.lease));

        // The client's limit is checked first, so that a client above it uses none of the instance's quota.
        let max_per_second = self.config.client_messages_per_second;
        if max_per_second > 0
            && let Err(retry_after_ms) = from.rate.lock().try_acquire(max_per_second, batch::now(&*self.lease))
            && !has_backlog()
        {
            self.metrics.record_limit_hit("client_messages_per_second");
            return Err(PublishOutcome::OverQuota { retry_after_ms });
        }

        // Charge the instance's quota. If that rejects the message, it does not count toward the client's limit either.
        if let Err(refusal) = batch::charge(&*self.admission)
            && !has_backlog()
        {
            from.rate.lock().refund();
            return Err(PublishOutcome::OverQuota { retry_after_ms: retry_delay_ms(refusal) });
        }
        Ok(())
    }

    /// Returns true if losing the message would break the delivery guarantee: it has QoS 1 or 2, and is addressed to a
    /// client, or a sink or a persistent session may want its topic.
    pub(crate) fn is_guaranteed(&self, from: &ClientId, message: &Message) -> bool {
        message.qos > QoS::AtMostOnce
            && !is_reserved(&message.topic)
            && (target_client(&message.topic).is_some()
                || self.exporter.has_rule(&message.topic)
                || self.has_inbox_route(from, &message.topic))
    }

    /// Returns true if an inbox group has a subscriber for the topic. It uses `plan_event_fan_out`, because that does
    /// not advance the round robin of shared subscriptions.
    fn has_inbox_route(&self, from: &ClientId, topic: &str) -> bool {
        !self.peers.plan_event_fan_out(topic, from, &IgnoreConditions).inboxes.is_empty()
    }

    /// Step 2: Applies the enhancement rules. Later steps may run again after a wait, but this one does not.
    fn enrich<O: Origin>(
        self: &Arc<Self>,
        from: &O,
        sender: &Sender<'_>,
        message: &Arc<Message>,
        acknowledged: bool,
    ) -> PublishProgress {
        // A message that a sink's rule may export needs an id, and the enhancement rules must use the same one.
        let export_id = if self.exporter.wants(&message.topic) {
            Some(sender.id.unwrap_or_else(|| self.enricher.next_id()))
        } else {
            None
        };
        let message = self.enricher.enrich(from.client_id(), sender.account, message, export_id.or(sender.id));

        // `apply_rules` evaluates the rules that feed sinks, not the enhancement rules, before the publish continues.
        match export_id {
            None => self.check_queues(from, &message, acknowledged),
            Some(id) => self.apply_rules(from, sender, id, &message, acknowledged),
        }
    }

    /// Step 3: Checks that the message fits, so that one that must wait or is rejected reaches no subscriber.
    fn check_queues<O: Origin>(
        self: &Arc<Self>,
        from: &O,
        message: &Arc<Message>,
        acknowledged: bool,
    ) -> PublishProgress {
        if !self.queue_check.is_needed(message) {
            return self.dispatch(from, message, acknowledged);
        }

        let this = self.clone();
        let from = from.clone();
        let message = message.clone();
        PublishProgress::Preparing(PreDispatchFuture(Box::pin(async move {
            this.wait_for_earlier(&from).await;
            match this.queue_check.is_any_full(from.client_id(), &message).await {
                // Every queue has space.
                Some(false) => this.dispatch(&from, &message, acknowledged),
                // At least one queue is full.
                Some(true) => {
                    this.metrics.record_limit_hit("queue_full");

                    // A message that waits is never recorded as rejected.
                    if let Some(connection) = from.connection().filter(|_| !this.queue_check.rejects()) {
                        connection.record_finding(UndeliveredCause::QueueFull, &message.topic);
                    }

                    PublishProgress::Complete(PublishOutcome::QueueFull { may_have_happened: false })
                }
                // An inbox group did not respond.
                None => PublishProgress::Complete(PublishOutcome::Unavailable { may_have_happened: false }),
            }
        })))
    }

    /// Step 4: Passes the message on to be retained and routed. At QoS 1 and 2, it first waits until this node knows
    /// which inbox groups have subscribers for which topics. `acknowledged` is true if the publisher waits for the
    /// outcome.
    pub(crate) fn dispatch<O: Origin>(
        self: &Arc<Self>,
        from: &O,
        message: &Arc<Message>,
        acknowledged: bool,
    ) -> PublishProgress {
        if message.qos > QoS::AtMostOnce
            && let Some(routes_known) = self.peers.inbox_routes_pending()
        {
            let this = self.clone();
            let from = from.clone();
            let message = message.clone();
            return PublishProgress::Preparing(PreDispatchFuture(Box::pin(async move {
                if !routes_known.await {
                    return PublishProgress::Complete(PublishOutcome::Unavailable { may_have_happened: false });
                }
                this.retain_and_route(&from, &message, acknowledged)
            })));
        }

        self.retain_and_route(from, message, acknowledged)
    }

    /// Step 5: Stores a retained message and sends a point-to-point message to its client, then routes the message.
    fn retain_and_route<O: Origin>(
        self: &Arc<Self>,
        from: &O,
        message: &Arc<Message>,
        acknowledged: bool,
    ) -> PublishProgress {
        // A republish sink has already stored its retained message.
        let must_retain = message.retain && from.republished().is_none();
        if must_retain && let Some(connection) = from.connection() {
            // A SUBSCRIBE of this client may still be reading the retained store, and could now find this message
            // there. Record the message, so that a No Local subscription skips it.
            connection.session.record_own_retained(message);
        }

        // `Preparing` holds back the publisher's next message. That is needed for a point-to-point message, and for the
        // retained messages that `pauses_for_commit` selects.
        let is_point_to_point = target_client(&message.topic).is_some();
        if is_point_to_point || (must_retain && acknowledged && self.pauses_for_commit(from)) {
            let this = self.clone();
            let from = from.clone();
            let message = message.clone();
            return PublishProgress::Preparing(PreDispatchFuture(Box::pin(async move {
                // Until this guard is dropped, a later retained value of the topic cannot overtake this message.
                let in_flight = if must_retain { Some(this.retained.in_flight.track(&message.topic)) } else { None };
                this.commit_then_route(&from, &message).await.holding(in_flight)
            })));
        }

        // Any other retained message is committed while the connection is still read.
        if must_retain {
            return RetainedPublish::new(self, from, message).start(acknowledged);
        }
        self.route(from, message)
    }

    /// Returns true if the publisher's next message must wait for the commit of this retained one.
    fn pauses_for_commit<O: Origin>(&self, from: &O) -> bool {
        // A publisher without a connection may send the message again if the commit fails, and its next message must
        // not overtake that retry.
        from.connection().is_none()
            // The queue check of the next message must count this one.
            || self.session_limits.queue_policy() == QueuePolicy::Reject
            // The publisher's inbox must record the QoS 2 packet identifier before a DISCONNECT is processed.
            || from.packet_id_to_record().is_some()
            || Mutant::LookupBeforeRetainedCommit.is_on()
    }

    /// Waits until the earlier messages of an MQTT client are routed.
    async fn wait_for_earlier<O: Origin>(&self, from: &O) {
        if let Some(connection) = from.connection()
            && let Some(routed) = self.delivery.unrouted.pending(Some(&connection.client_id))
        {
            routed.await;
        }
    }

    /// Runs the asynchronous part of storing a retained message or sending a point-to-point message, then routes the
    /// message. A retained message is committed before it is routed, so that no subscriber receives a message that is
    /// rejected, and so that a client that subscribes after the lookup finds it in the store.
    async fn commit_then_route<O: Origin>(self: &Arc<Self>, from: &O, message: &Arc<Message>) -> PublishProgress {
        if Mutant::LookupBeforeRetainedCommit.is_on() {
            let outcome = self.route(from, message).outcome().await;
            return PublishProgress::Complete(
                self.retained.store_message(message, from.retained_publisher()).await.err().unwrap_or(outcome),
            );
        }

        self.wait_for_earlier(from).await;

        // A retained message that is published some time after it was received carries a version, and the store rejects
        // it if the topic has a newer value. The caller then publishes it again without the retain flag, so this check
        // must come before any delivery.
        let delayed_version = if message.retain { from.retained_version() } else { None };
        if let Some(version) = delayed_version
            && let Err(outcome) = self.retained.store_delayed(message, from.client_id(), version).await
        {
            return PublishProgress::Complete(outcome);
        }

        let mut backpressure = Backpressure::default();

        // The guard keeps the message from overtaking the will of the publisher's previous connection.
        let will_guard = from.connection().and_then(|connection| connection.will_guard());

        // The message has a deduplication id only if it is republished exactly once, or is a QoS 2 will. `is_will_id`
        // is false for the id of a will with a lower QoS.
        let dedup_id = from.republished_id().or(from.will_id().filter(|id| rollcall_inbox::is_will_id(*id)));

        // Send a point-to-point message to its client. `reached_client` is `None` for any other message.
        let reached_client = match target_client(&message.topic) {
            None => None,
            Some(client) => {
                match self.point_to_point.send_to_client(client, message, dedup_id, will_guard, &mut backpressure).await
                {
                    PublishOutcome::Accepted { .. } => Some(true),
                    PublishOutcome::NoReceiver => Some(false),
                    failure => return PublishProgress::Complete(failure),
                }
            }
        };

        // Commit a retained message, unless that was done above, or a republish sink has already stored it.
        let must_retain = message.retain && from.republished().is_none() && delayed_version.is_none();
        if must_retain
            && let Err(failure) = self.retained.store_message(message, from.retained_publisher()).await
            && let Err(rejection) = self.check_retain_failure(from, message, failure)
        {
            return PublishProgress::Complete(rejection);
        }

        // A source paces itself, so a slow addressed client does not delay it.
        backpressure.exempt_source(from.is_source());

        // Subscribers receive the message too, even if it is addressed to one client.
        let routed = self.route(from, message);
        match reached_client {
            None => routed,
            Some(reached) => {
                self.merge_point_to_point_outcome(routed, reached, self.delivery.backpressure_wait(backpressure)).await
            }
        }
    }

    /// Decides what happens to a message that could not be retained. Returns `Ok` if it is routed anyway.
    ///
    /// That is so only if the store's limit is reached and the publisher cannot be told, as at QoS 0 or for a will. A
    /// rejection would then lose the message silently.
    fn check_retain_failure<O: Origin>(
        &self,
        from: &O,
        message: &Message,
        failure: PublishOutcome,
    ) -> Result<(), PublishOutcome> {
        let is_routed_anyway = failure == PublishOutcome::RetainedLimit && !from.sees_rejection(message.qos);
        if failure == PublishOutcome::RetainedLimit && Mutant::RetainedLimitDropsMessage.is_on() {
            return Err(PublishOutcome::Accepted { matched: true });
        }

        if !is_routed_anyway {
            return Err(failure);
        }

        // Note in the client's diagnostics that the message was not retained.
        if let Some(connection) = from.connection() {
            connection.record_finding(UndeliveredCause::NotRetained, &message.topic);
        }
        Ok(())
    }

    /// Combines the outcome of a point-to-point delivery with the outcome of routing the same message to subscribers.
    async fn merge_point_to_point_outcome(
        &self,
        routed: PublishProgress,
        reached_client: bool,
        backpressure_wait: Option<BackpressureWait>,
    ) -> PublishProgress {
        match (routed.dispatched().await, backpressure_wait) {
            // Nothing is left to wait for. The message has matched if the client or any subscriber has it.
            (PublishProgress::Complete(PublishOutcome::Accepted { matched }), None) if reached_client || matched => {
                PublishProgress::Complete(PublishOutcome::Accepted { matched: true })
            }
            (PublishProgress::Complete(PublishOutcome::Accepted { .. }), None) => {
                PublishProgress::Complete(PublishOutcome::NoReceiver)
            }
            (PublishProgress::Complete(outcome), None) => PublishProgress::Complete(outcome),
            // The outcome must wait for the routing, or for the addressed client if it is slow.
            (routed, backpressure_wait) => {
                let deliveries = Box::pin(async move {
                    if let Some(backpressure_wait) = backpressure_wait {
                        backpressure_wait.await;
                    }

                    match routed.outcome().await {
                        PublishOutcome::Accepted { matched: false } if !reached_client => {
                            Err(PublishOutcome::NoReceiver)
                        }
                        PublishOutcome::Accepted { .. } => Ok(()),
                        outcome => Err(outcome),
                    }
                });

                PublishProgress::Pending(PublishOutcomeFuture { matched: true, deliveries })
            }
        }
    }

    /// Records the outcome of a publish that finished after its connection closed, so that the session can respond when
    /// the client reconnects. Only QoS 2 needs this, because a QoS 1 message is simply resent.
    pub fn record_late_outcome(&self, from: &Connection, receipt: Receipt, outcome: PublishOutcome) {
        if receipt.exactly_once {
            let accepted = matches!(outcome, PublishOutcome::Accepted { .. } | PublishOutcome::NoReceiver);
            from.session.finish_late_dispatch(receipt.packet_id, accepted);
        }
    }

    /// Records the final outcome of a publish that was not accepted. Do not call it while an MQTT 3 client's publish is
    /// being retried.
    pub fn record_rejection(&self, from: &Connection, topic: &str, outcome: PublishOutcome) {
        let cause = match outcome {
            PublishOutcome::OverQuota { .. } => {
                self.metrics.record_dropped(DropReason::OverQuota);
                UndeliveredCause::OverQuota
            }
            PublishOutcome::NoReceiver => UndeliveredCause::NoReceiver,
            PublishOutcome::RetainedLimit => UndeliveredCause::RetainedLimit,
            PublishOutcome::QueueFull { .. } => UndeliveredCause::QueueFull,
            PublishOutcome::SpoolFull => UndeliveredCause::SpoolFull,
            _ => return,
        };
        from.record_undelivered(cause, topic);
    }

    /// Increments the metric for a per-client limit that a connection has exceeded.
    pub fn count_limit_reached(&self, limit: ClientLimit) {
        self.metrics.record_limit_hit(limit.name());
    }

    /// Counts the publishes that were still waiting when their connection ended.
    pub fn count_unprocessed(&self, publishes: u64) {
        (0..publishes).for_each(|_| self.metrics.record_dropped(DropReason::PublisherGone));
    }
}
