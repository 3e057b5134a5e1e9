//! Explains why a client did not receive a message.

use rollcall_contracts::{ClientControl, ControlError, MessageFields, filter_matches};
use rollcall_expression::Condition;
use rollcall_types::{ClientId, QoS, Record, Subscription, split_shared};

type Check<'a> = &'a dyn Fn(&Subscription) -> bool;

/// Returns the reason that the client's current session gives for a message that no node has sent to it.
pub(crate) async fn explain(
    clients: &dyn ClientControl,
    record: &Record,
    client_id: &ClientId,
    queue_qos_0: bool,
) -> Result<&'static str, ControlError> {
    let states = match clients.subscription_states(client_id).await {
        Err(ControlError::NoSession | ControlError::NotConnected) => return Ok("no_session"),
        states => states?,
    };

    let mut subscriptions: Vec<_> = states.iter().map(|state| state.subscription.clone()).collect();
    let is_active =
        |one: &Subscription| states.iter().any(|state| state.subscription == *one && state.suspension.is_none());
    let fields = MessageFields::new(&record.message, Some(&record.client_id));
    let topics = |one: &Subscription| {
        filter_matches(split_shared(&one.filter).map_or(&one.filter, |(_, rest)| rest), &record.message.topic)
    };

    let passes = |one: &Subscription| {
        one.condition.as_deref().is_none_or(|text| Condition::parse(text).is_ok_and(|it| it.is_true(&fields)))
    };
    let checks: [(&str, Check<'_>); 4] = [
        ("no_matching_subscription", &topics),
        ("subscription_suspended", &is_active),
        ("condition_not_met", &passes),
        ("no_local", &|one| !one.no_local || *client_id != record.client_id),
    ];

    for (reason, check) in checks {
        subscriptions.retain(check);
        if subscriptions.is_empty() {
            return Ok(reason);
        }
    }

    let session = match clients.persistent_session(client_id).await {
        Err(ControlError::NoSession) => None,
        session => Some(session?),
    };

    let is_stored = queue_qos_0 || subscriptions.iter().any(|one| one.qos.min(record.message.qos) > QoS::AtMostOnce);
    Ok(match session {
        _ if subscriptions.iter().all(|one| split_shared(&one.filter).is_some()) => "shared_subscription",
        Some(session) if !is_stored && session.expires_in_ms.is_some() => "qos_0_not_stored",
        Some(session) if is_stored && session.dropped_messages > 0 => "queue_overflowed",
        Some(session) if is_stored && session.queued_messages > 0 => "waiting_in_session",
        _ => "subscribed_later_or_expired",
    })
}
