//! The event of a feed entry, for the channels that carry every kind.

use super::{alert::AlertEvent, client::ClientEvent, kind::EventKind};
use crate::alert_change_of;
use rollcall_presence::FeedEntry;
use rollcall_types::{NodeName, PartitionId};

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum FeedEvent<'a> {
    Client(ClientEvent<'a>),
    Alert(AlertEvent<'a>),
}

impl<'a> FeedEvent<'a> {
    /// Returns `None` for a will. `node` is the name of the owner's node, if that is still a member.
    #[must_use]
    pub fn from_entry(partition: PartitionId, entry: &'a FeedEntry, node: Option<&'a NodeName>) -> Option<Self> {
        if let Some(change) = alert_change_of(entry) {
            return Some(FeedEvent::Alert(AlertEvent { partition, entry, change }));
        }
        ClientEvent::from_entry(partition, entry, node).map(FeedEvent::Client)
    }

    #[must_use]
    pub fn kind(&self) -> EventKind {
        match self {
            FeedEvent::Client(event) => event.kind(),
            FeedEvent::Alert(event) => EventKind::of_alert(&event.change),
        }
    }

    #[must_use]
    pub fn to_json(&self) -> String {
        match self {
            FeedEvent::Client(event) => event.to_json(),
            FeedEvent::Alert(event) => event.to_json(),
        }
    }
}
