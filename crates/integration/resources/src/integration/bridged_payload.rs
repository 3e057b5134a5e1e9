//! Identifies the payload that an MQTT 3 bridge delivered, so that an MQTT sink detects a loop that changes payloads.

use super::{VIA_MQTT_3_BRIDGE, VIA_PROPERTY};
use rollcall_types::Message;
use std::hash::{DefaultHasher, Hasher as _};

/// A hash of a payload. It is compared only for seconds, so its algorithm may change between releases.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct BridgedPayload(u64);

impl BridgedPayload {
    /// Holds the hash in the spools of republish and MQTT sinks. It is never published.
    pub const PROPERTY: &'static str = "rollcall-bridged";

    #[must_use]
    pub fn new(payload: &[u8]) -> Self {
        let mut hasher = DefaultHasher::new();
        hasher.write(payload);
        BridgedPayload(hasher.finish())
    }

    /// Returns `None` if the message is not from an MQTT 3 bridge.
    #[must_use]
    pub fn of_received(message: &Message) -> Option<Self> {
        let is_bridged =
            message.properties.user.iter().any(|(name, via)| name == VIA_PROPERTY && via == VIA_MQTT_3_BRIDGE);
        is_bridged.then(|| Self::new(&message.payload))
    }

    #[must_use]
    pub fn read(message: &Message) -> Option<Self> {
        let (_, hash) = message.properties.user.iter().find(|(name, _)| name == Self::PROPERTY)?;
        hash.parse().ok().map(BridgedPayload)
    }

    pub fn write(self, message: &mut Message) {
        message.properties.user.insert(0, (Self::PROPERTY.to_owned(), self.0.to_string()));
    }
}
