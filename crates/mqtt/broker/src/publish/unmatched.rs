//! Reports that a message has no subscriber. After a pattern route, only its destinations know that.

use crate::{
    connection::{Connection, activity::UndeliveredCause},
    delivery::outcome::{PublishOutcomeFuture, PublishProgress, UNMATCHED},
    permissions::target_client,
    publish::origin::Origin,
};
use futures_util::FutureExt as _;
use rollcall_contracts::PendingAcks;
use rollcall_session::PublishOutcome;
use rollcall_types::{Message, QoS};
use std::{sync::Arc, time::Duration};
use tokio::time::timeout;

/// How long an HTTP publish at QoS 0 waits for the other nodes. After that, it counts as matched.
const QOS_0_RESPONSE_TIMEOUT: Duration = Duration::from_millis(250);

/// Returns true if the publisher learns whether its message matched: from a PUBACK, a PUBREC or an HTTP response.
pub(super) fn is_match_reported(from: &impl Origin, qos: QoS) -> bool {
    if from.connection().is_some() {
        return qos > QoS::AtMostOnce;
    }

    // Sources and wills get no response, which leaves HTTP callers.
    !from.is_source() && !from.is_will()
}

/// Accepts a QoS 0 message once the other nodes have reported whether it matched.
pub(super) fn accept_after_responses(pending: PendingAcks) -> PublishProgress {
    let deliveries = Box::pin(async move {
        match timeout(QOS_0_RESPONSE_TIMEOUT, pending.acks).await {
            Ok(acks) if acks.unmatched => Err(UNMATCHED),
            _ => Ok(()),
        }
    });
    PublishProgress::Pending(PublishOutcomeFuture { matched: true, deliveries })
}

/// Calls [`record_match`] when the message is accepted.
pub(super) fn record_match_later<O: Origin>(
    from: &O,
    message: &Arc<Message>,
    progress: PublishProgress,
) -> PublishProgress {
    let Some(connection) = from.connection().cloned() else { return progress };
    let message = message.clone();
    let is_exported = is_exported(from);
    let record = move |outcome: PublishOutcome| {
        let PublishOutcome::Accepted { matched } = outcome else { return Err(outcome) };
        record_on(&connection, &message, matched || is_exported);
        if matched { Ok(()) } else { Err(UNMATCHED) }
    };

    progress.after_dispatch(move |progress| {
        // Both arms have the same result. The first is the usual case, and allocates a much smaller future.
        let deliveries = match progress {
            PublishProgress::Pending(outcome) => outcome.map(record).boxed(),
            other => other.outcome().map(record).boxed(),
        };
        PublishProgress::Pending(PublishOutcomeFuture { matched: true, deliveries })
    })
}

/// Remembers a message that matched no subscription, unless it is retained, addressed to a client or sent to a sink.
pub(super) fn record_match<O: Origin>(from: &O, message: &Message, matched: bool) {
    if let Some(connection) = from.connection() {
        record_on(connection, message, matched || is_exported(from));
    }
}

fn is_exported(from: &impl Origin) -> bool {
    from.exports().is_some_and(|planned| planned.is_required())
}

fn record_on(connection: &Connection, message: &Message, matched: bool) {
    if matched {
        connection.record_matched(&message.topic);
    } else if !message.retain && target_client(&message.topic).is_none() {
        connection.record_undelivered(UndeliveredCause::NoSubscriber, &message.topic);
    }
}
