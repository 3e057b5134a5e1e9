//! The broker's interface to enhanced authentication methods (MQTT 5.0, 4.12). The broker handles the packets and their
//! order; these traits see only the authentication data.

use crate::{Account, AuthError, ClientCertificate, SourceAddress};
use async_trait::async_trait;
use std::sync::Arc;

/// The client that starts an authentication exchange. Its client id and username are unverified.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AuthenticatingClient {
    pub client_id: String,
    /// The username from the CONNECT packet.
    pub username: Option<String>,
    pub source: SourceAddress,
    /// The TLS client certificate, if the listener requested one.
    pub certificate: Option<Arc<ClientCertificate>>,
}

/// One method of enhanced authentication.
pub trait EnhancedAuthenticator: Send + Sync + 'static {
    /// Returns the method name that clients send.
    fn method(&self) -> &str;

    /// Creates an authentication exchange without processing any data. The client's initial authentication data is
    /// passed to the first call of `step`.
    fn begin(&self, client: AuthenticatingClient) -> Box<dyn AuthenticationExchange>;
}

/// An authentication exchange with one client. The caller limits the number of challenges and the duration. Dropping
/// the exchange cancels it.
#[async_trait]
pub trait AuthenticationExchange: Send + 'static {
    /// Processes the client's authentication data, which is empty if the client sent none.
    async fn step(&mut self, data: &[u8]) -> AuthenticationStep;
}

/// The result of processing the authentication data of one CONNECT or AUTH packet.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum AuthenticationStep {
    /// A challenge that the client must respond to.
    Continue(Vec<u8>),
    /// The client is authenticated as this user. The bytes are sent to the client and may be empty.
    Success(Arc<Account>, Vec<u8>),
    Refused(AuthError),
}
