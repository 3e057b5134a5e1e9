//! Enhanced authentication (AUTH packets) on one connection. The authenticator runs without blocking the connection's
//! other work.

use rollcall_broker::{self as broker, AuthExchange, AuthExchangeOutcome};
use rollcall_session::{AuthStepResult, Event};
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

impl Authentication {
    /// Passes the client's data to the authenticator.
    pub(crate) fn step(exchange: AuthExchange, data: Vec<u8>) -> Box<Self> {
        Box::new(Authentication::AwaitingAuthenticator(Box::pin(exchange.step(data))))
    }

    /// Continues with the client's response. Returns `None` if no response was expected.
    pub(crate) fn resume(self, data: Vec<u8>) -> Option<Box<Self>> {
        let Authentication::AwaitingClient(exchange) = self else { return None };
        Some(Self::step(exchange, data))
    }

    /// Returns the authenticated user, so that the client's CONNECT can be processed as that user.
    pub(crate) fn into_user(self) -> Option<broker::VerifiedAccount> {
        let Authentication::Succeeded(account) = self else { return None };
        Some(account)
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
