//! The published will of each client that is still offline, for a consumer that has missed it in the feed.
//!
//! A client's record holds its will while it is online, so these need no more memory than the same clients did then.
//! This type is stored. Since format version 11.

use crate::{Feed, FeedEntry, Transition};
use rollcall_search::SortedMap;
use rollcall_types::ClientId;
use serde::{Deserialize, Serialize};
use std::{ops::Bound, sync::Arc};

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct LastWills(SortedMap<ClientId, Arc<FeedEntry>>);

impl LastWills {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Call it for each new entry of the feed.
    pub(crate) fn observe(&mut self, entry: &Arc<FeedEntry>) {
        match entry.transition {
            Transition::WillDue(_) => _ = self.0.insert(entry.client_id.clone(), entry.clone()),
            Transition::Connected => self.remove(&entry.client_id),
            Transition::Disconnected(_) | Transition::Alert(_) | Transition::WillReissued(_) => {}
        }
    }

    pub(crate) fn remove(&mut self, client_id: &ClientId) {
        self.0.remove(client_id);
    }

    pub(crate) fn get(&self, client_id: &ClientId) -> Option<&Arc<FeedEntry>> {
        self.0.get(client_id)
    }

    pub(crate) fn after(&self, client_id: Option<&ClientId>) -> impl Iterator<Item = (&ClientId, &Arc<FeedEntry>)> {
        self.0.iter_from(client_id.map_or(Bound::Unbounded, Bound::Excluded))
    }

    /// A snapshot stores a will twice while the feed has it too. This frees the second copy.
    pub(crate) fn share_with(&mut self, feed: &Feed) {
        for entry in feed.kept_after(None).filter(|entry| entry.transition.will().is_some()) {
            if let Some(own) = self.0.get_mut(&entry.client_id).filter(|own| own.position == entry.position) {
                *own = entry.clone();
            }
        }
    }
}
