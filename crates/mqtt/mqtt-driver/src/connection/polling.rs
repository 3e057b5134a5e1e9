//! Polls a connection's event sources in priority order: close requests, outgoing packets, incoming packets, the timer.
//! `mod.rs` handles the events.

use crate::{
    connection::{Engine, Step, authentication::poll_auth_result, budget::Budget, pause, pending_step::StepResult},
    transport::{Received, Transport},
};
use rollcall_broker::{Batch, Connection, ConnectionSignal, LocalDelivery};
use rollcall_contracts::mutants::Mutant;
use rollcall_session::{CloseReason, Event, Packet};
use rollcall_types::BootTime;
use std::{
    future::poll_fn,
    pin::pin,
    task::{Context, Poll},
};

/// The client's packets wait when more than this many bytes of responses are unsent, so a client that never reads
/// cannot make them pile up. The last PUBLISH is not counted, so pings are still read from a client that receives a
/// large message slowly. New messages already stop at the high watermark of the transport's write buffer.
const UNSENT_RESPONSE_BYTES_MAX: usize = 64 * 1024;

/// Why a batch ended.
enum BatchEnd {
    /// Nothing is ready.
    Idle,
    SentEnough,
    ReceivedEnough,
    Next(Step),
}

/// Why an open connection's task woke up.
pub(super) enum Wakeup {
    Event(Event),
    /// The oldest deferred acknowledgement can be sent.
    Acknowledge,
    /// The retry delay of a throttled request has elapsed.
    Retry,
    /// The asynchronous publish, subscribe or unsubscribe operation has finished.
    PendingStep(StepResult),
    /// The state has changed without an event, as when write backpressure ends.
    PollAgain,
}

impl<T: Transport> Engine<T> {
    /// Handles all that is ready for a connection whose CONNECT was accepted, and then writes its packets together.
    pub(super) fn poll_batch(&mut self, delivery: &LocalDelivery, cx: &mut Context<'_>) -> Poll<Step> {
        self.transport.check_address();

        let (end, was_large) = loop {
            let (end, was_large) = delivery.in_batch(|batch| (self.handle_ready(batch, cx), batch.is_full()));
            self.transport.flush();
            match end {
                BatchEnd::Next(step) => return Poll::Ready(step),
                BatchEnd::ReceivedEnough if self.has_last_packets() => {}
                BatchEnd::ReceivedEnough | BatchEnd::SentEnough | BatchEnd::Idle => break (end, was_large),
            }
        };

        let is_idle = matches!(end, BatchEnd::Idle);
        self.transport.update_memory_charge(delivery, cx);
        if let Some(connection) = self.transport.connection() {
            self.broker.publisher.record_waiting(connection, self.has_waiting_publish());
            connection.waiting.set_publishes(self.should_delay_close() && !Mutant::WaitingPublishesNotAwaited.is_on());

            // Behind a full backlog, bytes may never be read.
            connection.waiting.confirm_socket_check(|| {
                !matches!(end, BatchEnd::ReceivedEnough)
                    && (self.read_ahead.as_ref().is_some_and(|ahead| ahead.is_blocked())
                        || !self.transport.has_unread_bytes())
            });

            if is_idle && self.deferred_acks.is_empty() {
                connection.on_output_flushed();
            }
        }

        if was_large {
            // tokio runs a task that wakes itself dozens of times before it checks the thread's other sockets. The first
            // poll of `yield_now` wakes this task only after that check.
            let _pending = pin!(tokio::task::yield_now()).poll(cx);
        } else if !is_idle {
            cx.waker().wake_by_ref();
        }
        Poll::Pending
    }

    /// Returns true if the read buffer has the last packets of a client that has left. They are handled without a
    /// yield, because the client's next connection could take over in between.
    fn has_last_packets(&self) -> bool {
        self.read_ahead.is_none()
            && self.transport.has_buffered_input()
            && (self.transport.is_closed() || self.transport.input_ends_with_disconnect())
    }

    /// Each direction has a budget of its own, so that neither starves the other.
    fn handle_ready(&mut self, batch: &Batch<'_>, cx: &mut Context<'_>) -> BatchEnd {
        let Some(connection) = self.transport.connection().cloned() else { return BatchEnd::Next(Step::Wait) };
        if pause::must_freeze(&connection) {
            return BatchEnd::Next(Step::Freeze);
        }

        let mut sending = Budget::default();
        let mut receiving = Budget::default();

        // The session is polled after a run of messages and acknowledgements, and not between them.
        let mut is_in_run = false;
        let mut has_received = false;
        while !receiving.is_spent() && !batch.is_full() {
            is_in_run &= !connection.has_new_messages() && !connection.is_closing() && self.deferred_acks.is_empty();
            let mut event = if is_in_run { None } else { self.send_ready(&connection, &mut sending, cx) };
            if event.is_none() {
                event = match self.poll_client(cx) {
                    Poll::Ready(wakeup) => self.event_for(wakeup),
                    Poll::Pending if is_in_run => None,
                    Poll::Pending if sending.is_spent() => return BatchEnd::SentEnough,
                    Poll::Pending => return BatchEnd::Idle,
                };
            }

            if connection.may_owe_retained() {
                self.wait_for_retained(&connection, &mut event);
            }

            receiving.count_event(event.as_ref());
            has_received |= matches!(event, Some(Event::Packet(_)));
            is_in_run =
                matches!(event, Some(Event::Packet(Packet::Publish(_) | Packet::PubAck(_)) | Event::Published { .. }));

            if let Some(event) = event
                && let step @ (Step::Admit(_) | Step::End(_)) = self.step(event, batch.now())
            {
                return BatchEnd::Next(step);
            }
        }

        // A flood never leaves the read buffer empty, which must not postpone the deadline of an authentication.
        if has_received
            && self.timer.poll_expired(cx).is_ready()
            && let step @ Step::End(_) = self.step(Event::TickDuringPacket(batch.now()), batch.now())
        {
            return BatchEnd::Next(step);
        }

        BatchEnd::ReceivedEnough
    }

    /// Sends the session's packets. Returns an event if the broker has a signal, or if a packet cannot be sent.
    fn send_ready(&mut self, connection: &Connection, budget: &mut Budget, cx: &mut Context<'_>) -> Option<Event> {
        self.rearm_timer();
        self.transport.resume_write();

        match connection.poll_signal(cx) {
            Poll::Ready(ConnectionSignal::Close(order)) => return Some(Event::Close(order)),
            Poll::Ready(ConnectionSignal::KeepAlive(seconds)) => return Some(Event::KeepAliveChanged(seconds)),
            Poll::Pending => {}
        }

        loop {
            // If the connection is closing, leave outgoing packets in the session.
            let is_open = !self.transport.is_closed() && !connection.is_closing();
            let has_room = is_open && !budget.is_spent() && self.transport.poll_write_ready(cx).is_ready();
            let Poll::Ready(outgoing) = &connection.poll_outgoing(cx, has_room) else { return None };
            budget.count_sent(outgoing);

            if let Some(event) = self.send(outgoing) {
                return Some(event);
            }
        }
    }

    #[inline]
    fn event_for(&mut self, wakeup: Wakeup) -> Option<Event> {
        match wakeup {
            Wakeup::Event(event) => Some(event),
            Wakeup::Acknowledge => self.deferred_acks.pop().and_then(|outgoing| self.send_now(&outgoing)),
            Wakeup::Retry => self.retry(),
            Wakeup::PendingStep(done) => self.complete_pending_step(done),
            Wakeup::PollAgain => None,
        }
    }

    /// Waits for the next event of a connection whose CONNECT has not been accepted yet.
    pub(crate) async fn next_event_before_connack(&mut self) -> Event {
        self.rearm_timer();
        let authentication = &mut self.authentication;
        let event = tokio::select! {
            biased;
            () = self.closing.wait() => Event::Close(self.node_close_reason()),
            event = self.transport.receive() => event,
            answer = poll_fn(|cx| poll_auth_result(authentication, false, cx)) => answer,
            () = self.timer.expired() => Event::Tick,
            () = self.transport.wait_for_eviction(&mut self.socket, &self.broker) => {
                self.is_evicted = true;
                Event::Close(CloseReason::NodeLost)
            }
        };

        self.socket.end_client_wait();
        event
    }

    /// Polls the client's requests in progress, then its incoming packets, and the timer last, so that a packet that has
    /// arrived is handled before a timeout.
    fn poll_client(&mut self, cx: &mut Context<'_>) -> Poll<Wakeup> {
        if !self.deferred_acks.is_empty()
            && !self.transport.connection().is_some_and(|connection| connection.has_held_back_messages())
        {
            return Poll::Ready(Wakeup::Acknowledge);
        }

        if !self.pending_outcomes.is_empty()
            && let Poll::Ready((receipt, outcome)) = self.pending_outcomes.poll_next(cx)
        {
            return Poll::Ready(Wakeup::Event(Event::Published { receipt, outcome }));
        }

        if self.authentication.is_some()
            && let Poll::Ready(answer) = poll_auth_result(&mut self.authentication, true, cx)
        {
            return Poll::Ready(Wakeup::Event(answer));
        }

        if self.read_ahead.as_ref().is_some_and(|ahead| ahead.is_discarding()) {
            return self.poll_while_paused(cx);
        }

        if let Some(first) = &mut self.pending_step {
            if let Poll::Ready(done) = first.poll(cx) {
                return Poll::Ready(Wakeup::PendingStep(done));
            }
            return self.poll_while_paused(cx);
        }

        if let Some(slowed) = &mut self.throttled {
            if slowed.retry_delay.as_mut().poll(cx).is_ready() {
                return Poll::Ready(Wakeup::Retry);
            }
            return self.poll_while_paused(cx);
        }

        if self.has_too_many_unsent_responses() || self.pending_outcomes.is_full() || self.deferred_acks.is_full() {
            return self.poll_while_paused(cx);
        }

        if self.read_ahead.is_some()
            && let Some(event) = self.next_from_backlog()
        {
            return Poll::Ready(Wakeup::Event(event));
        }

        if let Poll::Ready(received) = self.transport.poll_packet(cx) {
            return Poll::Ready(match received {
                Received::Item(packet) => Wakeup::Event(Event::Packet(packet)),
                Received::Invalid(fault) => Wakeup::Event(Event::Undecodable(fault)),
                Received::Closed => Wakeup::Event(Event::ConnectionLost),
                Received::Flushed => Wakeup::PollAgain,
            });
        }

        self.end_read_ahead();
        std::task::ready!(self.timer.poll_expired(cx));
        Poll::Ready(Wakeup::Event(match self.buffered_bytes_read_time() {
            Some(last_bytes) => Event::TickDuringPacket(last_bytes),
            None => Event::Tick,
        }))
    }

    pub(super) fn has_too_many_unsent_responses(&self) -> bool {
        self.transport.unsent_responses_exceed(UNSENT_RESPONSE_BYTES_MAX)
    }

    /// If the read buffer is not empty, returns the time at which its latest bytes arrived.
    pub(super) fn buffered_bytes_read_time(&self) -> Option<BootTime> {
        let is_amid = self.transport.has_buffered_input();
        let ago = self.transport.since_last_read()?;
        let ago_ms = u64::try_from(ago.as_millis()).unwrap_or(u64::MAX);
        is_amid.then(|| BootTime(self.now().0.saturating_sub(ago_ms)))
    }
}

/// Returns true if the socket is closed and no received bytes are left to process.
pub(crate) fn is_closed_and_empty(transport: &impl Transport) -> bool {
    transport.is_closed() && !transport.has_buffered_input()
}

/// Returns `Ready` when [`is_closed_and_empty`] is true.
pub(crate) fn poll_closed_and_empty(transport: &impl Transport, cx: &mut Context<'_>) -> Poll<()> {
    std::task::ready!(transport.poll_peer_closed(cx));
    if is_closed_and_empty(transport) { Poll::Ready(()) } else { Poll::Pending }
}
