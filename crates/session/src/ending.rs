//! Maps every cause of a disconnect to the recorded reason, the final packet and the handling of the will.

use crate::{ConnectRefusal, DecodeFault, Order, ReasonCode};
use rollcall_types::{DisconnectReason, Protocol};

/// The stage that a connection had reached when it ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Phase {
    /// CONNECT has not arrived, so there is no claim.
    AwaitingConnect,
    /// CONNECT has arrived. Admission and the claim are in progress, and CONNACK has not been sent.
    Claiming,
    /// CONNACK was sent.
    Open,
}

/// Why a connection ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cause {
    /// The client sent DISCONNECT with this reason code.
    ClientLeft(u8),
    /// The network connection ended without DISCONNECT.
    PeerGone,
    /// No packet arrived within 1.5 times the keep-alive.
    KeepAliveExpired,
    /// CONNECT did not arrive, or authentication did not finish, within the connect timeout.
    ConnectTimedOut,
    /// The client sent bytes that cannot be decoded as a packet.
    Undecodable(DecodeFault),
    /// The client violated the protocol or a limit.
    Fault(Fault),
    /// A response exceeds the client's Maximum Packet Size (MQTT-3.1.2-24). The client would wait for it forever.
    AnswerTooLarge,
    /// The broker rejected a valid CONNECT.
    Refused(ConnectRefusal),
    /// The broker closes the connection.
    Ordered(Order),
}

/// A client's violation of the protocol or of a limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fault {
    /// The first packet is not CONNECT (MQTT-3.1.0-1). The broker sends no response.
    ConnectMissing,
    /// The client sent a second CONNECT (MQTT-3.1.0-2).
    SecondConnect,
    /// A field has an invalid format.
    Malformed,
    /// The packet is not allowed in this state or has forbidden content.
    ProtocolError,
    ClientIdInvalid,
    TopicNameInvalid,
    /// The topic alias is 0 or exceeds the maximum.
    TopicAliasInvalid,
    /// The client has more messages in flight than Receive Maximum allows.
    ReceiveMaximumExceeded,
    /// A payload or packet exceeds its size limit.
    PacketTooLarge,
    /// The client requested an unknown enhanced authentication method.
    BadAuthenticationMethod,
}

/// The steps that the caller performs on disconnect, in this order: send the final packet, close the socket, and
/// release the claim with the reason. If the client disconnected by itself, the release precedes the close.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Ending {
    /// The reason recorded with the release.
    pub reason: DisconnectReason,
    pub farewell: Farewell,
    /// True if the will must be published.
    pub owes_will: bool,
    /// The Reason String for the client; empty if none is sent.
    pub why: &'static str,
}

/// The last packet that the broker sends before it closes the socket.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Farewell {
    /// The socket is closed without a packet.
    Silent,
    /// A CONNACK that rejects the connection, encoded for this protocol version.
    ConnAck(Protocol, ReasonCode),
    /// DISCONNECT (MQTT 5).
    Disconnect(ReasonCode),
}

/// Returns the disconnect steps for a cause, given the connection's phase and protocol version.
#[must_use]
pub fn ending(cause: Cause, phase: Phase, protocol: Option<Protocol>) -> Ending {
    let (reason, code) = match cause {
        Cause::ClientLeft(0) => (DisconnectReason::Normal, None),
        Cause::ClientLeft(_) => (DisconnectReason::NormalWithWill, None),
        Cause::PeerGone => (DisconnectReason::ConnectionLost, None),
        Cause::KeepAliveExpired => (DisconnectReason::KeepaliveTimeout, Some(ReasonCode::KeepAliveTimeout)),
        Cause::ConnectTimedOut => (DisconnectReason::ConnectionLost, None),
        Cause::Undecodable(fault) => (DisconnectReason::ProtocolError, fault.reason_code()),
        Cause::Fault(fault) => (DisconnectReason::ProtocolError, fault.reason_code()),
        Cause::AnswerTooLarge => (DisconnectReason::ProtocolError, Some(ReasonCode::PacketTooLarge)),
        Cause::Refused(refusal) => (refused(refusal), refusal.reason_code()),
        Cause::Ordered(order) => ordered(order),
    };
    let protocol = match cause {
        Cause::Undecodable(fault) => protocol.or_else(|| fault.protocol()),
        _ => protocol,
    };
    let farewell = match (code, phase, protocol) {
        (None, ..) | (_, _, None) => Farewell::Silent,
        (Some(code), Phase::Open, Some(Protocol::V5)) => Farewell::Disconnect(code),
        (Some(_), Phase::Open, Some(Protocol::V31 | Protocol::V311)) => Farewell::Silent,
        (Some(code), Phase::AwaitingConnect | Phase::Claiming, Some(protocol)) => before_connack(cause, code, protocol),
    };
    Ending { reason, farewell, owes_will: reason.owes_will(), why: why(cause) }
}

fn why(cause: Cause) -> &'static str {
    match cause {
        Cause::ClientLeft(_) | Cause::PeerGone | Cause::ConnectTimedOut => "",
        Cause::KeepAliveExpired => "no packet was received within 1.5 times the keep-alive",
        Cause::Undecodable(fault) => fault.text(),
        Cause::Fault(fault) => fault.text(),
        Cause::AnswerTooLarge => "a response exceeds the client's Maximum Packet Size",
        Cause::Refused(refusal) => refusal.text(),
        Cause::Ordered(order) => match order {
            Order::Takeover => "a newer connection took over the client id",
            Order::Kick => "an operator closed the connection",
            Order::NodeLost => "",
            Order::Shutdown => "this node is shutting down",
            Order::Drained => "this node is being drained; connect to another node",
            Order::Moved => "this node is leaving the cluster; connect to another node",
            Order::NotAuthorized => "a permission was revoked",
            Order::AuthenticationExpired => "the credentials have expired",
            Order::QuotaExceeded => "a quota or limit was exceeded",
        },
    }
}

/// Returns the final packet for a connection that has not received CONNACK. A rejection is sent as CONNACK if the
/// protocol version has a code for it. A takeover, kick or timeout sends no packet.
fn before_connack(cause: Cause, code: ReasonCode, protocol: Protocol) -> Farewell {
    let has_code = match protocol {
        Protocol::V31 | Protocol::V311 => code.v3_return_code().is_some(),
        Protocol::V5 => true,
    };
    let code = match cause {
        Cause::Ordered(Order::Shutdown | Order::Drained | Order::Moved) => ReasonCode::ServerUnavailable,
        Cause::Ordered(_) | Cause::KeepAliveExpired => return Farewell::Silent,
        _ if has_code => code,
        _ => return Farewell::Silent,
    };
    Farewell::ConnAck(protocol, code)
}

fn refused(refusal: ConnectRefusal) -> DisconnectReason {
    match refusal {
        ConnectRefusal::RateExceeded
        | ConnectRefusal::TooManyConnections
        | ConnectRefusal::Flapping
        | ConnectRefusal::TooManyFailures
        | ConnectRefusal::WillTooLarge => DisconnectReason::QuotaExceeded,
        ConnectRefusal::BadCredentials
        | ConnectRefusal::ExpiredCredentials
        | ConnectRefusal::NotAuthorized
        | ConnectRefusal::Blocked
        | ConnectRefusal::OtherAccount
        | ConnectRefusal::AccountsUnavailable => DisconnectReason::NotAuthorized,
        ConnectRefusal::Busy | ConnectRefusal::Unavailable | ConnectRefusal::SessionsUnavailable => {
            DisconnectReason::ConnectionLost
        }
        ConnectRefusal::ShuttingDown => DisconnectReason::ServerShutdown,
        ConnectRefusal::Displaced => DisconnectReason::Takeovered,
        ConnectRefusal::NotServing | ConnectRefusal::LeaseLost => DisconnectReason::NodeLost,
    }
}

fn ordered(order: Order) -> (DisconnectReason, Option<ReasonCode>) {
    match order {
        Order::Takeover => (DisconnectReason::Takeovered, Some(ReasonCode::SessionTakenOver)),
        Order::Kick => (DisconnectReason::Kicked, Some(ReasonCode::AdministrativeAction)),
        Order::NodeLost => (DisconnectReason::NodeLost, None),
        Order::Shutdown => (DisconnectReason::ServerShutdown, Some(ReasonCode::ServerShuttingDown)),
        Order::Drained => (DisconnectReason::ServerShutdown, Some(ReasonCode::UseAnotherServer)),
        Order::Moved => (DisconnectReason::ServerShutdown, Some(ReasonCode::ServerMoved)),
        Order::NotAuthorized => (DisconnectReason::NotAuthorized, Some(ReasonCode::NotAuthorized)),
        Order::AuthenticationExpired => (DisconnectReason::AuthenticationExpired, Some(ReasonCode::NotAuthorized)),
        Order::QuotaExceeded => (DisconnectReason::QuotaExceeded, Some(ReasonCode::QuotaExceeded)),
    }
}

impl Fault {
    /// Returns the Reason String for the client.
    fn text(self) -> &'static str {
        match self {
            Fault::ConnectMissing => "",
            Fault::SecondConnect => "CONNECT was sent twice on the same connection",
            Fault::Malformed => "a packet is malformed",
            Fault::ProtocolError => "a packet is not allowed in this state or has forbidden content",
            Fault::ClientIdInvalid => "the client id is empty or too long",
            Fault::TopicNameInvalid => "the topic has wildcards, is too long or has too many levels",
            Fault::TopicAliasInvalid => "the topic alias is 0 or greater than Topic Alias Maximum",
            Fault::ReceiveMaximumExceeded => "more messages are in flight than Receive Maximum allows",
            Fault::PacketTooLarge => "the payload is too large",
            Fault::BadAuthenticationMethod => "the authentication method is not supported",
        }
    }

    fn reason_code(self) -> Option<ReasonCode> {
        match self {
            Fault::ConnectMissing => None,
            Fault::SecondConnect | Fault::ProtocolError => Some(ReasonCode::ProtocolError),
            Fault::Malformed => Some(ReasonCode::MalformedPacket),
            Fault::ClientIdInvalid => Some(ReasonCode::ClientIdentifierNotValid),
            Fault::TopicNameInvalid => Some(ReasonCode::TopicNameInvalid),
            Fault::TopicAliasInvalid => Some(ReasonCode::TopicAliasInvalid),
            Fault::ReceiveMaximumExceeded => Some(ReasonCode::ReceiveMaximumExceeded),
            Fault::PacketTooLarge => Some(ReasonCode::PacketTooLarge),
            Fault::BadAuthenticationMethod => Some(ReasonCode::BadAuthenticationMethod),
        }
    }
}
