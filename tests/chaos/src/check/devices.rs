//! Messages for single devices. The lines of each device form a history of their own, which must pass the same checks as
//! messages for all subscribers.

use super::connections::Connection;
use super::held::may_displace;
use super::{Anomaly, Bounds, Invariant, anomaly, contained, messages, persistent};
use crate::history::{Fault, Op, Operation, Outcome};
use std::collections::BTreeMap;

type Connections = BTreeMap<String, Vec<Connection>>;

/// Checks the lines that name a device.
#[must_use]
pub fn check(operations: &[Operation], connections: &Connections, faults: &[Fault], bounds: Bounds) -> Vec<Anomaly> {
    let mut by_device: BTreeMap<&str, Vec<Operation>> = BTreeMap::new();
    for line in operations {
        if let Some(device) = &line.device {
            by_device.entry(device).or_default().push(line.clone());
        }
    }

    let mut found = Vec::new();
    for lines in by_device.values() {
        found.extend(messages::check(lines, connections, faults, bounds));
        found.extend(skipped(lines, connections));
        found.extend(persistent::check(lines, faults));
        for fault in faults.iter().filter(|fault| fault.contained) {
            found.extend(contained::withheld(lines, fault, bounds));
        }
    }

    found
}

/// Finds acknowledged messages that a clean session missed, although it received a later one of the same publisher. This
/// also covers short connections. A connection that may have been taken over is owed nothing.
fn skipped(lines: &[Operation], connections: &Connections) -> Vec<Anomaly> {
    let mut found = Vec::new();
    for session in messages::sessions(lines, connections, None) {
        let key = &session.connection.key;
        let owed = messages::messages(lines, Op::Publish)
            .filter(|(_, line)| line.outcome == Outcome::Ok && line.start_ns > session.subscribed);
        for ((publisher, number), _) in owed {
            let next = session.received.iter().find(|(message, ..)| message.0 == publisher && message.1 >= number);
            if let Some(((_, later), _, at)) = next
                && *later > number
                && !connections[key].iter().any(|other| may_displace(other, session.connection, *at))
            {
                let what = format!("number {number} of {publisher} was missing when {later} arrived at {at} ns");
                found.push(anomaly(Invariant::AcknowledgedPublishIsNotLost, "message_skipped", key, what));
            }
        }
    }

    found
}
