//! Steps 6 and 7 of the publish path: routes a message to all its recipients, and acknowledges it.
//!
//! * The *plan* (`FanOut`) lists the nodes and inbox groups that get a message.
//! * A plan is *tentative* if it follows a pattern route, which does not prove that a subscriber exists. The
//!   destinations then report whether they have one.
//! * A shared subscription is *unserved* if the node that was chosen for it had no member that accepted the message.
//! * A `Turn` is present if the message has waited in `unrouted.rs`. It holds the results of the message's lookups.

use crate::{
    client_session::backpressure::Backpressure,
    conditions::if_complete,
    delivery::{
        BackpressureWait, DeliverySummary,
        outcome::{
            PreDispatchFuture, PublishOutcomeFuture, PublishProgress, REJECTED_LATE, UNMATCHED, has_lease_for,
            require_lease,
        },
        shared::unserved_locally,
    },
    publish::{
        Publisher,
        origin::{InboxWrite, Origin},
        stable_plan::with_shared_destinations,
        unmatched::{accept_after_responses, is_match_reported, record_match, record_match_later},
        unrouted::{Turn, Unrouted},
    },
};
use futures_util::{
    FutureExt as _,
    future::{BoxFuture, OptionFuture},
};
use rollcall_contracts::{FanOut, Loss, LossReason, MessageFields, PeerAcks, PendingAcks, mutants::Mutant};
use rollcall_inbox::is_will_id;
use rollcall_routing::{PatternMatch, Strategy};
use rollcall_session::PublishOutcome;
use rollcall_types::{ClientId, Incarnation, Message, QoS, QueuePolicy};
use std::{
    cell::Cell,
    pin::Pin,
    sync::{Arc, atomic::Ordering},
    task::{Context, Poll, Waker},
};

/// The size of the messages that wait to be routed at which their publisher is no longer read: of one publisher, and of
/// all.
const UNROUTED_BYTES_MAX: usize = 16 << 20;
const UNROUTED_TOTAL_BYTES_MAX: usize = 256 << 20;

/// The result of delivering a publish to this node's sessions.
struct LocalResult {
    matched: bool,
    /// True if the message has no subscriber here, and the other nodes report whether they have one.
    match_depends_on_peers: bool,
    /// The shared subscriptions for which no local member accepted the message.
    unserved: Vec<Arc<str>>,
    client_hash: u64,
    backpressure: Option<BackpressureWait>,
    /// True if a full local queue rejected the message, under the queue policy `reject`.
    is_rejected: bool,
}

impl Publisher {
    /// Step 6: Routes the message to all subscribers. If it must wait for lookups or expensive conditions first, it does
    /// so in the background, so that the client's connection is still read.
    pub(super) fn route<O: Origin>(self: &Arc<Self>, from: &O, message: &Arc<Message>) -> PublishProgress {
        // `Inboxes::flush_writes` waits for this guard, so that it does not miss a message that is being routed.
        let _routing = self.inboxes.routing.enter();

        // While a subscription switches between direct delivery and its inbox, a message may arrive on both paths. It
        // is then tagged with an id, so that the session can drop the second copy.
        let tagged = self.inboxes.tagger.tag(message);
        let message = tagged.as_ref().unwrap_or(message);

        // If too many messages wait to be routed, pause the publisher and try again later.
        let has_waiting = !self.delivery.unrouted.is_empty() || !self.delivery.deferred.is_empty();
        if has_waiting && let Some(capacity_wait) = self.routing_backpressure(from.client_id()) {
            let this = self.clone();
            let from = from.clone();
            let message = message.clone();
            return PublishProgress::Preparing(PreDispatchFuture(Box::pin(async move {
                capacity_wait.await;
                this.route(&from, &message)
            })));
        }

        // Usually none of the publisher's messages is waiting, and this one needs no lookup, so it is routed at once.
        let publisher = Some(from.client_id());
        let own_waiting_bytes = if has_waiting { self.delivery.unrouted.bytes(publisher).0 } else { 0 };
        let is_first = own_waiting_bytes == 0;
        if (is_first || Mutant::WaitingMessagesOvertaken.is_on())
            && let Some(progress) = self.try_route(from, &MessageFields::inline(message, publisher), None)
        {
            return progress;
        }

        Unrouted::new(self, from, message).route_later(is_first)
    }

    /// If too many of the publisher's messages wait to be routed, returns a future that the publisher must await before
    /// its next message. A publisher without waiting messages is not paused by the limit on the total.
    pub(super) fn routing_backpressure(&self, publisher: &ClientId) -> Option<BoxFuture<'static, ()>> {
        let unrouted = &self.delivery.unrouted;
        let (own_bytes, total_bytes) = unrouted.bytes(Some(publisher));
        let is_full = own_bytes > 0 && (own_bytes >= UNROUTED_BYTES_MAX || total_bytes >= UNROUTED_TOTAL_BYTES_MAX);
        if is_full && let Some(routed) = unrouted.pending(Some(publisher)) {
            return Some(routed.boxed());
        }

        self.delivery.deferral_backpressure(Some(publisher))
    }

    /// Chooses the recipients and routes the message, if that needs no wait.
    ///
    /// Returns `None` if the conditions of shared subscriptions and inboxes must be evaluated first. It also does so if
    /// a client must be looked up and there is no `turn`, which holds the results of finished lookups.
    pub(super) fn try_route<O: Origin>(
        self: &Arc<Self>,
        from: &O,
        fields: &MessageFields<'_>,
        turn: Option<&Turn>,
    ) -> Option<PublishProgress> {
        let message = fields.message();
        if !self.delivery.can_route(&message.topic, fields) {
            return None;
        }

        // A pattern route, such as `devices/{id}/#`, is announced by many nodes but names one client. The planner calls
        // `narrow` for each match, to keep only that client's node and inbox group.
        let follows_pattern = Cell::new(false);
        let narrow = |found: &mut PatternMatch| {
            let is_located = self.narrow_to_client(from, turn, found);
            if !found.nodes.is_empty() || !found.inboxes.is_empty() {
                follows_pattern.set(true);
            }
            is_located
        };
        let mut fan_out =
            self.peers.plan_narrowed_fan_out(&message.topic, message.qos, from.client_hash(), fields, &narrow)?;

        // Another node may publish this will or republished message again. Both nodes must then choose the same members
        // of shared subscriptions, so the choice is made by hashing a key.
        if let Some(key) = self.affinity_key(from) {
            let stable = self.peers.plan_event_fan_out(&message.topic, &key, fields);
            fan_out = with_shared_destinations(fan_out, stable, from.client_hash());
        }

        // The named client may not be subscribed. A tentative plan makes its destinations report whether it is.
        let fan_out = fan_out.with_tentative(follows_pattern.get() && is_match_reported(from, message.qos));

        // The plan is unusable if the evaluation of a condition was postponed.
        let fan_out = if_complete(fields, fan_out)?;
        Some(self.route_as_planned(from, fields, fan_out, turn))
    }

    /// Reduces a pattern route's destinations to those of the client that it names. Returns false if that client must
    /// be looked up first.
    #[inline]
    fn narrow_to_client<O: Origin>(&self, from: &O, turn: Option<&Turn>, found: &mut PatternMatch) -> bool {
        // This will's topic names the will's own client. On another node, that client can only have a newer connection,
        // which would receive the will out of order. So only its inbox remains a destination.
        if from.is_will() && found.client_id == *from.client_id() {
            found.nodes.clear();
            if found.inboxes.is_empty() {
                return true;
            }
        }

        let Some(turn) = turn else { return self.locator.try_narrow(from.incarnation(), found) };
        turn.locations.narrow(found);
        true
    }

    /// Returns the key whose hash chooses the members of shared subscriptions. Only a republished message and a will
    /// have one, because another node may repeat them.
    fn affinity_key<O: Origin>(&self, from: &O) -> Option<ClientId> {
        match from.republished_id() {
            Some(_) if self.config.shared_strategy == Strategy::HashOfClient => Some(from.client_id().clone()),
            Some(id) => ClientId::new(&id.to_string()).ok(),
            None if from.will_id().is_some_and(is_will_id) => Some(from.client_id().clone()),
            None => None,
        }
    }

    /// Returns a future if a recipient's node may still deliver the will of the publisher's previous connection.
    fn wait_for_previous_wills<O: Origin>(
        &self,
        from: &O,
        topic: &str,
        fan_out: &FanOut,
    ) -> Option<BoxFuture<'static, bool>> {
        let will_guard = from.connection()?.will_guard()?;
        let mut nodes: Vec<_> = fan_out.peers.iter().map(|(node, _)| *node).collect();
        if !fan_out.inboxes.is_empty() {
            // A persistent session gets this message through its inbox, but gets a QoS 0 will directly from its node.
            // So the nodes that receive such a will must be waited for too.
            for will_topic in will_guard.qos_0_topics() {
                nodes.extend(self.peers.will_recipients(will_topic, from.client_id()).nodes);
            }
        }

        will_guard.wait_for(topic, nodes)
    }

    /// Sends the message to the planned nodes, inbox groups and spools. If the queue to a peer or an inbox group is
    /// full, this first waits for capacity, which slows the publisher down.
    fn route_as_planned<O: Origin>(
        self: &Arc<Self>,
        from: &O,
        fields: &MessageFields<'_>,
        fan_out: FanOut,
        turn: Option<&Turn>,
    ) -> PublishProgress {
        let message = fields.message();
        if let Some(wills_wait) = self.wait_for_previous_wills(from, &message.topic, &fan_out) {
            return Unrouted::new(self, from, message).route_after_wills(wills_wait, turn.cloned());
        }

        let mut fan_out = fan_out.with_publisher(from.client_id());
        mark_source_or_will(from, &mut fan_out);

        // Recipients recognize a repeated message by its id. A will or a republished message has the same id on every
        // node that sends it.
        if message.qos == QoS::ExactlyOnce || from.republished_id().is_some() {
            let next_id = || self.next_message_id.fetch_add(1, Ordering::Relaxed).max(1);
            let stable_id = from.will_id().filter(|id| is_will_id(*id)).or(from.republished_id());
            fan_out = fan_out.with_message_id(stable_id.unwrap_or_else(next_id));
        }

        // A persistent session's QoS 2 message is committed in the publisher's own group, with its packet identifier.
        // The other groups copy it after the PUBREC, so they cannot report whether it found a subscriber.
        let qos_2_receipt =
            from.packet_id_to_record().and_then(|packet_id| Some((from.connection()?.clone(), packet_id)));
        if qos_2_receipt.is_some() && !fan_out.inboxes.is_empty() {
            fan_out = fan_out.with_tentative(false);
        }

        // With a tentative plan, only the final outcome shows whether the message had a subscriber.
        let is_tentative = fan_out.local.is_tentative;
        let with_match_recorded =
            |progress| if is_tentative { record_match_later(from, message, progress) } else { progress };

        // The usual case: nothing has to be committed.
        let has_inboxes = !fan_out.inboxes.is_empty();
        if !has_inboxes && qos_2_receipt.is_none() && from.exports().is_none() {
            return with_match_recorded(self.route_to_nodes(from, fields, fan_out, has_inboxes));
        }

        // A QoS 0 message never waits for the inbox groups, so it is written to them in the background.
        let groups = std::mem::take(&mut fan_out.inboxes);
        let id = fan_out.local.id;
        let (groups, background_groups) =
            if message.qos == QoS::AtMostOnce { (Vec::new(), groups) } else { (groups, Vec::new()) };

        // Every group that the message is proposed to must have capacity, including those of the sinks' spools.
        let required_exports = from.exports().filter(|planned| planned.is_required());
        let spool_groups = required_exports.into_iter().flat_map(|planned| self.exporter.groups_of(planned));
        let capacity_wait = match &qos_2_receipt {
            // The ended session cannot record the packet identifier. The client will resend the message.
            Some((connection, _)) if connection.session.has_ended() => {
                return PublishProgress::Complete(PublishOutcome::Failed);
            }
            Some((connection, _)) => {
                let own_group = connection.session.inbox.iter().map(|link| link.group.id);
                self.inboxes.wait_for_capacity(own_group.chain(spool_groups))
            }
            None => self.inboxes.wait_for_capacity(groups.iter().map(|(group, _)| *group).chain(spool_groups)),
        };

        if let Some(capacity_wait) = capacity_wait {
            return Unrouted::new(self, from, message).route_after(capacity_wait, turn.cloned());
        }

        // A republish sink commits the message itself, with its record's sequence number. Leave the write to it.
        if let Some(republished) = from.republished()
            && has_inboxes
            && republished.id.is_some()
        {
            let pending = self.inboxes.pending_writes.begin();
            *republished.inbox_write.lock() = Some(InboxWrite { message: message.clone(), groups, pending });

            let export_commit = OptionFuture::from(self.write_exports(from, message.qos));
            return self
                .route_to_nodes(from, fields, fan_out, has_inboxes)
                .also_wait_for(export_commit.map(|result| result.unwrap_or(Ok(()))));
        }

        // A persistent session's QoS 2 message is dispatched to the nodes first, and then committed.
        if let Some(qos_2_receipt) = qos_2_receipt {
            let pending = if has_inboxes { Some(self.inboxes.pending_writes.begin()) } else { None };
            let direct = with_match_recorded(self.route_to_nodes(from, fields, fan_out, has_inboxes));

            let this = self.clone();
            let message = message.clone();
            let exports = from.exports().cloned();
            return direct.after_dispatch(move |direct| {
                this.inbox_writer.commit_qos_2(qos_2_receipt, message, id, groups, exports.as_deref(), direct, pending)
            });
        }

        // Any other message is written to the inboxes before it is routed to the nodes. If a subscription changes to
        // QoS 0 concurrently, that change either waits for this write or is seen by `route_to_nodes`.
        self.inbox_writer.write_in_background(from, message, background_groups);
        let inbox_commit =
            if groups.is_empty() { None } else { Some(self.inbox_writer.write_message(from, message, id, groups)) };
        let export_commit = self.write_exports(from, message.qos);

        let mut progress = self.route_to_nodes(from, fields, fan_out, has_inboxes);
        if let Some(inbox_commit) = inbox_commit {
            progress = progress.also_wait_for(inbox_commit);
        }
        if let Some(export_commit) = export_commit {
            progress = progress.also_wait_for(export_commit);
        }
        with_match_recorded(progress)
    }

    /// Delivers the message to the sessions that receive it without an inbox, on this node and on the others.
    fn route_to_nodes<O: Origin>(
        self: &Arc<Self>,
        from: &O,
        fields: &MessageFields<'_>,
        fan_out: FanOut,
        has_inboxes: bool,
    ) -> PublishProgress {
        let message = fields.message();
        let session = from.connection().map(|connection| &*connection.session);

        // So far, only the conditions of inboxes and shared subscriptions have been evaluated. If that exceeded the
        // evaluation limits, a persistent session may have missed the message.
        if fields.exceeds_limits()
            && message.qos > QoS::AtMostOnce
            && self.has_inbox_route(from.client_id(), &message.topic)
        {
            self.metrics.record_loss(Loss::of_client(LossReason::EvaluationFailed, from.client_id()), 1);
        }

        // Deliver to this node's sessions.
        let mut local_backpressure = Backpressure::default();
        let DeliverySummary { matched, unserved } =
            self.delivery.deliver(message, fields, session, &fan_out.local, &mut local_backpressure);

        // A message for another node counts as matched. With a tentative plan, that node may still report no match.
        let match_depends_on_peers = fan_out.local.is_tentative && !matched && unserved.is_empty();
        let matched = matched || !fan_out.peers.is_empty();
        if !fan_out.local.is_tentative {
            record_match(from, message, matched || has_inboxes);
        }

        // QoS 0 waits for the other nodes only if an HTTP caller needs to know whether the message matched.
        if message.qos == QoS::AtMostOnce {
            if match_depends_on_peers && !has_inboxes && !fan_out.peers.is_empty() {
                return accept_after_responses(self.peers.publish_to_peers_with_acks(message.clone(), fan_out.peers));
            }
            self.peers.publish_to_peers(message.clone(), fan_out.peers);
            return PublishProgress::Complete(PublishOutcome::Accepted { matched: matched || has_inboxes });
        }

        let is_rejected = local_backpressure.is_rejected();
        let backpressure = self.delivery.backpressure_wait(local_backpressure);

        // Fast path for the usual case on a single node: the acknowledgement need not wait for any other node.
        if unserved.is_empty() && !is_rejected && self.peers.has_no_remote_targets(&fan_out) {
            return self.accept_under_lease(message.qos, from.incarnation(), matched, backpressure);
        }

        // Queue the message for the other nodes.
        let will_guard = from.connection().and_then(|connection| connection.will_guard());
        let mut enqueue_future = self.peers.clone().publish_guarded(message.clone(), fan_out, will_guard);
        let this = self.clone();
        let message = message.clone();
        let incarnation = from.incarnation();
        let local = LocalResult {
            matched,
            match_depends_on_peers,
            unserved,
            client_hash: from.client_hash(),
            backpressure,
            is_rejected,
        };

        // Under the policy `reject`, another node can still reject the message. A source then repeats it, so its next
        // message must wait for the outcome.
        let must_await_outcome = self.config.queue_policy == QueuePolicy::Reject && from.is_source();
        let acknowledge_queued =
            move |pending_acks: PendingAcks| match this.acknowledge(pending_acks, local, message, incarnation) {
                PublishProgress::Pending(outcome) if must_await_outcome => {
                    PublishProgress::Preparing(PreDispatchFuture(Box::pin(outcome.map(PublishProgress::Complete))))
                }
                progress => progress,
            };

        // The peer queues usually have capacity, so poll once before allocating a future.
        match Pin::new(&mut enqueue_future).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(pending_acks) => acknowledge_queued(pending_acks),
            Poll::Pending => PublishProgress::Preparing(PreDispatchFuture(Box::pin(async move {
                acknowledge_queued(enqueue_future.await)
            }))),
        }
    }

    /// Step 7: Acknowledges the message once the other nodes have queued it, if this node still holds its lease. If no
    /// member of a matching shared subscription has accepted the message yet, it is first offered to members on other
    /// nodes.
    fn acknowledge(
        self: Arc<Self>,
        pending_acks: PendingAcks,
        local: LocalResult,
        message: Arc<Message>,
        incarnation: Incarnation,
    ) -> PublishProgress {
        let LocalResult { matched, match_depends_on_peers, unserved, client_hash, backpressure, is_rejected } = local;
        // The message also counts as matched if it was queued for another node, including one that subscribed after the
        // recipients were chosen.
        let matched = matched || pending_acks.nodes > 0;
        if pending_acks.nodes == 0 && unserved.is_empty() && backpressure.is_none() && !is_rejected {
            return self.accept_under_lease(message.qos, incarnation, matched, None);
        }

        let deliveries = Box::pin(async move {
            let PeerAcks { unserved: unserved_on_peers, rejected, unmatched } = pending_acks.acks.await;
            let mut result = if is_rejected || rejected { Err(REJECTED_LATE) } else { Ok(()) };

            // Offer the message again to each shared subscription whose chosen node had no member for it.
            let unserved_here = unserved.into_iter().map(|group| unserved_locally(group, client_hash));
            for group in unserved_here.chain(unserved_on_peers) {
                // Boxed, because few messages need this future and it would enlarge the future of every publish.
                result = result.and(Box::pin(self.shared.redispatch_or_reject(&message, group)).await);
            }

            if let Some(backpressure) = backpressure {
                backpressure.await;
            }

            result?;
            require_lease(message.qos, &*self.lease, incarnation).await?;

            // `UNMATCHED` is not a failure. It reports that the message was accepted and had no subscriber.
            if match_depends_on_peers && unmatched { Err(UNMATCHED) } else { Ok(()) }
        });
        PublishProgress::Pending(PublishOutcomeFuture { matched, deliveries })
    }

    /// Accepts the publish after any backpressure from this node's slow consumers, and only while this node holds its
    /// lease. Without the lease the other nodes may have fenced it, so neither their acknowledgements nor the absence of
    /// subscribers can be trusted.
    #[inline(always)]
    fn accept_under_lease(
        &self,
        qos: QoS,
        incarnation: Incarnation,
        matched: bool,
        backpressure: Option<BackpressureWait>,
    ) -> PublishProgress {
        if backpressure.is_none() {
            if has_lease_for(qos, &*self.lease, incarnation) {
                return PublishProgress::Complete(PublishOutcome::Accepted { matched });
            }
            if self.lease.has_ended(incarnation) {
                return PublishProgress::Complete(PublishOutcome::Failed);
            }
        }

        // A slow consumer delays the acknowledgement, or this node is paused and must wait for its lease.
        let lease = self.lease.clone();
        let deliveries = Box::pin(async move {
            OptionFuture::from(backpressure).await;
            require_lease(qos, &*lease, incarnation).await
        });
        PublishProgress::Pending(PublishOutcomeFuture { matched, deliveries })
    }
}

/// Tells every recipient node if the message comes from a source, or is a will.
#[inline(always)]
fn mark_source_or_will<O: Origin>(from: &O, fan_out: &mut FanOut) {
    if from.is_source() {
        // The client hash also marks a message as coming from a source. The planner sets it only for shared
        // subscriptions, so set it for every destination here.
        fan_out.local.client_hash = from.client_hash();
        fan_out.peers.iter_mut().for_each(|(_, delivery)| delivery.client_hash = from.client_hash());
    }

    if from.is_will() {
        fan_out.local.will_incarnation = Some(from.incarnation());
        fan_out.peers.iter_mut().for_each(|(_, delivery)| delivery.will_incarnation = Some(from.incarnation()));
    }
}
