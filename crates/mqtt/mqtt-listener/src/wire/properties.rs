//! Validates MQTT 5 properties (2.2.2): known identifiers, permitted packets, duplicates and value ranges.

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

pub(super) enum Value<'a> {
    Number(u32),
    Text(&'a str),
    Binary(&'a [u8]),
    Pair(&'a str, &'a str),
}

pub(super) const PAYLOAD_FORMAT: u8 = 0x01;
pub(super) const MESSAGE_EXPIRY: u8 = 0x02;
pub(super) const CONTENT_TYPE: u8 = 0x03;
pub(super) const RESPONSE_TOPIC: u8 = 0x08;
pub(super) const CORRELATION_DATA: u8 = 0x09;
pub(crate) const AUTHENTICATION_METHOD: u8 = 0x15;
const AUTHENTICATION_DATA: u8 = 0x16;
pub(crate) const TOPIC_ALIAS: u8 = 0x23;
/// All property identifiers are below this value, so a `u64` bit set can track them.
const IDENTIFIER_LIMIT: u8 = 64;

/// The identifiers that occur in a property block, except for User Property.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Identifiers(u64);

impl Identifiers {
    pub(crate) fn contains(self, identifier: u8) -> bool {
        self.0 & Identifiers::bit(identifier) != 0
    }

    fn bit(identifier: u8) -> u64 {
        1 << (identifier % IDENTIFIER_LIMIT)
    }
}

/// Returns a property's type and the packets in which a client may send it (MQTT 5.0, table 2-4).
fn property_rule(identifier: u8) -> Option<(ValueType, &'static [PropertyContext])> {
    use PropertyContext::{Ack, Auth, Connect, Disconnect, Publish, Subscribe, Unsubscribe, Will};

    Some(match identifier {
        PAYLOAD_FORMAT => (ValueType::Boolean, &[Publish, Will]),
        MESSAGE_EXPIRY => (ValueType::U32, &[Publish, Will]),
        CONTENT_TYPE => (ValueType::Text, &[Publish, Will]),
        RESPONSE_TOPIC => (ValueType::TopicName, &[Publish, Will]),
        CORRELATION_DATA => (ValueType::Binary, &[Publish, Will]),
        // Subscription Identifier. Only a server may send it in PUBLISH (MQTT-3.3.4-6).
        0x0B => (ValueType::NonZeroVarint, &[Subscribe]),
        0x11 => (ValueType::U32, &[Connect, Disconnect]), // Session Expiry Interval
        AUTHENTICATION_METHOD => (ValueType::Text, &[Connect, Auth]),
        AUTHENTICATION_DATA => (ValueType::Binary, &[Connect, Auth]),
        0x17 | 0x19 => (ValueType::Boolean, &[Connect]), // Request Problem Information, Request Response Information
        0x18 => (ValueType::U32, &[Will]),               // Will Delay Interval
        0x1F => (ValueType::Text, &[Ack, Disconnect, Auth]), // Reason String
        0x21 => (ValueType::NonZeroU16, &[Connect]),     // Receive Maximum
        0x22 => (ValueType::U16, &[Connect]),            // Topic Alias Maximum
        TOPIC_ALIAS => (ValueType::U16, &[Publish]),
        // User Property
        0x26 => (ValueType::StringPair, &[Connect, Will, Publish, Ack, Subscribe, Unsubscribe, Disconnect, Auth]),
        0x27 => (ValueType::NonZeroU32, &[Connect]), // Maximum Packet Size
        // Server Reference. It is meant for servers, but not forbidden for clients.
        0x1C => (ValueType::Text, &[Disconnect]),
        // Only a server may send these properties.
        0x12 | 0x1A => (ValueType::Text, &[]),
        0x13 => (ValueType::U16, &[]),
        0x24 | 0x25 | 0x28 | 0x29 | 0x2A => (ValueType::Boolean, &[]),
        _ => return None,
    })
}

/// Consumes and validates a property block, including its length prefix.
pub(crate) fn check(cursor: &mut Cursor<'_>, context: PropertyContext) -> CheckResult<Identifiers> {
    read(cursor, context, |_, _| {})
}

/// Like [`check`], and passes each property's identifier and value to `visit`.
#[inline]
pub(super) fn read<'a>(
    cursor: &mut Cursor<'a>,
    context: PropertyContext,
    mut visit: impl FnMut(u8, Value<'a>),
) -> CheckResult<Identifiers> {
    let mut block = Cursor::new(cursor.properties()?);
    let mut seen = Identifiers::default();
    while !block.is_empty() {
        let identifier = block.byte()?;
        let (value_type, allowed_contexts) = property_rule(identifier).ok_or(Violation::Malformed)?;
        let value = read_value(&mut block, value_type)?;

        if !allowed_contexts.contains(&context) {
            return Err(misplaced_property_error(context));
        }

        // Only User Property may appear more than once.
        if !matches!(value_type, ValueType::StringPair) {
            if seen.contains(identifier) {
                return Err(Violation::Protocol);
            }
            seen.0 |= Identifiers::bit(identifier);
        }

        visit(identifier, value);
    }

    // Authentication data requires a method (MQTT 5.0, 3.1.2.11.10).
    if seen.contains(AUTHENTICATION_DATA) && !seen.contains(AUTHENTICATION_METHOD) {
        return Err(Violation::Protocol);
    }

    Ok(seen)
}

/// Returns the error for a property that is not permitted in this packet. MQTT 5.0, 2.2.2.2 calls that malformed. Other
/// brokers report a protocol error for most packet types, and clients are tested against them.
fn misplaced_property_error(context: PropertyContext) -> Violation {
    match context {
        PropertyContext::Subscribe | PropertyContext::Unsubscribe => Violation::Malformed,
        _ => Violation::Protocol,
    }
}

/// Consumes one property value. A value that cannot be parsed is malformed, and a forbidden value is a protocol error.
#[inline]
fn read_value<'a>(block: &mut Cursor<'a>, value_type: ValueType) -> CheckResult<Value<'a>> {
    let value = match value_type {
        ValueType::Boolean => Value::Number(block.byte()?.into()),
        ValueType::U16 | ValueType::NonZeroU16 => Value::Number(block.read_u16()?.into()),
        ValueType::U32 | ValueType::NonZeroU32 => Value::Number(block.read_u32()?),
        ValueType::NonZeroVarint => Value::Number(u32::try_from(block.varint()?).map_err(|_| Violation::Malformed)?),
        ValueType::Text | ValueType::TopicName => Value::Text(block.text()?),
        ValueType::Binary => Value::Binary(block.binary()?),
        ValueType::StringPair => Value::Pair(block.text()?, block.text()?),
    };

    let is_forbidden = match (value_type, &value) {
        (ValueType::Boolean, Value::Number(2..)) => true,
        (ValueType::NonZeroU16 | ValueType::NonZeroU32 | ValueType::NonZeroVarint, Value::Number(0)) => true,
        (ValueType::TopicName, Value::Text(topic)) => topic.contains(['+', '#']), // MQTT-3.3.2-14
        _ => false,
    };

    if is_forbidden { Err(Violation::Protocol) } else { Ok(value) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(properties: &[u8], context: PropertyContext) -> CheckResult<()> {
        let mut bytes = vec![u8::try_from(properties.len()).unwrap()];
        bytes.extend_from_slice(properties);
        super::check(&mut Cursor::new(&bytes), context).map(drop)
    }

    const CONTEXTS: [PropertyContext; 8] = [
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
            (0x26, &CONTEXTS),
        ];

        for (identifier, allowed) in table {
            for context in CONTEXTS {
                let wanted = if allowed.contains(&context) { Ok(()) } else { Err(misplaced_property_error(context)) };
                assert_eq!(check(&valid(identifier), context), wanted, "{identifier:#04x} {context:?}");
            }
        }
    }

    #[test]
    fn a_property_twice_is_a_protocol_error_but_for_user_properties() {
        for (identifier, context) in [
            (0x01, PropertyContext::Publish),
            (0x0B, PropertyContext::Subscribe),
            (0x11, PropertyContext::Connect),
            (0x1F, PropertyContext::Ack),
            (0x21, PropertyContext::Connect),
            (0x27, PropertyContext::Connect),
        ] {
            let twice = [valid(identifier), valid(identifier)].concat();
            assert_eq!(check(&twice, context), Err(Violation::Protocol), "{identifier:#04x}");
        }
        assert_eq!(check(&[valid(0x26), valid(0x26)].concat(), PropertyContext::Ack), Ok(()));
    }

    #[test]
    fn values_that_are_not_allowed_are_protocol_errors() {
        for (bytes, context) in [
            (&b"\x01\x02"[..], PropertyContext::Publish),
            (b"\x17\x02", PropertyContext::Connect),
            (b"\x19\xff", PropertyContext::Connect),
            (b"\x21\x00\x00", PropertyContext::Connect),
            (b"\x27\x00\x00\x00\x00", PropertyContext::Connect),
            (b"\x0b\x00", PropertyContext::Subscribe),
            (b"\x08\x00\x03a/#", PropertyContext::Publish),
            (b"\x16\x00\x01d", PropertyContext::Connect),
        ] {
            assert_eq!(check(bytes, context), Err(Violation::Protocol), "{bytes:02x?}");
        }
    }

    #[test]
    fn values_cut_short_bad_text_and_unknown_identifiers_are_malformed() {
        for (bytes, context) in [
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
            assert_eq!(check(bytes, context), Err(Violation::Malformed), "{bytes:02x?}");
        }

        assert_eq!(
            super::check(&mut Cursor::new(b"\x02\x26"), PropertyContext::Ack),
            Err(Violation::Malformed),
            "longer than the packet"
        );
    }
}
