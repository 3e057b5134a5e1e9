//! The node's end of a [`Client`]'s connection. It drives the real protocol state machine, and calls the broker in the
//! same order as `crates/mqtt/mqtt-listener/src/connection/mod.rs`, which needs real sockets.

use crate::{
    cluster::client::{Client, Wire},
    world::node::Node,
};
use futures_util::{FutureExt as _, future::BoxFuture};
use parking_lot::Mutex;
use rollcall_broker::{
    Broker, ClosingSignal, Connection, ConnectionCommand, HeldClaim, PublishProgress, SubscribeProgress,
};
use rollcall_session::{
    CloseReason, ConnectRequest, Effect, Event, Outgoing, Packet, PublishOutcome, Receipt, UserProperties,
};
use rollcall_types::{DisconnectReason, Message};
use std::{
    collections::VecDeque,
    future::poll_fn,
    net::SocketAddr,
    num::NonZeroU16,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};
use tokio::time::timeout;

/// How long the socket stays open after a DISCONNECT while the release is committed.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);

/// Serves a client on a node, or closes the connection if the node accepts no clients. `port` is the client's port.
pub(crate) fn accept(node: &Node, client: &Client, port: u16) {
    let socket = Socket(client.0.clone());
    let Some(broker) = node.member().filter(|_| node.serves()).map(|member| member.broker.clone()) else { return };
    node.spawn(async move {
        let engine = Engine {
            socket,
            peer: SocketAddr::from(([10, 0, 0, 2], port)),
            protocol: rollcall_session::Connection::new(Arc::default(), 0, broker.lease.now()),
            closing: broker.sockets.closing_signal(),
            claim: None,
            pending_step: None,
            outcomes: VecDeque::new(),
            holds_live_messages: false,
            broker,
        };
        engine.run().await;
    });
}

/// Dropping it closes the connection.
struct Socket(Arc<Mutex<Wire>>);

impl Drop for Socket {
    fn drop(&mut self) {
        self.0.lock().closed_by_node = true;
    }
}

/// An operation that must finish before the client's next request is read.
enum PendingStep {
    PreviousWill(Arc<Message>, Option<Receipt>, BoxFuture<'static, bool>),
    Publish(Option<Receipt>, BoxFuture<'static, PublishProgress>),
    Subscription(BoxFuture<'static, Event>),
}

struct Engine {
    socket: Socket,
    peer: SocketAddr,
    protocol: rollcall_session::Connection,
    closing: ClosingSignal,
    claim: Option<HeldClaim>,
    pending_step: Option<PendingStep>,
    /// The publishes that are not yet acknowledged, oldest first.
    outcomes: VecDeque<(Receipt, BoxFuture<'static, PublishOutcome>)>,
    holds_live_messages: bool,
    broker: Arc<Broker>,
}

impl Engine {
    async fn run(mut self) {
        let mut counted = self.broker.sockets.open();
        counted.mark_admitted();
        let reason = loop {
            if let Some(event) = poll_fn(|cx| self.poll_event(cx)).await
                && let Some(reason) = self.step(event).await
            {
                break reason;
            }
        };
        self.hold_live_messages(false);
        let Engine { socket, mut closing, claim, pending_step, outcomes, broker, .. } = self;
        let Some(claim) = claim else { return };
        let connection = claim.connection().clone();
        if let Some(PendingStep::PreviousWill(_, Some(receipt), _)) = &pending_step {
            broker.publisher.record_late_outcome(&connection, *receipt, PublishOutcome::Failed);
        }
        release(claim, socket, reason, &mut closing).await;
        drop(counted);
        for (receipt, outcome) in outcomes {
            if receipt.exactly_once {
                broker.publisher.record_late_outcome(&connection, receipt, outcome.await);
            }
        }
        if let Some(PendingStep::Publish(receipt, steps)) = pending_step {
            let outcome = steps.await.outcome().await;
            if let Some(receipt) = receipt {
                broker.publisher.record_late_outcome(&connection, receipt, outcome);
            }
        }
    }

    fn connection(&self) -> &Arc<Connection> {
        self.claim.as_ref().unwrap().connection()
    }

    /// Returns `Ready(None)` after progress that needs no event.
    fn poll_event(&mut self, cx: &mut Context<'_>) -> Poll<Option<Event>> {
        if self.claim.is_none() {
            return self.poll_request();
        }
        self.socket.0.lock().node_waker = Some(cx.waker().clone());
        let is_open = !self.socket.0.lock().closed_by_client;
        if let Poll::Ready(command) = self.connection().poll_next(cx, is_open) {
            return Poll::Ready(match command {
                ConnectionCommand::Close(reason) => Some(Event::Close(reason)),
                ConnectionCommand::KeepAlive(seconds) => Some(Event::KeepAliveChanged(seconds)),
                ConnectionCommand::Send(packet) => self.send(packet),
            });
        }
        if let Some(Poll::Ready(outcome)) = self.outcomes.front_mut().map(|(_, outcome)| outcome.poll_unpin(cx)) {
            return Poll::Ready(self.outcomes.pop_front().map(|(receipt, _)| Event::Published { receipt, outcome }));
        }
        if let Some(packet) = self.socket.0.lock().next_acknowledgement() {
            return Poll::Ready(Some(Event::Packet(packet)));
        }
        let polled = self.poll_step(cx);
        if polled.is_pending() {
            self.connection().on_output_flushed();
        }
        polled
    }

    /// Polls the operation in progress, or else the client's next request.
    fn poll_step(&mut self, cx: &mut Context<'_>) -> Poll<Option<Event>> {
        match &mut self.pending_step {
            None => return self.poll_request(),
            Some(PendingStep::PreviousWill(message, receipt, published)) => {
                if !ready!(published.poll_unpin(cx)) {
                    return Poll::Ready(Some(Event::ConnectionLost));
                }
                let (message, receipt) = (message.clone(), *receipt);
                self.publish(message, receipt);
            }
            Some(PendingStep::Publish(receipt, steps)) => {
                let (receipt, progress) = (*receipt, ready!(steps.poll_unpin(cx)));
                self.track_publish(receipt, progress);
            }
            Some(PendingStep::Subscription(change)) => {
                let event = ready!(change.poll_unpin(cx));
                self.pending_step = None;
                return Poll::Ready(Some(event));
            }
        }
        Poll::Ready(None)
    }

    fn poll_request(&self) -> Poll<Option<Event>> {
        let mut wire = self.socket.0.lock();
        match wire.requests.pop_front() {
            Some(packet) => Poll::Ready(Some(Event::Packet(packet))),
            None if wire.closed_by_client => Poll::Ready(Some(Event::ConnectionLost)),
            None => Poll::Pending,
        }
    }

    /// Processes an event and its effects. Returns a reason if the connection ends.
    async fn step(&mut self, event: Event) -> Option<DisconnectReason> {
        if matches!(event, Event::Packet(Packet::Subscribe(_))) {
            self.hold_live_messages(true);
        }
        let mut effects = VecDeque::from(self.handle(event));
        while let Some(effect) = effects.pop_front() {
            let next = match effect {
                Effect::End(plan) => return Some(plan.reason),
                Effect::Admit(request) => Some(self.admit(*request).await),
                effect => self.execute(effect),
            };
            if let Some(event) = next {
                self.handle(event).into_iter().rev().for_each(|effect| effects.push_front(effect));
            }
        }
        if self.pending_step.is_none() {
            self.hold_live_messages(false);
        }
        None
    }

    fn handle(&mut self, event: Event) -> Vec<Effect> {
        let now = self.broker.lease.now();
        if !event.needs_session() {
            return self.protocol.handle(event, None, now).into_vec();
        }
        let connection = self.connection().clone();
        let (has_session, effects) = connection
            .with_session(|session| (session.is_some(), self.protocol.handle(event.clone(), session, now).into_vec()));
        if let (false, Event::Published { receipt, outcome }) = (has_session, event) {
            self.broker.publisher.record_late_outcome(&connection, receipt, outcome);
        }
        effects
    }

    fn execute(&mut self, effect: Effect) -> Option<Event> {
        match effect {
            Effect::Send(packet) => return self.send(packet),
            Effect::Publish { message, receipt } => self.publish(message, receipt),
            Effect::Subscribe { packet_id, subscription_id, user, filters } => {
                let progress = self.broker.subscriber.subscribe(self.connection(), subscription_id, &user, &filters);
                let filters = filters.into_iter().map(|(requested, _)| requested).collect();
                let subscribed = move |results| Event::Subscribed { packet_id, subscription_id, filters, results };
                match progress {
                    SubscribeProgress::Now(results) => return Some(subscribed(results)),
                    SubscribeProgress::Later(results) => {
                        self.pending_step = Some(PendingStep::Subscription(results.map(subscribed).boxed()));
                    }
                }
            }
            Effect::SendRetained { subscription_id, filters } => {
                self.broker.retained.send_matching(self.connection(), subscription_id, filters);
            }
            Effect::Unsubscribe { packet_id, filters, user } => {
                let change = unsubscribe(self.broker.clone(), self.connection().clone(), packet_id, filters, user);
                self.pending_step = Some(PendingStep::Subscription(change.boxed()));
            }
            other => panic!("the simulation does not support {other:?}"),
        }
        None
    }

    async fn admit(&mut self, request: ConnectRequest) -> Event {
        let result = tokio::select! {
            biased;
            result = self.broker.connector.connect(request, self.peer) => result,
            () = self.closing.wait() => return Event::Close(CloseReason::NodeLost),
        };
        match result {
            Ok(claim) => {
                self.socket.0.lock().epoch = Some(claim.connection().epoch());
                Event::Admitted { session_present: self.claim.insert(claim).session_present() }
            }
            Err(refusal) => Event::Refused(refusal),
        }
    }

    fn send(&self, packet: Outgoing) -> Option<Event> {
        if !self.connection().may_send() {
            return Some(Event::Close(self.connection().close_reason().unwrap_or(CloseReason::NodeLost)));
        }
        self.socket.0.lock().receive(packet);
        None
    }

    fn publish(&mut self, message: Arc<Message>, receipt: Option<Receipt>) {
        if let Some(published) = self.claim.as_ref().unwrap().will_wait(&message.topic) {
            self.pending_step = Some(PendingStep::PreviousWill(message, receipt, published));
            return;
        }
        let progress = self.broker.publisher.publish(self.connection(), &message, receipt);
        self.track_publish(receipt, progress);
    }

    fn track_publish(&mut self, receipt: Option<Receipt>, progress: PublishProgress) {
        self.pending_step = None;
        match (progress, receipt) {
            (PublishProgress::Preparing(steps), _) => {
                self.pending_step = Some(PendingStep::Publish(receipt, steps.boxed()))
            }
            (progress, Some(receipt)) => self.outcomes.push_back((receipt, progress.outcome().boxed())),
            (_, None) => {}
        }
    }

    /// Live messages wait during a SUBSCRIBE, so that its retained messages are sent first.
    fn hold_live_messages(&mut self, hold: bool) {
        match (std::mem::replace(&mut self.holds_live_messages, hold), hold) {
            (false, true) => self.broker.retained.hold_live_messages(self.connection()),
            (true, false) => self.broker.retained.release_live_messages(self.connection()),
            _ => {}
        }
    }
}

async fn unsubscribe(
    broker: Arc<Broker>,
    connection: Arc<Connection>,
    packet_id: NonZeroU16,
    filters: Vec<String>,
    user: UserProperties,
) -> Event {
    if let Some(prepared) = broker.subscriber.prepare_unsubscribe(&connection, &filters) {
        prepared.await;
    }
    let results = broker.subscriber.unsubscribe_admitted(&connection, &filters, &user);
    if let Some(committed) = connection.wait_committed()
        && !committed.await
    {
        return Event::Close(CloseReason::NodeLost);
    }
    Event::Unsubscribed { packet_id, results }
}

/// Closes the socket and releases the claim. After a DISCONNECT, the release comes first.
async fn release(claim: HeldClaim, socket: Socket, reason: DisconnectReason, closing: &mut ClosingSignal) {
    if !reason.is_client_initiated() {
        drop(socket);
        claim.route_waiting_messages(reason).await;
        return claim.release(reason);
    }
    closing.ignore_earlier();
    tokio::select! {
        biased;
        () = claim.route_waiting_messages(reason) => {}
        () = closing.wait() => return claim.release(reason),
    }
    let Some(released) = claim.release_before_close(reason) else { return };
    tokio::select! {
        biased;
        () = closing.wait() => {}
        _ = timeout(RELEASE_TIMEOUT, released) => {}
    }
}
