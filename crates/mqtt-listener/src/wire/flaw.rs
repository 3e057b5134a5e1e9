//! The errors that frame validation can report.

use super::cursor::Short;
use rollcall_session::DecodeFault;
use rollcall_types::Protocol;

/// How a packet violates the specification.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Flaw {
    /// The packet cannot be parsed.
    Malformed,
    /// The packet can be parsed but its content is not allowed.
    Protocol,
    /// The client id contains a disallowed character.
    ClientId,
    /// The packet is invalid and a response would be useless. The server only closes the connection, which satisfies
    /// MQTT-4.13.1-1.
    Unanswered,
}

pub(crate) type Checked<T> = Result<T, Flaw>;

impl From<Short> for Flaw {
    fn from(_: Short) -> Self {
        Flaw::Malformed
    }
}

impl Flaw {
    pub(crate) fn of(self, protocol: Protocol) -> DecodeFault {
        match self {
            Flaw::Malformed => DecodeFault::Malformed(Some(protocol)),
            Flaw::Protocol => DecodeFault::ProtocolError(Some(protocol)),
            Flaw::ClientId if protocol == Protocol::V5 => DecodeFault::EmptyClientId(protocol),
            Flaw::ClientId => DecodeFault::Malformed(Some(protocol)), // MQTT 3 has no code for it
            Flaw::Unanswered => DecodeFault::NotMqtt,
        }
    }
}
