//! Copies messages exactly once from another group's log or a partition's feed: the log entry that contains the
//! messages also advances the stored read offset.

use rollcall_types::{Epoch, FeedPosition, InboxGroup, PartitionId};

use crate::command::{Ingest, IngestSource};
use crate::outcome::{EndedSession, Outcome};
use crate::query::LogPosition;
use crate::state::InboxState;

impl InboxState {
    /// Returns the position up to which the group has copied a partition's feed.
    #[must_use]
    pub fn feed_offset(&self, partition: PartitionId) -> Option<FeedPosition> {
        self.stored.feed_offsets.get(&partition).copied()
    }

    /// Returns the queued bytes for each target group that has messages waiting to be relayed.
    #[must_use]
    pub fn pending_relays(&self) -> Vec<(InboxGroup, u64)> {
        self.stored
            .relays
            .iter()
            .map(|(group, relay)| (*group, relay.bytes()))
            .filter(|(_, bytes)| *bytes > 0)
            .collect()
    }

    /// Returns the offset after the last message that waits to be relayed to the group, or 0 if none waits.
    #[must_use]
    pub fn pending_relay_end(&self, target: InboxGroup) -> u64 {
        self.stored.relays.get(&target).filter(|relay| relay.len() > 0).map_or(0, |relay| relay.next())
    }

    pub(crate) fn ingest(&mut self, take: &Ingest, place: LogPosition) -> Outcome {
        match take.source {
            IngestSource::Group { group, from, until } => {
                let bookmark = self.stored.group_offsets.get(&group).copied().unwrap_or(0);
                if bookmark != from || until <= from {
                    return Outcome::GroupOffset(bookmark);
                }
                self.stored.group_offsets.insert(group, until);
                self.ingest_contents(take, place);
                Outcome::GroupOffset(until)
            }
            IngestSource::Feed { partition, after, through } => {
                let bookmark = self.feed_offset(partition);
                if bookmark != after || Some(through) <= after {
                    return Outcome::FeedOffset(bookmark, Vec::new());
                }
                self.stored.feed_offsets.insert(partition, through);
                Outcome::FeedOffset(Some(through), self.ingest_contents(take, place))
            }
        }
    }

    fn ingest_contents(&mut self, take: &Ingest, place: LogPosition) -> Vec<EndedSession> {
        let mut ended = Vec::new();
        for (client_id, epoch) in &take.new_sessions {
            if let Some((slot, _)) = self.inbox_of(client_id).filter(|(_, inbox)| inbox.epoch < *epoch) {
                ended.extend(self.remove_inbox(slot));
            }
            self.stored.epochs.insert_max(client_id, *epoch);
        }
        for (publish, place) in take.messages.iter().zip(place.onwards()) {
            self.fan_out_or_orphan(publish, place, matches!(take.source, IngestSource::Feed { .. }));
        }
        for (client_id, epoch) in &take.closed_connections {
            self.stored.epochs.insert_max(client_id, Epoch(epoch.0.saturating_add(1)));
        }
        ended
    }

    pub(crate) fn remove_relayed(&mut self, group: InboxGroup, below: u64) {
        if let Some(relay) = self.stored.relays.get_mut(&group) {
            relay.remove_below(below, |delivery| self.needed.remove_reference(delivery));
        }
    }
}
