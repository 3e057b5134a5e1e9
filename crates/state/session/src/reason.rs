//! The reason codes that the broker sends (MQTT 5.0, 2.4), and their MQTT 3 equivalents.

/// A reason code of CONNACK, PUBACK, PUBREC, PUBCOMP, SUBACK, UNSUBACK or DISCONNECT.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[repr(u8)]
pub enum ReasonCode {
    /// Success, normal disconnection, QoS 0 granted.
    Success = 0x00,
    GrantedQos1 = 0x01,
    GrantedQos2 = 0x02,
    /// DISCONNECT: the client wants its will to be published.
    DisconnectWithWill = 0x04,
    /// The message was accepted, but no subscription matches it.
    NoMatchingSubscribers = 0x10,
    /// UNSUBACK: there was no such subscription.
    NoSubscriptionExisted = 0x11,
    /// No more specific code applies.
    UnspecifiedError = 0x80,
    /// The packet cannot be parsed.
    MalformedPacket = 0x81,
    /// The packet violates the protocol.
    ProtocolError = 0x82,
    /// The packet is valid, but this server does not accept it.
    ImplementationSpecificError = 0x83,
    UnsupportedProtocolVersion = 0x84,
    ClientIdentifierNotValid = 0x85,
    BadUserNameOrPassword = 0x86,
    NotAuthorized = 0x87,
    ServerUnavailable = 0x88,
    /// The server is busy; try again later.
    ServerBusy = 0x89,
    /// The client is blocked.
    Banned = 0x8A,
    ServerShuttingDown = 0x8B,
    BadAuthenticationMethod = 0x8C,
    /// Nothing was received within 1.5 times the keep-alive.
    KeepAliveTimeout = 0x8D,
    /// A newer connection uses the same client id.
    SessionTakenOver = 0x8E,
    /// The topic filter is well formed, but not accepted.
    TopicFilterInvalid = 0x8F,
    /// The topic name is well formed, but not accepted.
    TopicNameInvalid = 0x90,
    PacketIdentifierInUse = 0x91,
    PacketIdentifierNotFound = 0x92,
    /// More messages are in flight than Receive Maximum allows.
    ReceiveMaximumExceeded = 0x93,
    /// The topic alias is greater than the maximum, or 0.
    TopicAliasInvalid = 0x94,
    /// The packet is larger than Maximum Packet Size.
    PacketTooLarge = 0x95,
    /// A quota or limit was exceeded.
    QuotaExceeded = 0x97,
    /// An operator closed the connection.
    AdministrativeAction = 0x98,
    /// The client should temporarily use another server.
    UseAnotherServer = 0x9C,
    /// The client should permanently use another server.
    ServerMoved = 0x9D,
    SharedSubscriptionsNotSupported = 0x9E,
    ConnectionRateExceeded = 0x9F,
}

impl ReasonCode {
    /// Returns the wire encoding.
    #[must_use]
    pub fn byte(self) -> u8 {
        self as u8
    }

    /// Returns the equivalent CONNACK return code of MQTT 3 (3.1.1, 3.2.2.3). Returns `None` if there is none, in which
    /// case the connection is closed without a response.
    #[must_use]
    pub fn v3_return_code(self) -> Option<u8> {
        match self {
            ReasonCode::Success => Some(0),
            ReasonCode::UnsupportedProtocolVersion => Some(1),
            ReasonCode::ClientIdentifierNotValid => Some(2),
            ReasonCode::ServerUnavailable
            | ReasonCode::ServerBusy
            | ReasonCode::QuotaExceeded
            | ReasonCode::ConnectionRateExceeded => Some(3),
            ReasonCode::BadUserNameOrPassword => Some(4),
            ReasonCode::NotAuthorized | ReasonCode::Banned => Some(5),
            _ => None,
        }
    }
}
