//! While a fault of one node lasts, the other nodes serve: new persistent sessions get CONNACK, SUBACK and a message, and
//! existing ones get what was acknowledged. What does not belong here: what is owed only after the fault has healed.

use super::messages::{Message, named};
use super::{Anomaly, Bounds, Invariant, anomaly};
use crate::history::{Fault, Nanos, Op, Operation, Outcome};
use std::collections::{BTreeMap, BTreeSet};

/// The faults as the other nodes' clients may feel them: a contained one ends with the failover.
#[must_use]
pub fn until_failover(faults: &[Fault], bounds: Bounds) -> Vec<Fault> {
    let end = |fault: &Fault| if fault.contained { failed_over(fault, bounds).min(fault.to_ns) } else { fault.to_ns };
    faults.iter().map(|fault| Fault { to_ns: end(fault), ..fault.clone() }).collect()
}

/// Checks the time from the failover to the end of each contained fault.
#[must_use]
pub fn check(operations: &[Operation], faults: &[Fault], bounds: Bounds) -> Vec<Anomaly> {
    let mut found = Vec::new();
    for fault in faults.iter().filter(|fault| fault.contained) {
        found.extend(unserved(operations, fault, bounds));
        found.extend(withheld(operations, fault, bounds));
    }
    found
}

fn failed_over(fault: &Fault, bounds: Bounds) -> Nanos {
    fault.from_ns.saturating_add(bounds.failover_ns)
}

/// Healthy nodes at which no probe succeeded for too long.
fn unserved(operations: &[Operation], fault: &Fault, bounds: Bounds) -> Vec<Anomaly> {
    let from = failed_over(fault, bounds);
    let healthy: BTreeSet<&String> = operations.iter().map(|line| &line.node).filter(|n| !fault.strikes(n)).collect();
    let mut found = Vec::new();
    for node in healthy {
        let probes = || operations.iter().filter(|line| line.op == Op::Probe && line.node == *node);
        let served = probes().filter(|line| line.outcome == Outcome::Ok).filter_map(|line| line.end_ns);
        let mut times: Vec<Nanos> =
            served.chain([from, fault.to_ns]).filter(|at| (from..=fault.to_ns).contains(at)).collect();
        times.sort_unstable();

        if let Some(gap) = times.windows(2).find(|pair| pair[1] - pair[0] > bounds.served_ns) {
            let failure = probes().filter(|line| line.start_ns >= gap[0]).find_map(|line| line.reason.as_deref());
            let failure = failure.unwrap_or("no probe failed");
            let what = format!("no new persistent session was served from {} to {} ns: {failure}", gap[0], gap[1]);
            found.push(anomaly(Invariant::MajorityServes, "unserved_during_fault", node, what));
        }
    }

    found
}

/// The first message for each persistent session that took too long. A faulty node must close a session that it cannot serve.
pub(super) fn withheld(operations: &[Operation], fault: &Fault, bounds: Bounds) -> Vec<Anomaly> {
    let lines =
        |op: Op| operations.iter().filter(move |line| line.persistent && line.op == op && line.outcome == Outcome::Ok);
    let mut found = Vec::new();
    for subscribe in lines(Op::Subscribe) {
        let mut arrived: BTreeMap<Message<'_>, Nanos> = BTreeMap::new();
        for (message, line) in lines(Op::Receive).filter(|line| line.key == subscribe.key).filter_map(named) {
            arrived.entry(message).and_modify(|first| *first = line.start_ns.min(*first)).or_insert(line.start_ns);
        }

        let owed = lines(Op::Publish).filter(|line| Some(line.start_ns) > subscribe.end_ns).filter_map(named);
        let mut due = owed.filter_map(|(message, line)| {
            Some((message, line.end_ns?.max(failed_over(fault, bounds)).saturating_add(bounds.served_ns)))
        });
        let late = due.find(|(message, due)| *due < fault.to_ns && arrived.get(message).is_none_or(|at| at > due));
        if let Some(((publisher, number), due)) = late {
            let what = format!("number {number} of {publisher} was acknowledged, and had not arrived at {due} ns");
            found.push(anomaly(Invariant::MajorityServes, "withheld_during_fault", &subscribe.key, what));
        }
    }

    found
}
