//! Ingests messages from another log exactly once: the entry that contains the messages also advances the offset.

use rollcall_types::{Epoch, FeedPosition, InboxGroup, PartitionId};

use crate::command::{Source, Take};
use crate::outcome::{EndedSession, Outcome};
use crate::query::Place;
use crate::state::InboxState;

impl InboxState {
    /// Returns how far a partition's feed has been ingested.
    #[must_use]
    pub fn bookmark(&self, partition: PartitionId) -> Option<FeedPosition> {
        self.stored.feed_bookmarks.get(&partition).copied()
    }

    /// Returns the queued bytes for each target group that has messages waiting to be relayed.
    #[must_use]
    pub fn to_relay(&self) -> Vec<(InboxGroup, u64)> {
        self.stored
            .relays
            .iter()
            .map(|(group, relay)| (*group, relay.bytes()))
            .filter(|(_, bytes)| *bytes > 0)
            .collect()
    }

    pub(crate) fn take(&mut self, take: &Take, place: Place) -> Outcome {
        match take.source {
            Source::Group { group, from, until } => {
                let bookmark = self.stored.group_bookmarks.get(&group).copied().unwrap_or(0);
                if bookmark != from || until <= from {
                    return Outcome::TakenUntil(bookmark);
                }
                self.stored.group_bookmarks.insert(group, until);
                self.take_in(take, place);
                Outcome::TakenUntil(until)
            }
            Source::Feed { partition, after, through } => {
                let bookmark = self.bookmark(partition);
                if bookmark != after || Some(through) <= after {
                    return Outcome::TakenThrough(bookmark, Vec::new());
                }
                self.stored.feed_bookmarks.insert(partition, through);
                Outcome::TakenThrough(Some(through), self.take_in(take, place))
            }
        }
    }

    fn take_in(&mut self, take: &Take, place: Place) -> Vec<EndedSession> {
        let mut ended = Vec::new();
        for (client_id, epoch) in &take.begun {
            if let Some((slot, _)) = self.inbox_of(client_id).filter(|(_, inbox)| inbox.epoch < *epoch) {
                ended.extend(self.end(slot));
            }
            self.stored.epochs.raise(client_id, *epoch);
        }
        for (publish, place) in take.messages.iter().zip(place.onwards()) {
            self.fan_out_or_orphan(publish, place, matches!(take.source, Source::Feed { .. }));
        }
        for (client_id, epoch) in &take.over {
            self.stored.epochs.raise(client_id, Epoch(epoch.0.saturating_add(1)));
        }
        ended
    }

    pub(crate) fn relayed(&mut self, group: InboxGroup, below: u64) {
        if let Some(relay) = self.stored.relays.get_mut(&group) {
            relay.remove_below(below, |delivery| self.needed.release(delivery));
        }
    }
}
