//! Shortens a very large PUBLISH while it arrives. The broker sends it on every connection until it is acknowledged.
//! An MQTT 5 client could announce a size limit, but the broker would then discard the message silently.

use bytes::BytesMut;

/// The largest Remaining Length that is kept. It exceeds both the largest message and the largest dead letter, so a
/// shortened message always becomes a dead letter that is marked as truncated.
pub(super) const KEPT_BYTES_MAX: usize = 18 << 20;
/// The fixed header of a packet above 2 MiB.
const HEADER_BYTES: usize = 5;

/// Removes the excess that has arrived of the first packet, and lowers its Remaining Length to match. Returns the number
/// of removed bytes.
pub(super) fn discard_excess(input: &mut BytesMut) -> usize {
    let end = HEADER_BYTES + KEPT_BYTES_MAX;
    if input.len() <= end || !matches!(input[..], [0x30..=0x3F, 0x80..=0xFF, 0x80..=0xFF, 0x80..=0xFF, 0..=0x7F, ..]) {
        return 0;
    }

    let length = input[1..HEADER_BYTES].iter().rfold(0_usize, |sum, byte| (sum << 7) | usize::from(*byte & 0x7F));
    let removed = length.saturating_sub(KEPT_BYTES_MAX).min(input.len() - end);
    let left = input.len() - removed;
    input.copy_within(end + removed.., end);
    input.truncate(left);

    for (position, byte) in input[1..HEADER_BYTES].iter_mut().enumerate() {
        *byte = (*byte & 0x80) | (((length - removed) >> (7 * position)) & 0x7F) as u8;
    }

    removed
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mqtt::codec::{Incoming, decode};
    use rollcall_resources::integration::{MqttVersion, SourceDeadLetter};

    #[test]
    fn an_oversized_message_can_be_acknowledged_and_becomes_a_truncated_dead_letter() {
        check_oversized(MqttVersion::V311);
        check_oversized(MqttVersion::V5);
    }

    fn check_oversized(version: MqttVersion) {
        let start: [u8; 10] = [0x32, 0x80, 0x80, 0x80, 10, 0, 1, b't', 0, 7];
        let mut stream = vec![0_u8; HEADER_BYTES + (20 << 20)];
        stream[..start.len()].copy_from_slice(&start);
        stream.extend_from_slice(&[0xD0, 0]);

        let mut input = BytesMut::new();
        let mut packets = Vec::new();
        for chunk in stream.chunks(700_001) {
            input.extend_from_slice(chunk);
            discard_excess(&mut input);
            while let Some(packet) = decode(version, &mut input).unwrap() {
                packets.push(packet);
            }
            assert!(input.len() <= HEADER_BYTES + KEPT_BYTES_MAX);
        }

        let [Incoming::Publish(delivery), Incoming::PingResp] = &packets[..] else { panic!("unexpected packets") };
        assert_eq!(delivery.acknowledgement, Some([0x40, 2, 0, 7]));

        let record = delivery.record.clone();
        let letter = SourceDeadLetter { failed_at_ms: 0, reason: String::new(), record, is_truncated: false };
        assert!(SourceDeadLetter::decode(&letter.encode()).unwrap().is_truncated);
    }
}
