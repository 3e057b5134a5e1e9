//! Writes published messages to the inbox groups. A publish is acknowledged once all its groups have committed it.
//!
//! A QoS 2 message from a client with an inbox is committed only in that client's group, together with its packet
//! identifier. The other groups copy it from there, so it reaches all of them exactly once, or none.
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
    inboxes::{Inboxes, pending_writes::PendingWrite},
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
use rollcall_types::{Destination, InboxGroup, Message};
use smallvec::SmallVec;
use std::{num::NonZeroU16, sync::Arc};
use tokio::time::{Instant, sleep_until};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// The inbox groups that have subscribers for a message, with the recipients in each.
pub(crate) type TargetGroups = Vec<(InboxGroup, Recipients)>;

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
        id: u64,
        groups: TargetGroups,
    ) -> impl Future<Output = DeliveryResult> + Send + use<O> {
        let incarnation = from.incarnation();
        let client_hash = from.client_hash();
        let is_source = from.is_source();
        let propose = |(group, to)| {
            let publish = Publish { message: message.clone(), publisher: from.connection_id(), id, to };
            (group, self.inboxes.propose_publish(group, incarnation, publish))
        };
        let proposals: SmallVec<[_; 1]> = groups.into_iter().map(propose).collect();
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
    /// `other_groups` initially includes the publisher's own group. `pending` is held until the message is proposed.
    #[allow(clippy::too_many_arguments)]
    pub(super) fn commit_qos_2(
        self: &Arc<Self>,
        receipt: (Arc<Connection>, NonZeroU16),
        message: Arc<Message>,
        id: u64,
        mut other_groups: TargetGroups,
        exports: Option<&PlannedExports>,
        direct: PublishProgress,
        pending: Option<PendingWrite>,
    ) -> PublishProgress {
        let (from, packet_id) = receipt;
        let Some(link) = from.session.inbox.as_deref() else { return direct };

        // The operation carries the message only if some inbox wants it. Otherwise it records just the packet
        // identifier.
        let publish = if other_groups.is_empty() {
            None
        } else {
            let to = take_recipients(&mut other_groups, link.group.id);
            Some(Publish { message: message.clone(), publisher: Some((from.client_id.clone(), from.epoch)), id, to })
        };

        // The other groups get the message after the PUBREC, so no commit reports how full their inboxes are. Select
        // the groups that will be queried for that instead.
        let now = self.lease.now();
        let local_groups = other_groups.iter().filter_map(|(group, _)| self.inboxes.groups.get(group));
        let groups_to_probe: Vec<_> =
            local_groups.filter(|other| other.probe.should_probe(message.payload.len(), now)).cloned().collect();

        let accept = Operation::Accept { attachment: link.attachment, packet_id, publish, other_groups };

        // If the rules made records for sinks, split them into those that join this operation and the others.
        let split = exports.and_then(|planned| self.exporter.split_for_receipts(planned, accept.bytes()));

        // Records for sinks whose spool is in another group, or that are too large, cannot be committed atomically with
        // the packet identifier. They are stored first, with a receipt that keeps a resent message from storing them
        // again.
        let (direct, receipts) = match &split {
            Some((_, others)) => {
                others.iter().for_each(|records| self.exporter.charge(records));
                let log = link.group.log.clone();
                let client_id = from.client_id.clone();
                let receipts = Receipts { log, client_id, epoch: from.epoch, incarnation: from.incarnation };
                let groups: Vec<_> = others.iter().map(|records| records.group).collect();

                // Without the DUP flag this is a new message. An identical earlier message that the client abandoned
                // may have left a receipt, which would suppress this one, so release it first. The release need not be
                // awaited, because a group applies it before the `store` below.
                if !from.session.has_dup_flag(packet_id) {
                    drop(receipts.release(&groups, &[packet_id]));
                }
                let store_commit = receipts.store(others, packet_id, fingerprint(link.session, &message));
                let stored = async move { if store_commit.await { Ok(()) } else { Err(PublishOutcome::Failed) } };
                (direct.also_wait_for(stored), Some((receipts, groups)))
            }
            None => (direct, None),
        };

        // The remaining records join the operation.
        let accept = match split.as_ref().map(|(own, _)| own).or(exports) {
            Some(planned) if planned.fits_with(accept.bytes()) => self.exporter.operation(planned, None, Some(accept)),
            // If the message alone fills the proposal, all its records were stored above.
            _ => accept,
        };
        let mut proposed = self.propose_in_order(link, accept, direct, pending);

        // The receipts are released once the client will not resend the message.
        if let Some((receipts, groups)) = receipts {
            // Runs as a task, because a connection polls only its oldest publish.
            let task = self.publish_tasks.spawn(async move {
                let outcome = proposed.await;
                // After any other outcome, the client resends the message.
                let is_final = matches!(outcome, Ok(Outcome::Queued(_)) | Err(PublishOutcome::QueueFull { .. }));
                if is_final && !receipts.release(&groups, &[packet_id]).await {
                    return Err(PublishOutcome::Failed);
                }
                outcome
            });
            proposed = Box::pin(async move { task.await.unwrap_or(Err(PublishOutcome::Failed)) });
        }

        let this = self.clone();
        let started_at = Instant::now();
        let deliveries = Box::pin(async move {
            let outcome = proposed.await;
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
                // packet identifier that its inbox may have recorded.
                Err(_) => from.request_close(CloseReason::NodeLost),
                Ok(_) => from.request_close(CloseReason::Takeover),
            };
            Err(PublishOutcome::Failed)
        });

        PublishProgress::Pending(PublishOutcomeFuture { matched: true, deliveries })
    }

    /// Proposes the operation after the client's earlier messages, and only once `direct`, the delivery to sessions
    /// without an inbox, has succeeded. The client's in-flight limit bounds the number of waiting proposals.
    fn propose_in_order(
        &self,
        link: &InboxLink,
        accept: Operation,
        direct: PublishProgress,
        pending: Option<PendingWrite>,
    ) -> BoxFuture<'static, Result<Outcome, PublishOutcome>> {
        // The token of the client's previous QoS 2 message is cancelled once that message no longer waits to be
        // proposed.
        let mut last_proposal = link.qos_2_proposed.lock();
        let earlier = last_proposal.take().filter(|earlier| !earlier.is_cancelled());

        // Propose at once if there is nothing to wait for.
        if earlier.is_none() && matches!(direct, PublishProgress::Complete(PublishOutcome::Accepted { .. })) {
            let proposed = link.propose(accept);
            return Box::pin(async move { proposed.await.or(Err(PublishOutcome::Failed)) });
        }

        // The next message waits until this guard is dropped, which happens right after the proposal.
        let turn = last_proposal.insert(CancellationToken::new()).clone().drop_guard();
        let group = link.group.clone();
        let incarnation = link.incarnation;
        let task = self.publish_tasks.spawn(async move {
            let outcome = direct.outcome().await;
            OptionFuture::from(earlier.map(CancellationToken::cancelled_owned)).await;
            let PublishOutcome::Accepted { .. } = outcome else { return Err(outcome) };

            let proposed = group.log.propose(group.id, incarnation, accept);
            drop((turn, pending));
            proposed.await.or(Err(PublishOutcome::Failed))
        });
        Box::pin(async move { task.await.unwrap_or(Err(PublishOutcome::Failed)) })
    }
}
