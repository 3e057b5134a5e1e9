//! Maps every cause of a disconnect to the recorded reason, the final packet and the handling of the will.

use crate::{ConnectRefusal, DecodeFault, ReasonCode};
use rollcall_types::{DisconnectReason, Protocol};

/// Why the broker closes a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CloseReason {
    /// A newer connection took over the client id.
    Takeover,
    /// An operator closed the connection.
    Kick,
    /// The node's incarnation has ended. No packet is sent.
    NodeLost,
    /// The node is draining before it stops.
    Shutdown,
    /// The node is draining but remains a cluster member.
    Drained,
    /// The node has more than its share of the connections.
    Rebalanced,
    /// The node is draining to leave the cluster permanently.
    Moved,
    /// A permission was revoked.
    NotAuthorized,
    /// The client's credentials expired.
    AuthenticationExpired,
    /// A quota or limit was exceeded.
    QuotaExceeded,
    /// A node or an inbox group did not confirm a subscription change in time.
    SubscriptionChangeTimedOut,
}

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
pub enum DisconnectCause {
    /// The client sent DISCONNECT with this reason code.
    ClientDisconnected(u8),
    /// The network connection ended without DISCONNECT.
    ConnectionLost,
    /// No packet arrived within 1.5 times the keep-alive.
    KeepAliveExpired,
    /// CONNECT did not arrive, or authentication did not finish, within the connect timeout.
    ConnectTimedOut,
    /// The client sent bytes that cannot be decoded as a packet.
    Undecodable(DecodeFault),
    /// The client violated the protocol or a limit.
    Fault(Fault),
    /// A response exceeds the client's Maximum Packet Size (MQTT-3.1.2-24). The client would wait for it forever.
    ResponseTooLarge,
    /// The broker rejected a valid CONNECT.
    Refused(ConnectRefusal),
    /// The broker closes the connection.
    ClosedByBroker(CloseReason),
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
    TopicFilterMalformed,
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
pub struct DisconnectPlan {
    /// The reason recorded with the release.
    pub reason: DisconnectReason,
    pub disconnect_packet: DisconnectPacket,
    /// True if the will must be published.
    pub triggers_will: bool,
    /// The Reason String for the client; empty if none is sent.
    pub reason_string: &'static str,
}

/// The last packet that the broker sends before it closes the socket.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DisconnectPacket {
    /// The socket is closed without a packet.
    NoPacket,
    /// A CONNACK that rejects the connection, encoded for this protocol version.
    ConnAck(Protocol, ReasonCode),
    /// DISCONNECT (MQTT 5).
    Disconnect(ReasonCode),
}

/// Returns the disconnect steps for a cause, given the connection's phase and protocol version.
#[must_use]
pub fn disconnect_plan(cause: DisconnectCause, phase: Phase, protocol: Option<Protocol>) -> DisconnectPlan {
    // `reason` is recorded in the cluster. `code` is the reason code for the client, or `None` if no packet is sent.
    let (reason, code) = match cause {
        // Reason code 0 is a normal disconnect, which discards the will. With any other code, the will is published.
        DisconnectCause::ClientDisconnected(0) => (DisconnectReason::Normal, None),
        DisconnectCause::ClientDisconnected(_) => (DisconnectReason::NormalWithWill, None),
        DisconnectCause::ConnectionLost => (DisconnectReason::ConnectionLost, None),
        DisconnectCause::KeepAliveExpired => (DisconnectReason::KeepaliveTimeout, Some(ReasonCode::KeepAliveTimeout)),
        // `DisconnectReason` has no variant for a connect timeout, so it counts as a lost connection.
        DisconnectCause::ConnectTimedOut => (DisconnectReason::ConnectionLost, None),
        DisconnectCause::Undecodable(fault) => (DisconnectReason::ProtocolError, fault.reason_code()),
        DisconnectCause::Fault(fault) => (DisconnectReason::ProtocolError, fault.reason_code()),
        // The client has violated no rule, but the broker cannot send a response that the protocol requires.
        DisconnectCause::ResponseTooLarge => (DisconnectReason::ProtocolError, Some(ReasonCode::PacketTooLarge)),
        DisconnectCause::Refused(refusal) => (reason_for_refusal(refusal), refusal.reason_code()),
        DisconnectCause::ClosedByBroker(close_reason) => reason_for_close(close_reason),
    };

    // A CONNECT that could not be decoded may still have revealed its protocol version.
    let protocol = match cause {
        DisconnectCause::Undecodable(fault) => protocol.or_else(|| fault.protocol()),
        _ => protocol,
    };

    let disconnect_packet = match (code, phase, protocol) {
        (None, ..) | (_, _, None) => DisconnectPacket::NoPacket,
        (Some(code), Phase::Open, Some(Protocol::V5)) => DisconnectPacket::Disconnect(code),
        // In MQTT 3, the server cannot send DISCONNECT.
        (Some(_), Phase::Open, Some(Protocol::V31 | Protocol::V311)) => DisconnectPacket::NoPacket,
        (Some(code), Phase::AwaitingConnect | Phase::Claiming, Some(protocol)) => {
            packet_before_connack(cause, code, protocol)
        }
    };

    DisconnectPlan {
        reason,
        disconnect_packet,
        triggers_will: reason.triggers_will(),
        reason_string: reason_string(cause),
    }
}

/// Returns the MQTT 5 Reason String for the client, or an empty string if none is sent.
fn reason_string(cause: DisconnectCause) -> &'static str {
    match cause {
        DisconnectCause::ClientDisconnected(_) | DisconnectCause::ConnectionLost | DisconnectCause::ConnectTimedOut => {
            ""
        }
        DisconnectCause::KeepAliveExpired => "no packet was received within 1.5 times the keep-alive",
        DisconnectCause::Undecodable(fault) => fault.text(),
        DisconnectCause::Fault(fault) => fault.text(),
        DisconnectCause::ResponseTooLarge => "a response exceeds the client's Maximum Packet Size",
        DisconnectCause::Refused(refusal) => refusal.text(),
        DisconnectCause::ClosedByBroker(close_reason) => match close_reason {
            CloseReason::Takeover => "a newer connection took over the client id",
            CloseReason::Kick => "an operator closed the connection",
            CloseReason::NodeLost => "",
            CloseReason::Shutdown => "this node is shutting down",
            CloseReason::Drained => "this node is being drained; connect to another node",
            CloseReason::Rebalanced => "connections are being rebalanced; connect to another node",
            CloseReason::Moved => "this node is leaving the cluster; connect to another node",
            CloseReason::NotAuthorized => "a permission was revoked",
            CloseReason::AuthenticationExpired => "the credentials have expired",
            CloseReason::QuotaExceeded => "a quota or limit was exceeded",
            CloseReason::SubscriptionChangeTimedOut => {
                "a subscription change timed out: a node is slow or an inbox group has no quorum"
            }
        },
    }
}

/// Returns the final packet for a connection that has not received CONNACK. A rejection is sent as CONNACK if the
/// protocol version has a code for it. If the broker closes the connection, it sends CONNACK only when the node is
/// draining or rebalancing. Any other close, such as a takeover or kick, and a keep-alive timeout send no packet.
fn packet_before_connack(cause: DisconnectCause, code: ReasonCode, protocol: Protocol) -> DisconnectPacket {
    let protocol_has_code = match protocol {
        Protocol::V31 | Protocol::V311 => code.v3_return_code().is_some(),
        Protocol::V5 => true,
    };

    let connack_code = match cause {
        // The node is shedding its connections. Every protocol version has a CONNACK code for an unavailable server.
        DisconnectCause::ClosedByBroker(
            CloseReason::Shutdown | CloseReason::Drained | CloseReason::Rebalanced | CloseReason::Moved,
        ) => ReasonCode::ServerUnavailable,
        DisconnectCause::ClosedByBroker(_) | DisconnectCause::KeepAliveExpired => return DisconnectPacket::NoPacket,
        _ if protocol_has_code => code,
        _ => return DisconnectPacket::NoPacket,
    };

    DisconnectPacket::ConnAck(protocol, connack_code)
}

/// Returns the disconnect reason that is recorded for a rejected CONNECT. `DisconnectReason` has no variant for a
/// temporarily unavailable broker: unavailable user records count as `NotAuthorized`, and a busy node or an unavailable
/// quorum or session as `ConnectionLost`.
fn reason_for_refusal(refusal: ConnectRefusal) -> DisconnectReason {
    match refusal {
        ConnectRefusal::RateExceeded
        | ConnectRefusal::TooManyConnections
        | ConnectRefusal::Flapping
        | ConnectRefusal::TooManyFailures
        | ConnectRefusal::OutOfFiles
        | ConnectRefusal::OutOfMemory
        | ConnectRefusal::SessionStorageFull
        | ConnectRefusal::WillTooLarge => DisconnectReason::QuotaExceeded,
        ConnectRefusal::BadCredentials
        | ConnectRefusal::ExpiredCredentials
        | ConnectRefusal::RevokedCertificate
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

/// Returns the disconnect reason to record, and the reason code for the client if a packet is sent.
fn reason_for_close(close_reason: CloseReason) -> (DisconnectReason, Option<ReasonCode>) {
    match close_reason {
        CloseReason::Takeover => (DisconnectReason::Takeovered, Some(ReasonCode::SessionTakenOver)),
        CloseReason::Kick => (DisconnectReason::Kicked, Some(ReasonCode::AdministrativeAction)),
        CloseReason::NodeLost => (DisconnectReason::NodeLost, None),
        CloseReason::Shutdown => (DisconnectReason::ServerShutdown, Some(ReasonCode::ServerShuttingDown)),
        CloseReason::Drained | CloseReason::Rebalanced => {
            (DisconnectReason::ServerShutdown, Some(ReasonCode::UseAnotherServer))
        }
        CloseReason::Moved => (DisconnectReason::ServerShutdown, Some(ReasonCode::ServerMoved)),
        CloseReason::NotAuthorized => (DisconnectReason::NotAuthorized, Some(ReasonCode::NotAuthorized)),
        CloseReason::AuthenticationExpired => {
            (DisconnectReason::AuthenticationExpired, Some(ReasonCode::NotAuthorized))
        }
        CloseReason::QuotaExceeded => (DisconnectReason::QuotaExceeded, Some(ReasonCode::QuotaExceeded)),
        // `DisconnectReason` has no variant for this timeout, so it counts as a lost connection. The fitting reason
        // code would be Server Unavailable, but MQTT does not allow that in a DISCONNECT.
        CloseReason::SubscriptionChangeTimedOut => {
            (DisconnectReason::ConnectionLost, Some(ReasonCode::UnspecifiedError))
        }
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
            Fault::TopicFilterMalformed => {
                "a topic filter is malformed: a wildcard must be a whole level, and # the last one"
            }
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
            Fault::Malformed | Fault::TopicFilterMalformed => Some(ReasonCode::MalformedPacket),
            Fault::ClientIdInvalid => Some(ReasonCode::ClientIdentifierNotValid),
            Fault::TopicNameInvalid => Some(ReasonCode::TopicNameInvalid),
            Fault::TopicAliasInvalid => Some(ReasonCode::TopicAliasInvalid),
            Fault::ReceiveMaximumExceeded => Some(ReasonCode::ReceiveMaximumExceeded),
            Fault::PacketTooLarge => Some(ReasonCode::PacketTooLarge),
            Fault::BadAuthenticationMethod => Some(ReasonCode::BadAuthenticationMethod),
        }
    }
}
