//! The engine of one connection: passes events to the I/O-free protocol state machine and executes its effects.
//! `polling.rs` polls for the events.
//!
//! The *claim* is the replicated record that this connection owns its client id. The *gate* is the check before every
//! outgoing packet that the claim and this node's lease are still valid. A `Mutant` is a deliberate bug that only tests
//! switch on.
//!
//! `Engine::session` is the protocol state machine. `transport.connection()` is the broker's handle for the connection.
//! It exists once the claim is granted, and gives access to the client's MQTT session.

pub(crate) mod acknowledgements;
pub(crate) mod authentication;
mod budget;
pub(crate) mod finish;
mod message_traces;
mod packet_trace;
mod pause;
pub(crate) mod pending_step;
mod pipeline;
pub(crate) mod polling;
pub(crate) mod publish_outcomes;
mod read_ahead;
pub(crate) mod requests;
mod retained_wait;
mod sending;
pub(crate) mod timer;
mod violations;

use crate::{
    connection::{
        acknowledgements::DeferredAcks,
        authentication::Authentication,
        budget::Budget,
        message_traces::TracedInFlight,
        packet_trace::PacketTracer,
        pending_step::{LiveMessageHold, PendingStep},
        pipeline::Pipeline,
        polling::{is_closed_and_empty, poll_closed_and_empty},
        publish_outcomes::PendingOutcomes,
        read_ahead::ReadAhead,
        requests::Throttled,
        retained_wait::RetainedOrder,
        sending::SendError,
        timer::Timer,
        violations::record_oversized_delivery,
    },
    refused::{ConnectingClient, explain_refusal},
    transport::Transport,
};
use rollcall_broker::{Broker, ClosingSignal, HeldClaim, OpenSocket, Peer, TraceEvent};
use rollcall_contracts::{RejectionReason, mutants::Mutant};
use rollcall_session::{
    AuthExchangeStart, ClientLimit, CloseReason, Connect, ConnectRequest, Connection, DisconnectPlan, Effect, Effects,
    Event, Outgoing, Packet,
};
use rollcall_types::BootTime;
use std::{future::poll_fn, sync::Arc};

/// MQTT 5 reason codes from this value on are failures.
const FAILURE_CODE_MIN: u8 = 0x80;
/// Publishers wait for the lock meanwhile.
const ACKNOWLEDGEMENTS_PER_LOCK: usize = 32;

/// Owns the state of one connection. The field order is the drop order: the socket, then the claim, then the entry in
/// the count of open sockets.
pub struct Engine<T: Transport> {
    pub(crate) transport: T,
    pub(crate) session: Connection,
    pub(crate) timer: Timer,
    pub(crate) throttled: Option<Box<Throttled>>,
    /// The number of times that a full queue has rejected the publish that is being retried.
    pub(crate) queue_full_retries: u8,
    retained_order: RetainedOrder,
    /// The start of the first pause since all received packets were last processed.
    behind_since: Option<BootTime>,
    read_ahead: Option<Box<ReadAhead<T>>>,
    pub(crate) pending_step: Option<Box<PendingStep>>,
    pipeline: Option<Box<Pipeline>>,
    /// Holds back newly published messages while a SUBSCRIBE is in progress, so that retained messages are sent first.
    live_message_hold: Option<LiveMessageHold>,
    pub(crate) pending_outcomes: PendingOutcomes,
    pub(crate) deferred_acks: DeferredAcks,
    traced_in_flight: TracedInFlight,
    pub(crate) claim: Option<HeldClaim>,
    pub(crate) socket: OpenSocket,
    /// Whether the socket was evicted before CONNACK to free capacity for new sockets.
    pub(crate) is_evicted: bool,
    pub(crate) closing: ClosingSignal,
    pub(crate) peer: Peer,
    pub(crate) broker: Arc<Broker>,
    /// The state of the AUTH exchange. Set only if the client specified an authentication method.
    pub(crate) authentication: Option<Box<Authentication>>,
    /// The client id and username of a connecting client, kept until its CONNECT is accepted or rejected.
    pub(crate) connecting_client: Option<Box<ConnectingClient>>,
    /// The limit that the client exceeded with the packet that ends its connection.
    exceeded_limit: Option<ClientLimit>,
}

/// What the engine does next, after it has executed all synchronous effects of an event.
enum Step {
    /// Wait for the next event.
    Wait,
    /// Pass the CONNECT to the broker to accept or reject. The broker's decision is the next event.
    Admit(Box<ConnectRequest>),
    /// Do nothing until the node resumes.
    Freeze,
    /// Close the connection.
    End(DisconnectPlan),
}

/// The arguments of [`Engine::new`].
pub struct Dependencies<T> {
    pub transport: T,
    pub session: Connection,
    pub socket: OpenSocket,
    pub closing: ClosingSignal,
    pub peer: Peer,
    pub broker: Arc<Broker>,
}

impl<T: Transport> Engine<T> {
    pub fn new(parts: Dependencies<T>) -> Self {
        Engine {
            transport: parts.transport,
            session: parts.session,
            timer: Timer::default(),
            throttled: None,
            queue_full_retries: 0,
            retained_order: RetainedOrder::default(),
            behind_since: None,
            read_ahead: None,
            pending_step: None,
            pipeline: None,
            live_message_hold: None,
            pending_outcomes: PendingOutcomes::default(),
            deferred_acks: DeferredAcks::default(),
            traced_in_flight: TracedInFlight::default(),
            claim: None,
            socket: parts.socket,
            is_evicted: false,
            closing: parts.closing,
            peer: parts.peer,
            broker: parts.broker,
            authentication: None,
            connecting_client: None,
            exceeded_limit: None,
        }
    }

    /// Serves the connection until it ends. Futures that run only once are boxed to keep idle connections small,
    /// because a task is as large as the largest future that it awaits inline. The engine is boxed because a
    /// future has space for each argument twice.
    pub async fn run(mut self: Box<Self>) {
        let delivery = self.broker.delivery.clone();
        let mut step = Step::Wait;
        loop {
            let event = match step {
                // Without a claim, the connection still waits for its CONNECT or exchanges AUTH packets.
                Step::Wait if self.claim.is_none() => Box::pin(self.next_event_before_connack()).await,
                Step::Wait => {
                    // An accepted connection spends its time here. `poll_batch` handles the events itself, and returns
                    // only when another step is needed, such as ending the connection.
                    step = poll_fn(|cx| self.poll_batch(&delivery, cx)).await;
                    continue;
                }
                Step::Admit(request) => Box::pin(self.admit(request)).await,
                Step::Freeze => match Box::pin(self.freeze()).await {
                    Some(event) => event,
                    None => {
                        step = Step::Wait;
                        continue;
                    }
                },
                Step::End(ending) => return Box::pin(self.finish(ending)).await,
            };

            step = self.step(event, self.now());
            self.transport.flush();
        }
    }

    /// Waits while the node's lease is paused, during which no packet may be processed. That time does not count toward
    /// the connection's deadlines. Returns `None` when the node resumes, or an event that cannot wait, such as a close.
    async fn freeze(&mut self) -> Option<Event> {
        let started_at = self.now();

        // Without a claim there is no `connection`, and this returns `None` without waiting.
        let event = pause::wait(self.transport.connection()?).await;

        let now = self.now();
        self.session.postpone_deadlines(now.since(started_at));

        // `read_ahead` buffers the packets of a client whose requests must wait, and has deadlines of its own.
        if let Some(ahead) = &mut self.read_ahead {
            ahead.restart_deadlines(now);
        }
        event
    }

    pub(crate) fn now(&self) -> BootTime {
        self.broker.lease.now()
    }

    /// Makes the timer fire sooner if the state machine has an earlier deadline.
    pub(crate) fn rearm_timer(&mut self) {
        if let Some(deadline) = self.session.next_deadline()
            && self.timer.is_later_than(deadline)
        {
            self.timer.arm(deadline, self.now());
        }
    }

    pub(crate) fn node_close_reason(&self) -> CloseReason {
        if self.broker.sockets.is_draining() { CloseReason::Shutdown } else { CloseReason::NodeLost }
    }

    /// Processes one event and its effects. During a SUBSCRIBE, live messages are held back until the retained messages
    /// are sent.
    #[inline]
    fn step(&mut self, mut event: Event, now: BootTime) -> Step {
        // If the connection is ending and a DISCONNECT waits among the unprocessed packets, process that instead.
        if self.read_ahead.is_some() {
            event = self.prefer_disconnect(event);
        }

        if matches!(event, Event::Packet(Packet::Subscribe(_))) {
            self.live_message_hold =
                self.transport.connection().map(|connection| LiveMessageHold::new(&self.broker, connection));
        }

        let step = self.execute_effects(event, now);

        // Keep holding back newly published messages while the subscription is announced to other nodes. Retained
        // messages must be sent first, and they are requested only when the SUBACK is sent.
        if let Some(hold) = &self.live_message_hold {
            match self.pending_step.as_deref() {
                Some(PendingStep::Subscribe { .. } | PendingStep::Responses(_)) => hold.start_timeout(),
                _ => self.live_message_hold = None,
            }
        }

        step
    }

    /// Handles the acknowledgements at the start of the read buffer under one lock of the session, and counts them.
    fn step_through_acknowledgements(&mut self, budget: &mut Budget, now: BootTime) -> Step {
        let is_traced = !self.traced_in_flight.is_empty() || self.broker.packet_traces.is_active();
        let Some(connection) = self.transport.connection().filter(|_| !is_traced) else { return Step::Wait };

        let mut effects = Effects::new();
        connection.with_session(|mut mqtt_session| {
            self.transport.take_acknowledgements(ACKNOWLEDGEMENTS_PER_LOCK, |packet| {
                let event = Event::Packet(packet);
                budget.count_event(Some(&event));

                let more = self.session.handle(event, mqtt_session.as_deref_mut(), now);
                if !more.is_empty() {
                    effects.extend(more);
                }
            });
        });

        self.execute(effects, now)
    }

    /// Passes the event to the state machine and executes its effects.
    fn execute_effects(&mut self, event: Event, now: BootTime) -> Step {
        let effects = self.handle(event, now);
        self.execute(effects, now)
    }

    /// Executes effects in order. An effect may produce another event, which is handled before the next effect.
    #[inline(always)]
    fn execute(&mut self, mut effects: Effects, now: BootTime) -> Step {
        // Popping from the reversed list keeps the order, and copies less than an iterator does.
        effects.reverse();
        while let Some(effect) = effects.pop() {
            let next_event = match effect {
                Effect::End(ending) => return Step::End(ending),
                // The state machine emits no effect after `Admit`.
                Effect::Admit(request) => return Step::Admit(request),
                Effect::LimitReached(limit) => {
                    self.broker.publisher.count_limit_reached(limit);

                    // If the next effect ends the connection, keep the limit so that `finish` can report it.
                    let ends_connection = matches!(effects.last(), Some(Effect::End(_)));
                    self.exceeded_limit = if ends_connection { Some(limit) } else { None };
                    None
                }
                Effect::BeginAuthentication(start) => self.begin_authentication(*start),
                Effect::ContinueAuthentication(data) => {
                    self.authentication = self.authentication.take().and_then(|state| state.resume(data));
                    None
                }
                Effect::Send(outgoing) => self.send(&outgoing),
                Effect::Publish { message, receipt } => self.publish(&message, receipt),
                Effect::Subscribe { packet_id, subscription_id, user: user_properties, filters } => {
                    self.subscribe(packet_id, subscription_id, &user_properties, filters)
                }
                Effect::SendRetained { subscription_id, filters } => {
                    if let Some(connection) = self.transport.connection() {
                        self.broker.retained.send_matching(connection, subscription_id, filters);
                    }
                    None
                }
                Effect::Unsubscribe { packet_id, filters, user: user_properties } => {
                    self.begin_unsubscribe(packet_id, filters, user_properties)
                }
            };

            // Handle the resulting event first. If it admits or ends the connection, the remaining effects are dropped.
            if let Some(event) = next_event
                && let step @ (Step::Admit(_) | Step::End(_)) = self.execute_effects(event, now)
            {
                return step;
            }
        }

        Step::Wait
    }

    /// Traces the event and passes it to the state machine. The client's MQTT session is locked if the event needs it.
    fn handle(&mut self, event: Event, now: BootTime) -> Effects {
        if let Event::Packet(packet) = &event {
            self.traced_in_flight.on_acknowledgement(&self.broker, &self.transport, packet);

            // Keep the client id and username, so that a rejection of this CONNECT can name the client.
            if let Packet::Connect(connect) = packet
                && self.connecting_client.is_none()
            {
                self.connecting_client = Some(Box::new(self.identify(connect)));
            }

            if self.broker.packet_traces.is_active() {
                self.tracer().inbound(packet, &self.session);
            }
        }

        match self.transport.connection() {
            Some(connection) if event.needs_session() => {
                let publish_result = match &event {
                    Event::Published { receipt, outcome } => Some((*receipt, *outcome)),
                    _ => None,
                };

                let mut has_session = false;
                let effects = connection.with_session(|mqtt_session| {
                    has_session = mqtt_session.is_some();
                    self.session.handle(event, mqtt_session, now)
                });

                // If the connection has lost its MQTT session to a newer connection or another node, the state machine
                // could not record the result of this publish. Record it here, for the client's next connection.
                if let Some((receipt, outcome)) = publish_result
                    && !has_session
                {
                    self.broker.publisher.record_late_outcome(connection, receipt, outcome);
                }

                effects
            }
            _ => self.session.handle(event, None, now),
        }
    }

    /// Names a connecting client by the id that a client id rule will give it, or else by its own.
    fn identify(&self, connect: &Connect) -> ConnectingClient {
        let mut client = ConnectingClient::from(connect);
        let client_ids = &self.broker.authorizer.client_ids;
        let username = connect.username.as_deref();
        if let Some(expected) = client_ids.expected(&connect.client_id, username, connect.password.as_ref(), &self.peer)
        {
            client.rename(&expected);
        }

        client
    }

    /// Takes over the client id that the state machine may have generated, unless a client id rule replaces it.
    fn update_connecting_client(&mut self, client: ConnectingClient) {
        if self.connecting_client.as_ref().is_none_or(|known| !known.is_renamed) {
            self.connecting_client = Some(Box::new(client));
        }
    }

    /// Waits until the client's claim is granted or rejected. Aborts if the node closes its sockets, or if the client
    /// has disconnected and sent no packets after its CONNECT (a client need not wait for CONNACK: MQTT 5.0, 3.1.4). If
    /// the claim is granted after an abort, the presence store releases it.
    async fn admit(&mut self, request: Box<ConnectRequest>) -> Event {
        /// How long a drain waits for a CONNECT with a will. Aborting a claim in flight would publish that will.
        const DRAIN_GRACE: std::time::Duration = std::time::Duration::from_secs(2);

        let has_will = request.will.is_some();
        // Set if the client was already authenticated by an exchange of AUTH packets.
        let user = self.authentication.take().and_then(|state| state.into_user());
        self.update_connecting_client(ConnectingClient::from(&*request));

        let transport = &self.transport;
        // If the broker rejects the CONNECT, it writes the explanation into `rejection`.
        let rejection = RejectionReason::default();
        let closing = &mut self.closing;
        let sockets = &self.broker.sockets;
        let node_closing = async move {
            closing.wait().await;
            if has_will && sockets.is_draining() {
                Box::pin(tokio::time::sleep(DRAIN_GRACE)).await;
            }
        };

        let result = tokio::select! {
            biased;
            result = self.broker.connector.connect_with_account(*request, self.peer.clone(), user, &rejection) => result,
            () = node_closing => return Event::Close(self.node_close_reason()),
            () = poll_fn(|cx| poll_closed_and_empty(transport, cx)) => return Event::ConnectionLost,
        };

        match result {
            Err(refusal) => {
                if let Some(client) = &mut self.connecting_client {
                    if let Some(client_id) = rejection.client_id() {
                        client.rename(client_id);
                    }

                    client.denial = Some(explain_refusal(refusal, rejection));
                }
                Event::Refused(refusal)
            }
            Ok(claim) => self.attach_claim(claim),
        }
    }

    /// Binds a granted claim to this connection. Returns `Admitted`, or an event that ends the connection.
    fn attach_claim(&mut self, claim: HeldClaim) -> Event {
        self.transport.attach(claim.connection().clone());
        // A QUIC client's address may have changed while the claim was pending.
        self.transport.check_address();
        let may_send = claim.connection().may_send();
        let session_present = claim.session_present();

        self.session.announce_client_id(claim.connection().client_id());

        // If the session ends with this connection, CONNACK must report an expiry of 0, whatever the client requested.
        if claim.connection().with_session(|session| session.is_some_and(|session| session.expiry_s() == 0)) {
            self.session.announce_transient_session();
        }

        // From now on, a takeover waits until this task confirms that it has read all packets that have arrived.
        let is_reading = !Mutant::UnreadPacketsNotAwaited.is_on();
        claim.connection().waiting.set_reading(is_reading);
        self.claim = Some(claim);
        self.connecting_client = None;

        // The socket may have closed, or the claim ended, since the broker last checked.
        if is_closed_and_empty(&self.transport) {
            Event::ConnectionLost
        } else if may_send {
            Event::Admitted { session_present }
        } else {
            self.gate_closed_event()
        }
    }

    /// Returns the close event for a connection that may no longer send. Its reason is the one that the broker gave, if
    /// any, and otherwise the loss of the lease.
    fn gate_closed_event(&self) -> Event {
        let reason = self.transport.connection().and_then(|connection| connection.close_reason());
        Event::Close(reason.unwrap_or(CloseReason::NodeLost))
    }

    /// Sends a packet. A PUBACK or PUBCOMP may be deferred until the client's pending messages are sent.
    pub(crate) fn send(&mut self, outgoing: &Outgoing) -> Option<Event> {
        let connection = self.transport.connection();
        let owes_messages = || connection.is_some_and(|connection| connection.has_pending_messages());
        if self.deferred_acks.try_defer(outgoing, owes_messages) { None } else { self.send_now(outgoing) }
    }

    /// Encodes a packet for the next flush. Returns an event if the connection must close instead.
    pub(crate) fn send_now(&mut self, outgoing: &Outgoing) -> Option<Event> {
        // Only MQTT 3 clients are throttled by pausing, so `is_throttled_by_pausing` identifies them.
        if let Outgoing::PubRec(_, code) = outgoing
            && code.byte() >= FAILURE_CODE_MIN
            && self.session.is_throttled_by_pausing()
        {
            // MQTT 3 has no reason code, so the client would read this PUBREC as success. Disconnect instead, so that
            // it resends the message. This node is not lost; `NodeLost` closes the socket without sending a packet.
            return Some(Event::Close(CloseReason::NodeLost));
        }

        let is_connack = matches!(outgoing, Outgoing::ConnAck(_));
        match sending::send(&mut self.transport, outgoing) {
            Ok(()) => {
                if is_connack {
                    self.socket.mark_admitted();
                }

                if let Outgoing::Publish(publish) = outgoing {
                    self.traced_in_flight.on_publish(&self.broker, &self.transport, publish, TraceEvent::Sent);
                }

                if self.broker.packet_traces.is_active() {
                    self.tracer().outbound(outgoing);
                }

                None
            }
            // Ignore the closed socket here: packets that the client sent before closing, especially DISCONNECT, must
            // still be processed. The read path reports the close after those packets.
            Err(SendError::Closed) => None,
            Err(SendError::GateClosed) => Some(self.gate_closed_event()),
            // A client whose maximum packet size is too small for CONNACK or AUTH cannot be served.
            Err(SendError::TooLarge) if is_connack || matches!(outgoing, Outgoing::Auth(_)) => {
                Some(Event::ConnectionLost)
            }
            // Only a PUBLISH may be dropped for being too large (MQTT-3.1.2-25). If any other packet were dropped, the
            // client would wait for it forever.
            Err(SendError::TooLarge) => {
                let Outgoing::Publish(publish) = outgoing else { return Some(Event::ResponseTooLarge) };
                self.traced_in_flight.on_publish(&self.broker, &self.transport, publish, TraceEvent::TooLarge);
                record_oversized_delivery(&self.transport, &self.tracer(), &publish.delivery.message);

                if let Some(connection) = self.transport.connection() {
                    connection.discard_oversized(publish);
                }

                None
            }
        }
    }

    /// Starts an exchange of AUTH packets, for a CONNECT or a re-authentication. Returns an event if the result is
    /// known at once. Otherwise the authenticator's response arrives as a later event.
    fn begin_authentication(&mut self, mut start: AuthExchangeStart) -> Option<Event> {
        let data = std::mem::take(&mut start.data);
        if self.transport.connection().is_none() {
            // The exchange belongs to a CONNECT. Keep the client id and username, so that a rejection can name them.
            self.update_connecting_client(ConnectingClient::from(&start));
        }

        let connection = self.transport.connection();
        match self.broker.authorizer.begin_authentication(&start, &self.peer, connection) {
            Ok(exchange) => {
                self.authentication = Some(Authentication::step(exchange, data));
                None
            }
            Err(result) => Some(Event::Authenticated(result)),
        }
    }

    fn tracer(&self) -> PacketTracer<'_> {
        let connected = self.transport.connection().map(|connection| connection.client_id().as_str());
        let client_id = connected.or(self.connecting_client.as_ref().map(|client| &*client.client_id));
        PacketTracer { broker: &self.broker, peer: &self.peer, client_id }
    }
}
