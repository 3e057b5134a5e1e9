//! The metrics of the listeners.

use metrics::{Unit, counter, describe_counter};

/// Sockets closed before their CONNACK, by cause.
const UNANSWERED: &str = "rollcall_connections_unanswered_total";
/// Failures to accept a socket.
const ACCEPT_FAILURES: &str = "rollcall_accept_failures_total";

/// Registers the descriptions of the listeners' metrics with the recorder in force.
pub fn describe_metrics() {
    describe_counter!(UNANSWERED, Unit::Count, "sockets that ended before CONNACK, by cause");
    describe_counter!(ACCEPT_FAILURES, Unit::Count, "sockets that could not be accepted");
}

/// Why a socket ended before CONNACK.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Unanswered {
    /// No CONNECT in time.
    ConnectTimeout,
    /// No CONNECT when others needed the room.
    CrowdedOut,
    /// Bytes that are no valid CONNECT, or no valid upgrade.
    Invalid,
    /// The client went away.
    PeerGone,
    /// No well-formed header of the PROXY protocol where one is expected.
    ProxyHeader,
    /// The TLS handshake failed, or the client's certificate is not accepted.
    Tls,
    /// The broker refused.
    Refused,
    /// The node closes.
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

    /// The same for people.
    pub(crate) fn text(self) -> &'static str {
        match self {
            Unanswered::ConnectTimeout => "no CONNECT came in time",
            Unanswered::CrowdedOut => "no CONNECT had come when others needed the room",
            Unanswered::Invalid => "what came is no MQTT",
            Unanswered::PeerGone => "the client went away",
            Unanswered::ProxyHeader => "no header of the PROXY protocol came, which listeners.proxy_protocol asks for",
            Unanswered::Tls => "the TLS handshake failed",
            Unanswered::Refused => "the connection was refused",
            Unanswered::Closing => "the node closes",
        }
    }
}

pub(crate) fn unanswered(cause: Unanswered) {
    counter!(UNANSWERED, "cause" => cause.name()).increment(1);
}

pub(crate) fn accept_failed() {
    counter!(ACCEPT_FAILURES).increment(1);
}
