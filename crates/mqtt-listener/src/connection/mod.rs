//! The engine of one connection: passes events to the I/O-free protocol state machine and executes its effects.
//! `waiting.rs` polls for the events.

pub(crate) mod acknowledgements;
pub(crate) mod authentication;
pub(crate) mod finish;
pub(crate) mod outbound;
pub(crate) mod pending_step;
pub(crate) mod publishing;
pub(crate) mod timer;
pub(crate) mod verdicts;
pub(crate) mod waiting;

use crate::{
    connection::{
        acknowledgements::Acknowledgements,
        authentication::Authentication,
        outbound::{NotSent, Outbound},
        pending_step::{HoldingBack, PendingStep},
        publishing::Slowed,
        timer::Timer,
        verdicts::Verdicts,
        waiting::{has_ended, poll_ended},
    },
    refused::Asking,
    transport::socket::SocketClosed,
};
use rollcall_broker::{Broker, ClosingSignal, HeldClaim, OpenSocket, Peer};
use rollcall_session::{ConnectRequest, Connection, Effect, Ending, Event, Order, Outgoing, Packet};
use rollcall_types::BootTime;
use std::{collections::VecDeque, future::poll_fn, sync::Arc};

/// Owns the state of one connection. The field order is the drop order: the socket, then the claim, then the entry in
/// the count of open sockets.
pub(crate) struct Engine {
    pub(crate) outbound: Outbound,
    pub(crate) closed: SocketClosed,
    pub(crate) session: Connection,
    pub(crate) timer: Timer,
    pub(crate) slowed: Option<Box<Slowed>>,
    /// How often the throttled publish was rejected by a full queue.
    pub(crate) queue_full_retries: u8,
    /// When reading from the client was paused; `None` while the client is being read.
    pub(crate) unread_since: Option<BootTime>,
    pub(crate) first: Option<Box<PendingStep>>,
    /// Set while a SUBSCRIBE is in progress.
    holding_back: Option<HoldingBack>,
    pub(crate) verdicts: Verdicts,
    pub(crate) acknowledgements: Acknowledgements,
    /// The number of consecutive session packets sent without polling other event sources.
    pub(crate) sent_in_a_row: u8,
    pub(crate) held: Option<HeldClaim>,
    pub(crate) socket: OpenSocket,
    /// Whether the socket was evicted before CONNACK to free capacity for new sockets.
    pub(crate) is_crowded_out: bool,
    pub(crate) closing: ClosingSignal,
    pub(crate) peer: Peer,
    pub(crate) broker: Arc<Broker>,
    /// Set only for a client that specified an authentication method.
    pub(crate) authentication: Option<Box<Authentication>>,
    /// The client id and username of a connecting client, kept until admission is decided.
    pub(crate) asking: Option<Box<Asking>>,
}

/// What the engine does next, after it has executed all synchronous effects of an event.
enum Step {
    /// Wait for the next event.
    Wait,
    /// Request admission from the broker; the result is the next event.
    Admit(Box<ConnectRequest>),
    /// Close the connection.
    End(Ending),
}

/// The arguments of [`Engine::new`].
pub(crate) struct Dependencies {
    pub(crate) outbound: Outbound,
    pub(crate) closed: SocketClosed,
    pub(crate) session: Connection,
    pub(crate) socket: OpenSocket,
    pub(crate) closing: ClosingSignal,
    pub(crate) peer: Peer,
    pub(crate) broker: Arc<Broker>,
}

impl Engine {
    pub(crate) fn new(parts: Dependencies) -> Self {
        Engine {
            outbound: parts.outbound,
            closed: parts.closed,
            session: parts.session,
            timer: Timer::default(),
            slowed: None,
            queue_full_retries: 0,
            unread_since: None,
            first: None,
            holding_back: None,
            verdicts: Verdicts::default(),
            acknowledgements: Acknowledgements::default(),
            sent_in_a_row: 0,
            held: None,
            socket: parts.socket,
            is_crowded_out: false,
            closing: parts.closing,
            peer: parts.peer,
            broker: parts.broker,
            authentication: None,
            asking: None,
        }
    }

    /// Serves the connection until it ends. Futures that run only once are boxed to keep idle connections small,
    /// because a task is as large as the largest future that it awaits inline.
    pub(crate) async fn run(mut self) {
        self.rearm();
        let mut event = Box::pin(self.before_connack()).await;
        loop {
            event = match self.step(event) {
                // No claim yet: an exchange of AUTH packets comes first.
                Step::Wait if self.held.is_none() => Box::pin(self.before_connack()).await,
                Step::Wait => self.next_event().await,
                Step::Admit(request) => Box::pin(self.admit(request)).await,
                Step::End(ending) => return Box::pin(self.finish(ending)).await,
            };
        }
    }

    pub(crate) fn now(&self) -> BootTime {
        self.broker.lease.now()
    }

    pub(crate) fn rearm(&mut self) {
        if let Some(deadline) = self.session.next_deadline()
            && self.timer.is_later_than(deadline)
        {
            self.timer.arm(deadline, self.now());
        }
    }

    pub(crate) fn closing_order(&self) -> Order {
        if self.broker.sockets.is_draining() { Order::Shutdown } else { Order::NodeLost }
    }

    /// Processes one event and its effects. During a SUBSCRIBE, live messages are held back until the retained messages
    /// are sent.
    fn step(&mut self, event: Event) -> Step {
        if matches!(event, Event::Packet(Packet::Subscribe(_))) {
            self.holding_back = self.outbound.connection().map(|connection| HoldingBack::new(&self.broker, connection));
        }
        let step = self.carry_out(event);
        // Keep the hold while the subscription is announced to other nodes: retained messages are requested only with
        // the SUBACK.
        if !matches!(self.first.as_deref(), Some(PendingStep::Subscribe { .. })) {
            self.holding_back = None;
        }
        step
    }

    fn carry_out(&mut self, event: Event) -> Step {
        let now = self.now();
        let mut effects = VecDeque::from(self.handle(event, now));
        while let Some(effect) = effects.pop_front() {
            let next = match effect {
                Effect::End(ending) => return Step::End(ending),
                // The state machine emits no effect after `Admit`.
                Effect::Admit(request) => return Step::Admit(request),
                Effect::LimitReached(limit) => {
                    self.broker.publisher.limit_reached(limit);
                    None
                }
                Effect::BeginAuthentication(asked) => self.begin_authentication(*asked),
                Effect::ContinueAuthentication(data) => {
                    self.continue_authentication(data);
                    None
                }
                Effect::Send(outgoing) => self.send(&outgoing),
                Effect::Publish { message, receipt } => self.publish(&message, receipt),
                Effect::Subscribe { packet_id, subscription_id, user, filters } => {
                    self.subscribe(packet_id, subscription_id, &user, filters)
                }
                Effect::SendRetained { subscription_id, filters } => {
                    if let Some(connection) = self.outbound.connection() {
                        self.broker.retained.send_retained(connection, subscription_id, filters);
                    }
                    None
                }
                Effect::Unsubscribe { packet_id, filters, user } => self.unsubscribe(packet_id, filters, user),
            };
            if let Some(event) = next {
                for effect in self.handle(event, now).into_iter().rev() {
                    effects.push_front(effect);
                }
            }
        }
        Step::Wait
    }

    fn handle(&mut self, event: Event, now: BootTime) -> Vec<Effect> {
        match self.outbound.gate.connection() {
            Some(connection) if event.concerns_session() => {
                let verdict = match &event {
                    Event::Published { receipt, verdict } => Some((*receipt, *verdict)),
                    _ => None,
                };
                let (effects, is_held) = connection.with_session(|session| {
                    let is_held = session.is_some();
                    (self.session.handle(event, session, now), is_held)
                });
                // The session has moved to a newer connection or is being handed over to another node. It still needs
                // the outcome.
                if let Some((receipt, verdict)) = verdict.filter(|_| !is_held) {
                    self.broker.publisher.settle_late(connection, receipt, verdict);
                }
                effects
            }
            _ => self.session.handle(event, None, now),
        }
    }

    /// Waits for the claim. Aborts if the node closes its sockets, or if the client is gone and no packets are buffered
    /// after its CONNECT (a client need not wait for CONNACK: MQTT 5.0, 3.1.4). Aborting drops the claim's future, and
    /// the presence store releases the claim if it is still granted.
    async fn admit(&mut self, request: Box<ConnectRequest>) -> Event {
        let proved = self.take_proved();
        self.asking = Some(Box::new(Asking::from(&*request)));
        let io = &self.outbound.io;
        let result = tokio::select! {
            biased;
            result = self.broker.connector.connect_as(*request, self.peer.clone(), proved) => result,
            () = self.closing.closing() => return Event::Order(self.closing_order()),
            () = poll_fn(|cx| poll_ended(io, cx)) => return Event::PeerGone,
        };
        match result {
            Err(refusal) => Event::Refused(refusal),
            Ok(held) => {
                self.outbound.gate.guard(held.connection().clone());
                let may_send = held.connection().may_send();
                let session_present = held.session_present();
                if held.connection().with_session(|session| session.is_some_and(|session| session.expiry_s() == 0)) {
                    self.session.session_is_not_kept();
                }
                self.held = Some(held);
                self.asking = None;
                if has_ended(&self.outbound.io) {
                    Event::PeerGone
                } else if may_send {
                    Event::Admitted { session_present }
                } else {
                    self.shut()
                }
            }
        }
    }

    /// Returns the event for a closed gate: the broker's close reason if there is one, otherwise loss of the lease.
    fn shut(&self) -> Event {
        let ordered = self.outbound.connection().and_then(|connection| connection.ordered());
        Event::Order(ordered.unwrap_or(Order::NodeLost))
    }

    /// Sends a packet. A PUBACK or PUBCOMP may be deferred until the client's pending messages are sent.
    pub(crate) fn send(&mut self, outgoing: &Outgoing) -> Option<Event> {
        let connection = self.outbound.connection();
        let owes_messages = || connection.is_some_and(|connection| connection.owes_messages());
        if self.acknowledgements.postpone(outgoing, owes_messages) { None } else { self.send_now(outgoing) }
    }

    pub(crate) fn send_now(&mut self, outgoing: &Outgoing) -> Option<Event> {
        if let Outgoing::PubRec(_, code) = outgoing
            && code.byte() >= 0x80
            && self.session.is_slowed_by_not_reading()
        {
            // MQTT 3 has no reason code, so the client would read this PUBREC as success. Disconnect instead, so that
            // it resends the message.
            return Some(Event::Order(Order::NodeLost));
        }
        let is_connack = matches!(outgoing, Outgoing::ConnAck(_));
        match self.outbound.send(outgoing) {
            Ok(()) => {
                if is_connack {
                    self.socket.admitted();
                }
                None
            }
            // Packets that the client sent before the close, especially DISCONNECT, must still be processed. The read
            // path reports the close after them.
            Err(NotSent::Closed) => None,
            Err(NotSent::Shut) => Some(self.shut()),
            // A client whose maximum packet size is too small for CONNACK or AUTH cannot be served.
            Err(NotSent::TooLarge) if is_connack || matches!(outgoing, Outgoing::Auth(_)) => Some(Event::PeerGone),
            // Only a PUBLISH may be dropped (MQTT-3.1.2-25). The client would wait forever for any other packet.
            Err(NotSent::TooLarge) => {
                let Outgoing::Publish(publish) = outgoing else { return Some(Event::AnswerTooLarge) };
                self.broker.publisher.dropped_too_large();
                if let Some(connection) = self.outbound.connection() {
                    connection.with_session(|session| session.map(|session| session.not_sent(publish)));
                }
                None
            }
        }
    }
}
