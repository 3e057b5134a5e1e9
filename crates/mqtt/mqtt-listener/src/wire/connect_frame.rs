//! Detects the protocol version of a CONNECT and performs the checks that the codecs omit (section 3.1 of MQTT 5.0,
//! 3.1.1 and 3.1).

use super::{
    bridge,
    cursor::{Cursor, NamePolicy},
    properties::{self, PropertyContext},
    violation::{CheckResult, Violation},
};
use rollcall_session::DecodeFault;
use rollcall_types::Protocol;

const RESERVED: u8 = 0x01;
const CLEAN_SESSION: u8 = 0x02;
const WILL: u8 = 0x04;
const WILL_QOS: u8 = 0x18;
const WILL_RETAIN: u8 = 0x20;
const PASSWORD: u8 = 0x40;
const USERNAME: u8 = 0x80;

/// Protocol name of MQTT 3.1.
const NAME_31: &[u8] = b"MQIsdp";
/// Protocol name since MQTT 3.1.1.
const NAME: &[u8] = b"MQTT";

/// The information about a CONNECT that is needed before it is decoded.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ConnectFrame {
    pub(crate) protocol: Protocol,
    pub(crate) is_bridge: bool,
}

/// The values collected while a CONNECT is validated.
struct ConnectFields {
    flags: u8,
    has_client_id: bool,
}

impl ConnectFrame {
    /// Validates the body of a CONNECT.
    pub(crate) fn parse(body: &[u8], name_policy: NamePolicy) -> Result<Self, DecodeFault> {
        let mut cursor = Cursor::new(body);
        let (protocol, is_bridge) = read_version(&mut cursor)?;
        let ConnectFields { flags, has_client_id } = check_fields(&mut cursor, protocol, name_policy)
            .map_err(|violation| violation.into_decode_fault(protocol))?;
        // Before MQTT 5, an empty client id requires Clean Session (MQTT-3.1.3-8 in 3.1.1).
        if !has_client_id && flags & CLEAN_SESSION == 0 && protocol != Protocol::V5 {
            return Err(DecodeFault::EmptyClientId(protocol)); // the codec would reject it without a specific error
        }

        Ok(ConnectFrame { protocol, is_bridge })
    }
}

/// Reads the protocol name and level. Returns the protocol version, and true if the client is a Mosquitto-style bridge.
fn read_version(cursor: &mut Cursor<'_>) -> Result<(Protocol, bool), DecodeFault> {
    let name = cursor.binary().map_err(|_| DecodeFault::NotMqtt)?;
    if name != NAME && name != NAME_31 {
        return Err(DecodeFault::NotMqtt); // MQTT-3.1.2-1: the server may close without a response
    }

    let level = cursor.byte().map_err(|_| DecodeFault::NotMqtt)?;
    let is_bridge = level & bridge::LEVEL_BIT != 0;
    match (name, level & !bridge::LEVEL_BIT) {
        (NAME_31, 3) => Ok((Protocol::V31, is_bridge)),
        (NAME, 4) => Ok((Protocol::V311, is_bridge)),
        (NAME, 5) if !is_bridge => Ok((Protocol::V5, false)),
        _ => Err(DecodeFault::UnsupportedLevel(level)),
    }
}

fn flags_are_valid(flags: u8, protocol: Protocol) -> bool {
    let has_will = flags & WILL != 0;
    let is_will_valid = has_will || flags & (WILL_QOS | WILL_RETAIN) == 0; // MQTT-3.1.2-11, -13
    let is_qos_valid = flags & WILL_QOS != WILL_QOS; // both bits set would be QoS 3 (MQTT-3.1.2-12)

    // Before MQTT 5, a password requires a username (MQTT-3.1.2-22 in 3.1.1).
    let is_password_valid = flags & PASSWORD == 0 || flags & USERNAME != 0 || protocol == Protocol::V5;

    // The reserved bit must be 0 (MQTT-3.1.2-3), except in MQTT 3.1, which ignores it.
    let is_reserved_valid = flags & RESERVED == 0 || protocol == Protocol::V31;

    is_reserved_valid && is_will_valid && is_qos_valid && is_password_valid
}

/// Validates the packet from the connect flags to its end. The connection is closed without a CONNACK (`CloseSilently`)
/// if the will has QoS 3, or if the keep-alive, username or password is missing or invalid.
fn check_fields(cursor: &mut Cursor<'_>, protocol: Protocol, name_policy: NamePolicy) -> CheckResult<ConnectFields> {
    let flags = cursor.byte()?;
    if !flags_are_valid(flags, protocol) {
        let has_will_qos_3 = flags & WILL_QOS == WILL_QOS;
        return Err(if has_will_qos_3 { Violation::CloseSilently } else { Violation::Malformed });
    }

    cursor.read_u16().map_err(|_| Violation::CloseSilently)?; // keep-alive
    if protocol == Protocol::V5 {
        properties::check(cursor, PropertyContext::Connect)?;
    }

    let client_id = cursor.text()?;
    if !name_policy.allows(client_id) {
        return Err(Violation::ClientId);
    }

    if flags & WILL != 0 {
        if protocol == Protocol::V5 {
            properties::check(cursor, PropertyContext::Will)?;
        }
        name_policy.read(cursor)?; // topic
        cursor.binary()?; // payload
    }

    // MQTT-3.1.2-17, -19: the fields that the flags announce must be present.
    if flags & USERNAME != 0 {
        name_policy.read(cursor).map_err(|_| Violation::CloseSilently)?;
    }

    if flags & PASSWORD != 0 {
        cursor.binary().map_err(|_| Violation::CloseSilently)?;
    }

    let fields = ConnectFields { flags, has_client_id: !client_id.is_empty() };
    if cursor.is_empty() { Ok(fields) } else { Err(Violation::Malformed) }
}

/// Rewrites the body of an MQTT 3 CONNECT as a complete, plain 3.1.1 packet: replaces the protocol name and level, and
/// clears the reserved flag.
pub(crate) fn rewrite_as_311(original: &[u8], protocol: Protocol) -> Vec<u8> {
    let name = if protocol == Protocol::V31 { NAME_31 } else { NAME };

    // Skip the name's two length bytes, the name and the protocol level.
    let after_level = original.get(2 + name.len() + 1..).unwrap_or_default();

    let fixed_header_len_max = 5;
    let mut packet = Vec::with_capacity(original.len() + fixed_header_len_max);
    packet.push(super::frame::CONNECT);

    // Write the Remaining Length as a variable byte integer.
    let mut remaining_length = 2 + NAME.len() + 1 + after_level.len();
    loop {
        let low_bits = u8::try_from(remaining_length & 0x7F).unwrap_or(0);
        remaining_length >>= 7;
        packet.push(if remaining_length > 0 { low_bits | 0x80 } else { low_bits });
        if remaining_length == 0 {
            break;
        }
    }

    // Write the name's length, the name "MQTT" and protocol level 4.
    packet.extend_from_slice(&[0, 4]);
    packet.extend_from_slice(NAME);
    packet.push(4);
    packet.extend_from_slice(after_level);

    // The connect flags are the first byte after the protocol level.
    let flags_offset = packet.len() - after_level.len();
    if let Some(flags) = packet.get_mut(flags_offset) {
        *flags &= !RESERVED;
    }

    packet
}
