//! The public JSON format of the notice that tells a subscriber that it has missed events.

use rollcall_types::{FeedPosition, PartitionId};
use serde::Serialize;

/// A notice that a subscriber has or may have missed events. A subscriber that needs the current state must query it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EventsGap<'a> {
    /// Name of the node that sends the notice to its own subscribers.
    pub node: &'a str,
    /// The missing feed range; `None` if events were dropped because the subscriber's queue was full.
    pub missing: Option<MissingEvents>,
}

/// A missing range of one partition's feed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MissingEvents {
    pub partition: PartitionId,
    /// Exclusive start of the range; `None` means the start of the subscription.
    pub from: Option<FeedPosition>,
    /// Inclusive end of the range.
    pub to: FeedPosition,
}

#[derive(Serialize)]
struct Fields<'a> {
    event: &'static str,
    node: &'a str,
    partition: Option<u16>,
    from: Option<JsonPosition>,
    to: Option<JsonPosition>,
}

#[derive(Serialize)]
struct JsonPosition {
    index: u64,
    ordinal: u32,
}

impl From<FeedPosition> for JsonPosition {
    fn from(position: FeedPosition) -> Self {
        JsonPosition { index: position.index.0, ordinal: position.ordinal }
    }
}

impl EventsGap<'_> {
    pub const TOPIC: &'static str = "$events/gap";

    #[must_use]
    pub fn to_json(&self) -> String {
        let fields = Fields {
            event: "events.gap",
            node: self.node,
            partition: self.missing.map(|missing| missing.partition.0),
            from: self.missing.and_then(|missing| missing.from).map(JsonPosition::from),
            to: self.missing.map(|missing| missing.to.into()),
        };

        // Serializing plain values cannot fail.
        serde_json::to_string(&fields).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_types::LogIndex;

    #[test]
    fn a_gap_is_serialised_with_every_field() {
        let at = |index, ordinal| FeedPosition { index: LogIndex(index), ordinal };
        let missing = MissingEvents { partition: PartitionId(3), from: Some(at(7, 1)), to: at(70_000, 2) };
        let json_of = |missing| EventsGap { node: "n1", missing }.to_json();
        assert_eq!(
            json_of(Some(missing)),
            concat!(
                r#"{"event":"events.gap","node":"n1","partition":3,"from":{"index":7,"ordinal":1},"#,
                r#""to":{"index":70000,"ordinal":2}}"#
            )
        );
        assert!(json_of(Some(MissingEvents { from: None, ..missing })).contains(r#""from":null,"to":{"index":70000"#));
        assert_eq!(json_of(None), r#"{"event":"events.gap","node":"n1","partition":null,"from":null,"to":null}"#);
    }
}
