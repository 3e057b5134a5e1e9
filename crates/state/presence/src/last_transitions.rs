//! Returns the last connect or disconnect of clients, or their last wills, for a consumer that has missed feed entries.

use crate::{Clients, FeedEntry, Record, Transition};
use rollcall_types::{ClientId, FeedPosition};
use serde::{Deserialize, Serialize};
use std::{ops::Bound, sync::Arc};

/// The maximum number of clients in one result.
pub const LAST_TRANSITIONS_MAX: usize = 256;
/// A result ends once its client ids, user names and wills reach this size.
const BYTES_MAX: usize = 256 << 10;

/// This enum is sent between nodes, so add variants only at the end.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ClientSelection {
    Listed(Vec<ClientId>),
    /// All clients with a greater id, or all clients.
    After(Option<ClientId>),
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LastTransitions {
    /// The first selected clients. One without a record has no transition. The position of a transition is the index
    /// at which it was read, and its times are wall-clock times.
    pub clients: Vec<(ClientId, Option<Arc<FeedEntry>>)>,
    /// True if the selection has no further clients.
    pub is_complete: bool,
    /// The last feed entry that the result reflects.
    pub feed_end: Option<FeedPosition>,
}

impl Clients<'_> {
    #[must_use]
    pub fn last_transitions(&self, selection: &ClientSelection) -> LastTransitions {
        let rebuild = |id, record| self.last_transition(id, record);
        match selection {
            ClientSelection::Listed(ids) => {
                self.collect(ids.iter().map(|id| (id, self.records.get(id.as_str()).map(|record| rebuild(id, record)))))
            }
            ClientSelection::After(after) => {
                let start = after.as_ref().map_or(Bound::Unbounded, |id| Bound::Excluded(id.as_str()));
                self.collect(self.records.range(start).map(|(id, record)| (id, Some(rebuild(id, record)))))
            }
        }
    }

    /// Returns the published wills of the clients that are still offline, at their own positions in the feed.
    #[must_use]
    pub fn last_wills(&self, selection: &ClientSelection) -> LastTransitions {
        let wills = &self.timeline.last_wills;
        let shown = |will: &Arc<FeedEntry>| will.in_real_time(self.real_time);

        match selection {
            ClientSelection::Listed(ids) => self.collect(ids.iter().map(|id| (id, wills.get(id).map(shown)))),
            ClientSelection::After(after) => {
                self.collect(wills.after(after.as_ref()).map(|(id, will)| (id, Some(shown(will)))))
            }
        }
    }

    fn collect<'a>(
        &self,
        mut selected: impl Iterator<Item = (&'a ClientId, Option<Arc<FeedEntry>>)>,
    ) -> LastTransitions {
        let mut clients = Vec::new();
        let mut bytes = 0;
        while clients.len() < LAST_TRANSITIONS_MAX
            && bytes < BYTES_MAX
            && let Some((client_id, entry)) = selected.next()
        {
            bytes += entry.as_deref().map_or(client_id.as_str().len(), FeedEntry::content_bytes);
            clients.push((client_id.clone(), entry));
        }

        LastTransitions {
            clients,
            is_complete: selected.next().is_none(),
            feed_end: self.timeline.feed.last_position(),
        }
    }

    fn last_transition(&self, client_id: &ClientId, record: &Record) -> Arc<FeedEntry> {
        let (at, transition) = match record.offline() {
            Some(offline) => (offline.at, Transition::Disconnected(offline.reason)),
            None => (record.connected_at(), Transition::Connected),
        };

        let entry = FeedEntry {
            position: FeedPosition { index: self.timeline.applied, ordinal: 0 },
            at,
            client_id: client_id.clone(),
            epoch: record.epoch,
            owner: record.owner,
            transition,
            facts: Some(record.facts.clone()),
        };

        Arc::new(entry).in_real_time(self.real_time)
    }
}
