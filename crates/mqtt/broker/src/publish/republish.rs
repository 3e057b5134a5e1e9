//! The entry point for republish sinks. Many messages take each of its steps together, so that they share commits.
//!
//! In the mode `ExactlyOnce`, a message first goes to the spools and to the sessions without an inbox,
//! which ignore a second copy. It is then committed in its sink's group with its sequence number, and the other
//! groups copy it from there.

use crate::{
    delivery::{outcome::PublishProgress, republished::message_id},
    publish::{
        Publisher,
        export::INLINE_RULE_BYTES_MAX,
        inbox_writer::take_recipients,
        origin::{InboxWrite, Republished, SourceOrigin},
    },
    retained::in_flight::InFlightGuard,
};
use futures_util::future::{BoxFuture, FutureExt as _, OptionFuture, ready};
use parking_lot::Mutex;
use rollcall_contracts::{Account, Role};
use rollcall_export::{FullSink, Hop, IfFull, PlannedExports};
use rollcall_inbox::{Operation, Outcome, Publish, RecordSequence, Republish, RepublishAction, counted_bytes};
use rollcall_session::PublishOutcome;
use rollcall_types::{ClientId, InboxGroup, QoS, QueuePolicy, Record};
use std::sync::Arc;

const ACCEPTED: PublishOutcome = PublishOutcome::Accepted { matched: true };
const UNAVAILABLE: PublishOutcome = PublishOutcome::Unavailable { may_have_happened: false };

/// Publishes for one sink, during one incarnation of this node. Policies do not apply.
pub struct Republisher {
    publisher: Arc<Publisher>,
    origin: SourceOrigin,
    sink: Arc<str>,
    skips_rules: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RepublishMode {
    AtLeastOnce,
    /// Needs QoS 1 or 2.
    ExactlyOnce,
    /// For a committed message whose retained copy a repeated earlier one may have replaced.
    RetainOnly,
}

pub enum AdmitError {
    Publish(PublishOutcome),
    /// The message must wait for space in this sink.
    SinkFull(Arc<str>),
    /// A rule fails for the message, and its sink has no space for the dead letter. Only an operator frees such space, so
    /// waiting would block the healthy messages of the topic.
    RuleFailed(String),
}

impl From<PublishOutcome> for AdmitError {
    fn from(outcome: PublishOutcome) -> Self {
        AdmitError::Publish(outcome)
    }
}

impl From<FullSink> for AdmitError {
    fn from(FullSink { name, rule_failure }: FullSink) -> Self {
        let Some(failure) = rule_failure else { return AdmitError::SinkFull(name) };
        AdmitError::RuleFailed(format!(
            "not published, because sink {name:?} has no space for more dead letters and {failure}; correct the rule, \
             and retry the dead letters of both sinks"
        ))
    }
}

/// A message that has passed steps 2 and 3 of the publish path.
pub struct AdmittedMessage {
    record: Record,
    sequence: RecordSequence,
    mode: RepublishMode,
    planned: PlannedExports,
    retained: BoxFuture<'static, Result<(), PublishOutcome>>,
    in_flight: Option<Arc<InFlightGuard>>,
}

/// A message that is on its way to all recipients, except for the inboxes that get it through its commit.
#[derive(Default)]
pub struct RoutedMessage {
    uncommitted: Option<Arc<Republished>>,
    exceeds_retained_limit: bool,
    in_flight: Option<Arc<InFlightGuard>>,
}

impl Republisher {
    /// Returns `None` while this node does not serve.
    #[must_use]
    pub fn new(publisher: &Arc<Publisher>, sink: &Arc<str>, skips_rules: bool) -> Option<Self> {
        let incarnation = publisher.lease.serving()?;
        let client_id = ClientId::new(&format!("$sink/{sink}")).ok()?;
        let origin = SourceOrigin { incarnation, client_id, retained_version: None, republished: None };
        Some(Republisher { publisher: publisher.clone(), origin, sink: sink.clone(), skips_rules })
    }

    /// Returns true if a full queue rejects messages instead of dropping them.
    fn queues_reject(&self) -> bool {
        self.publisher.config.queue_policy == QueuePolicy::Reject
    }

    /// Applies the rules, which see the record's publisher, and starts to store a retained message.
    pub async fn admit(
        &self,
        mut record: Record,
        sequence: RecordSequence,
        mode: RepublishMode,
    ) -> Result<AdmittedMessage, AdmitError> {
        let publisher = &self.publisher;
        if publisher.lease.has_ended(self.origin.incarnation) {
            return Err(UNAVAILABLE.into());
        }

        let hop = Hop::take(self.sink.clone(), Arc::make_mut(&mut record.message));
        let id = publisher.enricher.next_id();
        let account = Account::new(&*record.username, Role::Client);
        let message = publisher.enricher.enrich(&record.client_id, &account, &record.message, Some(id)).into_owned();
        let record = Record { id, message, ..record };

        let is_routed = mode != RepublishMode::RetainOnly;
        let planned = match is_routed && !self.skips_rules && publisher.exporter.wants(&record.message.topic) {
            true => self.plan(hop, &record).await?,
            false => PlannedExports { group: InboxGroup(0), exports: Vec::new() },
        };

        if !record.message.retain {
            let retained = ready(Ok(())).boxed();
            return Ok(AdmittedMessage { record, sequence, mode, planned, retained, in_flight: None });
        }

        let store = publisher.retained.clone();
        let message = record.message.clone();
        let from = self.origin.client_id.clone();
        let may_reject = is_routed && self.queues_reject() && message.qos > QoS::AtMostOnce;
        if may_reject && publisher.queue_check.is_any_full(&from, &message).await.ok_or(UNAVAILABLE)? {
            return Err(PublishOutcome::QueueFull { may_have_happened: false }.into());
        }

        let in_flight = Some(store.in_flight.track(&message.topic));
        let mut retained = async move { store.store_message(&message, from.as_str().into()).await }.boxed();

        // The first poll queues the change, which fixes its order.
        if let Some(result) = (&mut retained).now_or_never() {
            retained = ready(result).boxed();
        }

        Ok(AdmittedMessage { record, sequence, mode, planned, retained, in_flight })
    }

    async fn plan(&self, hop: Hop, record: &Record) -> Result<PlannedExports, AdmitError> {
        let exporter = &self.publisher.exporter;
        let message = &record.message;
        let if_full = if message.qos == QoS::AtMostOnce { IfFull::Drop } else { IfFull::Reject };
        let work = exporter.rule_cost(&message.topic) * counted_bytes(message) as usize;

        let exporter = exporter.clone();
        let record = record.clone();
        let plan = move || exporter.plan_republished(&hop, &record, if_full).map_err(AdmitError::from);
        if work <= INLINE_RULE_BYTES_MAX {
            return plan();
        }

        self.publisher.evaluator.offload(plan).await.unwrap_or(Err(UNAVAILABLE.into()))
    }

    /// Routes the message once it is retained. No later message can overtake it after the return.
    pub async fn dispatch(&self, admitted: AdmittedMessage) -> (PublishProgress, RoutedMessage) {
        let AdmittedMessage { record: Record { id, message, .. }, sequence, mode, planned, retained, in_flight } =
            admitted;
        let mut routed = RoutedMessage { in_flight, ..RoutedMessage::default() };
        match retained.await {
            Ok(()) => {}
            // The store may never accept it, but the current subscribers can still get the message.
            Err(PublishOutcome::RetainedLimit) => routed.exceeds_retained_limit = true,
            Err(outcome) => return (PublishProgress::Complete(outcome), routed),
        }

        if mode == RepublishMode::RetainOnly {
            return (PublishProgress::Complete(ACCEPTED), routed);
        }

        let id_of_copies = (mode == RepublishMode::ExactlyOnce).then(|| message_id(&sequence));
        let republished = Arc::new(Republished { record: sequence, id: id_of_copies, inbox_write: Mutex::new(None) });
        routed.uncommitted = id_of_copies.map(|_| republished.clone());
        self.publisher.metrics.record_received(&message);

        let origin = SourceOrigin { republished: Some(republished), ..self.origin.clone() };
        let progress = self.publisher.continue_with(&origin, Some(planned), (id, &message), true);
        (progress.dispatched().await, routed)
    }

    /// Finishes a message whose dispatch has succeeded. If it needs a commit, it is at once proposed to its sink's `group`.
    pub fn commit(&self, routed: RoutedMessage, group: InboxGroup) -> impl Future<Output = PublishOutcome> + use<> {
        let success = if routed.exceeds_retained_limit { PublishOutcome::RetainedLimit } else { ACCEPTED };
        let proposed = routed.uncommitted.zip(self.publisher.inboxes.log.as_ref()).map(|(republished, log)| {
            let record = republished.record.clone();
            let (publish, other_groups, _pending) = match republished.inbox_write.lock().take() {
                Some(InboxWrite { message, mut groups, pending }) => {
                    let id = message_id(&record);
                    let to = take_recipients(&mut groups, group);
                    (Some(Publish { message, publisher: None, id, to }), groups, Some(pending))
                }
                None => (None, Vec::new(), None),
            };

            let republish = Republish { record, action: RepublishAction::Publish { publish, other_groups } };
            log.propose(group, self.origin.incarnation, Operation::Republish(Box::new(republish)))
        });

        OptionFuture::from(proposed).map(move |outcome| match outcome {
            None | Some(Ok(Outcome::Queued(_))) => success,
            Some(_) => PublishOutcome::Failed,
        })
    }
}

impl RoutedMessage {
    /// Keep the guard of a retained message until all inboxes have it, so that no later value overtakes it.
    #[must_use]
    pub fn in_flight_guard(&self) -> Option<impl Send + use<>> {
        self.in_flight.clone()
    }

    /// Returns the inbox groups that get the message through its commit.
    #[must_use]
    pub fn inbox_groups(&self) -> Vec<InboxGroup> {
        let Some(republished) = &self.uncommitted else { return Vec::new() };
        republished.inbox_write.lock().iter().flat_map(|write| &write.groups).map(|(group, _)| *group).collect()
    }
}

impl AdmittedMessage {
    /// Returns what its records will add to the spools, which do not count them before the dispatch.
    #[must_use]
    pub fn spool_bytes(&self) -> usize {
        self.planned.exports.iter().map(|export| export.record.0.len()).sum()
    }
}
