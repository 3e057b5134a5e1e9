//! Checks retained messages. Each topic is a register, and a subscriber must not read a value that was replaced.
//!
//! A publish without an acknowledgement may be stored at any later time, or never.

use crate::{
    fleet::ledger::{Arrival, Ledger, Origin, Published, Session},
    judge::invariants::Verdict,
};
use rollcall_types::QoS;

pub(super) const IS_CURRENT: &str = "retained_message_is_current";
pub(super) const ARRIVES: &str = "retained_message_arrives";
pub(super) const WILL_ORDER: &str = "retained_will_precedes_next_connection";

/// Returns true if `new` cannot be stored before `old`.
fn replaces(new: &Published, old: &Published) -> bool {
    // The first copy of a resent message may still be in flight.
    let was_stored = !old.is_resent && old.acknowledged_at.is_some_and(|at| at <= new.at);
    new.topic == old.topic && (was_stored || old.is_will_before(new))
}

/// Returns true if `value` is `stored`, or may have replaced it.
fn covers(value: &Published, stored: &Published) -> bool {
    value.retain && value.topic == stored.topic && !replaces(stored, value)
}

fn acknowledged(ledger: &Ledger) -> impl Iterator<Item = &Published> {
    ledger.messages.iter().filter(|message| message.retain && message.acknowledged_at.is_some())
}

/// Fails while a subscriber lacks a topic's current value, which may arrive live or from the store.
pub(super) fn check_complete(ledger: &Ledger, session: usize) -> Verdict {
    let session = &ledger.sessions[session];
    if !session.is_subscribed || session.is_shared() {
        return Ok(());
    }

    for stored in acknowledged(ledger).filter(|stored| session.matches(&stored.topic)) {
        let has_arrived = session.timeline.arrivals.iter().any(|one| covers(&ledger.messages[one.number], stored));
        // A QoS 0 value bypasses the inbox, so it is lost with a connection.
        let may_be_qos_0 = || ledger.messages.iter().any(|one| one.qos == QoS::AtMostOnce && covers(one, stored));
        if has_arrived || (!session.timeline.disconnects.is_empty() && may_be_qos_0()) {
            continue;
        }
        return Err((ARRIVES, format!("{} receives neither {} nor a later value", session.client_id, stored.name)));
    }

    Ok(())
}

pub(super) fn check_arrivals(ledger: &Ledger) -> Verdict {
    for session in &ledger.sessions {
        for (index, arrival) in session.timeline.arrivals.iter().enumerate() {
            if arrival.delivery.retain {
                check_value(ledger, session, &ledger.messages[arrival.number])?;
            }
            check_will_order(ledger, session, arrival, &session.timeline.arrivals[..index])?;
        }
    }

    Ok(())
}

fn check_value(ledger: &Ledger, session: &Session, value: &Published) -> Verdict {
    let client_id = &session.client_id;
    let name = &value.name;
    if !value.retain || session.is_shared() {
        return Err((IS_CURRENT, format!("{client_id} must not receive {name} as a retained message")));
    }

    let mut before_subscribe =
        acknowledged(ledger).filter(|one| one.acknowledged_at <= Some(session.timeline.began_at));
    match before_subscribe.find(|new| replaces(new, value)) {
        Some(new) => Err((IS_CURRENT, format!("{client_id} receives {name}, which {} had replaced", new.name))),
        None => Ok(()),
    }
}

/// Covers the pairs of which at least one comes from the store. The ledger checks the others.
fn check_will_order(ledger: &Ledger, session: &Session, arrival: &Arrival, earlier: &[Arrival]) -> Verdict {
    let will = &ledger.messages[arrival.number];
    if arrival.delivery.dup && earlier.iter().any(|one| one.number == arrival.number) {
        return Ok(());
    }

    let earlier = earlier.iter().filter(|one| one.delivery.retain || arrival.delivery.retain);
    match earlier.map(|one| &ledger.messages[one.number]).find(|one| will.is_will_before(one)) {
        Some(next) => Err((WILL_ORDER, format!("{} receives {} after {}", session.client_id, will.name, next.name))),
        None => Ok(()),
    }
}

/// Checks the payloads in the store at rest, which must also reflect the will of each client's last connection.
pub(super) fn check_store(ledger: &Ledger, payloads: &[String]) -> Verdict {
    let values: Vec<_> = payloads.iter().map(|name| &ledger.messages[ledger.by_name[name]]).collect();
    if let Some(lost) = acknowledged(ledger).find(|stored| !values.iter().any(|value| covers(value, stored))) {
        return Err((IS_CURRENT, format!("the store has neither {} nor a later value: {payloads:?}", lost.name)));
    }

    for will in ledger.messages.iter().filter(|message| message.retain) {
        let is_last = matches!(&will.origin, Origin::Will(id, epoch) if ledger.epochs.get(id) == Some(epoch));
        if let Some(old) = values.iter().find(|value| is_last && replaces(will, value)) {
            return Err((IS_CURRENT, format!("{} does not replace {}", will.name, old.name)));
        }
    }

    Ok(())
}
