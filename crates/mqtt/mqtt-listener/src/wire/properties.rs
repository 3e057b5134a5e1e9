//! Validates MQTT 5 properties (2.2.2): known identifiers, permitted packets, duplicates and value ranges. The values
//! are not stored; the codec decodes them afterwards.

use super::{
    cursor::Cursor,
    violation::{CheckResult, Violation},
};

/// The packet, or the part of a packet, in which a client sends properties.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum PropertyContext {
    Connect,
    /// The will in a CONNECT.
    Will,
    Publish,
    /// PUBACK, PUBREC, PUBREL, PUBCOMP.
    Ack,
    Subscribe,
    Unsubscribe,
    Disconnect,
    Auth,
}

/// The data type of a property and its permitted values.
#[derive(Clone, Copy)]
enum ValueType {
    /// One byte with the value 0 or 1.
    Boolean,
    U16,
    NonZeroU16,
    U32,
    NonZeroU32,
    NonZeroVarint,
    Text,
    /// A string without topic wildcards.
    TopicName,
    Binary,
    /// The type of User Property, the only property that a client may repeat.
    StringPair,
}

const MESSAGE_EXPIRY: u8 = 0x02;
const AUTHENTICATION_METHOD: u8 = 0x15;
const AUTHENTICATION_DATA: u8 = 0x16;
/// All property identifiers are below this value, so a `u64` bit set can track them.
const IDENTIFIER_LIMIT: u8 = 64;

/// Returns a property's type and the packets in which a client may send it (MQTT 5.0, table 2-4).
fn property_rule(identifier: u8) -> Option<(ValueType, &'static [PropertyContext])> {
    use PropertyContext::{Ack, Auth, Connect, Disconnect, Publish, Subscribe, Unsubscribe, Will};

    Some(match identifier {
        0x01 => (ValueType::Boolean, &[Publish, Will]),
        MESSAGE_EXPIRY => (ValueType::U32, &[Publish, Will]),
        0x03 => (ValueType::Text, &[Publish, Will]),
        0x08 => (ValueType::TopicName, &[Publish, Will]),
        0x09 => (ValueType::Binary, &[Publish, Will]),
        0x0B => (ValueType::NonZeroVarint, &[Subscribe]), // only a server may send it in PUBLISH (MQTT-3.3.4-6)
        0x11 => (ValueType::U32, &[Connect, Disconnect]),
        AUTHENTICATION_METHOD => (ValueType::Text, &[Connect, Auth]),
        AUTHENTICATION_DATA => (ValueType::Binary, &[Connect, Auth]),
        0x17 | 0x19 => (ValueType::Boolean, &[Connect]),
        0x18 => (ValueType::U32, &[Will]),
        0x1F => (ValueType::Text, &[Ack, Disconnect, Auth]),
        0x21 => (ValueType::NonZeroU16, &[Connect]),
        0x22 => (ValueType::U16, &[Connect]),
        0x23 => (ValueType::U16, &[Publish]), // the session rejects alias 0 with a specific reason code
        0x26 => (ValueType::StringPair, &[Connect, Will, Publish, Ack, Subscribe, Unsubscribe, Disconnect, Auth]),
        0x27 => (ValueType::NonZeroU32, &[Connect]),
        0x1C => (ValueType::Text, &[Disconnect]), // meant for servers, but not forbidden for clients
        // Only a server may send these properties.
        0x12 | 0x1A => (ValueType::Text, &[]),
        0x13 => (ValueType::U16, &[]),
        0x24 | 0x25 | 0x28 | 0x29 | 0x2A => (ValueType::Boolean, &[]),
        _ => return None,
    })
}

/// Consumes and validates a property block, including its length prefix. A Message Expiry Interval of 0 is valid, but
/// the codec rejects it. If the block contains one, returns the number of packet bytes after it, so that the caller can
/// patch it.
pub(crate) fn check(cursor: &mut Cursor<'_>, place: PropertyContext) -> CheckResult<Option<usize>> {
    let mut rest = Cursor::new(cursor.properties()?);
    let mut seen = 0_u64;
    let mut behind_no_expiry = None;
    while !rest.is_empty() {
        let identifier = rest.byte()?;
        let (form, places) = property_rule(identifier).ok_or(Violation::Malformed)?;
        let before = rest;
        check_value(&mut rest, form)?;

        if identifier == MESSAGE_EXPIRY && before.starts_with(&[0; 4]) {
            behind_no_expiry = Some(rest.len() + cursor.len());
        }

        if !places.contains(&place) {
            return Err(misplaced_property_error(place));
        }

        if !matches!(form, ValueType::StringPair) {
            let bit = 1_u64 << (identifier % IDENTIFIER_LIMIT);
            if seen & bit != 0 {
                return Err(Violation::Protocol);
            }
            seen |= bit;
        }
    }

    let has = |identifier: u8| seen & (1 << identifier) != 0;

    // Authentication data requires a method (MQTT 5.0, 3.1.2.11.10). AUTH must always have a method (3.15.2.2.2).
    if has(AUTHENTICATION_DATA) && !has(AUTHENTICATION_METHOD) {
        return Err(Violation::Protocol);
    }

    Ok(behind_no_expiry)
}

/// Returns the error for a property that is not permitted in this packet. MQTT 5.0, 2.2.2.2 calls that malformed. Other
/// brokers report a protocol error for most packet types, and clients are tested against them.
fn misplaced_property_error(place: PropertyContext) -> Violation {
    match place {
        PropertyContext::Subscribe | PropertyContext::Unsubscribe => Violation::Malformed,
        _ => Violation::Protocol,
    }
}

fn check_value(rest: &mut Cursor<'_>, form: ValueType) -> CheckResult<()> {
    let allowed = match form {
        ValueType::Boolean => rest.byte()? <= 1,
        ValueType::U16 => {
            rest.read_u16()?;
            true
        }
        ValueType::NonZeroU16 => rest.read_u16()? != 0,
        ValueType::U32 => {
            rest.take(4)?;
            true
        }
        ValueType::NonZeroU32 => rest.take(4)?.iter().any(|byte| *byte != 0),
        ValueType::NonZeroVarint => rest.varint()? != 0,
        ValueType::Text => {
            rest.text()?;
            true
        }
        ValueType::TopicName => !rest.text()?.contains(['+', '#']), // MQTT-3.3.2-14
        ValueType::Binary => {
            rest.binary()?;
            true
        }
        ValueType::StringPair => {
            rest.text()?;
            rest.text()?;
            true
        }
    };

    if allowed { Ok(()) } else { Err(Violation::Protocol) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(properties: &[u8], place: PropertyContext) -> CheckResult<()> {
        let mut bytes = vec![u8::try_from(properties.len()).unwrap()];
        bytes.extend_from_slice(properties);
        super::check(&mut Cursor::new(&bytes), place).map(drop)
    }

    const PLACES: [PropertyContext; 8] = [
        PropertyContext::Connect,
        PropertyContext::Will,
        PropertyContext::Publish,
        PropertyContext::Ack,
        PropertyContext::Subscribe,
        PropertyContext::Unsubscribe,
        PropertyContext::Disconnect,
        PropertyContext::Auth,
    ];

    /// Each property with a valid value.
    fn valid(identifier: u8) -> Vec<u8> {
        let value: &[u8] = match identifier {
            0x01 | 0x17 | 0x19 | 0x24 | 0x25 | 0x28 | 0x29 | 0x2A | 0x0B => b"\x01",
            0x02 | 0x11 | 0x18 | 0x27 => b"\x00\x00\x00\x01",
            0x13 | 0x21..=0x23 => b"\x00\x01",
            0x26 => b"\x00\x01k\x00\x01v",
            _ => b"\x00\x01t",
        };

        [&[identifier], value].concat()
    }

    #[test]
    fn properties_are_allowed_only_where_mqtt_table_2_4_lists_them() {
        let table: [(u8, &[PropertyContext]); 17] = [
            (0x01, &[PropertyContext::Publish, PropertyContext::Will]),
            (0x02, &[PropertyContext::Publish, PropertyContext::Will]),
            (0x03, &[PropertyContext::Publish, PropertyContext::Will]),
            (0x08, &[PropertyContext::Publish, PropertyContext::Will]),
            (0x09, &[PropertyContext::Publish, PropertyContext::Will]),
            (0x0B, &[PropertyContext::Subscribe]),
            (0x11, &[PropertyContext::Connect, PropertyContext::Disconnect]),
            (0x12, &[]),
            (0x15, &[PropertyContext::Connect, PropertyContext::Auth]),
            (0x17, &[PropertyContext::Connect]),
            (0x18, &[PropertyContext::Will]),
            (0x19, &[PropertyContext::Connect]),
            (0x1C, &[PropertyContext::Disconnect]),
            (0x1F, &[PropertyContext::Ack, PropertyContext::Disconnect, PropertyContext::Auth]),
            (0x21, &[PropertyContext::Connect]),
            (0x23, &[PropertyContext::Publish]),
            (0x26, &PLACES),
        ];

        for (identifier, allowed) in table {
            for place in PLACES {
                let wanted = if allowed.contains(&place) { Ok(()) } else { Err(misplaced_property_error(place)) };
                assert_eq!(check(&valid(identifier), place), wanted, "{identifier:#04x} {place:?}");
            }
        }
    }

    #[test]
    fn a_property_twice_is_a_protocol_error_but_for_user_properties() {
        for (identifier, place) in [
            (0x01, PropertyContext::Publish),
            (0x0B, PropertyContext::Subscribe),
            (0x11, PropertyContext::Connect),
            (0x1F, PropertyContext::Ack),
            (0x21, PropertyContext::Connect),
            (0x27, PropertyContext::Connect),
        ] {
            let twice = [valid(identifier), valid(identifier)].concat();
            assert_eq!(check(&twice, place), Err(Violation::Protocol), "{identifier:#04x}");
        }
        assert_eq!(check(&[valid(0x26), valid(0x26)].concat(), PropertyContext::Ack), Ok(()));
    }

    #[test]
    fn values_that_are_not_allowed_are_protocol_errors() {
        for (bytes, place) in [
            (&b"\x01\x02"[..], PropertyContext::Publish),
            (b"\x17\x02", PropertyContext::Connect),
            (b"\x19\xff", PropertyContext::Connect),
            (b"\x21\x00\x00", PropertyContext::Connect),
            (b"\x27\x00\x00\x00\x00", PropertyContext::Connect),
            (b"\x0b\x00", PropertyContext::Subscribe),
            (b"\x08\x00\x03a/#", PropertyContext::Publish),
            (b"\x16\x00\x01d", PropertyContext::Connect),
        ] {
            assert_eq!(check(bytes, place), Err(Violation::Protocol), "{bytes:02x?}");
        }
    }

    #[test]
    fn values_cut_short_bad_text_and_unknown_identifiers_are_malformed() {
        for (bytes, place) in [
            (&b"\x01"[..], PropertyContext::Publish),
            (b"\x02\x00\x00\x00", PropertyContext::Publish),
            (b"\x21\x00", PropertyContext::Connect),
            (b"\x0b\xff\xff\xff\xff\x01", PropertyContext::Subscribe),
            (b"\x0b\x80\x00", PropertyContext::Subscribe),
            (b"\x1f\x00\x02a", PropertyContext::Ack),
            (b"\x1f\x00\x01\x00", PropertyContext::Ack),
            (b"\x1f\x00\x01\xff", PropertyContext::Ack),
            (b"\x26\x00\x01k\x00", PropertyContext::Ack),
            (b"\x24", PropertyContext::Ack),
            (b"\x1a\x00\x05t", PropertyContext::Ack),
            (b"\x00", PropertyContext::Ack),
            (b"\x7f", PropertyContext::Connect),
        ] {
            assert_eq!(check(bytes, place), Err(Violation::Malformed), "{bytes:02x?}");
        }

        assert_eq!(
            super::check(&mut Cursor::new(b"\x02\x26"), PropertyContext::Ack),
            Err(Violation::Malformed),
            "longer than the packet"
        );
    }
}
