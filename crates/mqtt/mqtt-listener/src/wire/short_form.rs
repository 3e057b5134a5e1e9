//! Acknowledgements and DISCONNECT in their shortest form: without properties, and without the reason code on success
//! (3.4.2.1, 3.14.2.1). The MQTT 5 codec always writes both.

use rollcall_session::{Outgoing, Packet, ReasonCode};
use rollcall_types::Protocol;
use std::{num::NonZeroU16, ops::Deref};

const PUBACK: u8 = 0x40;
const PUBREC: u8 = 0x50;
const PUBREL: u8 = 0x62;
const PUBCOMP: u8 = 0x70;
const DISCONNECT: u8 = 0xE0;

/// The size of an acknowledgement without a reason code.
pub(super) const ACKNOWLEDGEMENT_BYTES: usize = 4;

/// An encoded packet. Its second byte, the Remaining Length, says how much of the array it uses.
#[derive(PartialEq, Eq, Debug)]
pub(crate) struct ShortForm([u8; 5]);

impl Deref for ShortForm {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0[..2 + usize::from(self.0[1])]
    }
}

/// Returns the short encoding, or `None` if the packet has no short form or needs properties.
#[inline]
pub(crate) fn short_form(outgoing: &Outgoing, protocol: Protocol) -> Option<ShortForm> {
    // The reason code takes one byte, or none in MQTT 3 and on success.
    let code_len = |code| u8::from(protocol == Protocol::V5 && code != ReasonCode::Success);
    let (first_byte, packet_id, code) = match *outgoing {
        Outgoing::PubAck(packet_id, code) => (PUBACK, packet_id, code),
        Outgoing::PubRec(packet_id, code) => (PUBREC, packet_id, code),
        Outgoing::PubRel(packet_id, code) => (PUBREL, packet_id, code),
        Outgoing::PubComp(packet_id, code) => (PUBCOMP, packet_id, code),
        Outgoing::Disconnect { code, server_reference: None, .. } if protocol == Protocol::V5 => {
            let remaining_length = code_len(code);
            return Some(ShortForm([DISCONNECT, remaining_length, code.byte(), 0, 0]));
        }
        _ => return None,
    };

    // `ShortForm` ignores the bytes beyond the Remaining Length, so the reason code can always be stored.
    let [id_high, id_low] = packet_id.get().to_be_bytes();
    let remaining_length = 2 + code_len(code);
    Some(ShortForm([first_byte, remaining_length, id_high, id_low, code.byte()]))
}

/// Decodes a whole packet if it is a valid acknowledgement without a reason code.
#[inline]
pub(super) fn decode_acknowledgement(packet: &[u8]) -> Option<Packet> {
    let &[first_byte, 2, id_high, id_low] = packet else { return None };
    let packet_id = NonZeroU16::new(u16::from_be_bytes([id_high, id_low]))?;

    match first_byte {
        PUBACK => Some(Packet::PubAck(packet_id)),
        PUBREC => Some(Packet::PubRec { packet_id, refused: false }),
        PUBREL => Some(Packet::PubRel(packet_id)),
        PUBCOMP => Some(Packet::PubComp(packet_id)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packets_use_their_shortest_encoding() {
        let id = NonZeroU16::new(0x1234).unwrap();
        let disconnect = |code| Outgoing::Disconnect { code, server_reference: None, reason_string: "" };
        for (outgoing, bytes) in [
            (Outgoing::PubAck(id, ReasonCode::Success), &b"\x40\x02\x12\x34"[..]),
            (Outgoing::PubAck(id, ReasonCode::QuotaExceeded), b"\x40\x03\x12\x34\x97"),
            (Outgoing::PubRec(id, ReasonCode::Success), b"\x50\x02\x12\x34"),
            (Outgoing::PubRel(id, ReasonCode::PacketIdentifierNotFound), b"\x62\x03\x12\x34\x92"),
            (Outgoing::PubComp(id, ReasonCode::Success), b"\x70\x02\x12\x34"),
            (disconnect(ReasonCode::MalformedPacket), b"\xe0\x01\x81"),
        ] {
            assert_eq!(short_form(&outgoing, Protocol::V5).as_deref(), Some(bytes), "{outgoing:?}");
        }

        let code = ReasonCode::ServerMoved;
        let elsewhere = Outgoing::Disconnect { code, server_reference: Some("h:1".into()), reason_string: "" };
        assert_eq!(short_form(&elsewhere, Protocol::V5), None);
        assert_eq!(short_form(&Outgoing::PingResp, Protocol::V5), None);

        let unknown = Outgoing::PubRel(id, ReasonCode::PacketIdentifierNotFound);
        assert_eq!(short_form(&unknown, Protocol::V311).as_deref(), Some(&b"\x62\x02\x12\x34"[..]));
    }
}
