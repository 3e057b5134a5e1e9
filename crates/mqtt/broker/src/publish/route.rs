//! Steps 6 and 7 of the publish path: routes a message to all its recipients, and acknowledges it.
//!
//! * The *plan* (`FanOut`) lists the nodes and inbox groups that get a message.
//! * A plan is *tentative* if it follows a pattern route, which does not prove that a subscriber exists. The
//!   destinations then report whether they have one.
//! * A shared subscription is *unserved* if the node that was chosen for it had no member that accepted the message.
//! * A `Turn` is present if the message has waited in `unrouted.rs`. It holds the results of the message's lookups.
//! * A *lookup* finds the node of the client that a pattern route, such as `devices/{id}/#`, names in the topic.
//! * A *condition* is a subscription's `$where` filter. An expensive one is postponed, and evaluated in the background.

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
        inbox_writer::Qos2Packet,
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
use rollcall_contracts::{CapacityWait, FanOut, MessageFields, PeerAcks, PendingAcks, mutants::Mutant};
use rollcall_inbox::{Recipients, is_will_id};
use rollcall_routing::{PatternMatch, Strategy};
use rollcall_session::PublishOutcome;
use rollcall_types::{ClientId, InboxGroup, Incarnation, Message, QoS, QueuePolicy};
use std::{
    cell::Cell,
    pin::Pin,
    sync::{Arc, atomic::Ordering},
    task::{Context, Poll, Waker},
};

/// A publisher is paused once its messages that wait to be routed have this size.
const UNROUTED_BYTES_MAX: usize = 16 << 20;
/// Every publisher with a waiting message is paused once the waiting messages of all publishers have this size.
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

        // A message can wait to be routed (`unrouted`), or for the evaluation of a condition (`deferred`). If too many
        // messages wait, pause the publisher and try again later.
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
        let (own_waiting_bytes, _total_bytes) =
            if has_waiting { self.delivery.unrouted.bytes(publisher) } else { (0, 0) };
        let is_first_in_queue = own_waiting_bytes == 0;
        if (is_first_in_queue || Mutant::WaitingMessagesOvertaken.is_on())
            && let Some(progress) = self.try_route(from, &MessageFields::inline(message, publisher), None)
        {
            return progress;
        }

        Unrouted::new(self, from, message).route_later(is_first_in_queue)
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

        // The publisher is also paused if too many messages wait for the evaluation of a condition.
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
        let are_conditions_evaluated = self.delivery.can_route(&message.topic, fields);
        if !are_conditions_evaluated {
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
        let client_hash = self.member_hash(from, &message.topic);
        let mut fan_out =
            self.peers.plan_narrowed_fan_out(&message.topic, message.qos, client_hash, fields, &narrow)?;
        fan_out.local.client_hash = client_hash;

        // Another node may publish this republished message again. Both nodes must then choose the same members
        // of shared subscriptions, so the choice is made by hashing a key.
        if let Some(key) = self.affinity_key(from) {
            let plan_by_key = self.peers.plan_event_fan_out(&message.topic, &key, fields);
            fan_out = with_shared_destinations(fan_out, plan_by_key, client_hash);
        }

        // The client that a pattern route names may not be subscribed. If the publisher is told whether its message
        // matched, make the plan tentative, so that the destinations report it.
        let fan_out = fan_out.with_tentative(follows_pattern.get() && is_match_reported(from, message.qos));

        // The plan is unusable if the evaluation of a condition was postponed.
        let fan_out = if_complete(fields, fan_out)?;
        Some(self.route_as_planned(from, fields, fan_out, turn))
    }

    /// Reduces a pattern route's destinations to those of the client that it names. Returns false if that client must
    /// be looked up first.
    #[inline]
    fn narrow_to_client<O: Origin>(&self, from: &O, turn: Option<&Turn>, found: &mut PatternMatch) -> bool {
        // The message is a will, and its topic names the will's own client. If that client is on another node, it has
        // reconnected and would receive its old will out of order. So only its inbox remains a destination.
        if from.is_will() && found.client_id == *from.client_id() {
            found.nodes.clear();
            if found.inboxes.is_empty() {
                // No destination is left, so no lookup is needed.
                return true;
            }
        }

        // A message that has not waited has made no lookups, so it can use only a location that this node already
        // knows.
        let Some(turn) = turn else { return self.locator.try_narrow(from.incarnation(), found) };
        turn.locations.narrow(found);
        true
    }

    /// Returns the hash from which the members of shared subscriptions are chosen.
    #[inline]
    fn member_hash<O: Origin>(&self, from: &O, topic: &str) -> u64 {
        let is_status = from.is_will() || from.connection().is_some_and(|connection| connection.has_will_on(topic));
        if is_status { self.config.shared_strategy.status_hash(from.client_id().as_str()) } else { from.client_hash() }
    }

    /// Returns the key whose hash chooses the members of shared subscriptions. Only a republished message has one,
    /// because another node may repeat it. The key has the type `ClientId` because the planner hashes that.
    fn affinity_key<O: Origin>(&self, from: &O) -> Option<ClientId> {
        let id = from.republished_id()?;
        if self.config.shared_strategy == Strategy::HashOfClient {
            return Some(from.client_id().clone());
        }

        // Hashing each message's own id spreads a sink's messages over the members.
        ClientId::new(&id.to_string()).ok()
    }

    /// Keeps a reconnected client's message from overtaking the will of its previous connection. Returns a future if a
    /// recipient's node may still deliver that will. If the future yields false, the message must not be sent.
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
            return Unrouted::new(self, from, message).wait_for_wills_then_route(wills_wait, turn.cloned());
        }

        // Add what the recipients must know about the message.
        let mut fan_out = fan_out.with_publisher(from.client_id());
        mark_source_or_will(from, &mut fan_out);
        if message.qos == QoS::ExactlyOnce || from.republished_id().is_some() {
            fan_out = fan_out.with_message_id(self.choose_dedup_id(from));
        }

        // Raft must commit the message for inboxes and sinks, and the packet identifier of a persistent session's QoS 2
        // message.
        let has_inboxes = !fan_out.inboxes.is_empty();
        let qos_2_packet = qos_2_packet_to_record(from);
        if has_inboxes || from.exports().is_some() || qos_2_packet.is_some() {
            return self.route_with_commit(from, fields, fan_out, turn, qos_2_packet);
        }

        // The usual case: nothing has to be committed.
        let is_tentative = fan_out.local.is_tentative;
        let progress = self.route_to_nodes(from, fields, fan_out, has_inboxes);
        if is_tentative { record_match_later(from, message, progress) } else { progress }
    }

    /// Returns the id by which recipients recognize a second copy of the message. A QoS 2 will, or a message that is
    /// republished exactly once, has the same id on every node that sends it. Any other message gets a new id.
    #[inline]
    fn choose_dedup_id<O: Origin>(&self, from: &O) -> u64 {
        // `is_will_id` is true only for the id of a QoS 2 will.
        let will_id = from.will_id().filter(|id| is_will_id(*id));
        if let Some(stable_id) = will_id.or(from.republished_id()) {
            return stable_id;
        }

        // The id 0 means that a message needs no deduplication.
        self.next_message_id.fetch_add(1, Ordering::Relaxed).max(1)
    }

    /// Routes a message that must also be written to inbox groups or spools. `qos_2_packet` is set if the publisher's
    /// own inbox must record the packet identifier.
    fn route_with_commit<O: Origin>(
        self: &Arc<Self>,
        from: &O,
        fields: &MessageFields<'_>,
        mut fan_out: FanOut,
        turn: Option<&Turn>,
        qos_2_packet: Option<Qos2Packet>,
    ) -> PublishProgress {
        let message = fields.message();
        let has_inboxes = !fan_out.inboxes.is_empty();

        // `route_as_planned` has stored the deduplication id in the plan, if the message needs one.
        let dedup_id = fan_out.local.id;

        if let Some((connection, _)) = &qos_2_packet {
            // An ended session cannot record the packet identifier. The client will resend the message.
            if connection.session.has_ended() {
                return PublishProgress::Complete(PublishOutcome::Failed);
            }

            // The other inbox groups copy this message from the publisher's group after the PUBREC. That is too late
            // to report whether they have a subscriber, so the plan cannot be tentative.
            if has_inboxes {
                fan_out = fan_out.with_tentative(false);
            }
        }

        // With a tentative plan, only the final outcome shows whether the message had a subscriber.
        let is_tentative = fan_out.local.is_tentative;
        let with_match_recorded =
            |progress| if is_tentative { record_match_later(from, message, progress) } else { progress };

        // The publisher waits for the inbox groups at QoS 1 and 2. A QoS 0 message is written in the background.
        let groups = std::mem::take(&mut fan_out.inboxes);
        let (awaited_groups, background_groups) =
            if message.qos == QoS::AtMostOnce { (Vec::new(), groups) } else { (groups, Vec::new()) };
        if let Some(capacity_wait) = self.wait_for_proposal_capacity(from, qos_2_packet.as_ref(), &awaited_groups) {
            return Unrouted::new(self, from, message).wait_for_capacity_then_route(capacity_wait, turn.cloned());
        }

        // Case 1: A sink republishes the message exactly once. Save the inbox write for `Republisher::commit`, which
        // commits it together with the sequence number of the sink's record.
        if let Some(republished) = from.republished()
            && has_inboxes
            && republished.id.is_some()
        {
            // The inbox write is proposed later. Until then, this guard makes `Inboxes::flush_writes` wait for it.
            let pending = self.inboxes.pending_writes.begin();
            *republished.inbox_write.lock() =
                Some(InboxWrite { message: message.clone(), groups: awaited_groups, pending });

            let export_commit = OptionFuture::from(self.write_exports(from, message.qos));
            return self
                .route_to_nodes(from, fields, fan_out, has_inboxes)
                .also_wait_for(export_commit.map(|result| result.unwrap_or(Ok(()))));
        }

        // Case 2: A persistent session's QoS 2 message is dispatched to the nodes first, and then committed.
        if let Some(packet) = qos_2_packet {
            let pending_write = if has_inboxes { Some(self.inboxes.pending_writes.begin()) } else { None };
            let to_nodes = with_match_recorded(self.route_to_nodes(from, fields, fan_out, has_inboxes));

            let this = self.clone();
            let message = message.clone();
            let exports = from.exports().cloned();
            return to_nodes.after_dispatch(move |to_nodes| {
                let exports = exports.as_deref();
                this.inbox_writer.commit_qos_2(
                    packet,
                    message,
                    dedup_id,
                    awaited_groups,
                    exports,
                    to_nodes,
                    pending_write,
                )
            });
        }

        // Case 3: Any other message is proposed to the inboxes before it is routed to the nodes. The order matters if a
        // subscription changes to QoS 0 concurrently, and so moves from its inbox to direct delivery. That change
        // either waits for this write or is seen by `route_to_nodes`, so the subscription does not miss the message.
        self.inbox_writer.write_in_background(from, message, background_groups);
        let inbox_commit = if awaited_groups.is_empty() {
            None
        } else {
            Some(self.inbox_writer.write_message(from, message, dedup_id, awaited_groups))
        };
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

    /// If a Raft group that the message will be proposed to has a full proposal queue, returns a future that resolves
    /// when that queue has capacity.
    fn wait_for_proposal_capacity<O: Origin>(
        &self,
        from: &O,
        qos_2_packet: Option<&Qos2Packet>,
        inbox_groups: &[(InboxGroup, Recipients)],
    ) -> Option<CapacityWait> {
        let exports_for_sinks = from.exports().filter(|planned| planned.is_required());
        let spool_groups = exports_for_sinks.into_iter().flat_map(|planned| self.exporter.groups_of(planned));

        // A persistent session's QoS 2 message is proposed to the publisher's own inbox group, not to the subscribers'.
        if let Some((connection, _)) = qos_2_packet {
            let own_group = connection.session.inbox.iter().map(|link| link.group.id);
            return self.inboxes.wait_for_capacity(own_group.chain(spool_groups));
        }

        self.inboxes.wait_for_capacity(inbox_groups.iter().map(|(group, _)| *group).chain(spool_groups))
    }

    /// Delivers the message to the sessions that receive it without an inbox, on this node and on the others.
    /// `has_inboxes` is true if the message also goes to an inbox group, which counts as a match.
    fn route_to_nodes<O: Origin>(
        self: &Arc<Self>,
        from: &O,
        fields: &MessageFields<'_>,
        fan_out: FanOut,
        has_inboxes: bool,
    ) -> PublishProgress {
        let message = fields.message();
        let publisher_session = from.connection().map(|connection| &*connection.session);

        // Deliver to this node's sessions.
        let mut local_backpressure = Backpressure::default();
        let DeliverySummary { matched: matched_locally, unserved } =
            self.delivery.deliver(message, fields, publisher_session, &fan_out.local, &mut local_backpressure);

        // A message for another node counts as matched. With a tentative plan, that node may still report no match.
        let match_depends_on_peers = fan_out.local.is_tentative && !matched_locally && unserved.is_empty();
        let matched = matched_locally || !fan_out.peers.is_empty();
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

        let local = LocalResult {
            matched,
            match_depends_on_peers,
            unserved,
            client_hash: from.client_hash(),
            backpressure,
            is_rejected,
        };
        self.send_to_peers_and_acknowledge(from, message, fan_out, local)
    }

    /// Queues a QoS 1 or 2 message for the other nodes, and continues with step 7. The publisher is paused while the
    /// queue to one of these nodes is full.
    #[inline]
    fn send_to_peers_and_acknowledge<O: Origin>(
        self: &Arc<Self>,
        from: &O,
        message: &Arc<Message>,
        fan_out: FanOut,
        local: LocalResult,
    ) -> PublishProgress {
        // The guard keeps the message from overtaking the will of the publisher's previous connection.
        let will_guard = from.connection().and_then(|connection| connection.will_guard());
        let mut enqueue_future = self.peers.clone().publish_guarded(message.clone(), fan_out, will_guard);
        let this = self.clone();
        let message = message.clone();
        let incarnation = from.incarnation();

        // Under the policy `reject`, another node can still reject the message, and a source then repeats it. To keep
        // the order, return `Preparing`, which holds back the source's next message until the outcome is known.
        let must_await_outcome = self.session_limits.queue_policy() == QueuePolicy::Reject && from.is_source();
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
        let has_nothing_to_await = pending_acks.nodes == 0 && unserved.is_empty() && backpressure.is_none();
        if has_nothing_to_await && !is_rejected {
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

/// Returns the PUBLISH packet if it has QoS 2 and comes from a persistent session, whose inbox must then record it.
#[inline]
fn qos_2_packet_to_record<O: Origin>(from: &O) -> Option<Qos2Packet> {
    let packet_id = from.packet_id_to_record()?;
    Some((from.connection()?.clone(), packet_id))
}

/// Tells every recipient node if the message comes from a source, or is a will.
#[inline(always)]
fn mark_source_or_will<O: Origin>(from: &O, fan_out: &mut FanOut) {
    if from.is_source() {
        // Recipients recognize a source by its client hash. The planner sets the hash only for shared subscriptions, so
        // set it for every destination here.
        fan_out.peers.iter_mut().for_each(|(_, delivery)| delivery.client_hash = from.client_hash());
    }

    if from.is_will() {
        // A recipient discards the will if this incarnation of the sending node has ended.
        fan_out.local.will_incarnation = Some(from.incarnation());
        fan_out.peers.iter_mut().for_each(|(_, delivery)| delivery.will_incarnation = Some(from.incarnation()));
    }
}
