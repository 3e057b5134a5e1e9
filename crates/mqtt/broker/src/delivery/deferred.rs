//! Delivers a message later to the sessions whose conditions are too expensive to evaluate at once.
//!
//! The subscriptions are matched when the message arrives, so later changes to them have no effect on it. Only these
//! sessions wait, and only for the messages of that publisher.
//!
//! A *condition* is a subscription's `$where` filter. A match is *undecided* while its condition is not evaluated. A
//! match is *direct* if it is not shared, and the session gets the message from this node and not from its inbox.

use crate::{
    client_session::backpressure::Backpressure,
    conditions::if_complete,
    delivery::{BackpressureWait, LocalDelivery},
    subscriptions::matching::{MatchedSession, MatchedSessions, Undecided, merge_by_session},
};
use rollcall_contracts::{MessageFields, NodeDelivery};
use rollcall_inbox::counted_bytes;
use rollcall_resources::integration::TraceEvent;
use rollcall_routing::ConditionCheck as _;
use rollcall_types::{ClientId, Message};
use std::{collections::HashSet, sync::Arc};

/// The size of a publisher's deferred messages from which it gets backpressure.
const BACKPRESSURE_BYTES: usize = 8 << 20;
/// Beyond these sizes, a message is dropped for the waiting sessions as if their queues were full.
const PUBLISHER_BYTES_MAX: usize = 64 << 20;
const TOTAL_BYTES_MAX: usize = 512 << 20;

impl LocalDelivery {
    /// If the publisher has too many deferred messages, returns a future that resolves once they are delivered.
    pub(crate) fn deferral_backpressure(&self, publisher: Option<&ClientId>) -> Option<BackpressureWait> {
        let (own_bytes, total_bytes) = self.deferred.bytes(publisher);
        if own_bytes < BACKPRESSURE_BYTES && total_bytes < TOTAL_BYTES_MAX / 2 {
            return None;
        }

        let all_delivered = self.deferred.pending(publisher)?;
        Some(Box::pin(all_delivered))
    }

    /// Queues a background job that evaluates the `undecided` matches and delivers the message to them.
    ///
    /// `matches` are the decided matches. Those whose session must wait are moved into the job too: the session has an
    /// undecided match, or waits for an earlier message of the publisher. The caller delivers to the remaining ones.
    pub(super) fn defer(
        &self,
        message: &Arc<Message>,
        recipients: &NodeDelivery,
        (matches, mut undecided): (&mut MatchedSessions, Vec<Undecided>),
        backpressure: &mut Backpressure,
    ) {
        // Start with the numbers of the sessions that wait for earlier messages of the publisher.
        let publisher = recipients.publisher.as_ref();
        let mut waiting_sessions = match self.deferred.sessions(publisher) {
            Some(sessions) => sessions,
            None if undecided.is_empty() => return,
            None => HashSet::new(),
        };

        // Only a session with a direct match waits. The conditions for an inbox were evaluated before routing.
        let is_direct = |matched: &MatchedSession| {
            matched.group.is_none() && !matched.session.reads_from_inbox(matched.qos.min(message.qos))
        };
        let all_matches = matches.iter().chain(undecided.iter().map(|(matched, _)| matched));
        let direct_sessions: HashSet<u64> =
            all_matches.filter(|matched| is_direct(matched)).map(|matched| matched.session.number).collect();
        undecided.retain(|(matched, _)| direct_sessions.contains(&matched.session.number));
        waiting_sessions.extend(undecided.iter().map(|(matched, _)| matched.session.number));
        waiting_sessions.retain(|number| direct_sessions.contains(number));

        // Take the waiting sessions' decided matches from the caller. A shared subscription's match never waits.
        let must_wait =
            |matched: &MatchedSession| matched.group.is_none() && waiting_sessions.contains(&matched.session.number);
        let (decided, deliverable_now): (MatchedSessions, _) = matches.drain(..).partition(must_wait);
        *matches = deliverable_now;
        if waiting_sessions.is_empty() {
            return;
        }
        let Some(this) = self.this.upgrade() else { return };

        let (own_bytes, total_bytes) = self.deferred.bytes(publisher);
        if own_bytes >= PUBLISHER_BYTES_MAX || total_bytes >= TOTAL_BYTES_MAX {
            let dropped = decided.into_iter().chain(undecided.into_iter().map(|(matched, _)| matched)).collect();
            return self.drop_deferred(message, dropped, backpressure);
        }

        let job_bytes = counted_bytes(message) as usize + (decided.len() + undecided.len()) * size_of::<Undecided>();
        let job = this.deliver_deferred(message.clone(), recipients.clone(), decided, undecided);
        self.deferred.push(recipients.publisher.clone(), (job_bytes, waiting_sessions), job);
    }

    /// Drops a message that cannot be deferred because of the size limits. Each matched session counts an overflow
    /// of its queue. Under the policy `reject`, that rejects a QoS 1 or 2 publish.
    fn drop_deferred(&self, message: &Message, mut matches: MatchedSessions, backpressure: &mut Backpressure) {
        merge_by_session(&mut matches);
        for MatchedSession { session, qos, .. } in matches {
            self.refuse(&session, qos.min(message.qos), backpressure);
            self.traces.record(message.properties.trace_id(), &session.client_id, TraceEvent::QueueFull);
        }
    }

    /// Evaluates the conditions of the `undecided` matches. Then queues the message for those that pass and for the
    /// already decided `matches`, and waits for any backpressure from their sessions.
    async fn deliver_deferred(
        self: Arc<Self>,
        message: Arc<Message>,
        recipients: NodeDelivery,
        mut matches: MatchedSessions,
        undecided: Vec<Undecided>,
    ) {
        let evaluate = |fields: &MessageFields<'_>| {
            let results: Vec<bool> = undecided
                .iter()
                .map(|(matched, condition)| !matched.session.has_ended() && fields.passes(condition))
                .collect();
            if_complete(fields, results)
        };

        let results = self.evaluator.run(&message, recipients.publisher.as_ref(), evaluate).await;
        for ((matched, _condition), passes) in undecided.into_iter().zip(results) {
            if passes {
                matches.push(matched);
            }
        }
        matches.retain(|matched| !matched.session.has_ended());
        merge_by_session(&mut matches);

        let mut backpressure = Backpressure::default();
        // The matches include no shared subscription, so the list of unserved ones stays empty.
        self.enqueue_matches(&message, &recipients, matches, &mut Vec::new(), &mut backpressure);
        if let Some(backpressure_wait) = self.backpressure_wait(backpressure) {
            backpressure_wait.await;
        }
    }
}
