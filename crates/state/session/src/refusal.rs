//! The reasons for rejecting a valid CONNECT, and the response that the client gets for each.

use crate::ReasonCode;
use std::{error, fmt};

/// Why the broker rejects a connection. The client may retry unless the variant says otherwise.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ConnectRefusal {
    /// The connection limit is reached. If the node has already claimed the client id, it will release the claim.
    TooManyConnections,
    /// The rate limit for connection attempts, or for attempts with a will, is exceeded. The client id was not claimed.
    RateExceeded,
    /// A client connects too often with this client id. The client id was not claimed.
    Flapping,
    /// The user name or password is wrong. Retrying with the same credentials will fail.
    BadCredentials,
    /// The token or certificate has expired. Retrying with the same credentials will fail.
    ExpiredCredentials,
    /// The certificate is revoked or inactive. Retrying with the same certificate will fail.
    RevokedCertificate,
    /// Too many authentication attempts from this address have failed.
    TooManyFailures,
    /// The user records needed to authenticate the client are temporarily unavailable.
    AccountsUnavailable,
    /// The user may not connect with this client id or may not publish the will. An identical retry will fail.
    NotAuthorized,
    /// An operator has blocked the client, the user or the address.
    Blocked,
    /// Another user holds the client id. An identical retry will fail.
    OtherAccount,
    /// Too many connection attempts are pending, for this client id or in total. The client id was not claimed.
    Busy,
    /// The node has no file descriptor to spare for another client. The client id was not claimed.
    OutOfFiles,
    /// The node has no memory to spare for another client. The client id was not claimed.
    OutOfMemory,
    /// No quorum responded in time. The claim may have been applied, so it will be released.
    Unavailable,
    /// The broker cannot currently determine whether the client has a session.
    SessionsUnavailable,
    /// The session storage has no room for another persistent session. The claim will be released.
    SessionStorageFull,
    /// This node is not serving clients. No claim was made.
    NotServing,
    /// This node is draining. No claim was made.
    ShuttingDown,
    /// The claim was applied, but a newer connection has already taken over the client id.
    Displaced,
    /// The node's lease expired while the claim was in flight, so the node may only close the socket. The claim will be
    /// released.
    LeaseLost,
    /// The will and its properties exceed the size limit of a claim. No claim was made, and an identical retry will
    /// fail.
    WillTooLarge,
}

impl ConnectRefusal {
    /// Returns the CONNACK reason code, or `None` if the socket is closed without a response.
    #[must_use]
    pub fn reason_code(self) -> Option<ReasonCode> {
        match self {
            ConnectRefusal::RateExceeded => Some(ReasonCode::ConnectionRateExceeded),
            ConnectRefusal::TooManyConnections
            | ConnectRefusal::TooManyFailures
            | ConnectRefusal::SessionStorageFull => Some(ReasonCode::QuotaExceeded),
            ConnectRefusal::Flapping
            | ConnectRefusal::Busy
            | ConnectRefusal::OutOfFiles
            | ConnectRefusal::OutOfMemory => Some(ReasonCode::ServerBusy),
            ConnectRefusal::BadCredentials
            | ConnectRefusal::ExpiredCredentials
            | ConnectRefusal::RevokedCertificate => Some(ReasonCode::BadUserNameOrPassword),
            ConnectRefusal::NotAuthorized | ConnectRefusal::OtherAccount => Some(ReasonCode::NotAuthorized),
            ConnectRefusal::Blocked => Some(ReasonCode::Banned),
            ConnectRefusal::AccountsUnavailable
            | ConnectRefusal::Unavailable
            | ConnectRefusal::SessionsUnavailable
            | ConnectRefusal::NotServing
            | ConnectRefusal::ShuttingDown => Some(ReasonCode::ServerUnavailable),
            ConnectRefusal::WillTooLarge => Some(ReasonCode::PacketTooLarge),
            ConnectRefusal::Displaced | ConnectRefusal::LeaseLost => None,
        }
    }

    /// Returns the Reason String for the client.
    #[must_use]
    pub fn text(self) -> &'static str {
        match self {
            ConnectRefusal::TooManyConnections => "too many connections",
            ConnectRefusal::RateExceeded => "too many connects per second",
            ConnectRefusal::Flapping => "this client id connects too often",
            ConnectRefusal::BadCredentials => "user name or password wrong",
            ConnectRefusal::ExpiredCredentials => "the credentials have expired",
            ConnectRefusal::RevokedCertificate => "the certificate is revoked or inactive",
            ConnectRefusal::TooManyFailures => "too many failed authentications from this address",
            ConnectRefusal::AccountsUnavailable => "user data is temporarily unavailable",
            ConnectRefusal::NotAuthorized => "not authorized",
            ConnectRefusal::Blocked => "blocked by an operator",
            ConnectRefusal::OtherAccount => "the client id is held by another user",
            ConnectRefusal::Busy => "too many connection attempts are pending",
            ConnectRefusal::OutOfFiles => "this node has reached its limit of open files",
            ConnectRefusal::OutOfMemory => "this node is low on memory",
            ConnectRefusal::Unavailable => "no quorum for the client's partition",
            ConnectRefusal::SessionsUnavailable => "the client's session is temporarily unavailable",
            ConnectRefusal::SessionStorageFull => "the storage for persistent sessions is full",
            ConnectRefusal::NotServing => "this node is not serving clients",
            ConnectRefusal::ShuttingDown => "this node is shutting down",
            ConnectRefusal::Displaced => "displaced by a newer connection",
            ConnectRefusal::LeaseLost => "this node's lease expired",
            ConnectRefusal::WillTooLarge => "the will is too large",
        }
    }

    /// Returns the stable name used in metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            ConnectRefusal::TooManyConnections => "too_many_connections",
            ConnectRefusal::RateExceeded => "rate_exceeded",
            ConnectRefusal::Flapping => "flapping",
            // Metrics count expired and revoked credentials as bad credentials.
            ConnectRefusal::BadCredentials
            | ConnectRefusal::ExpiredCredentials
            | ConnectRefusal::RevokedCertificate => "bad_credentials",
            ConnectRefusal::TooManyFailures => "too_many_failures",
            ConnectRefusal::AccountsUnavailable => "accounts_unavailable",
            ConnectRefusal::NotAuthorized => "not_authorized",
            ConnectRefusal::Blocked => "blocked",
            ConnectRefusal::OtherAccount => "other_account",
            ConnectRefusal::Busy => "busy",
            ConnectRefusal::OutOfFiles => "open_files",
            ConnectRefusal::OutOfMemory => "memory",
            ConnectRefusal::Unavailable => "unavailable",
            ConnectRefusal::SessionsUnavailable => "sessions_unavailable",
            ConnectRefusal::SessionStorageFull => "session_storage_full",
            ConnectRefusal::NotServing => "not_serving",
            ConnectRefusal::ShuttingDown => "shutting_down",
            ConnectRefusal::Displaced => "displaced",
            ConnectRefusal::LeaseLost => "lease_lost",
            ConnectRefusal::WillTooLarge => "will_too_large",
        }
    }
}

impl fmt::Display for ConnectRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.text())
    }
}

impl error::Error for ConnectRefusal {}
