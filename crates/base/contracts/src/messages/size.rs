//! The size limit for messages that do not arrive in an MQTT packet.

use rollcall_types::Message;

/// The identifier and the length of a property.
const PROPERTY_OVERHEAD_BYTES: usize = 3;
const USER_PROPERTY_OVERHEAD_BYTES: usize = 5;

/// Returns the bytes that count against `limits.packet_bytes_max`. The topic does not count, so that the largest allowed
/// payload fits.
#[must_use]
pub fn payload_and_property_bytes(Message { payload, properties, .. }: &Message) -> usize {
    let texts = properties.content_type.iter().chain(&properties.response_topic).map(String::len);
    let single =
        texts.chain(properties.correlation_data.iter().map(Vec::len)).map(|bytes| bytes + PROPERTY_OVERHEAD_BYTES);
    let user = properties.user.iter().map(|(name, value)| name.len() + value.len() + USER_PROPERTY_OVERHEAD_BYTES);
    payload.len() + single.chain(user).sum::<usize>()
}
