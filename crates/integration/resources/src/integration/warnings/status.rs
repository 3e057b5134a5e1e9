//! Warns about sinks whose rules cannot give them the status of clients.

use crate::ResourceWarning;
use crate::integration::{CompiledRule, sinks_of_event};
use rollcall_contracts::EventKind;

const KINDS: [EventKind; 2] = [EventKind::Connected, EventKind::Disconnected];

/// A sink without rules gets no warning, because it must be stored before them.
pub(super) fn check_initial_load(name: &str, rules: &[CompiledRule]) -> Option<ResourceWarning> {
    let mut own = rules.iter().filter(|rule| rule.sinks.iter().any(|sink| &**sink == name)).peekable();
    let message = "it loads the status of clients, but no rule sends connects or disconnects to this sink";
    (own.peek().is_some() && !own.any(CompiledRule::selects_status))
        .then(|| ResourceWarning::new("nothing_to_load", "initial_load", message))
}

/// Returns a warning if the sink gets only one of the two events, and another sink gets only the other.
pub(super) fn check_split(name: &str, field: &str, rules: &[&CompiledRule]) -> Option<ResourceWarning> {
    let [connects, disconnects] = KINDS.map(|kind| sinks_of_event(rules.iter().copied(), kind));
    let (for_connects, for_disconnects) = match (connects.get(name), disconnects.get(name)) {
        (Some(own), None) => (own, disconnects.difference(&connects).next()?),
        (None, Some(own)) => (connects.difference(&disconnects).next()?, own),
        _ => return None,
    };

    let message = format!(
        "sink {for_connects:?} gets only connects and sink {for_disconnects:?} only disconnects, so these can arrive \
         out of order, and a dropped event causes no resync; to track device status, send both to one sink"
    );

    Some(ResourceWarning::new("split_status", field, message))
}
