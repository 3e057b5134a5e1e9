//! A cursor that reads the fields of a packet without copying them.

/// The unread part of a packet's body.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cursor<'a>(&'a [u8]);

/// A field is truncated or malformed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct InvalidField;

impl<'a> Cursor<'a> {
    pub(crate) fn new(body: &'a [u8]) -> Self {
        Cursor(body)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn rest(self) -> &'a [u8] {
        self.0
    }

    pub(crate) fn take(&mut self, len: usize) -> Result<&'a [u8], InvalidField> {
        let (taken, rest) = self.0.split_at_checked(len).ok_or(InvalidField)?;
        self.0 = rest;
        Ok(taken)
    }

    pub(crate) fn byte(&mut self) -> Result<u8, InvalidField> {
        let (byte, rest) = self.0.split_first().ok_or(InvalidField)?;
        self.0 = rest;
        Ok(*byte)
    }

    pub(crate) fn read_u16(&mut self) -> Result<u16, InvalidField> {
        match self.take(2)? {
            [high, low] => Ok(u16::from_be_bytes([*high, *low])),
            _ => Err(InvalidField),
        }
    }

    pub(crate) fn read_u32(&mut self) -> Result<u32, InvalidField> {
        Ok(u32::from(self.read_u16()?) << 16 | u32::from(self.read_u16()?))
    }

    /// Reads a binary or string field, which has a two-byte length prefix.
    pub(crate) fn binary(&mut self) -> Result<&'a [u8], InvalidField> {
        let len = self.read_u16()?;
        self.take(usize::from(len))
    }

    /// Reads a string, which must be UTF-8 without U+0000 (MQTT-1.5.4-1, -2).
    #[inline]
    pub(crate) fn text(&mut self) -> Result<&'a str, InvalidField> {
        let text = std::str::from_utf8(self.binary()?).map_err(|_| InvalidField)?;
        if text.as_bytes().contains(&0) { Err(InvalidField) } else { Ok(text) }
    }

    /// Reads a packet identifier. Returns `None` for the invalid value 0 (MQTT-2.2.1-3).
    pub(crate) fn packet_id(&mut self) -> Result<Option<std::num::NonZeroU16>, InvalidField> {
        self.read_u16().map(std::num::NonZeroU16::new)
    }

    /// Reads a variable byte integer (MQTT 5.0, 1.5.5).
    pub(crate) fn varint(&mut self) -> Result<usize, InvalidField> {
        let mut value = 0;
        for byte_index in 0..4 {
            let byte = self.byte()?;
            value |= usize::from(byte & 0x7F) << (7 * byte_index);

            let is_last_byte = byte & 0x80 == 0;
            if is_last_byte {
                // The value must use the minimum number of bytes (MQTT-1.5.5-1).
                let is_overlong = byte_index > 0 && byte == 0;
                return if is_overlong { Err(InvalidField) } else { Ok(value) };
            }
        }

        Err(InvalidField)
    }

    /// Reads the property block, which is prefixed with its length as a variable byte integer.
    pub(crate) fn properties(&mut self) -> Result<&'a [u8], InvalidField> {
        let len = self.varint()?;
        self.take(len)
    }
}

/// Which characters are accepted in client ids, usernames, topics and filters.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum NamePolicy {
    /// Accepts any string that MQTT allows, because some real devices send control characters.
    Any,
    /// Rejects control characters and non-characters, as third-party test suites expect.
    Strict,
}

impl NamePolicy {
    /// Reads a string and checks it against the policy.
    pub(crate) fn read<'a>(self, cursor: &mut Cursor<'a>) -> Result<&'a str, InvalidField> {
        let name = cursor.text()?;
        if self.allows(name) { Ok(name) } else { Err(InvalidField) }
    }

    pub(crate) fn allows(self, name: &str) -> bool {
        self == NamePolicy::Any || !name.contains(rollcall_types::is_disallowed_in_mqtt)
    }
}
