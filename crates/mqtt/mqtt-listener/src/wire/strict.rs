//! Validates each frame completely before it is decoded, so that errors get the reason code that the specification
//! defines. ntex-mqtt accepts some invalid packets, and reports most protocol errors as malformed packets.
//!
//! Specification references are to MQTT 5.0 unless stated otherwise.

use super::{
    cursor::{Cursor, NamePolicy},
    properties::{self, AUTHENTICATION_METHOD, PropertyContext},
    violation::{CheckResult, Violation},
};
use rollcall_session::DecodeFault;
use rollcall_types::Protocol;

const CONNACK: u8 = 2;
const PUBACK: u8 = 4;
const PUBREC: u8 = 5;
const PUBREL: u8 = 6;
const PUBCOMP: u8 = 7;
const SUBSCRIBE: u8 = 8;
const SUBACK: u8 = 9;
const UNSUBSCRIBE: u8 = 10;
const UNSUBACK: u8 = 11;
const PINGREQ: u8 = 12;
const PINGRESP: u8 = 13;
const DISCONNECT: u8 = 14;
const AUTH: u8 = 15;

// The bits of the subscription options.
const RETAIN_HANDLING: u8 = 0x30;
const NO_LOCAL: u8 = 0x04;
const MAXIMUM_QOS: u8 = 0x03;

/// Validates the body of a packet other than CONNECT and PUBLISH.
pub(crate) fn check(
    first_byte: u8,
    body: &[u8],
    protocol: Protocol,
    name_policy: NamePolicy,
) -> Result<(), DecodeFault> {
    check_packet(first_byte, body, protocol, name_policy).map_err(|violation| violation.into_decode_fault(protocol))
}

fn check_packet(first_byte: u8, body: &[u8], protocol: Protocol, name_policy: NamePolicy) -> CheckResult<()> {
    let packet_type = first_byte >> 4;
    let flags = first_byte & 0x0F;
    let mut cursor = Cursor::new(body);

    // The reserved flags of the fixed header must have their specified values (MQTT-2.1.3-1; in 3.1.1, MQTT-2.2.2-2).
    let required_flags = if matches!(packet_type, PUBREL | SUBSCRIBE | UNSUBSCRIBE) { 0x02 } else { 0x00 };
    if flags != required_flags {
        return Err(Violation::Malformed);
    }

    match packet_type {
        PUBACK | PUBREC | PUBREL | PUBCOMP => check_ack(&mut cursor, packet_type, protocol)?,
        SUBSCRIBE => check_subscribe(&mut cursor, protocol, name_policy)?,
        UNSUBSCRIBE => check_unsubscribe(&mut cursor, protocol, name_policy)?,
        // A ping has no body. If it has one, the connection is closed without a response.
        PINGREQ if body.is_empty() => {}
        PINGREQ | PINGRESP if !body.is_empty() => return Err(Violation::CloseSilently),
        DISCONNECT => check_disconnect(&mut cursor, protocol)?,
        AUTH if protocol == Protocol::V5 => check_auth(&mut cursor)?,
        // Only a server may send these packet types.
        CONNACK | SUBACK | UNSUBACK | PINGRESP => return Err(Violation::Protocol),
        _ => return Err(Violation::Malformed), // CONNECT with flags, and AUTH in MQTT 3
    }

    check_no_trailing_bytes(cursor)
}

/// Validates a PUBACK, PUBREC, PUBREL or PUBCOMP. In MQTT 5, the reason code and the properties are optional (3.4.2.1,
/// 3.4.2.2.1).
fn check_ack(cursor: &mut Cursor<'_>, packet_type: u8, protocol: Protocol) -> CheckResult<()> {
    check_packet_id(cursor)?;
    if protocol == Protocol::V5 && !cursor.is_empty() {
        let code = cursor.byte()?;
        // These are the reason codes that 3.4.2.1 to 3.7.2.1 list for each packet type.
        let is_valid_code = match packet_type {
            PUBACK | PUBREC => matches!(code, 0x00 | 0x10 | 0x80 | 0x83 | 0x87 | 0x90 | 0x91 | 0x97 | 0x99),
            _ => matches!(code, 0x00 | 0x92),
        };
        if !is_valid_code {
            return Err(Violation::Protocol);
        }

        if !cursor.is_empty() {
            properties::check(cursor, PropertyContext::Ack)?;
        }
    }

    Ok(())
}

fn check_subscribe(cursor: &mut Cursor<'_>, protocol: Protocol, name_policy: NamePolicy) -> CheckResult<()> {
    // A packet identifier of 0 is reported as malformed here, whereas `check_packet_id` reports a protocol error.
    cursor.packet_id()?.ok_or(Violation::Malformed)?;
    if protocol == Protocol::V5 {
        properties::check(cursor, PropertyContext::Subscribe)?;
    }

    if cursor.is_empty() {
        return Err(Violation::Protocol); // at least one filter is required (MQTT-3.8.3-2)
    }

    while !cursor.is_empty() {
        let filter = name_policy.read(cursor)?;
        let options = cursor.byte()?;

        // The reserved bits must be 0 (MQTT-3.8.3-5; in 3.1.1, MQTT-3-8.3-4).
        let reserved_bits = if protocol == Protocol::V5 { 0xC0 } else { 0xFC };
        let qos = options & MAXIMUM_QOS;
        if options & reserved_bits != 0 || qos == 3 {
            return Err(Violation::Malformed);
        }

        if filter.is_empty() {
            return Err(Violation::Malformed); // MQTT-4.7.3-1
        }

        let is_shared = filter.starts_with(rollcall_types::SHARE_PREFIX);
        let is_shared_with_no_local = is_shared && options & NO_LOCAL != 0;
        let has_retain_handling_3 = options & RETAIN_HANDLING == RETAIN_HANDLING;
        if protocol == Protocol::V5 && (has_retain_handling_3 || is_shared_with_no_local) {
            return Err(Violation::Protocol); // 3.8.3.1, MQTT-3.8.3-4
        }
    }

    Ok(())
}

fn check_unsubscribe(cursor: &mut Cursor<'_>, protocol: Protocol, name_policy: NamePolicy) -> CheckResult<()> {
    // A packet identifier of 0 is reported as malformed here, whereas `check_packet_id` reports a protocol error.
    cursor.packet_id()?.ok_or(Violation::Malformed)?;
    if protocol == Protocol::V5 {
        properties::check(cursor, PropertyContext::Unsubscribe)?;
    }

    if cursor.is_empty() {
        return Err(Violation::Protocol); // at least one filter is required (MQTT-3.10.3-2)
    }

    while !cursor.is_empty() {
        if name_policy.read(cursor)?.is_empty() {
            return Err(Violation::Malformed); // MQTT-4.7.3-1
        }
    }

    Ok(())
}

fn check_disconnect(cursor: &mut Cursor<'_>, protocol: Protocol) -> CheckResult<()> {
    if protocol == Protocol::V5 && !cursor.is_empty() {
        // Accept only the DISCONNECT reason codes that a client may send (3.14.2.1). For any other code, close without
        // a response, because a client reads nothing after its DISCONNECT (MQTT-3.14.4-1).
        if !matches!(cursor.byte()?, 0x00 | 0x04 | 0x80..=0x83 | 0x90 | 0x93..=0x99) {
            return Err(Violation::CloseSilently);
        }
        if !cursor.is_empty() {
            properties::check(cursor, PropertyContext::Disconnect)?;
        }
    }

    Ok(())
}

/// Validates an AUTH packet, which must have a reason code and properties. Without them it has no authentication
/// method, so it cannot continue an exchange (MQTT-4.12.0-6).
fn check_auth(cursor: &mut Cursor<'_>) -> CheckResult<()> {
    if cursor.is_empty() {
        return Err(Violation::Protocol);
    }

    // The valid reason codes are Success, Continue Authentication and Re-authenticate (3.15.2.1).
    if !matches!(cursor.byte()?, 0x00 | 0x18 | 0x19) {
        return Err(Violation::Protocol);
    }

    if cursor.is_empty() {
        return Err(Violation::Protocol);
    }

    let properties = properties::check(cursor, PropertyContext::Auth)?;
    if properties.contains(AUTHENTICATION_METHOD) { Ok(()) } else { Err(Violation::Protocol) }
}

/// A packet identifier must not be 0 (MQTT-2.2.1-3).
fn check_packet_id(cursor: &mut Cursor<'_>) -> CheckResult<()> {
    cursor.packet_id()?.map(drop).ok_or(Violation::Protocol)
}

fn check_no_trailing_bytes(cursor: Cursor<'_>) -> CheckResult<()> {
    if cursor.is_empty() { Ok(()) } else { Err(Violation::Malformed) }
}
