//! Converts feed entries to stream events and names the event kinds. `contracts` defines the event payload, which all
//! publishers share.

use rollcall_contracts::{EventKind, FeedEvent, PresenceFeeds};
use rollcall_presence::FeedEntry;
use rollcall_types::PartitionId;

/// Returns the name of an event kind in a stream.
pub(crate) fn kind_name(kind: EventKind) -> &'static str {
    match kind {
        EventKind::Connected => "client_connected",
        EventKind::Disconnected => "client_disconnected",
        EventKind::AlertRaised => "alert_raised",
        EventKind::AlertCleared => "alert_cleared",
    }
}

/// Returns the event name and JSON for a feed entry, or `None` if the entry has no event.
pub(crate) fn entry_to_event(
    feeds: &dyn PresenceFeeds,
    partition: PartitionId,
    entry: &FeedEntry,
) -> Option<(&'static str, String)> {
    let node = feeds.name_of(entry.owner.node);
    let event = FeedEvent::from_entry(partition, entry, node.as_ref())?;
    Some((kind_name(event.kind()), event.to_json()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_api_model::PresenceEventData;
    use rollcall_presence::{Transition, UnpackedConnectionDetails};
    use rollcall_types::{
        ClientId, ClusterTime, DisconnectReason, Epoch, FeedPosition, Incarnation, LogIndex, NodeId, Owner, Protocol,
    };

    #[test]
    fn connect_and_disconnect_events_equal_the_model() {
        for transition in [Transition::Connected, Transition::Disconnected(DisconnectReason::NodeLost)] {
            let details = UnpackedConnectionDetails {
                connected_at: ClusterTime(1),
                prev_epoch: Some(Epoch(2)),
                username: "u".into(),
                peer: "10.0.0.1:5768".into(),
                session_expiry_s: 300,
                keep_alive_s: 60,
                protocol: Protocol::V311,
                clean_start: true,
            };

            let entry = FeedEntry {
                position: FeedPosition { index: LogIndex(3), ordinal: 4 },
                at: ClusterTime(5),
                client_id: ClientId::new("car").unwrap(),
                epoch: Epoch(6),
                owner: Owner { node: NodeId(1), incarnation: Incarnation(1) },
                transition,
                facts: Some(details.into()),
            };

            let json = FeedEvent::from_entry(PartitionId(7), &entry, None).unwrap().to_json();
            let model: PresenceEventData = serde_json::from_str(&json).unwrap();
            assert_eq!(serde_json::to_string(&model).unwrap(), json);
        }
    }
}
