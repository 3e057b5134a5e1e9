//! The packet ids of a client's own QoS 2 messages that await PUBREL. Few sessions have any, so the set is boxed and an
//! empty one takes only a pointer.

use std::collections::BTreeSet;
use std::num::NonZeroU16;

use serde::{Deserialize, Serialize, Serializer};

type PacketIds = BTreeSet<NonZeroU16>;

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(from = "PacketIds")]
pub(crate) struct AcceptedPacketIds(Option<Box<PacketIds>>);

impl AcceptedPacketIds {
    pub(crate) fn iter(&self) -> impl Iterator<Item = NonZeroU16> {
        self.0.iter().flat_map(|ids| ids.iter().copied())
    }

    /// Returns true if the packet id is new.
    pub(crate) fn insert(&mut self, packet_id: NonZeroU16) -> bool {
        self.0.get_or_insert_default().insert(packet_id)
    }

    /// Removes the packet id, but keeps the allocation for the next message.
    pub(crate) fn remove(&mut self, packet_id: NonZeroU16) {
        if let Some(ids) = &mut self.0 {
            ids.remove(&packet_id);
        }
    }

    pub(crate) fn shrink(&mut self) {
        self.0.take_if(|ids| ids.is_empty());
    }
}

impl From<PacketIds> for AcceptedPacketIds {
    fn from(ids: PacketIds) -> AcceptedPacketIds {
        AcceptedPacketIds((!ids.is_empty()).then(|| Box::new(ids)))
    }
}

impl Serialize for AcceptedPacketIds {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.as_deref().unwrap_or(&PacketIds::new()).serialize(serializer)
    }
}
