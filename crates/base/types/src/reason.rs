//! The reasons for which a connection ends.

use serde::{Deserialize, Serialize};

/// The reason why a connection ended, as reported in events and detailed status responses.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub enum DisconnectReason {
    /// The client sent DISCONNECT with reason 0x00, which discards its will.
    Normal,
    /// A newer connection with the same client id took over.
    Takeovered,
    /// An operator closed the connection.
    Kicked,
    /// A newer connection with the same client id requested a clean start.
    Discarded,
    /// The client sent no packet within 1.5 times the keep-alive interval.
    KeepaliveTimeout,
    /// The network connection ended without DISCONNECT.
    ConnectionLost,
    /// The client violated the protocol.
    ProtocolError,
    /// A permission was missing or was revoked.
    NotAuthorized,
    /// The client's credentials expired.
    AuthenticationExpired,
    /// The client exceeded a limit.
    QuotaExceeded,
    /// The node was drained.
    ServerShutdown,
    /// The node crashed, or its lease expired.
    NodeLost,
    /// The client sent DISCONNECT with reason 0x04, which requests that its will be published.
    NormalWithWill,
}

impl DisconnectReason {
    /// Returns the stable name used in events, metrics and JSON.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            DisconnectReason::Normal | DisconnectReason::NormalWithWill => "normal",
            DisconnectReason::Takeovered => "takeovered",
            DisconnectReason::Kicked => "kicked",
            DisconnectReason::Discarded => "discarded",
            DisconnectReason::KeepaliveTimeout => "keepalive_timeout",
            DisconnectReason::ConnectionLost => "connection_lost",
            DisconnectReason::ProtocolError => "protocol_error",
            DisconnectReason::NotAuthorized => "not_authorized",
            DisconnectReason::AuthenticationExpired => "authentication_expired",
            DisconnectReason::QuotaExceeded => "quota_exceeded",
            DisconnectReason::ServerShutdown => "server_shutdown",
            DisconnectReason::NodeLost => "node_lost",
        }
    }

    /// Returns true if the client ended the connection with a DISCONNECT packet.
    #[must_use]
    pub fn is_client_initiated(self) -> bool {
        matches!(self, DisconnectReason::Normal | DisconnectReason::NormalWithWill)
    }

    /// Returns true if the will must be published, which applies to every reason except DISCONNECT 0x00 (MQTT-3.1.2-8).
    #[must_use]
    pub fn triggers_will(self) -> bool {
        self != DisconnectReason::Normal
    }
}
