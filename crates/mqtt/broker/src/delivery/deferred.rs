//! Delivers a message later to the sessions whose conditions are too expensive to evaluate at once.
//!
//! The subscriptions are matched when the message arrives, so later changes to them have no effect on it. Only these
//! sessions wait, and only for the messages of that publisher.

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
use rollcall_types::{ClientId, Message, QoS, QueuePolicy};
use std::{collections::HashSet, sync::Arc};

/// The size of a publisher's deferred messages from which it gets backpressure.
const BACKPRESSURE_BYTES: usize = 8 << 20;
/// Beyond these sizes, a message is dropped for the waiting sessions as if their queues were full.
const PUBLISHER_BYTES_MAX: usize = 64 << 20;
const TOTAL_BYTES_MAX: usize = 512 << 20;

impl LocalDelivery {
    /// If the publisher has too many deferred messages, returns a future that resolves once they are delivered.
    pub(crate) fn deferral_backpressure(&self, publisher: Option<&ClientId>) -> Option<BackpressureWait> {
        let (own, total) = self.deferred.bytes(publisher);
        let pending =
            (own >= BACKPRESSURE_BYTES || total >= TOTAL_BYTES_MAX / 2).then(|| self.deferred.pending(publisher))??;
        Some(Box::pin(pending))
    }

    /// Defers the undecided matches. Also takes those from `sessions` that must wait, because they belong to the same
    /// sessions, or because an earlier message of the publisher still waits for them.
    pub(super) fn defer(
        &self,
        message: &Arc<Message>,
        part: &NodeDelivery,
        (sessions, mut undecided): (&mut MatchedSessions, Vec<Undecided>),
        slow: &mut Backpressure,
    ) {
        let publisher = part.publisher.as_ref();
        let Some(mut waiting) =
            self.deferred.sessions(publisher).or_else(|| (!undecided.is_empty()).then(HashSet::new))
        else {
            return;
        };

        // The inbox decides for itself, unless the same session also has a direct match.
        let is_direct =
            |one: &MatchedSession| one.group.is_none() && !one.session.reads_from_inbox(one.qos.min(message.qos));
        let all = sessions.iter().chain(undecided.iter().map(|(one, _)| one));
        let direct: HashSet<u64> = all.filter(|one| is_direct(one)).map(|one| one.session.number).collect();
        undecided.retain(|(one, _)| direct.contains(&one.session.number));
        waiting.extend(undecided.iter().map(|(one, _)| one.session.number));
        waiting.retain(|number| direct.contains(number));

        let must_wait = |one: &MatchedSession| one.group.is_none() && waiting.contains(&one.session.number);
        let (decided, ready): (MatchedSessions, _) = sessions.drain(..).partition(must_wait);
        *sessions = ready;
        let Some(this) = self.this.upgrade().filter(|_| !waiting.is_empty()) else { return };

        let (own, total) = self.deferred.bytes(publisher);
        if own >= PUBLISHER_BYTES_MAX || total >= TOTAL_BYTES_MAX {
            return self.drop_deferred(
                message,
                decided.into_iter().chain(undecided.into_iter().map(|(one, _)| one)).collect(),
                slow,
            );
        }

        let bytes = counted_bytes(message) as usize + (decided.len() + undecided.len()) * size_of::<Undecided>();
        let job = this.deliver_deferred(message.clone(), part.clone(), decided, undecided);
        self.deferred.push(part.publisher.clone(), (bytes, waiting), job);
    }

    fn drop_deferred(&self, message: &Message, mut matches: MatchedSessions, slow: &mut Backpressure) {
        merge_by_session(&mut matches);
        for MatchedSession { session, qos, .. } in matches {
            self.count_overflow(&session, 1, qos.min(message.qos));
            self.traces.record(message.properties.trace_id(), &session.client_id, TraceEvent::QueueFull);
            if qos.min(message.qos) > QoS::AtMostOnce && self.config.queue_policy == QueuePolicy::Reject {
                slow.rejected_by.push(session.number);
            }
        }
    }

    async fn deliver_deferred(
        self: Arc<Self>,
        message: Arc<Message>,
        part: NodeDelivery,
        mut matches: MatchedSessions,
        undecided: Vec<Undecided>,
    ) {
        let evaluate = |fields: &MessageFields<'_>| {
            let results: Vec<bool> =
                undecided.iter().map(|(one, condition)| !one.session.has_ended() && fields.passes(condition)).collect();
            if_complete(fields, results)
        };

        let results = self.evaluator.run(&message, part.publisher.as_ref(), evaluate).await;
        matches.extend(undecided.into_iter().zip(results).filter(|(_, passes)| *passes).map(|((one, _), _)| one));
        matches.retain(|one| !one.session.has_ended());
        merge_by_session(&mut matches);

        let mut slow = Backpressure::default();
        self.enqueue_matches(&message, &part, matches, &mut Vec::new(), &mut slow);
        if let Some(backpressure) = self.backpressure_wait(slow) {
            backpressure.await;
        }
    }
}
