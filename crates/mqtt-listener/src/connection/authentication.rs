//! Enhanced authentication (AUTH packets) on one connection. The authenticator runs without blocking the connection's
//! other work.

use crate::{connection::Engine, refused::Asking};
use rollcall_broker::{self as broker, Authenticated, Exchange};
use rollcall_session::{AuthAnswer, Authenticating, Event};
use std::{
    future::Future,
    pin::Pin,
    task::{Context, Poll, ready},
};

/// The state of an AUTH exchange.
pub(crate) enum Authentication {
    Asked(Pin<Box<dyn Future<Output = Authenticated> + Send>>),
    Waits(Exchange),
    /// The exchange has authenticated the user; the CONNECT is admitted next.
    Proved(broker::Proved),
}

impl Engine {
    pub(crate) fn begin_authentication(&mut self, mut asked: Authenticating) -> Option<Event> {
        let data = std::mem::take(&mut asked.data);
        let open = self.outbound.connection();
        if open.is_none() {
            self.asking = Some(Box::new(Asking::from(&asked)));
        }
        match self.broker.authorizer.begin_authentication(&asked, &self.peer, open) {
            Ok(exchange) => {
                self.ask(exchange, data);
                None
            }
            Err(answer) => Some(Event::Authenticated(answer)),
        }
    }

    /// Passes the client's response to the authenticator.
    pub(crate) fn continue_authentication(&mut self, data: Vec<u8>) {
        if let Some(Authentication::Waits(exchange)) = self.authentication.take().map(|boxed| *boxed) {
            self.ask(exchange, data);
        }
    }

    fn ask(&mut self, exchange: Exchange, data: Vec<u8>) {
        self.authentication = Some(Box::new(Authentication::Asked(Box::pin(exchange.step(data)))));
    }

    /// Takes the user that the AUTH exchange authenticated, to admit the CONNECT that started the exchange.
    pub(crate) fn take_proved(&mut self) -> Option<broker::Proved> {
        match self.authentication.take().map(|boxed| *boxed) {
            Some(Authentication::Proved(account)) => Some(account),
            _ => None,
        }
    }
}

/// Polls the authenticator for the result of the current step.
pub(crate) fn poll_answer(
    authentication: &mut Option<Box<Authentication>>,
    is_open: bool,
    cx: &mut Context<'_>,
) -> Poll<Event> {
    let Some(Authentication::Asked(asked)) = authentication.as_deref_mut() else { return Poll::Pending };
    let (next, answer) = match ready!(asked.as_mut().poll(cx)) {
        Authenticated::Continue(exchange, data) => (Some(Authentication::Waits(exchange)), AuthAnswer::Continue(data)),
        Authenticated::Success(account, data) => {
            ((!is_open).then_some(Authentication::Proved(account)), AuthAnswer::Success(data))
        }
        Authenticated::Refused(refusal) => (None, AuthAnswer::Refused(refusal)),
    };
    *authentication = next.map(Box::new);
    Poll::Ready(Event::Authenticated(answer))
}
