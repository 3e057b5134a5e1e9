//! Enhanced authentication (AUTH packets) on one connection. The authenticator runs without blocking the connection's
//! other work.

use crate::{connection::Engine, refused::ConnectingClient};
use rollcall_broker::{self as broker, AuthExchange, AuthExchangeOutcome};
use rollcall_session::{AuthExchangeStart, AuthStepResult, Event};
use std::{
    future::Future,
    pin::Pin,
    task::{Context, Poll, ready},
};

/// The state of an AUTH exchange.
pub(crate) enum Authentication {
    AwaitingAuthenticator(Pin<Box<dyn Future<Output = AuthExchangeOutcome> + Send>>),
    AwaitingClient(AuthExchange),
    /// The AUTH exchange has authenticated the user. The broker next decides whether to accept the CONNECT.
    Succeeded(broker::VerifiedAccount),
}

impl Engine {
    pub(crate) fn begin_authentication(&mut self, mut asked: AuthExchangeStart) -> Option<Event> {
        let data = std::mem::take(&mut asked.data);
        let open = self.outbound.connection();
        if open.is_none() {
            self.connecting_client = Some(Box::new(ConnectingClient::from(&asked)));
        }
        match self.broker.authorizer.begin_authentication(&asked, &self.peer, open) {
            Ok(exchange) => {
                self.start_auth_step(exchange, data);
                None
            }
            Err(answer) => Some(Event::Authenticated(answer)),
        }
    }

    /// Passes the client's response to the authenticator.
    pub(crate) fn continue_authentication(&mut self, data: Vec<u8>) {
        if let Some(Authentication::AwaitingClient(exchange)) = self.authentication.take().map(|boxed| *boxed) {
            self.start_auth_step(exchange, data);
        }
    }

    fn start_auth_step(&mut self, exchange: AuthExchange, data: Vec<u8>) {
        self.authentication = Some(Box::new(Authentication::AwaitingAuthenticator(Box::pin(exchange.step(data)))));
    }

    /// Takes the user that the AUTH exchange authenticated, so that the client's CONNECT can be processed as that user.
    pub(crate) fn take_authenticated_user(&mut self) -> Option<broker::VerifiedAccount> {
        match self.authentication.take().map(|boxed| *boxed) {
            Some(Authentication::Succeeded(account)) => Some(account),
            _ => None,
        }
    }
}

/// Polls the authenticator for its response to the client's latest authentication data.
pub(crate) fn poll_auth_result(
    authentication: &mut Option<Box<Authentication>>,
    is_open: bool,
    cx: &mut Context<'_>,
) -> Poll<Event> {
    let Some(Authentication::AwaitingAuthenticator(asked)) = authentication.as_deref_mut() else {
        return Poll::Pending;
    };
    let (next, answer) = match ready!(asked.as_mut().poll(cx)) {
        AuthExchangeOutcome::Continue(exchange, data) => {
            (Some(Authentication::AwaitingClient(exchange)), AuthStepResult::Continue(data))
        }
        AuthExchangeOutcome::Success(account, data) => {
            ((!is_open).then_some(Authentication::Succeeded(account)), AuthStepResult::Success(data))
        }
        AuthExchangeOutcome::Refused(refusal) => (None, AuthStepResult::Refused(refusal)),
    };
    *authentication = next.map(Box::new);
    Poll::Ready(Event::Authenticated(answer))
}
