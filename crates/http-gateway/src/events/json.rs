//! Converts feed entries to stream events and names the event kinds. `contracts` defines the event payload, which all
//! publishers share.

use rollcall_contracts::{ClientEvent, EventKind, PresenceFeeds};
use rollcall_presence::FeedEntry;
use rollcall_types::PartitionId;

pub(crate) const EVENT_KINDS: [EventKind; 2] = [EventKind::Connected, EventKind::Disconnected];

/// Returns the name of an event kind, which is the last level of its topic.
pub(crate) fn kind_name(kind: EventKind) -> &'static str {
    let topic = kind.topic();
    topic.rsplit_once('/').map_or(topic, |(_, name)| name)
}

/// Returns the event name and JSON for a feed entry, or `None` if the entry has no event or is filtered out.
pub(crate) fn entry_to_event(
    feeds: &dyn PresenceFeeds,
    partition: PartitionId,
    entry: &FeedEntry,
    is_wanted: impl Fn(EventKind) -> bool,
) -> Option<(&'static str, String)> {
    let node = feeds.name_of(entry.owner.node);
    let event = ClientEvent::from_entry(partition, entry, node.as_ref())?;
    is_wanted(event.kind()).then(|| (kind_name(event.kind()), event.to_json()))
}
