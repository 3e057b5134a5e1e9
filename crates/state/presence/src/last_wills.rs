//! The published will of each client that is still offline, for a consumer that has missed it in the feed.
//!
//! This type is stored. Since format version 11.

use crate::{Feed, FeedEntry, Transition};
use rollcall_search::SortedMap;
use rollcall_types::{ClientId, ClusterTime, FeedPosition};
use serde::{Deserialize, Serialize};
use std::{ops::Bound, sync::Arc};

/// Beyond this size, a partition forgets its oldest wills. Clients with a new id for each connection never return.
const BYTES_MAX: usize = 32 << 20;
/// Younger wills stay regardless of the size. They took as much memory while their clients were online.
const AGE_MIN_MS: u64 = 3_600_000;
/// The memory of a will beside its content.
const OVERHEAD_BYTES: usize = 256;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct LastWills {
    by_client: SortedMap<ClientId, Arc<FeedEntry>>,
    #[serde(skip)]
    by_age: SortedMap<FeedPosition, ClientId>,
    #[serde(skip)]
    bytes: usize,
}

impl LastWills {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.by_client.is_empty()
    }

    /// Call it for each new entry of the feed.
    pub(crate) fn observe(&mut self, entry: &Arc<FeedEntry>) {
        match entry.transition {
            Transition::WillDue(_) => {
                self.insert(entry.clone());
                self.forget_oldest(entry.at);
            }
            Transition::Connected => self.remove(&entry.client_id),
            Transition::Disconnected(_) | Transition::Alert(_) | Transition::WillReissued(_) => {}
        }
    }

    fn insert(&mut self, will: Arc<FeedEntry>) {
        self.remove(&will.client_id);

        self.bytes += bytes_of(&will);
        self.by_age.insert(will.position, will.client_id.clone());
        self.by_client.insert(will.client_id.clone(), will);
    }

    fn forget_oldest(&mut self, now: ClusterTime) {
        while self.bytes > BYTES_MAX
            && let Some(oldest) = self.by_age.first_key_value().and_then(|(_, id)| self.by_client.get(id)).cloned()
            && now.since(oldest.at) >= AGE_MIN_MS
        {
            self.remove(&oldest.client_id);
        }
    }

    pub(crate) fn remove(&mut self, client_id: &ClientId) {
        if let Some(will) = self.by_client.remove(client_id) {
            self.by_age.remove(&will.position);
            self.bytes -= bytes_of(&will);
        }
    }

    pub(crate) fn get(&self, client_id: &ClientId) -> Option<&Arc<FeedEntry>> {
        self.by_client.get(client_id)
    }

    pub(crate) fn after(&self, client_id: Option<&ClientId>) -> impl Iterator<Item = (&ClientId, &Arc<FeedEntry>)> {
        self.by_client.iter_from(client_id.map_or(Bound::Unbounded, Bound::Excluded))
    }

    /// Call it after decoding. A snapshot stores a will twice while the feed has it too, so this frees the second copy.
    pub(crate) fn restore(&mut self, feed: &Feed) {
        for entry in feed.kept_after(None).filter(|entry| entry.transition.will().is_some()) {
            if let Some(own) = self.by_client.get_mut(&entry.client_id).filter(|own| own.position == entry.position) {
                *own = entry.clone();
            }
        }

        self.by_age = self.by_client.values().map(|will| (will.position, will.client_id.clone())).collect();
        self.bytes = self.by_client.values().map(|will| bytes_of(will)).sum();
    }
}

fn bytes_of(will: &FeedEntry) -> usize {
    will.content_bytes() + OVERHEAD_BYTES
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use rollcall_types::{Epoch, Incarnation, LogIndex, Message, MessageProperties, NodeId, Owner, QoS, Will};

    fn will(number: u64, at_ms: u64) -> Arc<FeedEntry> {
        let properties = MessageProperties::default();
        let payload = vec![0; BYTES_MAX / 3];
        let message = Message { topic: "t".to_owned(), payload, qos: QoS::AtLeastOnce, retain: false, properties };

        Arc::new(FeedEntry {
            position: FeedPosition { index: LogIndex(number), ordinal: 0 },
            at: ClusterTime(at_ms),
            client_id: ClientId::new(&(9 - number).to_string()).unwrap(),
            epoch: Epoch(number),
            owner: Owner { node: NodeId(1), incarnation: Incarnation(1) },
            transition: Transition::WillDue(Box::new(Will { message, delay_s: 0 })),
            facts: None,
        })
    }

    #[test]
    fn only_old_wills_beyond_the_size_are_forgotten() {
        let epochs = |wills: &LastWills| Vec::from_iter(wills.after(None).map(|(_, will)| will.epoch.0));

        let mut wills = LastWills::default();
        (1..=4).for_each(|number| wills.observe(&will(number, 0)));
        assert_eq!(epochs(&wills), [4, 3, 2, 1]);

        wills.observe(&will(5, AGE_MIN_MS));
        assert_eq!(epochs(&wills), [5, 4]);
    }
}
