//! Polls a connection's event sources in priority order: close requests, outgoing packets, incoming packets, the timer.
//! `mod.rs` handles the events.

use crate::{
    connection::{Engine, Step, authentication::poll_auth_result, budget::Budget, pending_step::StepResult},
    eviction::wait_for_eviction,
};
use ntex::{
    codec::Decoder,
    io::{IoBoxed, IoStatusUpdate, RecvError},
    util::Either,
};
use rollcall_broker::{Batch, Connection, ConnectionSignal, LocalDelivery};
use rollcall_session::{CloseReason, DecodeFault, Event, Packet};
use rollcall_types::BootTime;
use std::{
    future::poll_fn,
    task::{Context, Poll},
};

/// The client's packets wait when more than this many bytes of responses are unsent, so a client that never reads
/// cannot make them pile up. The last PUBLISH is not counted, so pings are still read from a client that receives a
/// large message slowly. New messages already stop at the high watermark of ntex's write buffer.
const UNSENT_RESPONSE_BYTES_MAX: usize = 64 * 1024;

/// The usual encodings of DISCONNECT. A payload that ends in the same bytes only prolongs one turn of its connection.
const DISCONNECTS: [&[u8]; 3] = [b"\xE0\x00", b"\xE0\x01\x00", b"\xE0\x02\x00\x00"];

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

/// The result of polling the socket.
pub(super) enum Received<T> {
    Item(T),
    Invalid(DecodeFault),
    Closed,
    /// Write backpressure has ended.
    Flushed,
}

impl Engine {
    /// Handles all that is ready for a connection whose CONNECT was accepted, and then writes its packets together.
    pub(super) fn poll_batch(&mut self, delivery: &LocalDelivery, cx: &mut Context<'_>) -> Poll<Step> {
        self.outbound.gate.check_address();
        let end = loop {
            let end = delivery.in_batch(|batch| self.handle_ready(batch, cx));
            self.outbound.flush();
            match end {
                BatchEnd::Next(step) => return Poll::Ready(step),
                BatchEnd::ReceivedEnough if self.has_last_packets() => {}
                BatchEnd::ReceivedEnough | BatchEnd::SentEnough | BatchEnd::Idle => break end,
            }
        };
        let is_idle = matches!(end, BatchEnd::Idle);
        self.outbound.update_memory_charge(delivery);
        if let Some(connection) = self.outbound.connection() {
            self.broker.publisher.record_waiting(connection, self.has_waiting_publish());
            connection.waiting.set_publishes(self.should_delay_close());
            // Behind a full backlog, bytes may never be read.
            connection.waiting.confirm_socket_check(|| {
                !matches!(end, BatchEnd::ReceivedEnough)
                    && (self.read_ahead.as_ref().is_some_and(|ahead| ahead.is_blocked())
                        || !self.outbound.gate.has_unread_bytes())
            });
            if is_idle && self.deferred_acks.is_empty() {
                connection.on_output_flushed();
            }
        }
        if !is_idle {
            cx.waker().wake_by_ref();
        }
        Poll::Pending
    }

    /// Returns true if the read buffer has the last packets of a client that has left. They are handled without a
    /// yield, because the client's next connection could take over in between.
    fn has_last_packets(&self) -> bool {
        let io = &self.outbound.io;
        self.read_ahead.is_none()
            && io.with_read_buf(|buf| {
                !buf.is_empty() && (io.is_closed() || DISCONNECTS.iter().any(|end| buf.ends_with(end)))
            })
    }

    /// Each direction has a budget of its own, so that neither starves the other.
    fn handle_ready(&mut self, batch: &Batch<'_>, cx: &mut Context<'_>) -> BatchEnd {
        let Some(connection) = self.outbound.connection().cloned() else { return BatchEnd::Next(Step::Wait) };
        let (mut sending, mut receiving) = (Budget::default(), Budget::default());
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
        self.outbound.resume();
        match connection.poll_signal(cx) {
            Poll::Ready(ConnectionSignal::Close(order)) => return Some(Event::Close(order)),
            Poll::Ready(ConnectionSignal::KeepAlive(seconds)) => return Some(Event::KeepAliveChanged(seconds)),
            Poll::Pending => {}
        }
        loop {
            // If the connection is closing, leave outgoing packets in the session.
            let is_open = !self.outbound.io.is_closed() && !connection.is_closing();
            let has_room = is_open && !budget.is_spent() && !self.outbound.io.is_wr_backpressure();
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
            received = self.outbound.io.recv(&self.outbound.wire) => match received {
                Ok(Some(packet)) => Event::Packet(packet),
                Ok(None) | Err(Either::Right(_)) => Event::ConnectionLost,
                Err(Either::Left(fault)) => Event::Undecodable(fault),
            },
            answer = poll_fn(|cx| poll_auth_result(authentication, false, cx)) => answer,
            () = self.timer.expired() => Event::Tick,
            () = wait_for_eviction(&mut self.socket, &self.outbound.gate, &self.broker) => {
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
            && !self.outbound.connection().is_some_and(|connection| connection.has_held_back_messages())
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
        if let Poll::Ready(received) = poll_decode(&self.outbound.io, &self.outbound.wire, cx) {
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
        self.outbound.unsent_responses_exceed(UNSENT_RESPONSE_BYTES_MAX)
    }

    /// If the read buffer is not empty, returns the time at which its latest bytes arrived.
    pub(super) fn buffered_bytes_read_time(&self) -> Option<BootTime> {
        let is_amid = self.outbound.io.with_read_buf(|buf| !buf.is_empty());
        let ago = self.outbound.gate.last_read()?.elapsed();
        let ago_ms = u64::try_from(ago.as_millis()).unwrap_or(u64::MAX);
        is_amid.then(|| BootTime(self.now().0.saturating_sub(ago_ms)))
    }
}

#[inline]
pub(super) fn poll_decode<D: Decoder<Error = DecodeFault>>(
    io: &IoBoxed,
    decoder: &D,
    cx: &mut Context<'_>,
) -> Poll<Received<D::Item>> {
    loop {
        return Poll::Ready(match std::task::ready!(io.poll_recv(decoder, cx)) {
            Ok(item) => Received::Item(item),
            Err(RecvError::Decoder(fault)) => Received::Invalid(fault),
            Err(RecvError::PeerGone(_)) => Received::Closed,
            // ntex's own keep-alive is not used.
            Err(RecvError::KeepAlive) => continue,
            // Under write backpressure ntex stops reading by itself. Request more bytes, because a packet may be
            // arriving.
            Err(RecvError::WriteBackpressure) => match io.poll_read_ready(cx) {
                Poll::Ready(Ok(Some(()))) => continue,
                Poll::Ready(Ok(None) | Err(_)) => Received::Closed,
                Poll::Pending => {
                    std::task::ready!(io.poll_flush(cx, false)).map_or(Received::Closed, |()| Received::Flushed)
                }
            },
        });
    }
}

/// Returns true if the socket is closed and no received bytes are left to process.
pub(crate) fn is_closed_and_empty(io: &IoBoxed) -> bool {
    io.is_closed() && io.with_read_buf(|buf| buf.is_empty())
}

/// Returns `Ready` when [`is_closed_and_empty`] is true.
pub(crate) fn poll_closed_and_empty(io: &IoBoxed, cx: &mut Context<'_>) -> Poll<()> {
    std::task::ready!(poll_peer_closed(io, cx));
    if is_closed_and_empty(io) { Poll::Ready(()) } else { Poll::Pending }
}

/// Returns `Ready` when the client has closed the connection. Reads no packets.
pub(super) fn poll_peer_closed(io: &IoBoxed, cx: &mut Context<'_>) -> Poll<()> {
    match io.poll_status_update(cx) {
        Poll::Ready(IoStatusUpdate::PeerGone(_)) => Poll::Ready(()),
        Poll::Ready(IoStatusUpdate::KeepAlive | IoStatusUpdate::WriteBackpressure) | Poll::Pending => Poll::Pending,
    }
}
