//! The protocol state machine of one connection.
//!
//! Between CONNECT and CONNACK, the broker admits the client: it authenticates the client and claims its id, which
//! commits to the cluster that this node serves the client.

pub(crate) mod authentication;
pub(crate) mod connect;
pub(crate) mod keep_alive;
pub(crate) mod publishing;

use crate::{
    ClientLimit, CloseReason, ConnAck, Connect, ConnectRefusal, ConnectRequest, DecodeFault, DisconnectCause, Effect,
    Effects, Event, Fault, KeepAlive, Limits, Outgoing, Packet, Phase, ReasonCode, RequestedSubscription,
    RetainHandling, Session, Subscribe, SubscribeResult, UserProperties, alias::IncomingAliases,
    connection::authentication::Authentication, disconnect::disconnect_plan, state::window::AckResult,
};
use rollcall_types::{BootTime, ClientId, Protocol, TopicFilterError, check_topic_filter};
use std::{
    num::{NonZeroU16, NonZeroU32},
    sync::Arc,
};

/// The state of one connection, from the opening of its socket until it closes.
///
/// The caller passes in events and performs the returned effects in order. After [`Effect::End`], all events are
/// ignored.
#[derive(Clone, Debug)]
pub struct Connection {
    pub(crate) limits: Arc<Limits>,
    state: State,
    seed: u128,
    pub(crate) protocol: Option<Protocol>,
    keep_alive: KeepAlive,
    is_reading_ahead: bool,
    session_expiry_s: u32,
    pub(crate) aliases: IncomingAliases,
    /// Set if CONNECT named an authentication method.
    pub(crate) authentication: Option<Box<Authentication>>,
}

#[derive(Clone, Debug)]
enum State {
    AwaitingConnect {
        deadline: Option<BootTime>,
    },
    /// Enhanced authentication is in progress.
    Authenticating,
    /// The broker is authenticating the client and claiming its id. Holds the CONNACK to send if that succeeds.
    Claiming(Box<ConnAck>),
    Open,
    Ended,
}

impl Connection {
    /// Creates the state for a socket opened at `now`. `seed` is 128 random bits, used to generate a client id if the
    /// client sends none.
    #[must_use]
    pub fn new(limits: Arc<Limits>, seed: u128, now: BootTime) -> Self {
        let deadline = (limits.connect_timeout_ms > 0).then(|| now.plus_ms(limits.connect_timeout_ms));
        Connection {
            limits,
            state: State::AwaitingConnect { deadline },
            seed,
            protocol: None,
            keep_alive: KeepAlive::new(0, now),
            is_reading_ahead: false,
            session_expiry_s: 0,
            aliases: IncomingAliases::default(),
            authentication: None,
        }
    }

    /// Returns when the caller should next send [`Event::Tick`], or `None` if no timer is needed. The deadline moves
    /// earlier only when CONNACK is sent, AUTH is handled, or the keep-alive is shortened.
    #[must_use]
    pub fn next_deadline(&self) -> Option<BootTime> {
        match &self.state {
            State::AwaitingConnect { deadline } => *deadline,
            State::Authenticating => self.authentication_deadline(),
            State::Open => match (self.keep_alive.deadline(), self.authentication_deadline()) {
                (Some(keep_alive), Some(authentication)) => Some(keep_alive.min(authentication)),
                (keep_alive, authentication) => keep_alive.or(authentication),
            },
            State::Claiming(_) | State::Ended => None,
        }
    }

    /// Sets whether the caller reads packets into a buffer before it handles them. Such packets may be handled long
    /// after they arrived, so they do not restart the keep-alive. The caller reports their arrival with
    /// [`Self::record_activity`].
    pub fn set_reading_ahead(&mut self, is_reading_ahead: bool) {
        self.is_reading_ahead = is_reading_ahead;
    }

    pub fn record_activity(&mut self, at: BootTime) {
        self.keep_alive.record_activity(at);
    }

    /// Postpones the deadlines by the time for which the connection was frozen, because its node was paused.
    pub fn postpone_deadlines(&mut self, paused_ms: u64) {
        self.keep_alive.postpone(paused_ms);

        if let Some(authentication) = &mut self.authentication {
            authentication.postpone_deadline(paused_ms);
        }
    }

    /// Returns how long the client may be silent, or `None` if keep-alive is disabled.
    #[must_use]
    pub fn keep_alive_timeout_ms(&self) -> Option<u64> {
        self.keep_alive.timeout_ms()
    }

    /// Extends one of the node's fixed timeouts, so that it does not close the connection before the keep-alive would.
    #[must_use]
    pub fn extend_to_keep_alive(&self, timeout_ms: u64) -> u64 {
        match self.keep_alive.timeout_ms() {
            Some(keep_alive_ms) if !self.limits.transport_timeouts => timeout_ms.max(keep_alive_ms),
            _ => timeout_ms,
        }
    }

    fn authentication_deadline(&self) -> Option<BootTime> {
        self.authentication.as_ref().and_then(|authentication| authentication.deadline())
    }

    /// Returns the protocol version, or `None` before CONNECT.
    #[must_use]
    pub fn protocol(&self) -> Option<Protocol> {
        self.protocol
    }

    /// Returns true if CONNACK was sent and the connection has not ended.
    #[must_use]
    pub fn is_open(&self) -> bool {
        matches!(self.state, State::Open)
    }

    /// Makes CONNACK announce a session expiry of 0, regardless of what the client requested. Call this before
    /// [`Event::Admitted`].
    pub fn announce_transient_session(&mut self) {
        if let State::Claiming(connack) = &mut self.state
            && self.session_expiry_s > 0
        {
            connack.session_expiry_s = Some(0);
        }
    }

    /// Makes CONNACK announce this client id to a client that sent none. Call this before [`Event::Admitted`].
    pub fn announce_client_id(&mut self, client_id: &ClientId) {
        if let State::Claiming(connack) = &mut self.state
            && let Some(assigned) = &mut connack.assigned_client_id
        {
            client_id.as_str().clone_into(assigned);
        }
    }

    /// Returns true if the broker throttles this client by pausing reads. MQTT 3 has no "quota exceeded" reason code.
    #[must_use]
    pub fn is_throttled_by_pausing(&self) -> bool {
        self.protocol != Some(Protocol::V5)
    }

    /// Handles one event and returns the effects that the caller must perform.
    ///
    /// Pass the client's `session` from admission on, for as long as this connection serves it. With `None`, for
    /// example after a takeover, the session is not modified. Only events for which [`Event::needs_session`] is true
    /// need the session.
    pub fn handle(&mut self, event: Event, session: Option<&mut Session>, now: BootTime) -> Effects {
        if matches!(self.state, State::Ended) {
            return Effects::new();
        }

        match event {
            Event::Packet(packet) => self.handle_packet(packet, session, now),
            Event::Undecodable(fault) => self.handle_decode_fault(fault),
            Event::ConnectionLost => self.end(DisconnectCause::ConnectionLost),
            Event::Tick => self.tick(now),
            // Part of a packet has arrived, which counts as activity for the keep-alive.
            Event::TickDuringPacket(last_bytes_at) => {
                self.keep_alive.record_activity(last_bytes_at);
                self.tick(now)
            }
            Event::ResponseTooLarge => self.end(DisconnectCause::ResponseTooLarge),
            Event::Admitted { session_present } => self.handle_admitted(session_present, now),
            Event::Refused(refusal) => self.end(DisconnectCause::Refused(refusal)),
            Event::Published { receipt, outcome } => self.handle_publish_result(receipt, outcome, session),
            Event::Subscribed { packet_id, subscription_id, filters, results } => {
                handle_subscribed(packet_id, subscription_id, filters, results)
            }
            Event::Unsubscribed { packet_id, results } => send(Outgoing::UnsubAck(packet_id, results)),
            Event::Authenticated(result) => self.handle_auth_result(result),
            Event::KeepAliveChanged(keep_alive_s) => {
                self.keep_alive.change(keep_alive_s, now);
                Effects::new()
            }
            Event::Close(reason) => self.end(DisconnectCause::ClosedByBroker(reason)),
        }
    }

    /// Returns the disconnect to report if the caller cannot continue, for example because its task was dropped.
    #[must_use]
    pub fn plan_for_abort(&self) -> crate::DisconnectPlan {
        disconnect_plan(DisconnectCause::ConnectionLost, self.phase(), self.protocol)
    }

    fn phase(&self) -> Phase {
        match self.state {
            State::AwaitingConnect { .. } => Phase::AwaitingConnect,
            State::Claiming(_) | State::Authenticating => Phase::Claiming,
            State::Open | State::Ended => Phase::Open,
        }
    }

    pub(crate) fn end(&mut self, cause: DisconnectCause) -> Effects {
        let plan = disconnect_plan(cause, self.phase(), self.protocol);
        self.state = State::Ended;
        Effects::from([Effect::End(plan)])
    }

    #[must_use]
    pub fn limits(&self) -> &Limits {
        &self.limits
    }

    /// Returns the topic that one of the client's aliases stands for.
    #[must_use]
    pub fn topic_of_alias(&self, alias: u16) -> Option<&str> {
        self.aliases.topic_of(alias)
    }

    pub(crate) fn end_with_fault(&mut self, fault: Fault) -> Effects {
        self.end(DisconnectCause::Fault(fault))
    }

    /// Ends the connection with a fault, and first reports the exceeded limit that caused it, if any.
    pub(crate) fn end_with_limit_fault(&mut self, exceeded_limit: Option<ClientLimit>, fault: Fault) -> Effects {
        exceeded_limit.map(Effect::LimitReached).into_iter().chain(self.end_with_fault(fault)).collect()
    }

    fn handle_decode_fault(&mut self, fault: DecodeFault) -> Effects {
        let exceeded_limit = matches!(fault, DecodeFault::TooLarge(_)).then_some(ClientLimit::PacketBytes);
        let limit_effect = exceeded_limit.map(Effect::LimitReached);
        let end_effects = self.end(DisconnectCause::Undecodable(fault));
        limit_effect.into_iter().chain(end_effects).collect()
    }

    /// Ends the connection if one of its deadlines has passed.
    fn tick(&mut self, now: BootTime) -> Effects {
        match &self.state {
            State::AwaitingConnect { deadline: Some(deadline) } if now >= *deadline => {
                self.end(DisconnectCause::ConnectTimedOut)
            }
            State::Authenticating if self.has_authentication_timed_out(now) => {
                self.end(DisconnectCause::ConnectTimedOut)
            }
            // The client has not completed a re-authentication in time. There is no close reason for that, so the
            // connection is closed as if a permission had been revoked.
            State::Open if self.has_authentication_timed_out(now) => {
                self.end(DisconnectCause::ClosedByBroker(CloseReason::NotAuthorized))
            }
            State::Open if self.keep_alive.has_expired(now) => self.end(DisconnectCause::KeepAliveExpired),
            _ => Effects::new(),
        }
    }

    /// Handles a packet from the client, and ends the connection if the current state does not allow that packet.
    fn handle_packet(&mut self, packet: Packet, session: Option<&mut Session>, now: BootTime) -> Effects {
        if !self.is_reading_ahead {
            self.keep_alive.record_activity(now);
        }

        match (&self.state, packet) {
            (State::AwaitingConnect { .. }, Packet::Connect(connect)) => self.connect(*connect),
            (State::AwaitingConnect { .. }, _) => self.end_with_fault(Fault::ConnectMissing),
            (_, Packet::Connect(_)) => self.end_with_fault(Fault::SecondConnect),
            // The caller reads no packets while the claim is in flight, so a packet in this state is out of order.
            (State::Claiming(_), _) => self.end_with_fault(Fault::ProtocolError),
            (State::Authenticating, Packet::Disconnect { reason, .. }) => {
                self.end(DisconnectCause::ClientDisconnected(reason))
            }
            (state, Packet::Auth(auth)) => {
                let is_open = matches!(state, State::Open);
                self.handle_auth(*auth, is_open, now)
            }
            (State::Authenticating, _) => self.end_with_fault(Fault::ProtocolError), // MQTT-3.1.2-30
            (_, packet) => self.handle_packet_when_open(packet, session),
        }
    }

    /// Handles the first CONNECT: validates it, prepares the CONNACK, and starts enhanced authentication or the claim.
    fn connect(&mut self, mut connect: Connect) -> Effects {
        self.protocol = Some(connect.protocol);
        let auth_method = connect.authentication_method.take();
        let auth_data = std::mem::take(&mut connect.authentication_data);
        let requested_keep_alive_s = connect.keep_alive_s;
        let requested_expiry_s = connect.session_expiry_s;

        // `check` consumes the packet, so the limit to report with a rejection is determined first.
        let exceeded_limit = connect::exceeded_limit(&connect, &self.limits);
        let request = match connect::check(connect, &self.limits, self.seed) {
            Ok(request) => request,
            Err(fault) => return self.end_with_limit_fault(exceeded_limit, fault),
        };

        // If a limit has overridden an MQTT 5 client's session expiry or keep-alive, report that limit as reached.
        let mut effects = Effects::new();
        if self.protocol == Some(Protocol::V5) {
            if request.session_expiry_s != requested_expiry_s {
                effects.push(Effect::LimitReached(ClientLimit::SessionExpiry));
            }
            if request.keep_alive_s != requested_keep_alive_s {
                effects.push(Effect::LimitReached(ClientLimit::KeepAlive));
            }
        }

        // The keep-alive timer starts when CONNACK is sent, so its start time here is only a placeholder.
        self.keep_alive = KeepAlive::new(request.keep_alive_s, BootTime::default());
        self.session_expiry_s = request.session_expiry_s;

        // The CONNACK is prepared now, and sent once the claim is granted.
        let connack = Box::new(self.connack(&request, requested_keep_alive_s, requested_expiry_s));
        let request = Box::new(request);

        // With an authentication method, an exchange of AUTH packets precedes the claim.
        let next_step = match auth_method {
            None => self.claim(request, connack),
            Some(auth_method) => {
                let authentication = Authentication::new(auth_method, auth_data, &request);

                // The state is still `AwaitingConnect`, so this is the connect timeout. It also limits the exchange.
                let connect_deadline = self.next_deadline();
                self.state = State::Authenticating;
                self.authenticate(authentication, request, connack, connect_deadline)
            }
        };
        effects.extend(next_step);
        effects
    }

    /// Asks the caller to admit the client, and keeps the CONNACK until it has done so.
    pub(crate) fn claim(&mut self, request: Box<ConnectRequest>, connack: Box<ConnAck>) -> Effects {
        self.state = State::Claiming(connack);
        Effects::from([Effect::Admit(request)])
    }

    /// Builds the CONNACK for an accepted CONNECT. It includes the keep-alive and the session expiry only if they
    /// differ from the requested values. `session_present` is set later, on admission.
    fn connack(&self, request: &ConnectRequest, requested_keep_alive_s: u16, requested_expiry_s: u32) -> ConnAck {
        ConnAck {
            code: ReasonCode::Success,
            session_present: false,
            assigned_client_id: request.assigned.then(|| request.client_id.as_str().to_owned()),
            server_keep_alive_s: (request.keep_alive_s != requested_keep_alive_s).then_some(request.keep_alive_s),
            session_expiry_s: (request.session_expiry_s != requested_expiry_s).then_some(request.session_expiry_s),
            receive_maximum: self.limits.receive_maximum,
            packet_bytes_max: self.limits.packet_bytes_max,
            topic_alias_maximum: self.limits.topic_alias_maximum,
            authentication: None,
            reason_string: "",
        }
    }

    /// Opens the connection and sends the prepared CONNACK. Has no effect unless a claim was in flight.
    fn handle_admitted(&mut self, session_present: bool, now: BootTime) -> Effects {
        match std::mem::replace(&mut self.state, State::Open) {
            State::Claiming(mut connack) => {
                connack.session_present = session_present;
                self.keep_alive.record_activity(now);
                send(Outgoing::ConnAck(connack))
            }
            previous_state => {
                self.state = previous_state;
                Effects::new()
            }
        }
    }

    fn handle_packet_when_open(&mut self, packet: Packet, session: Option<&mut Session>) -> Effects {
        match packet {
            Packet::Publish(publish) => self.publish(publish, session),
            Packet::Subscribe(subscribe) => self.subscribe(subscribe),
            Packet::Unsubscribe { packet_id, filters, user } => self.unsubscribe(packet_id, filters, user),
            Packet::PingReq => {
                // A message that the client has rejected with an error code must not be resent (MQTT-4.4.0-2). PINGRESP
                // waits until the inbox, the replicated session, has committed any such rejection. A client that
                // receives PINGRESP therefore knows that its earlier rejections are durable.
                let is_response_deferred = session.is_some_and(Session::defer_ping);
                if is_response_deferred { Effects::new() } else { send(Outgoing::PingResp) }
            }
            Packet::Disconnect { reason, session_expiry_s } => self.disconnect(reason, session_expiry_s, session),
            Packet::PubAck(_)
            | Packet::PubAckError(_)
            | Packet::PubRec { .. }
            | Packet::PubRel(_)
            | Packet::PubComp(_) => match session {
                Some(session) => self.handle_ack(packet, session),
                None => Effects::new(),
            },
            Packet::Auth(_) | Packet::ServerOnly | Packet::Connect(_) => self.end_with_fault(Fault::ProtocolError),
        }
    }

    /// Applies PUBACK, PUBREC, PUBREL or PUBCOMP to the session, and returns the next packet of the handshake, if any.
    fn handle_ack(&mut self, packet: Packet, session: &mut Session) -> Effects {
        // `response_if_unknown` is sent if no message in flight has the packet id.
        let (ack_result, response_if_unknown) = match packet {
            Packet::PubAck(packet_id) | Packet::PubAckError(packet_id) => {
                let is_refused = matches!(packet, Packet::PubAckError(_));
                (session.puback(packet_id, is_refused), None)
            }
            Packet::PubComp(packet_id) => (session.pubcomp(packet_id), None),
            Packet::PubRec { packet_id, refused } => {
                // Respond to a PUBREC for an unknown packet id with PUBREL, so that the client can discard its state. A
                // PUBREC with an error code needs no response, because it ends the QoS 2 handshake.
                let pubrel = Outgoing::PubRel(packet_id, ReasonCode::PacketIdentifierNotFound);
                (session.pubrec(packet_id, refused), (!refused).then_some(pubrel))
            }
            Packet::PubRel(packet_id) => (AckResult::Done(session.pubrel(packet_id)), None),
            _ => return Effects::new(),
        };

        match ack_result {
            AckResult::Done(response) => response.map(send).unwrap_or_default(),
            AckResult::Unknown => response_if_unknown.map(send).unwrap_or_default(),
            AckResult::UnexpectedType => self.end_with_fault(Fault::ProtocolError),
        }
    }

    /// Handles DISCONNECT. If CONNECT set a session expiry of 0, DISCONNECT must not raise it (MQTT 5.0, 3.14.2.2.2).
    fn disconnect(&mut self, reason: u8, expiry_s: Option<u32>, session: Option<&mut Session>) -> Effects {
        if self.session_expiry_s == 0 && expiry_s.is_some_and(|seconds| seconds > 0) {
            return self.end_with_fault(Fault::ProtocolError);
        }

        if let (Some(requested_s), Some(session)) = (expiry_s, session) {
            // The limits date from CONNECT. A limit that was raised since then may have extended the session.
            let already_granted_s = requested_s.min(session.expiry_s());
            session.set_expiry(self.limits.session_expiry_s(requested_s).max(already_granted_s));
        }

        self.end(DisconnectCause::ClientDisconnected(reason))
    }

    /// Validates a SUBSCRIBE and passes it to the caller. Each filter is paired with the reason code that refuses it,
    /// if any. A malformed filter ends the connection.
    fn subscribe(&mut self, subscribe: Subscribe) -> Effects {
        if subscribe.filters.is_empty() {
            return self.end_with_fault(Fault::ProtocolError); // MQTT-3.8.3-2
        }

        let mut filters = Vec::with_capacity(subscribe.filters.len());
        let mut effects = Effects::new();
        for requested in subscribe.filters {
            if let Err(fault) = check_filter(&requested.filter) {
                return self.end_with_fault(fault);
            }
            if requested.no_local && rollcall_types::split_shared(&requested.filter).is_some() {
                return self.end_with_fault(Fault::ProtocolError); // MQTT-3.8.3-4
            }

            // A filter that exceeds a limit is refused on its own, without closing the connection.
            let exceeded_limit = self.limits.exceeded_topic_limit(&requested.filter);
            effects.extend(exceeded_limit.map(Effect::LimitReached));
            let refusal_code = exceeded_limit.map(|_| ReasonCode::TopicFilterInvalid);
            filters.push((requested, refusal_code));
        }

        let Subscribe { packet_id, subscription_id, user, .. } = subscribe;
        effects.push(Effect::Subscribe { packet_id, subscription_id, user, filters });
        effects
    }

    fn unsubscribe(&mut self, packet_id: NonZeroU16, filters: Vec<String>, user: UserProperties) -> Effects {
        if filters.is_empty() {
            return self.end_with_fault(Fault::ProtocolError); // MQTT-3.10.3-2
        }

        for filter in &filters {
            if let Err(fault) = check_filter(filter) {
                return self.end_with_fault(fault);
            }
        }

        Effects::from([Effect::Unsubscribe { packet_id, filters, user }])
    }
}

fn check_filter(filter: &str) -> Result<(), Fault> {
    match check_topic_filter(filter) {
        Ok(()) => Ok(()),
        Err(TopicFilterError::ShareNameEmpty | TopicFilterError::ShareNameWildcard) => Err(Fault::ProtocolError),
        Err(_) => Err(Fault::TopicFilterMalformed),
    }
}

impl RetainHandling {
    /// Returns true if retained messages must be sent for this result (MQTT 5.0, 3.3.1.3). Shared subscriptions never
    /// get them.
    #[must_use]
    pub fn sends_retained(self, filter: &str, result: &SubscribeResult) -> bool {
        let SubscribeResult::Granted { is_new, .. } = *result else { return false };
        match self {
            _ if rollcall_types::split_shared(filter).is_some() => false,
            RetainHandling::AtSubscribe => true,
            RetainHandling::AtNewSubscribe => is_new,
            RetainHandling::Never => false,
        }
    }
}

/// Returns the effects that send SUBACK and then the retained messages.
fn handle_subscribed(
    packet_id: NonZeroU16,
    subscription_id: Option<NonZeroU32>,
    filters: Vec<RequestedSubscription>,
    results: Vec<SubscribeResult>,
) -> Effects {
    let filters_for_retained: Vec<_> = filters
        .into_iter()
        .zip(&results)
        .filter(|(requested, result)| requested.retain_handling.sends_retained(&requested.filter, result))
        .map(|(requested, _)| requested)
        .collect();

    let mut effects = send(Outgoing::SubAck(packet_id, results));
    if !filters_for_retained.is_empty() {
        effects.push(Effect::SendRetained { subscription_id, filters: filters_for_retained });
    }
    effects
}

pub(crate) fn send(outgoing: Outgoing) -> Effects {
    Effects::from([Effect::Send(outgoing)])
}

/// Lets callers convert the reason for rejecting a CONNECT directly into an event for the state machine.
impl From<ConnectRefusal> for Event {
    fn from(refusal: ConnectRefusal) -> Self {
        Event::Refused(refusal)
    }
}

impl From<CloseReason> for Event {
    fn from(reason: CloseReason) -> Self {
        Event::Close(reason)
    }
}
