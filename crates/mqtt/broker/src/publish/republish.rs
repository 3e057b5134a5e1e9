//! The entry point for republish sinks, which publish the records of their spool as new messages. A sink calls `admit`,
//! `dispatch` and `commit` for each message. It runs each step for many messages together, so that they share commits.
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
use rollcall_types::{ClientId, InboxGroup, QoS, Record};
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
    /// Stores the message as retained without routing it. This restores the retained value of an already committed
    /// message, which the repetition of an earlier message may have replaced.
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
    /// Resolves when the message is stored as retained, or at once if it has no retain flag.
    retained_commit: BoxFuture<'static, Result<(), PublishOutcome>>,
    in_flight: Option<Arc<InFlightGuard>>,
}

/// A message that is on its way to all recipients, except for the inboxes that get it through its commit.
#[derive(Default)]
pub struct RoutedMessage {
    /// Set in the mode `ExactlyOnce`, in which the message still needs its commit.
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

    /// Applies the enhancement and export rules as if the record's original publisher had sent the message, and starts
    /// to store a retained message. Pass the result to `dispatch`.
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

        // One republish sink can feed another. Move the properties that track such a chain from the message into `hop`.
        let hop = Hop::take(self.sink.clone(), Arc::make_mut(&mut record.message));
        let id = publisher.enricher.next_id();
        let account = Account::new(&*record.username, Role::Client);
        let message = publisher.enricher.enrich(&record.client_id, &account, &record.message, Some(id)).into_owned();
        let record = Record { id, message, ..record };

        let is_routed = mode != RepublishMode::RetainOnly;
        let planned = if is_routed && !self.skips_rules && publisher.exporter.wants(&record.message.topic) {
            self.plan_exports(hop, &record).await?
        } else {
            // There are no records, so the group is only a placeholder.
            PlannedExports { group: InboxGroup(0), exports: Vec::new() }
        };

        if !record.message.retain {
            let retained_commit = ready(Ok(())).boxed();
            return Ok(AdmittedMessage { record, sequence, mode, planned, retained_commit, in_flight: None });
        }

        let store = publisher.retained.clone();
        let message = record.message.clone();
        let from = self.origin.client_id.clone();

        // Check the queues first, so that a rejected message is not retained.
        let may_reject = is_routed && publisher.queue_check.is_needed(&message);
        if may_reject && publisher.queue_check.is_any_full(&from, &message).await.ok_or(UNAVAILABLE)? {
            return Err(PublishOutcome::QueueFull { may_have_happened: false }.into());
        }

        let in_flight = Some(store.in_flight.track(&message.topic));
        let mut retained_commit = async move { store.store_message(&message, from.as_str().into()).await }.boxed();

        // Poll once now. That puts the message into the queue of the retained store, ahead of the sink's later
        // messages.
        if let Some(result) = (&mut retained_commit).now_or_never() {
            retained_commit = ready(result).boxed();
        }

        Ok(AdmittedMessage { record, sequence, mode, planned, retained_commit, in_flight })
    }

    /// Evaluates the rules that turn the message into records for sinks. Expensive rules run on another thread.
    async fn plan_exports(&self, hop: Hop, record: &Record) -> Result<PlannedExports, AdmitError> {
        let exporter = &self.publisher.exporter;
        let message = &record.message;
        let if_full = if message.qos == QoS::AtMostOnce { IfFull::Drop } else { IfFull::Reject };
        let evaluation_cost = exporter.rule_cost(&message.topic) * counted_bytes(message) as usize;

        let exporter = exporter.clone();
        let record = record.clone();
        let plan = move || exporter.plan_republished(&hop, &record, if_full).map_err(AdmitError::from);
        if evaluation_cost <= INLINE_RULE_BYTES_MAX {
            return plan();
        }

        self.publisher.evaluator.offload(plan).await.unwrap_or(Err(UNAVAILABLE.into()))
    }

    /// Waits until a retained message is stored, and then routes the message. Once this returns, no later message can
    /// overtake it. Returns the progress of the routing, and the value to pass to `commit`.
    pub async fn dispatch(&self, admitted: AdmittedMessage) -> (PublishProgress, RoutedMessage) {
        let AdmittedMessage { record, sequence, mode, planned, retained_commit, in_flight } = admitted;
        let Record { id, message, .. } = record;
        let mut routed = RoutedMessage { in_flight, ..RoutedMessage::default() };
        match retained_commit.await {
            Ok(()) => {}
            // The retained store is full and may stay so. The current subscribers still get the message.
            Err(PublishOutcome::RetainedLimit) => routed.exceeds_retained_limit = true,
            Err(outcome) => return (PublishProgress::Complete(outcome), routed),
        }

        if mode == RepublishMode::RetainOnly {
            return (PublishProgress::Complete(ACCEPTED), routed);
        }

        // Only an exactly-once message has a deduplication id, and needs a commit after it is routed.
        let dedup_id = if mode == RepublishMode::ExactlyOnce { Some(message_id(&sequence)) } else { None };
        let republished = Arc::new(Republished { record: sequence, id: dedup_id, inbox_write: Mutex::new(None) });
        if dedup_id.is_some() {
            routed.uncommitted = Some(republished.clone());
        }
        self.publisher.metrics.record_received(&message);

        let origin = SourceOrigin { republished: Some(republished), ..self.origin.clone() };
        let acknowledged = true;
        let progress = self.publisher.continue_with_exports(&origin, Some(planned), (id, &message), acknowledged);
        (progress.dispatched().await, routed)
    }

    /// Finishes a message whose dispatch has succeeded. An exactly-once message is proposed to its sink's `group`
    /// before this returns, and the future waits for that commit. For any other message, the future is ready at once.
    pub fn commit(&self, routed: RoutedMessage, group: InboxGroup) -> impl Future<Output = PublishOutcome> + use<> {
        let outcome_on_success = if routed.exceeds_retained_limit { PublishOutcome::RetainedLimit } else { ACCEPTED };
        let proposed = routed.uncommitted.zip(self.publisher.inboxes.log.as_ref()).map(|(republished, log)| {
            let record = republished.record.clone();

            // Routing has saved an inbox write if any inbox wants the message. Otherwise only the record's sequence
            // number is committed. `_pending_write` must be held until the proposal is made.
            let (publish, other_groups, _pending_write) = match republished.inbox_write.lock().take() {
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
            // `None` means that the message needed no commit.
            None | Some(Ok(Outcome::Queued(_))) => outcome_on_success,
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
    /// Returns the size of the message's records. The spools do not count them until the message is dispatched.
    #[must_use]
    pub fn spool_bytes(&self) -> usize {
        self.planned.exports.iter().map(|export| export.record.0.len()).sum()
    }
}
