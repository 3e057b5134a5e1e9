//! Delivers the messages that other nodes forward to this node.

use crate::{
    client_session::backpressure::Backpressure,
    delivery::{DeliverySummary, LocalDelivery},
    metrics::DropReason,
    subscriptions::matching::MatchedSession,
};
use rollcall_contracts::{DeliveryTarget, LocalDeliveryOutcome, MessageFields, NodeDelivery, mutants::Mutant};
use rollcall_types::Message;
use std::{sync::Arc, time::Duration};

/// The delay of the acknowledgement while a publisher has too many deferred messages.
const DEFERRED_ACK_DELAY: Duration = Duration::from_millis(500);
/// Subscribers are woken after this many messages, so that their queues drain while a peer's further messages arrive.
const BATCH_MESSAGES_MAX: usize = 64;

impl DeliveryTarget for LocalDelivery {
    fn deliver_together(&self, deliver_next: &mut dyn FnMut() -> bool) {
        while self.in_batch(|batch| (0..BATCH_MESSAGES_MAX).take_while(|_| !batch.is_full()).all(|_| deliver_next())) {}
    }

    fn deliver_local(&self, message: Arc<Message>) -> Option<Duration> {
        self.deliver_part(message, &NodeDelivery::all_subscribers()).ack_delay
    }

    fn deliver_part(&self, message: Arc<Message>, part: &NodeDelivery) -> LocalDeliveryOutcome {
        self.deliver_forwarded(message, part, Duration::ZERO)
    }

    fn deliver_forwarded(&self, message: Arc<Message>, part: &NodeDelivery, age: Duration) -> LocalDeliveryOutcome {
        // A message without recipients is a marker that announces a will. A rejection makes the sender repeat it.
        if *part == NodeDelivery::none() {
            let rejected = !self.place_barriers(&message);
            return LocalDeliveryOutcome { rejected, ..LocalDeliveryOutcome::default() };
        }

        let mut backpressure = Backpressure::default();
        let publisher = part.publisher.as_ref();
        let mut matches =
            self.subscriptions.matching_sessions(&message, &MessageFields::inline(&message, publisher), None, part);

        // Skip the sessions that moved here while the message was in transit, and may already have it.
        if !age.is_zero() && !Mutant::ForwardingDelayIgnored.is_on() {
            matches.sessions.retain(|one| !may_have_received(one, age));
            matches.undecided.retain(|(one, _)| !may_have_received(one, age));
        }

        let DeliverySummary { matched, unserved } = self.deliver_matches(&message, matches, part, &mut backpressure);
        let (listed, not_listed): (Vec<_>, Vec<_>) =
            unserved.into_iter().partition(|group| part.groups.contains(group));

        // The sending node can retry only the shared subscriptions that it listed in its request, so the message counts
        // as dropped for the others.
        not_listed.iter().for_each(|_| self.metrics.record_dropped(DropReason::NoMember));

        // A delayed acknowledgement slows the publisher down. The longer of the two delays applies.
        let slow_consumer_delay = backpressure.remote_ack_delay();
        let deferral_delay = self.deferral_backpressure(publisher).map(|_| DEFERRED_ACK_DELAY);
        let ack_delay = slow_consumer_delay.max(deferral_delay);
        if ack_delay.is_some() {
            self.metrics.acknowledgements_delayed.increment(1);
        }

        let unmatched = part.is_tentative && !matched;
        LocalDeliveryOutcome { unserved: listed, ack_delay, rejected: backpressure.is_rejected(), unmatched }
    }
}

/// Returns true if the session resumed after the message was sent, so that its previous node may have delivered another
/// copy. This affects only QoS 0, because the inbox delivers the rest. A shared subscription gets a single copy.
fn may_have_received(matched: &MatchedSession, age: Duration) -> bool {
    let resumed_at = matched.session.inbox.as_ref().and_then(|link| link.resumed_at.get());
    matched.group.is_none() && resumed_at.is_some_and(|at| at.elapsed() < age)
}
