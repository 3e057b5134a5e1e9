//! Reports that a message has no subscriber, to the publisher and in its connection's diagnostics.
//!
//! A pattern route, such as `devices/{id}/#`, does not prove that a subscriber exists. If a message follows one, only
//! the responses of its destinations show whether it matched.
//!
//! The `deliveries` future of a `PublishOutcomeFuture` yields `Ok(())` for "accepted and matched". Every other outcome
//! is an `Err`, including `UNMATCHED`, which means "accepted, but without a subscriber".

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

    // Without a connection, the publisher is a source (an external system that the broker reads from), a will or an
    // HTTP caller. Only the HTTP caller gets a response.
    !from.is_source() && !from.is_will()
}

/// Delays the outcome of a QoS 0 message until the other nodes have reported whether it matched. The message is always
/// accepted, and counts as matched if they do not respond in time.
pub(super) fn accept_after_responses(pending: PendingAcks) -> PublishProgress {
    let deliveries = Box::pin(async move {
        match timeout(QOS_0_RESPONSE_TIMEOUT, pending.acks).await {
            Ok(acks) if acks.unmatched => Err(UNMATCHED),
            _ => Ok(()),
        }
    });
    PublishProgress::Pending(PublishOutcomeFuture { matched: true, deliveries })
}

/// Like [`record_match`], for a message whose destinations have yet to report whether it matched. Returns `progress`
/// with the same outcome, extended by a step that records the match once the message is accepted.
pub(super) fn record_match_later<O: Origin>(
    from: &O,
    message: &Arc<Message>,
    progress: PublishProgress,
) -> PublishProgress {
    let Some(connection) = from.connection().cloned() else { return progress };
    let message = message.clone();
    let is_exported = is_exported(from);
    let record_outcome = move |outcome: PublishOutcome| {
        let PublishOutcome::Accepted { matched } = outcome else { return Err(outcome) };
        record_on_connection(&connection, &message, matched || is_exported);
        if matched { Ok(()) } else { Err(UNMATCHED) }
    };

    progress.after_dispatch(move |progress| {
        // `outcome()` handles every variant. The usual `Pending` is unwrapped here only to allocate a smaller future.
        let deliveries = match progress {
            PublishProgress::Pending(outcome) => outcome.map(record_outcome).boxed(),
            other => other.outcome().map(record_outcome).boxed(),
        };
        PublishProgress::Pending(PublishOutcomeFuture { matched: true, deliveries })
    })
}

/// Remembers a message that matched no subscription, unless it is retained, addressed to a client or sent to a sink.
pub(super) fn record_match<O: Origin>(from: &O, message: &Message, matched: bool) {
    if let Some(connection) = from.connection() {
        record_on_connection(connection, message, matched || is_exported(from));
    }
}

/// Returns true if a sink gets the message, which counts as a match in the diagnostics.
fn is_exported(from: &impl Origin) -> bool {
    from.exports().is_some_and(|planned| planned.is_required())
}

/// Updates the connection's list of topics without a subscriber: a match removes the topic, and a miss adds it.
#[inline]
fn record_on_connection(connection: &Connection, message: &Message, matched: bool) {
    if matched {
        connection.record_matched(&message.topic);
    } else if !message.retain && target_client(&message.topic).is_none() {
        connection.record_undelivered(UndeliveredCause::NoSubscriber, &message.topic);
    }
}
