//! Enhanced authentication: which authenticator is asked, and whose account an exchange must prove. None is there unless
//! the broker is built with one. The packets of an exchange, its rounds and its time are the session's.

use crate::{
    connect::authorize::ConnectAuthorizer,
    connection::{Connection, expiry::Expiries, peer::Peer},
    metrics::Metrics,
};
use rollcall_contracts::{
    Account, AuthError, AuthenticatingClient, AuthenticationExchange, AuthenticationStep, Rated, name_tried,
};
use rollcall_session::{AuthAnswer, Authenticating, ConnectRefusal};
use std::{fmt, sync::Arc};

/// An exchange under way.
pub struct Exchange {
    steps: Box<dyn AuthenticationExchange>,
    /// The open connection that authenticates again.
    open: Option<(Arc<Connection>, Arc<Expiries>)>,
}

/// The account that an exchange has proved.
#[derive(Debug)]
pub struct Proved(pub(crate) Arc<Account>);

/// What follows from the data of a client.
#[derive(Debug)]
pub enum Authenticated {
    /// The client is to answer this.
    Continue(Exchange, Vec<u8>),
    /// It proved to act for the account.
    Success(Proved, Vec<u8>),
    /// It did not.
    Refused(ConnectRefusal),
}

impl ConnectAuthorizer {
    /// Begins an exchange: of a CONNECT, or of an open connection, which must prove its account anew.
    ///
    /// # Errors
    /// The refusal for the client, if the method is unknown or no CONNECT is admitted.
    pub fn begin_authentication(
        &self,
        asked: &Authenticating,
        peer: &Peer,
        open: Option<&Arc<Connection>>,
    ) -> Result<Exchange, AuthAnswer> {
        let known = self.authenticators.iter();
        let method = known.into_iter().find(|known| known.method() == asked.method).ok_or(AuthAnswer::UnknownMethod)?;
        if open.is_none() {
            self.admit_exchange(asked, peer).map_err(|refusal| {
                Metrics::refused(refusal.name());
                AuthAnswer::Refused(refusal)
            })?;
        }
        let client = AuthenticatingClient {
            client_id: asked.client_id.as_str().to_owned(),
            username: asked.username.clone(),
            source: peer.address.ip(),
            certificate: peer.certificate.clone(),
        };
        Ok(Exchange { steps: method.begin(client), open: open.map(|open| (open.clone(), self.expiries.clone())) })
    }

    /// Rate before credentials, as for every CONNECT. An address that failed too often uses up none of it.
    fn admit_exchange(&self, asked: &Authenticating, peer: &Peer) -> Result<(), ConnectRefusal> {
        if self.sockets.is_draining() {
            return Err(ConnectRefusal::ShuttingDown);
        }
        self.lease.serving().ok_or(ConnectRefusal::NotServing)?;
        let name = name_tried(asked.username.as_deref(), asked.client_id.as_str());
        if self.admission.is_blocked(peer.address.ip(), name) {
            return Err(ConnectRefusal::TooManyFailures);
        }
        self.admission.admit(Rated::Connects).map_err(|_| ConnectRefusal::RateExceeded)
    }
}

impl Exchange {
    /// Hands data of the client to the authenticator. Whoever waits for it bounds the time.
    pub async fn step(mut self, data: Vec<u8>) -> Authenticated {
        let refusal = match self.steps.step(&data).await {
            AuthenticationStep::Continue(data) => return Authenticated::Continue(self, data),
            AuthenticationStep::Success(account, data) => match &self.open {
                Some((connection, _)) if connection.account.username != account.username => {
                    ConnectRefusal::OtherAccount
                }
                Some((connection, expiries)) => {
                    expiries.watch(connection, &account);
                    return Authenticated::Success(Proved(account), data);
                }
                None => return Authenticated::Success(Proved(account), data),
            },
            AuthenticationStep::Refused(AuthError::Rejected | AuthError::Expired) => ConnectRefusal::NotAuthorized,
            AuthenticationStep::Refused(AuthError::TooManyFailures { .. }) => ConnectRefusal::TooManyFailures,
            AuthenticationStep::Refused(AuthError::Unavailable) => ConnectRefusal::AccountsUnavailable,
        };
        if self.open.is_none() {
            Metrics::refused(refusal.name());
        }
        Authenticated::Refused(refusal)
    }
}

impl fmt::Debug for Exchange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Exchange").field("open", &self.open.is_some()).finish_non_exhaustive()
    }
}
