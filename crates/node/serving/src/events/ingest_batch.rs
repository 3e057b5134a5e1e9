//! Selects the feed entries that are copied into an inbox group with one Raft proposal.

use rollcall_presence::{FeedEntry, Transition};
use rollcall_raft::FeedRead;
use rollcall_types::{FeedPosition, QoS};
use std::sync::Arc;

pub(crate) const BATCH_ENTRIES_MAX: usize = 256;
/// The size limit of a batch of feed entries. The entry that reaches the limit is still included.
const BATCH_BYTES_MAX: usize = 256 * 1024;

/// The first entries read from a feed, as many as fit into one proposal to an inbox group.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct IngestBatch<'a> {
    /// The batch's feed entries, without QoS 0 wills and without wills that a new claim triggered, which that claim's
    /// node publishes.
    pub(crate) entries: Vec<&'a FeedEntry>,
    /// The cursor for the next read.
    pub(crate) through: FeedPosition,
}

impl<'a> IngestBatch<'a> {
    /// Builds a batch from the entries that were read after `cursor`.
    pub(crate) fn from_read(read: &'a FeedRead, cursor: FeedPosition) -> Self {
        let mut portion = IngestBatch { entries: Vec::new(), through: cursor };
        let mut bytes = 0;
        for (place, entry) in read.entries.iter().enumerate() {
            if place >= BATCH_ENTRIES_MAX || bytes >= BATCH_BYTES_MAX {
                return portion;
            }

            match &entry.transition {
                // End the batch before this will: the entry after it determines which node publishes it, and that entry
                // has not been read yet.
                Transition::WillDue(_) if entry.position == read.last => return portion,
                Transition::WillDue(will) | Transition::WillReissued(will) => {
                    let next = read.entries.get(place + 1).map(Arc::as_ref);
                    if will.message.qos != QoS::AtMostOnce && !next.is_some_and(|next| next.triggered_will(entry)) {
                        portion.entries.push(entry);
                    }
                }
                Transition::Connected | Transition::Disconnected(_) | Transition::Alert(_) => {
                    portion.entries.push(entry)
                }
            }

            bytes += entry.content_bytes();
            portion.through = entry.position;
        }

        IngestBatch { through: read.last, ..portion }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use rollcall_types::{
        ClientId, ClusterTime, Epoch, Incarnation, LogIndex, Message, MessageProperties, NodeId, Owner, Will,
    };

    const END: u32 = u32::MAX;

    fn at(ordinal: u32) -> FeedPosition {
        FeedPosition { index: LogIndex(7), ordinal }
    }

    fn will(qos: QoS, bytes: usize) -> Transition {
        let properties = MessageProperties::default();
        let message = Message { topic: "t".to_owned(), payload: vec![0; bytes], qos, retain: false, properties };
        Transition::WillDue(Box::new(Will { message, delay_s: 0 }))
    }

    /// The ordinals in the portion, counted from 1, and where it ends.
    fn portion(transitions: Vec<(&str, Transition)>, last: u32) -> (Vec<u32>, u32) {
        let entries = (1..).zip(transitions).map(|(ordinal, (id, transition))| {
            Arc::new(FeedEntry {
                position: at(ordinal),
                at: ClusterTime(1),
                client_id: ClientId::new(id).unwrap(),
                epoch: Epoch(1),
                owner: Owner { node: NodeId(1), incarnation: Incarnation(1) },
                transition,
                facts: None,
            })
        });

        let read = FeedRead::unfiltered(entries.collect(), at(last));
        let IngestBatch { entries, through } = IngestBatch::from_read(&read, at(0));
        (entries.iter().map(|entry| entry.position.ordinal).collect(), through.ordinal)
    }

    #[test]
    fn wills_of_takeovers_and_of_qos_0_are_left_out() {
        let due = || will(QoS::AtLeastOnce, 0);
        let read = vec![
            ("a", due()),
            ("a", Transition::Connected),
            ("b", due()),
            ("c", Transition::Connected),
            ("d", will(QoS::AtMostOnce, 0)),
        ];
        assert_eq!(portion(read, END), (vec![2, 3, 4], END));
    }

    #[test]
    fn a_will_waits_until_the_following_entry_is_known() {
        let read = vec![("a", Transition::Connected), ("b", will(QoS::AtLeastOnce, 0))];
        assert_eq!(portion(read.clone(), 2), (vec![1], 1));
        assert_eq!(portion(read, END), (vec![1, 2], END));
    }

    #[test]
    fn a_batch_is_bounded_by_count_and_bytes_and_is_never_empty() {
        let (taken, through) = portion(vec![("a", Transition::Connected); BATCH_ENTRIES_MAX + 1], END);
        assert_eq!((taken.len(), taken.last()), (BATCH_ENTRIES_MAX, Some(&through)));
        assert_eq!(portion(vec![("a", will(QoS::ExactlyOnce, BATCH_BYTES_MAX)); 2], END), (vec![1], 1));
    }
}
