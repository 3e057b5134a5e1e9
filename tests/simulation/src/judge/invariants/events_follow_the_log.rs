//! Every transition has one place in its partition's feed, and every reader sees all of them in that order, from where it
//! began on; what it missed, it was told.

use super::Verdict;
use crate::judge::facts::Change;
use rollcall_presence::{FeedEntry, PartitionState, invariants};
use rollcall_types::{FeedPosition, NodeId, PartitionId};
use std::{collections::BTreeMap, ops::Bound, sync::Arc};

const NAME: &str = "events_follow_the_log";

/// Who reads: a node, and the partition it follows.
type Reader = (NodeId, PartitionId);

/// All events, and how far each reader is.
#[derive(Default)]
pub(crate) struct Readers {
    events: BTreeMap<PartitionId, BTreeMap<FeedPosition, Arc<FeedEntry>>>,
    cursors: BTreeMap<Reader, FeedPosition>,
}

/// What the rules themselves promise of one state's feed.
pub(crate) fn of_state(state: &PartitionState) -> Verdict {
    invariants::feed_follows_the_log(state).map_err(|violation| (NAME, violation.to_string()))
}

impl Readers {
    /// The log has grown.
    pub(crate) fn grew(&mut self, change: &Change<'_>) {
        let events = self.events.entry(change.partition).or_default();
        events.extend(change.events.iter().map(|event| (event.position, Arc::clone(event))));
    }

    /// Returns the committed entries after a position.
    pub(crate) fn after(&self, partition: PartitionId, position: FeedPosition) -> impl Iterator<Item = &FeedEntry> {
        let range = (Bound::Excluded(position), Bound::Unbounded);
        self.events.get(&partition).into_iter().flat_map(move |events| events.range(range)).map(|(_, entry)| &**entry)
    }

    /// A reader begins here, or begins anew after a gap that it was told of.
    pub(crate) fn started(&mut self, me: NodeId, partition: PartitionId, at: FeedPosition) {
        self.cursors.insert((me, partition), at);
    }

    /// A reader has read an entry: it must be the next one.
    pub(crate) fn read(&mut self, me: NodeId, partition: PartitionId, entry: &FeedEntry) -> Verdict {
        let at = entry.position;
        let Some(cursor) = self.cursors.get_mut(&(me, partition)) else {
            return Err((NAME, format!("node {me} reads {at} of partition {partition} before it began")));
        };

        let after = (Bound::Excluded(*cursor), Bound::Unbounded);
        let next = self.events.get(&partition).and_then(|events| events.range(after).next());

        // Readers get times as clocks show them.
        let facts = |e: &FeedEntry| (e.client_id.clone(), e.epoch, e.owner, e.transition.clone());
        match next {
            Some((position, event)) if *position == at && facts(event) == facts(entry) => {
                *cursor = at;
                Ok(())
            }
            _ => {
                let next = next.map(|(position, _)| position);
                Err((NAME, format!("node {me} reads {at} of partition {partition} after {cursor}; next is {next:?}")))
            }
        }
    }
}
