//! Polls a connection's event sources in priority order: close requests, outgoing packets, incoming packets, the timer.
//! `mod.rs` handles the events.

use crate::{
    connection::{Engine, authentication::poll_auth_result, pending_step::StepResult},
    eviction::wait_for_eviction,
};
use ntex::{
    io::{IoBoxed, IoStatusUpdate, RecvError},
    util::Either,
};
use rollcall_broker::ConnectionCommand;
use rollcall_session::{CloseReason, Event, Outgoing, Packet};
use rollcall_types::BootTime;
use std::{
    future::poll_fn,
    task::{Context, Poll},
};

/// Reading from the client pauses when more than this many bytes of responses are unsent, so a client that never reads
/// cannot make them pile up. The last PUBLISH is not counted, so pings are still read from a client that receives a
/// large message slowly. New messages already stop at the high watermark of ntex's write buffer.
const UNSENT_RESPONSE_BYTES_MAX: usize = 64 * 1024;

/// The maximum number of packets that a connection sends from its session in a row. It then lets incoming packets and
/// other connections on the thread be processed.
const CONSECUTIVE_SENDS_MAX: u8 = 64;

/// Why an open connection's task woke up.
enum Wakeup {
    Event(Event),
    /// The session has a packet for the client.
    Send(Outgoing),
    /// A deferred acknowledgement can be sent.
    Acknowledge(Outgoing),
    /// The retry delay of a throttled request has elapsed.
    Retry,
    /// The asynchronous publish, subscribe or unsubscribe operation has finished.
    PendingStep(StepResult),
    /// Write backpressure has ended.
    Flushed,
}

impl Engine {
    /// Waits for the next event of a connection whose CONNECT was accepted.
    pub(crate) async fn next_event(&mut self) -> Event {
        loop {
            self.rearm_timer();
            match poll_fn(|cx| self.poll_wakeup(cx)).await {
                Wakeup::Event(event) => return event,
                Wakeup::Send(outgoing) => {
                    if let Some(event) = self.send(&outgoing) {
                        return event;
                    }
                }
                Wakeup::Acknowledge(outgoing) => {
                    if let Some(event) = self.send_now(&outgoing) {
                        return event;
                    }
                }
                Wakeup::Retry => {
                    if let Some(event) = self.retry() {
                        return event;
                    }
                }
                Wakeup::PendingStep(done) => {
                    if let Some(event) = self.complete_pending_step(done) {
                        return event;
                    }
                }
                Wakeup::Flushed => {}
            }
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

    /// Polls close requests and outgoing packets first, then the client's packets, and the timer last, so that a packet
    /// that has arrived is handled before a timeout.
    fn poll_wakeup(&mut self, cx: &mut Context<'_>) -> Poll<Wakeup> {
        self.outbound.gate.check_address();
        let io = &self.outbound.io;
        let others_turn = self.consecutive_sends >= CONSECUTIVE_SENDS_MAX;
        if let Some(connection) = self.outbound.connection()
            // If the socket is closed, leave outgoing packets in the session.
            && let Poll::Ready(next) = connection.poll_next(cx, !others_turn && !io.is_wr_backpressure() && !io.is_closed())
        {
            return Poll::Ready(match next {
                ConnectionCommand::Close(order) => Wakeup::Event(Event::Close(order)),
                ConnectionCommand::KeepAlive(keep_alive_s) => Wakeup::Event(Event::KeepAliveChanged(keep_alive_s)),
                ConnectionCommand::Send(outgoing) => {
                    self.consecutive_sends += 1;
                    Wakeup::Send(outgoing)
                }
            });
        }
        self.consecutive_sends = 0;
        let happened = self.poll_client(cx);
        if others_turn && happened.is_pending() {
            // More packets may be queued: yield to other tasks, then poll again.
            cx.waker().wake_by_ref();
        }
        if happened.is_pending()
            && self.deferred_acks.is_empty()
            && let Some(connection) = self.outbound.connection()
        {
            connection.on_output_flushed();
        }
        happened
    }

    /// Polls the client's requests in progress, its incoming packets and the timer.
    fn poll_client(&mut self, cx: &mut Context<'_>) -> Poll<Wakeup> {
        if !self.deferred_acks.is_empty()
            && !self.outbound.connection().is_some_and(|connection| connection.has_held_back_messages())
            && let Some(outgoing) = self.deferred_acks.pop()
        {
            return Poll::Ready(Wakeup::Acknowledge(outgoing));
        }
        if let Poll::Ready((receipt, outcome)) = self.pending_outcomes.poll_next(cx) {
            return Poll::Ready(Wakeup::Event(Event::Published { receipt, outcome }));
        }
        if let Poll::Ready(answer) = poll_auth_result(&mut self.authentication, true, cx) {
            return Poll::Ready(Wakeup::Event(answer));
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
            if poll_peer_closed(&self.outbound.io, cx).is_ready() {
                return Poll::Ready(Wakeup::Event(self.find_buffered_disconnect()));
            }
            return self.poll_while_paused(cx);
        }
        if self.outbound.unsent_responses_exceed(UNSENT_RESPONSE_BYTES_MAX)
            || self.pending_outcomes.is_full()
            || self.deferred_acks.is_full()
        {
            return self.poll_while_paused(cx);
        }
        if let Some(since) = self.read_paused_since.take() {
            let unread_ms = self.now().since(since);
            if unread_ms > 0 {
                return Poll::Ready(Wakeup::Event(Event::ReadingResumed(unread_ms)));
            }
        }
        if let Poll::Ready(happened) = self.poll_read(cx) {
            return Poll::Ready(happened);
        }
        std::task::ready!(self.timer.poll_expired(cx));
        Poll::Ready(Wakeup::Event(match self.partial_packet_read_time() {
            Some(last_bytes) => Event::TickDuringPacket(last_bytes),
            None => Event::Tick,
        }))
    }

    /// Polls the socket while reading is paused. Returns `Ready` when the client is gone or write backpressure ends.
    /// The MQTT keep-alive is suspended; the kernel detects a dead client through TCP keepalive probes or
    /// unacknowledged data.
    fn poll_while_paused(&mut self, cx: &mut Context<'_>) -> Poll<Wakeup> {
        if self.read_paused_since.is_none() {
            self.read_paused_since = Some(self.now());
        }
        let io = &self.outbound.io;
        let had_no_room = io.is_wr_backpressure();
        if poll_closed_and_empty(io, cx).is_ready() {
            return Poll::Ready(Wakeup::Event(Event::ConnectionLost));
        }
        // Polling the socket may have ended the write backpressure. Report that now, because no further wakeup follows.
        if had_no_room && !io.is_wr_backpressure() { Poll::Ready(Wakeup::Flushed) } else { Poll::Pending }
    }

    /// Handles a client that closed its socket while throttled. Returns its DISCONNECT if one is buffered, and discards
    /// the packets before it.
    fn find_buffered_disconnect(&self) -> Event {
        while let Ok(Some(packet)) = self.outbound.io.decode(&self.outbound.wire) {
            if matches!(packet, Packet::Disconnect { .. }) {
                return Event::Packet(packet);
            }
        }
        Event::ConnectionLost
    }

    /// If a packet is partially received, returns the time at which its latest bytes arrived.
    fn partial_packet_read_time(&self) -> Option<BootTime> {
        let is_amid = self.outbound.io.with_read_buf(|buf| !buf.is_empty());
        let ago = self.outbound.gate.last_read()?.elapsed();
        let ago_ms = u64::try_from(ago.as_millis()).unwrap_or(u64::MAX);
        is_amid.then(|| BootTime(self.now().0.saturating_sub(ago_ms)))
    }

    fn poll_read(&self, cx: &mut Context<'_>) -> Poll<Wakeup> {
        let io = &self.outbound.io;
        loop {
            let event = match std::task::ready!(io.poll_recv(&self.outbound.wire, cx)) {
                Ok(packet) => Event::Packet(packet),
                Err(RecvError::Decoder(fault)) => Event::Undecodable(fault),
                Err(RecvError::PeerGone(_)) => Event::ConnectionLost,
                // ntex's own keep-alive is not used.
                Err(RecvError::KeepAlive) => continue,
                // Under write backpressure ntex stops reading by itself. Request more bytes, because a packet may be
                // arriving.
                Err(RecvError::WriteBackpressure) => match io.poll_read_ready(cx) {
                    Poll::Ready(Ok(Some(()))) => continue,
                    Poll::Ready(Ok(None) | Err(_)) => Event::ConnectionLost,
                    Poll::Pending => return self.poll_flush(cx),
                },
            };
            return Poll::Ready(Wakeup::Event(event));
        }
    }

    fn poll_flush(&self, cx: &mut Context<'_>) -> Poll<Wakeup> {
        self.outbound.io.poll_flush(cx, false).map(|flushed| match flushed {
            Ok(()) => Wakeup::Flushed,
            Err(_) => Wakeup::Event(Event::ConnectionLost),
        })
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
fn poll_peer_closed(io: &IoBoxed, cx: &mut Context<'_>) -> Poll<()> {
    match io.poll_status_update(cx) {
        Poll::Ready(IoStatusUpdate::PeerGone(_)) => Poll::Ready(()),
        Poll::Ready(IoStatusUpdate::KeepAlive | IoStatusUpdate::WriteBackpressure) | Poll::Pending => Poll::Pending,
    }
}
