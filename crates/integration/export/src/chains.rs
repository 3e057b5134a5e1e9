//! Keeps chains of republish sinks from multiplying a message without limit, and from waiting for each other.

use crate::{shares::OVERDRAFT_DIVISOR, withheld::Withheld};
use rollcall_inbox::{Export, SpoolId};
use rollcall_resources::integration::{BridgedPayload, COPIES_PROPERTY, Sinks, edit_record, encode_undeliverable};
use rollcall_types::{EncodedRecord, Message, Record};
use std::sync::Arc;

/// Limits the product of the fan-outs along a chain, and so the messages that one message causes in each step.
const COPIES_MAX: usize = 10_000;

/// The step of a chain that has made a message.
pub struct Hop {
    pub(crate) sink: Arc<str>,
    /// The product of the fan-outs so far.
    pub(crate) copies: usize,
    pub(crate) bridged: Option<BridgedPayload>,
}

impl Hop {
    /// Removes the chain's properties from the message. A publisher that sets the count can only raise it.
    pub fn take(sink: Arc<str>, message: &mut Message) -> Self {
        let bridged = BridgedPayload::read(message);
        message.properties.user.retain(|(name, _)| name != BridgedPayload::PROPERTY);
        let counts = message.properties.user.extract_if(.., |(name, _)| name.as_str() == COPIES_PROPERTY);
        Hop { sink, bridged, copies: counts.filter_map(|(_, count)| count.parse::<usize>().ok()).fold(1, usize::max) }
    }
}

#[derive(Clone, Copy)]
pub(crate) struct Fill {
    pub(crate) used: u64,
    pub(crate) limit: u64,
}

impl Fill {
    /// Returns true if this sink may add to the full spool of the next one. The fullest sink of a cycle always may, so
    /// the cycle drains, while no spool gets much fuller than the one before it.
    pub(crate) fn may_overfill(self, next: Fill) -> bool {
        let own = u128::from(self.used + self.used / OVERDRAFT_DIVISOR);
        self.limit > 0
            && next.limit > 0
            && u128::from(next.used) * u128::from(self.limit) <= own * u128::from(next.limit)
    }
}

/// Stores the fan-out in the records for republish sinks. Beyond the limit, each sink gets one dead letter instead.
pub(crate) fn count_copies(exports: &mut Vec<Export>, original: &Record, earlier: usize, sinks: &Sinks) {
    let is_republish = |spool: &SpoolId| matches!(spool, SpoolId::Sink(name) if sinks.get(name).is_some_and(|sink| sink.is_republish()));
    let fan_out = exports.iter().flat_map(|export| &export.spools).filter(|spool| is_republish(spool)).count();
    let copies = earlier.saturating_mul(fan_out);
    if copies <= 1 {
        return;
    }

    let mark =
        |message: &mut Message| message.properties.user.insert(0, (COPIES_PROPERTY.to_owned(), copies.to_string()));
    let mut counted = Vec::new();
    let mut stopped = Withheld::default();
    for export in exports.iter_mut().filter(|export| export.spools.iter().any(is_republish)) {
        let spools: Vec<_> = export.spools.extract_if(.., |spool| is_republish(spool)).collect();
        if copies <= COPIES_MAX
            && let Some(record) = edit_record(&export.record, mark)
        {
            counted.push(Export { record: Arc::new(record), unix_ms: export.unix_ms, spools, dropped: Vec::new() });
        } else {
            stopped.add(export.record.clone(), spools);
        }

        if export.spools.is_empty() {
            export.record = Arc::new(EncodedRecord(Vec::new()));
        }
    }

    exports.extend(counted);
    if !stopped.is_empty() {
        let reason = format!("a chain of rules makes {copies} messages of one, and the limit is {COPIES_MAX}");
        exports.push(stopped.into_letter(encode_undeliverable(original, reason), original.id.time().unix_ms()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_full_sinks_never_wait_for_each_other_but_a_stuck_one_stops_growing() {
        let fills = [(100, 100), (900, 100), (1_000, 1_000), (800, 1_000)].map(|(used, limit)| Fill { used, limit });
        for one in fills {
            assert!(fills.iter().all(|other| one.may_overfill(*other) || other.may_overfill(one)));
            assert!(!one.may_overfill(Fill { used: 0, limit: 0 }));
        }
        assert!(!fills[2].may_overfill(Fill { used: 111, limit: 100 }));
    }
}
