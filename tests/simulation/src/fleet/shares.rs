//! Checks that one member of a shared subscription gets each message, with the exceptions of `docs/concepts/sessions.md`.

use crate::{
    cluster::plan::Ms,
    fleet::ledger::{Arrival, Ledger, Published, Session},
    judge::invariants::Verdict,
};
use rollcall_types::QoS;
use std::collections::{BTreeMap, BTreeSet};

pub(super) const ARRIVES: &str = "shared_message_arrives";
pub(super) const ARRIVES_ONCE: &str = "shared_message_arrives_once";
pub(super) const ORDER: &str = "shared_messages_keep_their_order";
/// How long a node may take to learn of a fence, or to send a message that it has queued.
const MARGIN_MS: Ms = 1000;

fn members_by_share(ledger: &Ledger) -> BTreeMap<&str, Vec<&Session>> {
    let mut shares = BTreeMap::<_, Vec<_>>::new();
    for session in ledger.sessions.iter().filter(|session| session.is_shared()) {
        shares.entry(session.filter.as_str()).or_default().push(session);
    }
    shares
}

fn any_between(times: &[Ms], from: Ms, to: Ms) -> bool {
    times.iter().any(|at| (from..=to).contains(at))
}

fn has_node_failed_in_transit(ledger: &Ledger, arrival: &Arrival) -> bool {
    any_between(&ledger.failures, ledger.messages[arrival.number].at.saturating_sub(MARGIN_MS), arrival.at)
}

/// Fails while a message that a shared subscription is owed has reached no member.
pub(super) fn check_complete(ledger: &Ledger) -> Verdict {
    for (share, members) in members_by_share(ledger) {
        let arrived: BTreeSet<_> =
            members.iter().flat_map(|one| &one.timeline.arrivals).map(|one| one.number).collect();
        for (number, message) in ledger.messages.iter().enumerate() {
            if !arrived.contains(&number) && is_owed(&members, message) {
                return Err((ARRIVES, format!("no member of {share} receives {}", message.name)));
            }
        }
    }

    Ok(())
}

fn is_owed(members: &[&Session], message: &Published) -> bool {
    let is_kept_will = message.qos > QoS::AtMostOnce && message.is_will();
    let has_lasting_member = members
        .iter()
        .any(|one| one.is_subscribed && one.timeline.subscribed_at < message.at && one.matches(&message.topic));
    let sent_by = message.acknowledged_at.map_or(Ms::MAX, |at| at + MARGIN_MS);
    let is_queue_lost =
        members.iter().any(|one| !one.is_persistent && any_between(&one.timeline.disconnects, message.at, sent_by));
    (message.acknowledged_at.is_some() || is_kept_will) && has_lasting_member && !is_queue_lost
}

pub(super) fn check_arrivals(ledger: &Ledger) -> Verdict {
    for members in members_by_share(ledger).into_values() {
        check_duplicates(ledger, &members)?;
        // Messages move between persistent members, and then arrive out of order.
        members.iter().filter(|one| !one.is_persistent).try_for_each(|member| check_order(ledger, member))?;
    }
    Ok(())
}

fn check_duplicates(ledger: &Ledger, members: &[&Session]) -> Verdict {
    let mut arrivals = Vec::new();
    for member in members {
        arrivals.extend(member.timeline.arrivals.iter().map(|arrival| (*member, arrival)));
    }

    arrivals.sort_by_key(|(_, arrival)| (arrival.number, arrival.at));
    for ((member, first), (other, second)) in arrivals.iter().zip(arrivals.iter().skip(1)) {
        if first.number == second.number && !may_repeat(ledger, member, first, second) {
            let name = &ledger.messages[first.number].name;
            return Err((ARRIVES_ONCE, format!("{} and {} both receive {name}", member.client_id, other.client_id)));
        }
    }

    Ok(())
}

/// `member` has received the first copy.
fn may_repeat(ledger: &Ledger, member: &Session, first: &Arrival, second: &Arrival) -> bool {
    let message = &ledger.messages[first.number];
    let has_failed_over = message.is_reissued || has_node_failed_in_transit(ledger, second);
    match first.delivery.qos {
        QoS::AtMostOnce => false,
        _ if !member.is_persistent => has_failed_over || message.is_resent,
        QoS::AtLeastOnce => {
            has_failed_over || message.is_resent || any_between(&member.timeline.disconnects, first.at, second.at)
        }
        QoS::ExactlyOnce => has_failed_over && message.is_will(),
    }
}

fn check_order(ledger: &Ledger, member: &Session) -> Verdict {
    let arrivals = &member.timeline.arrivals;
    for (index, arrival) in arrivals.iter().enumerate() {
        let message = &ledger.messages[arrival.number];

        // The message may have moved here from the member on the failed node.
        if message.is_resent || has_node_failed_in_transit(ledger, arrival) {
            continue;
        }

        for earlier in &arrivals[..index] {
            let other = &ledger.messages[earlier.number];
            let is_same_sequence =
                (&other.origin, &other.topic, other.qos) == (&message.origin, &message.topic, message.qos);
            if message.is_will_before(other)
                || (is_same_sequence && !other.is_resent && earlier.number > arrival.number)
            {
                return Err((ORDER, format!("{} receives {} after {}", member.client_id, message.name, other.name)));
            }
        }
    }

    Ok(())
}
