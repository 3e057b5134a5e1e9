//! Persistent sessions, over all their connections. No fault excuses anything here: the session is found again, every
//! acknowledged number arrives, in order, and at QoS 2 once. What does not belong here: sessions that end with their connection.

use super::messages::{Arrival, Message, doubled, invented, named, overtaken, qos_of};
use super::{Anomaly, Invariant, anomaly, quiet_from};
use crate::history::{Fault, Op, Operation, Outcome};
use std::collections::{BTreeMap, BTreeSet};

/// All that can be told from the lines of persistent sessions. What is missing counts only in a cell that came to rest.
#[must_use]
pub fn check(operations: &[Operation], faults: &[Fault]) -> Vec<Anomaly> {
    let mut sorted: Vec<&Operation> = operations.iter().filter(|line| line.persistent).collect();
    sorted.sort_by_key(|line| line.start_ns);

    let lines = |op: Op| sorted.iter().copied().filter(move |line| line.op == op);
    let published: BTreeMap<Message<'_>, &Operation> = lines(Op::Publish).filter_map(named).collect();
    let mut found = sessions_lost(lines(Op::Connect));
    let mut missing = unanswered(&published);

    let mut owed = 0;
    for subscribe in lines(Op::Subscribe).filter(|line| line.outcome == Outcome::Ok) {
        let key = &subscribe.key;
        let mut received: Vec<_> = lines(Op::Receive).filter(|line| line.key == *key).filter_map(arrival).collect();
        found.extend(doubled(key, &received));
        found.extend(invented(key, &received, &published));

        // One from before the SUBACK may match only when it is sent again.
        let is_covered = |line: &Operation| Some(line.start_ns) > subscribe.end_ns;
        received.retain(|(message, ..)| published.get(message).is_some_and(|line| is_covered(line)));
        found.extend(overtaken(key, &received));

        let came: BTreeSet<Message<'_>> = received.iter().map(|(message, ..)| *message).collect();
        for (message, line) in published.iter().filter(|(_, line)| line.outcome == Outcome::Ok && is_covered(line)) {
            owed += 1;
            if !came.contains(message) {
                let qos = qos_of(line);
                let at = line.end_ns.unwrap_or_default();
                let what = format!("{qos} number {} of {}, acknowledged at {at} ns, never came", message.1, message.0);
                missing.push(anomaly(Invariant::AcknowledgedPublishIsNotLost, "kept_message_lost", key, what));
            }
        }
    }

    if owed == 0 && !sorted.is_empty() {
        let what = "no message was acknowledged for any persistent session".to_owned();
        missing.push(anomaly(Invariant::MajorityServes, "nothing_kept", "", what));
    }

    if quiet_from(faults).is_some() {
        found.extend(missing);
    }

    found
}

fn arrival(line: &Operation) -> Option<Arrival<'_>> {
    Some((named(line)?.0, line.message.as_ref()?.qos, line.end_ns?))
}

/// Session Present 0, after an earlier CONNACK.
fn sessions_lost<'a>(connects: impl Iterator<Item = &'a Operation>) -> Vec<Anomaly> {
    let mut begun = BTreeSet::new();
    let mut found = Vec::new();
    for line in connects.filter(|line| line.outcome == Outcome::Ok) {
        if !begun.insert(&line.key) && line.session_present != Some(true) {
            let what = format!("{} had no session for the CONNECT of {} ns", line.node, line.start_ns);
            found.push(anomaly(Invariant::AcknowledgedClaimIsNotLost, "session_lost", &line.key, what));
        }
    }

    found
}

/// Sent again over each new connection, and never answered.
fn unanswered(published: &BTreeMap<Message<'_>, &Operation>) -> Vec<Anomaly> {
    let open = published.iter().filter(|(_, line)| line.outcome == Outcome::Unknown);
    open.map(|((publisher, number), line)| {
        let what = format!("{} number {number}, first sent at {} ns, has no answer", qos_of(line), line.start_ns);
        anomaly(Invariant::MajorityServes, "publish_unanswered", publisher, what)
    })
    .collect()
}
