//! Writes published messages to the inbox groups. A publish is acknowledged once all its groups have committed it.
//!
//! A QoS 2 message from a client with an inbox is committed only in that client's group, together with its packet
//! identifier. The other groups copy it from there, so it reaches all of them exactly once, or none.
//!
//! An *export receipt* (`Receipts`) marks in a spool's group that the records of a QoS 2 packet are stored. It keeps a
//! resent packet from storing them again.
//!
//! *Pressure* is a number that says how full the subscribers' inboxes are. Above 0, it delays the acknowledgement.

use crate::{
    batch,
    client_session::{backpressure::delay_for_pressure, inbox_link::InboxLink},
    connection::Connection,
    delivery::{
        outcome::{DeliveryResult, PublishOutcomeFuture, PublishProgress, UNMATCHED, require_lease},
        shared::SharedDispatcher,
    },
    inboxes::{Inboxes, pending_writes::PendingWrite, readers::GroupReaders},
    metrics::{DropReason, Metrics},
    publish::origin::Origin,
    resources::Resources,
};
use futures_util::future::{BoxFuture, OptionFuture};
use rollcall_contracts::{LeaseGate, UnservedGroup};
use rollcall_export::{
    Exporter, PlannedExports,
    receipts::{Receipts, fingerprint},
};
use rollcall_inbox::{Operation, Outcome, Publish, Recipients};
use rollcall_session::{CloseReason, PublishOutcome};
use rollcall_types::{BootTime, Destination, InboxGroup, Message};
use smallvec::SmallVec;
use std::{num::NonZeroU16, sync::Arc};
use tokio::time::{Instant, sleep_until};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// The inbox groups that have subscribers for a message, with the recipients in each.
pub(crate) type TargetGroups = Vec<(InboxGroup, Recipients)>;

/// Identifies a QoS 2 PUBLISH packet of a persistent session: its connection and its packet identifier.
pub(super) type Qos2Packet = (Arc<Connection>, NonZeroU16);

/// Resolves to the inbox group's response to a QoS 2 message, or to the failure that prevented a response.
type Qos2Commit = BoxFuture<'static, Result<Outcome, PublishOutcome>>;

/// Removes one group from the targets, and returns its recipients.
pub(super) fn take_recipients(targets: &mut TargetGroups, wanted: InboxGroup) -> Recipients {
    match targets.iter().position(|(group, _)| *group == wanted) {
        Some(index) => targets.remove(index).1,
        None => Recipients::default(),
    }
}

/// Commits published messages to the inbox groups.
pub(crate) struct InboxWriter {
    metrics: Arc<Metrics>,
    lease: Arc<dyn LeaseGate>,
    publish_tasks: TaskTracker,
    inboxes: Arc<Inboxes>,
    shared: Arc<SharedDispatcher>,
    exporter: Arc<Exporter>,
}

impl InboxWriter {
    pub(crate) fn new(resources: &Resources, inboxes: &Arc<Inboxes>, shared: &Arc<SharedDispatcher>) -> Arc<Self> {
        Arc::new(InboxWriter {
            metrics: resources.metrics.clone(),
            lease: resources.lease.clone(),
            publish_tasks: resources.publish_tasks.clone(),
            inboxes: inboxes.clone(),
            shared: shared.clone(),
            exporter: resources.exporter.clone(),
        })
    }

    /// Proposes the message to each group immediately. The future resolves when all groups have committed it.
    pub(crate) fn write_message<O: Origin>(
        self: &Arc<Self>,
        from: &O,
        message: &Arc<Message>,
        dedup_id: u64,
        groups: TargetGroups,
    ) -> impl Future<Output = DeliveryResult> + Send + use<O> {
        let incarnation = from.incarnation();
        let client_hash = from.client_hash();
        let is_source = from.is_source();
        let propose = |(group, recipients)| {
            let publish =
                Publish { message: message.clone(), publisher: from.connection_id(), id: dedup_id, to: recipients };
            (group, self.inboxes.propose_publish(group, incarnation, publish))
        };
        let proposals: SmallVec<_, 1> = groups.into_iter().map(propose).collect();
        let this = self.clone();
        let message = message.clone();
        let started_at = batch::instant();

        async move {
            let mut pressure = 0;
            let mut redispatch_result = Ok(());
            // `UNMATCHED` is not a failure. It is the result if no group has a subscriber.
            let mut match_result = Err(UNMATCHED);
            for (group, proposed) in proposals {
                let queued = match proposed.await {
                    Some(Ok(Outcome::Queued(queued))) => queued,
                    Some(Ok(Outcome::Unmatched)) => continue,
                    _ => return Err(PublishOutcome::Failed),
                };
                match_result = Ok(());
                pressure = pressure.max(queued.pressure);

                // If the group had no member for a shared subscription, offer the message to other members.
                for shared in queued.unserved {
                    let unserved =
                        UnservedGroup { group: shared, tried: [Destination::Inboxes(group)].into(), client_hash };
                    redispatch_result =
                        redispatch_result.and(Box::pin(this.shared.redispatch_or_reject(&message, unserved)).await);
                }
            }

            // A source paces itself, so it gets no backpressure.
            if !is_source {
                this.apply_backpressure(started_at, pressure).await;
            }
            redispatch_result?;
            require_lease(message.qos, &*this.lease, incarnation).await.and(match_result)
        }
    }

    /// Proposes a QoS 0 message without waiting for the commit. It is dropped for a group whose proposal queue is full.
    pub(super) fn write_in_background(&self, from: &impl Origin, message: &Arc<Message>, groups: TargetGroups) {
        for (group, to) in groups {
            let is_queue_full = self.inboxes.wait_for_capacity([group].into_iter()).is_some();
            if is_queue_full {
                self.metrics.record_dropped(DropReason::QueueFull);
                continue;
            }

            // A QoS 0 message needs no deduplication id. Dropping the result's future does not cancel the proposal.
            let publish = Publish { message: message.clone(), publisher: from.connection_id(), id: 0, to };
            drop(self.inboxes.propose_publish(group, from.incarnation(), publish));
        }
    }

    /// Delays the acknowledgement to slow the publisher down before an inbox is full.
    async fn apply_backpressure(&self, started_at: Instant, pressure: u32) {
        if pressure > 0 {
            self.metrics.acknowledgements_delayed.increment(1);
            Box::pin(sleep_until(started_at + delay_for_pressure(pressure))).await;
        }
    }

    /// Commits a QoS 2 message with its packet identifier. The sessions without an inbox must receive the message
    /// first, because it is never dispatched again after the commit. `direct` is the progress of that delivery.
    ///
    /// `target_groups` may include the publisher's own group. `pending_write` is held until the message is proposed.
    #[allow(clippy::too_many_arguments)]
    pub(super) fn commit_qos_2(
        self: &Arc<Self>,
        packet: Qos2Packet,
        message: Arc<Message>,
        dedup_id: u64,
        mut target_groups: TargetGroups,
        exports: Option<&PlannedExports>,
        direct: PublishProgress,
        pending_write: Option<PendingWrite>,
    ) -> PublishProgress {
        let (from, packet_id) = packet;
        let Some(link) = from.session.inbox.as_deref() else { return direct };

        // The operation carries the message only if some inbox wants it. Otherwise it records just the packet
        // identifier.
        let publish = if target_groups.is_empty() {
            None
        } else {
            let own_recipients = take_recipients(&mut target_groups, link.group.id);
            let publisher = Some((from.client_id.clone(), from.epoch));
            Some(Publish { message: message.clone(), publisher, id: dedup_id, to: own_recipients })
        };
        let other_groups = target_groups;

        // The other groups get the message after the PUBREC, so no commit reports how full their inboxes are. Select
        // the groups that will be queried for that instead.
        let now = self.lease.now();
        let other_readers = other_groups.iter().filter_map(|(group, _)| self.inboxes.groups.get(group));
        let groups_to_probe: Vec<_> =
            other_readers.filter(|other| other.probe.should_probe(message.payload.len(), now)).cloned().collect();

        // This operation records the packet identifier in the publisher's inbox, and commits the message with it.
        let accept = Operation::Accept { attachment: link.attachment, packet_id, publish, other_groups };

        // Records for sinks cannot be committed atomically with `accept` if their spool is in another group, or if they
        // are too large. Such records are stored separately, before `accept`. `split` is `None` if there are none.
        let split = exports.and_then(|planned| self.exporter.split_for_receipts(planned, accept.bytes()));
        let (prerequisites, atomic_records, receipts) = match &split {
            Some((atomic_records, separate_records)) => {
                let (stored, receipts) = self.store_with_receipts(&from, link, packet_id, &message, separate_records);
                let groups: Vec<_> = separate_records.iter().map(|records| records.group).collect();
                (direct.also_wait_for(stored), Some(atomic_records), Some((receipts, groups)))
            }
            None => (direct, exports, None),
        };

        let operation = match atomic_records {
            Some(planned) if planned.fits_with(accept.bytes()) => self.exporter.operation(planned, None, Some(accept)),
            // There are no records, or the message alone fills the proposal and all its records were stored above.
            _ => accept,
        };
        let mut commit = self.propose_in_order(link, operation, prerequisites, pending_write);
        if let Some((receipts, groups)) = receipts {
            commit = self.release_receipts_after(commit, receipts, groups, packet_id);
        }

        self.acknowledge_after_commit(commit, from, message, groups_to_probe, now)
    }

    /// Proposes the records of a QoS 2 message to their spools, each with an export receipt. Returns a future for their
    /// commit, and the handle that releases the receipts.
    fn store_with_receipts(
        &self,
        from: &Connection,
        link: &InboxLink,
        packet_id: NonZeroU16,
        message: &Arc<Message>,
        records_by_group: &[PlannedExports],
    ) -> (impl Future<Output = DeliveryResult> + Send + use<>, Receipts) {
        // Count the records toward the quota and toward the size of their spools.
        records_by_group.iter().for_each(|records| self.exporter.charge(records));
        let log = link.group.log.clone();
        let client_id = from.client_id.clone();
        let receipts = Receipts { log, client_id, epoch: from.epoch, incarnation: from.incarnation };

        // Without the DUP flag this is a new message. An identical earlier message that the client abandoned may have
        // left a receipt, which would suppress this one, so release it first. The release need not be awaited, because
        // a group applies it before the `store` below.
        if !from.session.has_dup_flag(packet_id) {
            let groups: Vec<_> = records_by_group.iter().map(|records| records.group).collect();
            drop(receipts.release(&groups, &[packet_id]));
        }

        // The fingerprint distinguishes a resent message from one that reuses the packet identifier in a later session.
        let store_commit = receipts.store(records_by_group, packet_id, fingerprint(link.session, message));
        let stored = async move { if store_commit.await { Ok(()) } else { Err(PublishOutcome::Failed) } };
        (stored, receipts)
    }

    /// Releases the export receipts in `groups` once `commit` shows that the client will not resend the message. The
    /// returned future yields the result of `commit`, or a failure if the release fails.
    fn release_receipts_after(
        &self,
        commit: Qos2Commit,
        receipts: Receipts,
        groups: Vec<InboxGroup>,
        packet_id: NonZeroU16,
    ) -> Qos2Commit {
        // This runs as a task, because a connection polls only its oldest publish.
        let task = self.publish_tasks.spawn(async move {
            let outcome = commit.await;

            // The client resends the message unless it was queued, or rejected because of a full queue.
            let is_final = matches!(outcome, Ok(Outcome::Queued(_)) | Err(PublishOutcome::QueueFull { .. }));
            if is_final && !receipts.release(&groups, &[packet_id]).await {
                return Err(PublishOutcome::Failed);
            }
            outcome
        });
        Box::pin(async move { task.await.unwrap_or(Err(PublishOutcome::Failed)) })
    }

    /// Accepts a QoS 2 message after its commit, and after any backpressure from the publisher's group and from
    /// `groups_to_probe`. If the commit fails, the client is disconnected.
    fn acknowledge_after_commit(
        self: &Arc<Self>,
        commit: Qos2Commit,
        from: Arc<Connection>,
        message: Arc<Message>,
        groups_to_probe: Vec<Arc<GroupReaders>>,
        now: BootTime,
    ) -> PublishProgress {
        let this = self.clone();
        let started_at = Instant::now();
        let deliveries = Box::pin(async move {
            let outcome = commit.await;
            if let Ok(Outcome::Queued(queued)) = &outcome {
                let mut pressure = queued.pressure;
                for other in groups_to_probe {
                    let query =
                        other.probe.query_pressure(&*other.link.log, other.link.id, &message.topic, started_at, now);
                    pressure = pressure.max(Box::pin(query).await);
                }

                this.apply_backpressure(started_at, pressure).await;
                return Ok(());
            }

            match outcome {
                // The message was never proposed, so it is safe to reject it.
                Err(rejected @ PublishOutcome::QueueFull { .. }) => return Err(rejected),
                // Disconnect the client instead of rejecting the publish. A rejection would let the client reuse a
                // packet identifier that its inbox may have recorded. `NodeLost` is used for every such failure, even
                // if this node still has its lease. It closes the connection without sending a packet.
                Err(_) => from.request_close(CloseReason::NodeLost),
                // The group responded without queuing the message, because this connection has lost the session.
                Ok(_) => from.request_close(CloseReason::Takeover),
            };
            Err(PublishOutcome::Failed)
        });

        PublishProgress::Pending(PublishOutcomeFuture { matched: true, deliveries })
    }

    /// Proposes `accept` after the client's earlier QoS 2 messages, and only once `prerequisites` have succeeded: the
    /// delivery to sessions without an inbox, and any separately stored records. The client's in-flight limit bounds
    /// the number of waiting proposals.
    fn propose_in_order(
        &self,
        link: &InboxLink,
        accept: Operation,
        prerequisites: PublishProgress,
        pending_write: Option<PendingWrite>,
    ) -> Qos2Commit {
        // Each waiting QoS 2 message stores a token in the link, and cancels the token when its wait ends. `earlier` is
        // set if the previous message is still waiting.
        let mut last_proposal = link.qos_2_proposed.lock();
        let earlier = last_proposal.take().filter(|earlier| !earlier.is_cancelled());

        // Propose at once if there is nothing to wait for.
        if earlier.is_none() && matches!(prerequisites, PublishProgress::Complete(PublishOutcome::Accepted { .. })) {
            let proposed = link.propose(accept);
            return Box::pin(async move { proposed.await.or(Err(PublishOutcome::Failed)) });
        }

        // The next message waits until this guard is dropped, which happens right after the proposal.
        let blocks_next_message = last_proposal.insert(CancellationToken::new()).clone().drop_guard();
        let group = link.group.clone();
        let incarnation = link.incarnation;
        let task = self.publish_tasks.spawn(async move {
            let outcome = prerequisites.outcome().await;
            OptionFuture::from(earlier.map(CancellationToken::cancelled_owned)).await;
            let PublishOutcome::Accepted { .. } = outcome else { return Err(outcome) };

            let proposed = group.log.propose(group.id, incarnation, accept);
            drop((blocks_next_message, pending_write));
            proposed.await.or(Err(PublishOutcome::Failed))
        });
        Box::pin(async move { task.await.unwrap_or(Err(PublishOutcome::Failed)) })
    }
}
