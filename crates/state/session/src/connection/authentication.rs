//! Enhanced authentication (MQTT 5.0, 4.12): the exchange of AUTH packets before CONNACK, and re-authentication on an
//! open connection. The caller's authenticators interpret the data and identify the user.

use crate::{
    Auth, AuthExchangeStart, AuthPurpose, AuthStepResult, CloseReason, ConnAck, ConnectRefusal, ConnectRequest,
    Connection, DisconnectCause, Effect, Effects, Fault, Outgoing,
};
use rollcall_types::BootTime;

/// The maximum number of AUTH packets that a client may send in one authentication exchange. If it sends more, the
/// connection is closed.
const ROUNDS_MAX: u8 = 16;

/// The authentication method from CONNECT, and the exchange in progress, if any.
#[derive(Clone, Debug)]
pub(crate) struct Authentication {
    start: AuthExchangeStart,
    exchange: Option<Exchange>,
}

#[derive(Clone, Debug)]
struct Exchange {
    /// The CONNECT and the prepared CONNACK. `None` during re-authentication.
    connect: Option<(Box<ConnectRequest>, Box<ConnAck>)>,
    /// True while waiting for the authenticator, false while waiting for the client.
    awaits_authenticator: bool,
    rounds: u8,
    deadline: Option<BootTime>,
}

impl Authentication {
    pub(crate) fn new(method: String, data: Vec<u8>, request: &ConnectRequest) -> Self {
        let client_id = request.client_id.clone();
        let username = request.username.clone();
        Authentication { start: AuthExchangeStart { method, data, client_id, username }, exchange: None }
    }

    /// Returns the time by which the exchange must finish.
    pub(crate) fn deadline(&self) -> Option<BootTime> {
        self.exchange.as_ref()?.deadline
    }

    /// Does nothing if no exchange with a deadline is in progress.
    pub(crate) fn postpone_deadline(&mut self, ms: u64) {
        if let Some(deadline) = self.exchange.as_mut().and_then(|exchange| exchange.deadline.as_mut()) {
            *deadline = deadline.plus_ms(ms);
        }
    }

    fn send_auth(&self, purpose: AuthPurpose, data: Vec<u8>) -> Effects {
        let method = self.start.method.clone(); // MQTT-4.12.0-5
        Effects::from([Effect::Send(Outgoing::Auth(Box::new(Auth { purpose, method, data })))])
    }

    /// Starts an exchange by passing the client's initial data to the authenticator.
    fn begin(&mut self, exchange: Exchange, data: Vec<u8>) -> Effects {
        self.exchange = Some(exchange);
        Effects::from([Effect::BeginAuthentication(Box::new(AuthExchangeStart { data, ..self.start.clone() }))])
    }

    /// Passes the client's response to a challenge on to the authenticator.
    fn continue_exchange(&mut self, auth: Auth) -> Result<Effects, DisconnectCause> {
        let Some(exchange) = self.exchange.as_mut().filter(|exchange| !exchange.awaits_authenticator) else {
            return Err(DisconnectCause::Fault(Fault::ProtocolError)); // no challenge is outstanding
        };

        exchange.rounds += 1;
        if exchange.rounds > ROUNDS_MAX {
            return Err(failure_cause(exchange));
        }

        exchange.awaits_authenticator = true;
        Ok(Effects::from([Effect::ContinueAuthentication(auth.data)]))
    }
}

/// Returns the disconnect cause for a failed exchange (MQTT-4.12.0-4, MQTT-4.12.1-2).
fn failure_cause(exchange: &Exchange) -> DisconnectCause {
    match exchange.connect {
        Some(_) => DisconnectCause::Refused(ConnectRefusal::NotAuthorized),
        None => DisconnectCause::ClosedByBroker(CloseReason::NotAuthorized),
    }
}

impl Connection {
    /// Starts the exchange for a valid CONNECT that names a method. The exchange precedes the claim and must finish
    /// within the connect timeout.
    pub(crate) fn authenticate(
        &mut self,
        mut authentication: Authentication,
        request: Box<ConnectRequest>,
        connack: Box<ConnAck>,
        deadline: Option<BootTime>,
    ) -> Effects {
        let exchange = Exchange { connect: Some((request, connack)), awaits_authenticator: true, rounds: 0, deadline };
        let data = std::mem::take(&mut authentication.start.data);
        let effects = authentication.begin(exchange, data);
        self.authentication = Some(Box::new(authentication));
        effects
    }

    /// Handles an AUTH packet from the client, before CONNACK or on an open connection.
    pub(crate) fn handle_auth(&mut self, auth: Auth, is_open: bool, now: BootTime) -> Effects {
        let within_ms = self.limits.connect_timeout_ms;
        let deadline = (within_ms > 0).then(|| now.plus_ms(within_ms));

        // AUTH requires a method in CONNECT (MQTT-4.12.0-7), and the method must not change (MQTT-4.12.0-5,
        // MQTT-4.12.1-1).
        let known = self.authentication.as_mut().filter(|known| known.start.method == auth.method);
        let Some(known) = known else { return self.end_with_fault(Fault::ProtocolError) };
        let outcome = match auth.purpose {
            AuthPurpose::Continue => known.continue_exchange(auth), // MQTT-4.12.0-3
            AuthPurpose::ReAuthenticate if is_open && known.exchange.is_none() => {
                let exchange = Exchange { connect: None, awaits_authenticator: true, rounds: 0, deadline };
                Ok(known.begin(exchange, auth.data))
            }
            AuthPurpose::ReAuthenticate | AuthPurpose::Success => Err(DisconnectCause::Fault(Fault::ProtocolError)),
        };

        outcome.unwrap_or_else(|cause| self.end(cause))
    }

    pub(crate) fn handle_auth_result(&mut self, answer: AuthStepResult) -> Effects {
        let Some(known) = self.authentication.as_mut() else { return Effects::new() };
        let Some(mut exchange) = known.exchange.take().filter(|exchange| exchange.awaits_authenticator) else {
            return Effects::new();
        };

        match answer {
            AuthStepResult::Continue(data) => {
                exchange.awaits_authenticator = false;
                known.exchange = Some(exchange);
                known.send_auth(AuthPurpose::Continue, data) // MQTT-4.12.0-2
            }
            AuthStepResult::Success(data) => match exchange.connect {
                None => known.send_auth(AuthPurpose::Success, data),
                Some((request, mut connack)) => {
                    connack.authentication = Some((known.start.method.clone(), data));
                    self.claim(request, connack)
                }
            },
            AuthStepResult::UnknownMethod if exchange.connect.is_some() => {
                self.end_with_fault(Fault::BadAuthenticationMethod)
            }
            AuthStepResult::Refused(refusal) if exchange.connect.is_some() => {
                self.end(DisconnectCause::Refused(refusal))
            }
            AuthStepResult::UnknownMethod | AuthStepResult::Refused(_) => self.end(failure_cause(&exchange)),
        }
    }

    /// Returns true if an exchange is in progress and has passed its deadline.
    pub(crate) fn has_authentication_timed_out(&self, now: BootTime) -> bool {
        self.authentication.as_ref().and_then(|known| known.deadline()).is_some_and(|deadline| now >= deadline)
    }
}

impl AuthPurpose {
    /// Returns the wire encoding.
    #[must_use]
    pub fn byte(self) -> u8 {
        self as u8
    }
}
