//! MQTT 5 enhanced authentication: selects the authenticator and checks which user an exchange authenticates. The
//! broker has no authenticators by default. The `session` crate handles the AUTH packets, the limit on their number and
//! the timeout.

use crate::{
    connect::authorize::ConnectAuthorizer,
    connection::{Connection, expiry::CredentialExpiries, peer::Peer},
    metrics::Metrics,
};
use rollcall_contracts::{
    Account, AuthError, AuthenticatingClient, AuthenticationExchange, AuthenticationStep, RateLimitedPacket,
    attempted_name,
};
use rollcall_session::{AuthExchangeStart, AuthStepResult, ConnectRefusal};
use std::{fmt, sync::Arc};

/// An enhanced authentication exchange in progress.
pub struct AuthExchange {
    steps: Box<dyn AuthenticationExchange>,
    /// Set if an open connection is re-authenticating.
    reauthenticating: Option<(Arc<Connection>, Arc<CredentialExpiries>)>,
}

/// The user that an enhanced authentication exchange has verified.
#[derive(Debug)]
pub struct VerifiedAccount(pub(crate) Arc<Account>);

/// The result of processing one client message in an MQTT 5 enhanced authentication exchange.
#[derive(Debug)]
pub enum AuthExchangeOutcome {
    /// The client must respond to this challenge.
    Continue(AuthExchange, Vec<u8>),
    /// The client is authenticated as this user.
    Success(VerifiedAccount, Vec<u8>),
    Refused(ConnectRefusal),
}

impl ConnectAuthorizer {
    /// Starts an exchange for a CONNECT, or for an open connection, which must authenticate as the same user again.
    /// Fails if the method is unknown or the CONNECT is not admitted.
    pub fn begin_authentication(
        &self,
        start: &AuthExchangeStart,
        peer: &Peer,
        connection: Option<&Arc<Connection>>,
    ) -> Result<AuthExchange, AuthStepResult> {
        let Some(authenticator) = self.authenticators.iter().find(|known| known.method() == start.method) else {
            return Err(AuthStepResult::UnknownMethod);
        };

        // A re-authentication is no CONNECT, so the connect limits do not apply to it.
        if connection.is_none() {
            self.admit_exchange(start, peer).map_err(|refusal| {
                Metrics::record_refused_connect(refusal.name());
                AuthStepResult::Refused(refusal)
            })?;
        }

        let client = AuthenticatingClient {
            client_id: start.client_id.as_str().to_owned(),
            username: start.username.clone(),
            source: peer.address.ip(),
            certificate: peer.certificate.clone(),
        };
        Ok(AuthExchange {
            steps: authenticator.begin(client),
            reauthenticating: connection.map(|connection| (connection.clone(), self.expiries.clone())),
        })
    }

    /// Counts the CONNECT toward the connect rate limit before credentials are checked, as for every CONNECT. It is not
    /// counted if its IP address is blocked for repeated failures.
    fn admit_exchange(&self, start: &AuthExchangeStart, peer: &Peer) -> Result<(), ConnectRefusal> {
        if self.sockets.is_draining() {
            return Err(ConnectRefusal::ShuttingDown);
        }
        self.lease.serving().ok_or(ConnectRefusal::NotServing)?;

        let name = attempted_name(start.username.as_deref(), start.client_id.as_str());
        if self.admission.is_exchange_blocked(peer.address.ip(), name, start.client_id.as_str()) {
            return Err(ConnectRefusal::TooManyFailures);
        }
        self.admission.admit(RateLimitedPacket::Connects).map_err(|_| ConnectRefusal::RateExceeded)
    }
}

impl AuthExchange {
    /// Passes the client's authentication data to the authenticator. The caller sets the timeout.
    pub async fn step(mut self, data: Vec<u8>) -> AuthExchangeOutcome {
        let refusal = match self.steps.step(&data).await {
            AuthenticationStep::Continue(data) => return AuthExchangeOutcome::Continue(self, data),
            AuthenticationStep::Success(account, data) => match &self.reauthenticating {
                Some((connection, _)) if connection.account.username != account.username => {
                    ConnectRefusal::OtherAccount
                }
                Some((connection, expiries)) => {
                    expiries.track(connection, &account);
                    return AuthExchangeOutcome::Success(VerifiedAccount(account), data);
                }
                None => return AuthExchangeOutcome::Success(VerifiedAccount(account), data),
            },
            AuthenticationStep::Refused(AuthError::Rejected | AuthError::Expired) => ConnectRefusal::NotAuthorized,
            AuthenticationStep::Refused(AuthError::TooManyFailures { .. }) => ConnectRefusal::TooManyFailures,
            AuthenticationStep::Refused(AuthError::Busy) => ConnectRefusal::Busy,
            AuthenticationStep::Refused(AuthError::Unavailable) => ConnectRefusal::AccountsUnavailable,
        };

        if self.reauthenticating.is_none() {
            Metrics::record_refused_connect(refusal.name());
        }
        AuthExchangeOutcome::Refused(refusal)
    }
}

impl fmt::Debug for AuthExchange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AuthExchange").field("open", &self.reauthenticating.is_some()).finish_non_exhaustive()
    }
}
