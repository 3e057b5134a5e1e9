//! Marks a will or an event that a resync repeats.

use rollcall_types::Message;
use serde_json::{Map, Value};

/// The user property that marks the messages of a resync.
pub const RESYNC_PROPERTY: &str = "rollcall-resync";

/// Leaves the payload as it is, which belongs to the client.
#[must_use]
pub fn repeated_will(mut will: Message) -> Message {
    will.properties.user.push((RESYNC_PROPERTY.to_owned(), "true".to_owned()));
    will
}

/// Also sets the field `resync`, and replaces the `timestamp` if one is given. Returns `None` for another payload than a
/// JSON object.
#[must_use]
pub fn repeated_event(event: &Message, unix_ms: Option<u64>) -> Option<Message> {
    let mut fields: Map<String, Value> = serde_json::from_slice(&event.payload).ok()?;
    fields.extend(unix_ms.map(|unix_ms| ("timestamp".to_owned(), unix_ms.into())));
    fields.insert("resync".to_owned(), true.into());

    Some(repeated_will(Message { payload: serde_json::to_vec(&fields).ok()?, ..event.clone() }))
}
