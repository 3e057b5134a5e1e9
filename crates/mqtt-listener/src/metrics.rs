//! The metrics of the listeners.

use metrics::{Unit, counter, describe_counter};

/// Counts sockets that closed before CONNACK, by cause.
const UNANSWERED: &str = "rollcall_connections_unanswered_total";
const ACCEPT_FAILURES: &str = "rollcall_accept_failures_total";

/// Registers the descriptions of the listener metrics with the current recorder.
pub fn describe_metrics() {
    describe_counter!(UNANSWERED, Unit::Count, "sockets that ended before CONNACK, by cause");
    describe_counter!(ACCEPT_FAILURES, Unit::Count, "sockets that could not be accepted");
}

/// Why a connection ended before it was admitted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Unanswered {
    /// No CONNECT arrived within the connect timeout.
    ConnectTimeout,
    /// The socket was idle and was closed to free capacity for new sockets.
    CrowdedOut,
    /// The client sent an invalid CONNECT or an invalid WebSocket upgrade.
    Invalid,
    /// The client closed the connection.
    PeerGone,
    /// The required PROXY protocol header was missing or malformed.
    ProxyHeader,
    /// The TLS handshake failed, or the client certificate was rejected.
    Tls,
    /// The broker rejected the connection.
    Refused,
    /// The node is closing its client sockets.
    Closing,
}

impl Unanswered {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Unanswered::ConnectTimeout => "connect_timeout",
            Unanswered::CrowdedOut => "crowded_out",
            Unanswered::Invalid => "invalid",
            Unanswered::PeerGone => "peer_gone",
            Unanswered::ProxyHeader => "proxy_header",
            Unanswered::Tls => "tls",
            Unanswered::Refused => "refused",
            Unanswered::Closing => "closing",
        }
    }

    /// Returns a human-readable description.
    pub(crate) fn text(self) -> &'static str {
        match self {
            Unanswered::ConnectTimeout => "no CONNECT arrived within the connect timeout",
            Unanswered::CrowdedOut => "closed while waiting for CONNECT because too many connections were pending",
            Unanswered::Invalid => "the received data is not valid MQTT",
            Unanswered::PeerGone => "the client closed the connection",
            Unanswered::ProxyHeader => {
                "no valid PROXY protocol header was received; listeners.proxy_protocol requires one"
            }
            Unanswered::Tls => "the TLS handshake failed",
            Unanswered::Refused => "the connection was refused",
            Unanswered::Closing => "the node is closing its connections",
        }
    }
}

pub(crate) fn unanswered(cause: Unanswered) {
    counter!(UNANSWERED, "cause" => cause.name()).increment(1);
}

pub(crate) fn accept_failed() {
    counter!(ACCEPT_FAILURES).increment(1);
}
