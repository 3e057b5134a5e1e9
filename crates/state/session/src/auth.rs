//! The AUTH packet, and what a connection exchanges with an authenticator (MQTT 5.0, 4.12).

use crate::ConnectRefusal;
use rollcall_types::ClientId;

/// An AUTH packet from the client or the server.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Auth {
    pub purpose: AuthPurpose,
    /// Authentication method; empty if the client sent none.
    pub method: String,
    pub data: Vec<u8>,
}

/// Reason code of an AUTH.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum AuthPurpose {
    /// Re-authentication succeeded. Only the server sends this.
    Success = 0x00,
    /// The exchange continues.
    Continue = 0x18,
    /// The client starts re-authentication on an open connection.
    ReAuthenticate = 0x19,
}

/// The data with which a client starts an authentication exchange.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AuthExchangeStart {
    /// Authentication method.
    pub method: String,
    pub data: Vec<u8>,
    pub client_id: ClientId,
    /// The user name from CONNECT, which is not verified.
    pub username: Option<String>,
}

/// An authenticator's response to the client's authentication data.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum AuthStepResult {
    /// No authenticator supports the method.
    UnknownMethod,
    /// A challenge that the client must respond to.
    Continue(Vec<u8>),
    /// The client is authenticated. For re-authentication, it also proved that it is still the same user.
    Success(Vec<u8>),
    /// Authentication failed.
    Refused(ConnectRefusal),
}
