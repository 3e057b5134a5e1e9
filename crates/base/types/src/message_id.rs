//! The cluster-wide id of a published message.

use crate::WallTime;
use serde::{Deserialize, Serialize};
use std::fmt;

/// Identifies a published message in the cluster. It is assigned before any commit, so it is not a log position.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct MessageId(u128);

impl MessageId {
    /// Builds an id from the low 48 bits of a Unix time in milliseconds, a hash of the node's name and a counter.
    #[must_use]
    pub fn new(unix_ms: u64, node_hash: u16, counter: u64) -> Self {
        MessageId(u128::from(unix_ms) << 80 | u128::from(node_hash) << 64 | u128::from(counter))
    }

    /// Returns the id of one of several records that a rule makes of the message. The first has the message's own id,
    /// and all have its time.
    #[must_use]
    pub fn of_record(self, index: u64) -> Self {
        // An odd factor gives each index its own counter, far from those of neighbouring messages.
        MessageId(self.0 ^ u128::from(index.wrapping_mul(0x9e37_79b9_7f4a_7c15)))
    }

    /// Parses the text form, in any letter case.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let is_hex = text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        u128::from_str_radix(text, 16).ok().filter(|_| is_hex).map(MessageId)
    }

    /// Returns when the broker received the message, by the wall clock of that node.
    #[must_use]
    pub fn time(self) -> WallTime {
        WallTime::from_unix_ms((self.0 >> 80) as u64)
    }
}

/// 32 upper-case hexadecimal digits, as in the `X-Message-Id` header.
impl fmt::Display for MessageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032X}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_id_starts_with_its_time() {
        let id = MessageId::new(0x019b_0000_0001, 3, u64::MAX);
        assert_eq!(
            (id.to_string().as_str(), id.time().unix_ms()),
            ("019B000000010003FFFFFFFFFFFFFFFF", 0x019b_0000_0001)
        );
    }
}
