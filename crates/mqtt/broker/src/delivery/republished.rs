//! Remembers the republished messages that this node has queued, because a sink's next leader repeats those that
//! were in flight.

use crate::{client_session::backpressure::is_from_source, recent_set::RecentSet};
use rollcall_contracts::NodeDelivery;
use rollcall_inbox::RecordSequence;
use rollcall_routing::hash_of_client;
use rollcall_types::Epoch;

/// The two highest bits of an id. Those of published messages start with 0, and those of wills with 11.
const TAG: u64 = 0b10 << 62;
const TAG_MASK: u64 = 0b11 << 62;
/// A delivery is remembered for at least this many later ones.
const GENERATION_ENTRIES_MAX: usize = 200_000;

/// Returns the deduplication id of every copy of the record's message.
pub(crate) fn message_id(record: &RecordSequence) -> u64 {
    (hash_of_client(&record.stream).wrapping_add(record.number) & !TAG_MASK) | TAG
}

pub(crate) fn is_republished_id(id: u64) -> bool {
    id & TAG_MASK == TAG
}

pub(super) fn is_republished(part: &NodeDelivery) -> bool {
    is_republished_id(part.id) && is_from_source(part)
}

/// Who has received a message.
#[derive(Clone, Copy, Hash)]
pub(crate) enum Receiver<'a> {
    /// All subscriptions of this node that are not shared, so that a broadcast takes one entry.
    Node,
    /// One session, for a will or if the full queue of another has rejected the message.
    Session(u64),
    Shared(&'a str),
    /// The client that a point-to-point message addresses.
    Connection(Epoch),
}

/// Its keys are a message id and a [`Receiver`].
pub(crate) type RecentDeliveries = RecentSet<GENERATION_ENTRIES_MAX>;

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;

    #[test]
    fn an_id_depends_only_on_the_stream_and_the_number() {
        let id = |stream: &str, number, removed_before| {
            message_id(&RecordSequence { stream: stream.into(), number, removed_before })
        };
        assert_eq!(id("a", 7, 0), id("a", 7, 5));
        assert_eq!(HashSet::from([id("a", 7, 0), id("a", 8, 0), id("b", 7, 0)]).len(), 3);
        assert!(!rollcall_inbox::is_will_id(id("a", 7, 0)));
    }

    #[test]
    fn a_delivery_outlasts_one_generation_and_covers_no_other_subscription() {
        let mut recent = RecentDeliveries::default();
        let generation = GENERATION_ENTRIES_MAX as u64;
        (0..=2 * generation).for_each(|id| recent.insert((id, Receiver::Node)));
        assert_eq!([0, generation].map(|id| recent.contains((id, Receiver::Node))), [false, true]);
        assert!(!recent.contains((generation, Receiver::Shared("$share/workers/jobs"))));
    }
}
