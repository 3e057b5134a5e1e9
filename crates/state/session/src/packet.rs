//! Decoded packets from a client, independent of the protocol version.

use crate::{Auth, ReasonCode};
use rollcall_types::{Message, Protocol, QoS, Will};
use std::{fmt, num::NonZeroU16, num::NonZeroU32, sync::Arc};

/// One packet from a client.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Packet {
    Connect(Box<Connect>),
    Publish(Publish),
    /// PUBACK with a reason code below 0x80. It completes the delivery.
    PubAck(NonZeroU16),
    /// PUBACK with a reason code of 0x80 or above.
    PubAckError(NonZeroU16),
    PubRec {
        packet_id: NonZeroU16,
        /// MQTT 5: true if the reason code shows that the client rejected the message.
        refused: bool,
    },
    PubRel(NonZeroU16),
    PubComp(NonZeroU16),
    Subscribe(Subscribe),
    Unsubscribe {
        packet_id: NonZeroU16,
        filters: Vec<String>,
        /// MQTT 5: user properties.
        user: UserProperties,
    },
    PingReq,
    Disconnect {
        /// Reason code; 0 in MQTT 3.
        reason: u8,
        /// MQTT 5: a new session expiry in seconds.
        session_expiry_s: Option<u32>,
    },
    /// AUTH (MQTT 5).
    Auth(Box<Auth>),
    /// A packet that only a server may send.
    ServerOnly,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Connect {
    pub protocol: Protocol,
    /// The client id, or an empty string if the client wants the broker to assign one.
    pub client_id: String,
    /// Clean Start (v5), Clean Session (v3).
    pub clean_start: bool,
    /// Keep-alive in seconds; 0 disables it.
    pub keep_alive_s: u16,
    pub username: Option<String>,
    pub password: Option<Password>,
    pub will: Option<Will>,
    /// MQTT 5: session expiry in seconds; 0 when absent.
    pub session_expiry_s: u32,
    /// MQTT 5: maximum number of in-flight QoS 1 and 2 messages that the client accepts; 65 535 when absent.
    pub receive_maximum: u16,
    /// MQTT 5: maximum number of topic aliases that the client accepts; 0 when absent.
    pub topic_alias_maximum: u16,
    /// MQTT 5: authentication method.
    pub authentication_method: Option<String>,
    /// MQTT 5: authentication data.
    pub authentication_data: Vec<u8>,
    /// MQTT 5: user properties as name-value pairs.
    pub user_properties: Vec<(String, String)>,
}

/// A password that is redacted in `Debug` output.
#[derive(Clone, PartialEq, Eq)]
pub struct Password(pub Vec<u8>);

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password(..)")
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Publish {
    /// The topic is empty if the client sent only an alias. The message is in an `Arc` from the start, because all
    /// subscribers will share it and because this keeps the packet cheap to move.
    pub message: Arc<Message>,
    /// The packet identifier, which only QoS 1 and 2 messages have.
    pub packet_id: Option<NonZeroU16>,
    pub dup: bool,
    /// MQTT 5: the topic alias, if the client sent one.
    pub topic_alias: Option<u16>,
    /// MQTT 5: true if the packet has a subscription identifier, which clients must not send (MQTT-3.3.4-6).
    pub has_subscription_id: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Subscribe {
    pub packet_id: NonZeroU16,
    /// MQTT 5: subscription identifier.
    pub subscription_id: Option<NonZeroU32>,
    /// MQTT 5: user properties.
    pub user: UserProperties,
    pub filters: Vec<RequestedSubscription>,
}

/// The name-value pairs of MQTT 5 user properties, in the order the client sent them.
pub type UserProperties = Vec<(String, String)>;

/// One topic filter of a SUBSCRIBE with its options (MQTT 5.0, 3.8.3.1).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RequestedSubscription {
    pub filter: String,
    /// The requested maximum QoS.
    pub qos: QoS,
    /// Do not send back the subscriber's own messages.
    pub no_local: bool,
    /// Keep the RETAIN flag as published.
    pub retain_as_published: bool,
    /// Which retained messages are sent at subscribe time.
    pub retain_handling: RetainHandling,
}

/// Retain Handling of a subscription.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum RetainHandling {
    /// Sends retained messages on every SUBSCRIBE.
    #[default]
    AtSubscribe,
    /// Sends retained messages only if the subscription is new.
    AtNewSubscribe,
    Never,
}

/// Why the received bytes could not be decoded as a packet.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DecodeFault {
    /// The input is not MQTT and gets no response: the first packet is not CONNECT or names another protocol, or the
    /// input is truncated at a point where MQTT requires no response.
    NotMqtt,
    /// CONNECT has an unsupported protocol level.
    UnsupportedLevel(u8),
    /// MQTT 3.1.1: the client id is empty without Clean Session (MQTT-3.1.3-8). This is reported before any other
    /// error.
    EmptyClientId(Protocol),
    /// The bytes violate the packet format. Holds the client's protocol version if it is already known from CONNECT.
    Malformed(Option<Protocol>),
    /// A field has a value that the protocol forbids.
    ProtocolError(Option<Protocol>),
    /// The packet exceeds the size limit.
    TooLarge(Option<Protocol>),
}

impl DecodeFault {
    /// Returns the Reason String for the client.
    pub(crate) fn text(self) -> &'static str {
        match self {
            DecodeFault::NotMqtt => "",
            DecodeFault::UnsupportedLevel(_) => "this protocol version is not supported",
            DecodeFault::EmptyClientId(Protocol::V5) => "the client id contains a character that is not allowed",
            DecodeFault::EmptyClientId(_) => "an empty client id requires a clean session",
            DecodeFault::Malformed(_) => "a packet is malformed",
            DecodeFault::ProtocolError(_) => "a packet field has a value that the protocol forbids",
            DecodeFault::TooLarge(_) => "a packet is larger than Maximum Packet Size",
        }
    }

    /// Returns the protocol version in which to respond, if it is known.
    #[must_use]
    pub fn protocol(self) -> Option<Protocol> {
        match self {
            DecodeFault::NotMqtt => None,
            DecodeFault::UnsupportedLevel(level) => Some(response_version(level)),
            DecodeFault::EmptyClientId(protocol) => Some(protocol),
            DecodeFault::Malformed(protocol)
            | DecodeFault::ProtocolError(protocol)
            | DecodeFault::TooLarge(protocol) => protocol,
        }
    }

    /// Returns the reason code for the fault, or `None` if no response is sent.
    #[must_use]
    pub fn reason_code(self) -> Option<ReasonCode> {
        match self {
            DecodeFault::NotMqtt => None,
            DecodeFault::UnsupportedLevel(_) => Some(ReasonCode::UnsupportedProtocolVersion),
            DecodeFault::EmptyClientId(_) => Some(ReasonCode::ClientIdentifierNotValid),
            DecodeFault::Malformed(_) => Some(ReasonCode::MalformedPacket),
            DecodeFault::ProtocolError(_) => Some(ReasonCode::ProtocolError),
            DecodeFault::TooLarge(_) => Some(ReasonCode::PacketTooLarge),
        }
    }
}

/// Returns the MQTT version of the CONNACK that rejects an unsupported protocol level. Levels above 5 are future
/// versions, which understand the MQTT 5 CONNACK; level 2, which never existed, is treated the same way. All other
/// levels, including those with the bridge bit 0x80, get the MQTT 3 CONNACK.
fn response_version(level: u8) -> Protocol {
    if level == 2 || (6..0x80).contains(&level) { Protocol::V5 } else { Protocol::V311 }
}

impl Packet {
    /// Returns true for PUBACK, PUBREC, PUBREL and PUBCOMP.
    #[must_use]
    #[inline]
    pub fn is_acknowledgement(&self) -> bool {
        use Packet::{PubAck, PubAckError, PubComp, PubRec, PubRel};

        matches!(self, PubAck(_) | PubAckError(_) | PubRec { .. } | PubRel(_) | PubComp(_))
    }
}
