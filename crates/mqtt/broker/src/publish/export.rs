//! The publish path's part in data integration: the step that applies the rules, and the entry point for sources.

use crate::{
    client_session::backpressure::delay_for_pressure,
    delivery::outcome::{DeliveryResult, PreDispatchFuture, PublishProgress, UNMATCHED, require_lease},
    publish::{
        Publisher,
        origin::{Exporting, Origin, Sender, SourceOrigin},
        sender_texts,
    },
};
use futures_util::{FutureExt as _, future::join_all};
use parking_lot::Mutex;
use rollcall_contracts::Account;
use rollcall_export::{IfFull, PlannedExports};
use rollcall_inbox::{Outcome, counted_bytes};
use rollcall_session::PublishOutcome;
use rollcall_types::{ClientId, InboxGroup, Incarnation, Message, MessageId, QoS, Record, RetainedVersion};
use std::{collections::BTreeSet, sync::Arc};

/// Rules run on another thread if the message's size times their cost exceeds this.
pub(super) const INLINE_RULE_BYTES_MAX: usize = 32 * 1_024;
/// A message with more records delays its publisher's next one until they are stored.
const PIPELINED_RECORDS_MAX: usize = 32;

/// The identity under which a source publishes.
pub struct SourceIdentity {
    pub client_id: ClientId,
    pub account: Account,
    /// The address of the external system.
    pub endpoint: Arc<str>,
    /// This node's incarnation at the previous publish.
    incarnation: Mutex<Option<Incarnation>>,
}

impl SourceIdentity {
    #[must_use]
    pub fn new(client_id: ClientId, account: Account, endpoint: Arc<str>) -> Self {
        SourceIdentity { client_id, account, endpoint, incarnation: Mutex::new(None) }
    }
}

impl Publisher {
    /// Publishes a source's message, as [`Publisher::publish`] does. Policies do not apply. Call
    /// [`Publisher::wait_for_source_quota`] first.
    ///
    /// A retained message whose topic may have changed since the version
    /// reaches no subscriber, and has the outcome [`PublishOutcome::RetainedLimit`].
    pub fn publish_from_source(
        self: &Arc<Self>,
        from: &SourceIdentity,
        message: &Arc<Message>,
        retained_version: Option<RetainedVersion>,
    ) -> PublishProgress {
        let Some(incarnation) = self.lease.current() else {
            return PublishProgress::Complete(PublishOutcome::Unavailable { may_have_happened: false });
        };

        // The pending messages of an ended incarnation fail, and the source must repeat them before this one.
        if from.incarnation.lock().replace(incarnation).is_some_and(|previous| previous != incarnation) {
            return PublishProgress::Complete(PublishOutcome::Unavailable { may_have_happened: false });
        }

        self.metrics.record_received(message);
        let origin =
            SourceOrigin { incarnation, client_id: from.client_id.clone(), retained_version, republished: None };
        let sender = Sender { account: &from.account, address: None, id: None, source: Some(&from.endpoint) };
        self.enrich(&origin, &sender, message, true)
    }

    /// Part of step 2: Evaluates the rules, and rejects the message if a spool is full.
    pub(super) fn apply_rules<O: Origin>(
        self: &Arc<Self>,
        from: &O,
        sender: &Sender<'_>,
        id: MessageId,
        message: &Arc<Message>,
        acknowledged: bool,
    ) -> PublishProgress {
        let (username, address) = sender_texts::of(&sender.account.username, sender.address);
        let record = Record { id, client_id: from.client_id().clone(), username, address, message: message.clone() };
        let if_full = if message.qos == QoS::AtMostOnce { IfFull::Drop } else { IfFull::Reject };

        // Cheap rules run at once. Expensive ones run on another thread, while the publisher is paused.
        if self.exporter.rule_cost(&message.topic) * counted_bytes(message) as usize <= INLINE_RULE_BYTES_MAX {
            let planned = self.exporter.plan(&record, sender.source.map(|endpoint| &**endpoint), if_full);
            return self.continue_with(from, planned, (id, message), acknowledged);
        }

        let this = self.clone();
        let from = from.clone();
        let message = message.clone();
        let source = sender.source.cloned();
        PublishProgress::Preparing(PreDispatchFuture(Box::pin(async move {
            let exporter = this.exporter.clone();
            match this.evaluator.offload(move || exporter.plan(&record, source.as_deref(), if_full)).await {
                Some(planned) => this.continue_with(&from, planned, (id, &message), acknowledged),
                None => PublishProgress::Complete(PublishOutcome::Unavailable { may_have_happened: false }),
            }
        })))
    }

    /// Continues with step 3 once the rules have planned the message's records. `planned` is `None` if a spool is full.
    pub(super) fn continue_with<O: Origin>(
        self: &Arc<Self>,
        from: &O,
        planned: Option<PlannedExports>,
        (id, message): (MessageId, &Arc<Message>),
        acknowledged: bool,
    ) -> PublishProgress {
        // A message with many records pauses its publisher until they are stored in these groups.
        let awaited_groups: Option<BTreeSet<InboxGroup>> = match &planned {
            Some(planned) if planned.exports.len() > PIPELINED_RECORDS_MAX => {
                Some(self.exporter.groups_of(planned).collect())
            }
            _ => None,
        };

        // A republish sink that falls behind delays the acknowledgement. A source paces itself.
        let pressure = match &planned {
            Some(planned) if message.qos > QoS::AtMostOnce && !from.is_source() => {
                self.exporter.republish_pressure(planned)
            }
            _ => 0,
        };

        let mut progress = match planned {
            Some(planned) if planned.exports.is_empty() => self.check_queues(from, message, acknowledged),
            Some(planned) if planned.enters_history() && self.config.trace_steps > 0 => {
                let mut traced = Message::clone(message);
                traced.properties.set_trace_id(id);
                self.check_queues(&Exporting(from.clone(), Arc::new(planned)), &Arc::new(traced), acknowledged)
            }
            Some(planned) => self.check_queues(&Exporting(from.clone(), Arc::new(planned)), message, acknowledged),
            None => {
                self.metrics.record_limit_hit("spool_full");
                PublishProgress::Complete(PublishOutcome::SpoolFull)
            }
        };

        if pressure > 0 {
            progress =
                progress.also_wait_for(tokio::time::sleep(delay_for_pressure(pressure)).map(|()| Err(UNMATCHED)));
        }

        let Some(groups) = awaited_groups else { return progress };
        // All publishers share a group's queue, which a few small messages with `FOREACH` could otherwise fill. An
        // empty operation behind the records shows when they are stored.
        let exporter = self.exporter.clone();
        let incarnation = from.incarnation();
        progress.after_dispatch(move |progress| {
            let stored: Vec<_> =
                groups.into_iter().filter_map(|group| exporter.propose_empty(group, incarnation)).collect();
            PublishProgress::Preparing(PreDispatchFuture(Box::pin(async move {
                join_all(stored).await;
                progress
            })))
        })
    }

    /// Proposes the message's records. Returns a future for their commit if the publisher must wait for it.
    pub(super) fn write_exports<O: Origin>(
        &self,
        from: &O,
        qos: QoS,
    ) -> Option<impl Future<Output = DeliveryResult> + Send + use<O>> {
        let planned = from.exports()?;
        let incarnation = from.incarnation();
        // A later connection resends QoS 1 and 2 messages, so the late copy of an earlier connection is refused.
        let publisher = from.connection_id().filter(|_| qos > QoS::AtMostOnce && planned.is_required());
        let proposed = match from.republished() {
            Some(republished) => Some(self.exporter.propose_republished(planned, incarnation, &republished.record)),
            None => self.exporter.propose(planned, incarnation, publisher),
        };
        if !planned.is_required() {
            return None;
        }

        let proposed = proposed?;
        let lease = self.lease.clone();
        Some(async move {
            match proposed.await {
                Ok(Outcome::Done) => require_lease(qos, &*lease, incarnation).await,
                _ => Err(PublishOutcome::Failed),
            }
        })
    }
}
