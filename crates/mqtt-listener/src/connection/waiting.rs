//! Polls a connection's event sources in priority order: close requests, outgoing packets, incoming packets, the timer.
//! `mod.rs` handles the events.

use crate::{
    connection::{Engine, authentication::poll_answer, pending_step::Done},
    crowd::crowded_out,
};
use ntex::{
    io::{IoBoxed, IoStatusUpdate, RecvError},
    util::Either,
};
use rollcall_broker::ToConnection;
use rollcall_session::{Event, Order, Outgoing, Packet};
use rollcall_types::BootTime;
use std::{
    future::poll_fn,
    task::{Context, Poll},
};

/// Reading from the client pauses when more than this many bytes of responses are unsent, so a client that never reads
/// cannot make them pile up. The last PUBLISH is not counted, so pings are still read from a client that receives a
/// large message slowly. New messages already stop at the high watermark of ntex's write buffer.
const ANSWERS_WAITING_BYTES: usize = 64 * 1024;

/// The maximum number of session packets sent before yielding to the client's own packets and to other connections on
/// the thread.
const SENT_IN_A_ROW: u8 = 64;

/// Why an open connection's task woke up.
enum Happened {
    Event(Event),
    /// The session has a packet for the client.
    Send(Outgoing),
    /// A deferred acknowledgement can be sent.
    Acknowledge(Outgoing),
    /// The retry delay of a throttled request has elapsed.
    Retry,
    /// The pending step has finished.
    PendingStep(Done),
    /// Write backpressure has ended.
    Flushed,
}

impl Engine {
    /// Waits for the next event of an admitted connection.
    pub(crate) async fn next_event(&mut self) -> Event {
        loop {
            self.rearm();
            match poll_fn(|cx| self.poll_happened(cx)).await {
                Happened::Event(event) => return event,
                Happened::Send(outgoing) => {
                    if let Some(event) = self.send(&outgoing) {
                        return event;
                    }
                }
                Happened::Acknowledge(outgoing) => {
                    if let Some(event) = self.send_now(&outgoing) {
                        return event;
                    }
                }
                Happened::Retry => {
                    if let Some(event) = self.retry() {
                        return event;
                    }
                }
                Happened::PendingStep(done) => {
                    if let Some(event) = self.first_is_done(done) {
                        return event;
                    }
                }
                Happened::Flushed => {}
            }
        }
    }

    /// Waits for the next event of a connection that is not admitted yet.
    pub(crate) async fn before_connack(&mut self) -> Event {
        self.rearm();
        let authentication = &mut self.authentication;
        let event = tokio::select! {
            biased;
            () = self.closing.closing() => Event::Order(self.closing_order()),
            received = self.outbound.io.recv(&self.outbound.wire) => match received {
                Ok(Some(packet)) => Event::Packet(packet),
                Ok(None) | Err(Either::Right(_)) => Event::PeerGone,
                Err(Either::Left(fault)) => Event::Undecodable(fault),
            },
            answer = poll_fn(|cx| poll_answer(authentication, false, cx)) => answer,
            () = self.timer.passed() => Event::Tick,
            () = crowded_out(&mut self.socket, &self.outbound.gate, &self.broker) => {
                self.is_crowded_out = true;
                Event::Order(Order::NodeLost)
            }
        };
        self.socket.is_served();
        event
    }

    /// Polls close requests and outgoing packets first, then the client's packets, and the timer last, so that a packet
    /// that has arrived is handled before a timeout.
    fn poll_happened(&mut self, cx: &mut Context<'_>) -> Poll<Happened> {
        let io = &self.outbound.io;
        let others_turn = self.sent_in_a_row >= SENT_IN_A_ROW;
        if let Some(connection) = self.outbound.connection()
            // Take no packets for a closed socket; they stay in the session.
            && let Poll::Ready(next) = connection.poll_next(cx, !others_turn && !io.is_wr_backpressure() && !io.is_closed())
        {
            return Poll::Ready(match next {
                ToConnection::End(order) => Happened::Event(Event::Order(order)),
                ToConnection::KeepAlive(keep_alive_s) => Happened::Event(Event::KeepAlive(keep_alive_s)),
                ToConnection::Send(outgoing) => {
                    self.sent_in_a_row += 1;
                    Happened::Send(outgoing)
                }
            });
        }
        self.sent_in_a_row = 0;
        let happened = self.poll_client(cx);
        if others_turn && happened.is_pending() {
            // More packets may be queued: yield to other tasks, then poll again.
            cx.waker().wake_by_ref();
        }
        if happened.is_pending()
            && self.acknowledgements.is_empty()
            && let Some(connection) = self.outbound.connection()
        {
            connection.all_is_sent();
        }
        happened
    }

    /// Polls the client's requests in progress, its incoming packets and the timer.
    fn poll_client(&mut self, cx: &mut Context<'_>) -> Poll<Happened> {
        if !self.acknowledgements.is_empty()
            && !self.outbound.connection().is_some_and(|connection| connection.holds_back())
            && let Some(outgoing) = self.acknowledgements.pop()
        {
            return Poll::Ready(Happened::Acknowledge(outgoing));
        }
        if let Poll::Ready((receipt, verdict)) = self.verdicts.poll_next(cx) {
            return Poll::Ready(Happened::Event(Event::Published { receipt, verdict }));
        }
        if let Poll::Ready(answer) = poll_answer(&mut self.authentication, true, cx) {
            return Poll::Ready(Happened::Event(answer));
        }
        if let Some(first) = &mut self.first {
            if let Poll::Ready(done) = first.poll(cx) {
                return Poll::Ready(Happened::PendingStep(done));
            }
            return self.poll_unread(cx);
        }
        if let Some(slowed) = &mut self.slowed {
            if slowed.until.as_mut().poll(cx).is_ready() {
                return Poll::Ready(Happened::Retry);
            }
            if poll_gone(&self.outbound.io, cx).is_ready() {
                return Poll::Ready(Happened::Event(self.last_word()));
            }
            return self.poll_unread(cx);
        }
        if self.outbound.answers_exceed(ANSWERS_WAITING_BYTES)
            || self.verdicts.are_too_many()
            || self.acknowledgements.are_too_many()
        {
            return self.poll_unread(cx);
        }
        if let Some(since) = self.unread_since.take() {
            let unread_ms = self.now().since(since);
            if unread_ms > 0 {
                return Poll::Ready(Happened::Event(Event::NotRead(unread_ms)));
            }
        }
        if let Poll::Ready(happened) = self.poll_read(cx) {
            return Poll::Ready(happened);
        }
        std::task::ready!(self.timer.poll_passed(cx));
        Poll::Ready(Happened::Event(match self.amid_packet() {
            Some(last_bytes) => Event::AmidPacket(last_bytes),
            None => Event::Tick,
        }))
    }

    /// Polls the socket while reading is paused. Returns `Ready` when the client is gone or write backpressure ends.
    /// The MQTT keep-alive is suspended; the kernel detects a dead client through TCP keepalive probes or
    /// unacknowledged data.
    fn poll_unread(&mut self, cx: &mut Context<'_>) -> Poll<Happened> {
        if self.unread_since.is_none() {
            self.unread_since = Some(self.now());
        }
        let io = &self.outbound.io;
        let had_no_room = io.is_wr_backpressure();
        if poll_ended(io, cx).is_ready() {
            return Poll::Ready(Happened::Event(Event::PeerGone));
        }
        // The poll above may have cleared the backpressure, and there is no second wakeup for that.
        if had_no_room && !io.is_wr_backpressure() { Poll::Ready(Happened::Flushed) } else { Poll::Pending }
    }

    /// Handles a client that closed its socket while throttled. Returns its DISCONNECT if one is buffered, and discards
    /// the packets before it.
    fn last_word(&self) -> Event {
        while let Ok(Some(packet)) = self.outbound.io.decode(&self.outbound.wire) {
            if matches!(packet, Packet::Disconnect { .. }) {
                return Event::Packet(packet);
            }
        }
        Event::PeerGone
    }

    /// If a packet is partially received, returns the time at which its latest bytes arrived.
    fn amid_packet(&self) -> Option<BootTime> {
        let is_amid = self.outbound.io.with_read_buf(|buf| !buf.is_empty());
        let ago = self.outbound.gate.last_read()?.elapsed();
        let ago_ms = u64::try_from(ago.as_millis()).unwrap_or(u64::MAX);
        is_amid.then(|| BootTime(self.now().0.saturating_sub(ago_ms)))
    }

    fn poll_read(&self, cx: &mut Context<'_>) -> Poll<Happened> {
        let io = &self.outbound.io;
        loop {
            let event = match std::task::ready!(io.poll_recv(&self.outbound.wire, cx)) {
                Ok(packet) => Event::Packet(packet),
                Err(RecvError::Decoder(fault)) => Event::Undecodable(fault),
                Err(RecvError::PeerGone(_)) => Event::PeerGone,
                // ntex's own keep-alive is not used.
                Err(RecvError::KeepAlive) => continue,
                // Under write backpressure ntex stops reading by itself. Request more bytes, because a packet may be
                // arriving.
                Err(RecvError::WriteBackpressure) => match io.poll_read_ready(cx) {
                    Poll::Ready(Ok(Some(()))) => continue,
                    Poll::Ready(Ok(None) | Err(_)) => Event::PeerGone,
                    Poll::Pending => return self.poll_flush(cx),
                },
            };
            return Poll::Ready(Happened::Event(event));
        }
    }

    fn poll_flush(&self, cx: &mut Context<'_>) -> Poll<Happened> {
        self.outbound.io.poll_flush(cx, false).map(|flushed| match flushed {
            Ok(()) => Happened::Flushed,
            Err(_) => Happened::Event(Event::PeerGone),
        })
    }
}

/// Returns true if the socket is closed and no received bytes are left to process.
pub(crate) fn has_ended(io: &IoBoxed) -> bool {
    io.is_closed() && io.with_read_buf(|buf| buf.is_empty())
}

/// Returns `Ready` when [`has_ended`] is true.
pub(crate) fn poll_ended(io: &IoBoxed, cx: &mut Context<'_>) -> Poll<()> {
    std::task::ready!(poll_gone(io, cx));
    if has_ended(io) { Poll::Ready(()) } else { Poll::Pending }
}

/// Returns `Ready` when the client has closed the connection. Reads no packets.
fn poll_gone(io: &IoBoxed, cx: &mut Context<'_>) -> Poll<()> {
    match io.poll_status_update(cx) {
        Poll::Ready(IoStatusUpdate::PeerGone(_)) => Poll::Ready(()),
        Poll::Ready(IoStatusUpdate::KeepAlive | IoStatusUpdate::WriteBackpressure) | Poll::Pending => Poll::Pending,
    }
}
