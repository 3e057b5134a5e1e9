//! What an open connection waits for, and in which order it looks: orders to end, packets for the client, those of the
//! client, the clock. What follows from it is `mod.rs`.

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

/// Bytes of answers that may wait to be written while packets of the client are still read. Beyond the high mark of ntex's
/// buffer no message is taken for the client, and with so much beside the last one nothing is read from it: a client that
/// sends without reading cannot make its answers pile up, and one that takes a large message slowly still gets its pings
/// through.
const ANSWERS_WAITING_BYTES: usize = 64 * 1024;

/// Packets of the session sent before the client's own packets, and other connections of the thread, have their turn.
const SENT_IN_A_ROW: u8 = 64;

/// What an open connection waits for.
enum Happened {
    Event(Event),
    /// The session has a packet for the client.
    Send(Outgoing),
    /// An acknowledgement that waited for the client's own messages may go.
    Acknowledge(Outgoing),
    /// A slowed client may try again.
    Retry,
    /// What had to come first is done.
    PendingStep(Done),
    /// The write buffer has room again.
    Flushed,
}

impl Engine {
    /// What happens next to a connection that was let in.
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

    /// What happens next to one that was not let in yet.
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

    /// Orders first, then the client's packets, the clock last: a packet that is there counts before a deadline.
    fn poll_happened(&mut self, cx: &mut Context<'_>) -> Poll<Happened> {
        let io = &self.outbound.io;
        let others_turn = self.sent_in_a_row >= SENT_IN_A_ROW;
        if let Some(connection) = self.outbound.connection()
            // What a closed socket cannot take stays in the session.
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
            // There may be more to send: come back after the others.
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

    /// What concerns the client's own packets, and the clock.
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

    /// Nothing is read from the client now, and its keep-alive stands still: one that is gone is found by the kernel, which
    /// asks it or has sent bytes that nobody takes. Ready when it is gone, or has taken what waited for it.
    fn poll_unread(&mut self, cx: &mut Context<'_>) -> Poll<Happened> {
        if self.unread_since.is_none() {
            self.unread_since = Some(self.now());
        }
        let io = &self.outbound.io;
        let had_no_room = io.is_wr_backpressure();
        if poll_ended(io, cx).is_ready() {
            return Poll::Ready(Happened::Event(Event::PeerGone));
        }
        // Looking at it may have found that there is room again, and nobody is woken for that twice.
        if had_no_room && !io.is_wr_backpressure() { Poll::Ready(Happened::Flushed) } else { Poll::Pending }
    }

    /// What counts of a client that has gone while it was slowed: that it had said it leaves, behind what nobody takes now.
    fn last_word(&self) -> Event {
        while let Ok(Some(packet)) = self.outbound.io.decode(&self.outbound.wire) {
            if matches!(packet, Packet::Disconnect { .. }) {
                return Event::Packet(packet);
            }
        }
        Event::PeerGone
    }

    /// When the last bytes came of a packet that is still on its way.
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
                // Then ntex asks for no more bytes by itself, and a packet may be on its way.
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

/// Whether the client is gone, and nothing that it said before has its turn yet.
pub(crate) fn has_ended(io: &IoBoxed) -> bool {
    io.is_closed() && io.with_read_buf(|buf| buf.is_empty())
}

/// Ready when [`has_ended`] holds.
pub(crate) fn poll_ended(io: &IoBoxed, cx: &mut Context<'_>) -> Poll<()> {
    std::task::ready!(poll_gone(io, cx));
    if has_ended(io) { Poll::Ready(()) } else { Poll::Pending }
}

/// Ready when the client is gone; nothing is read from it.
fn poll_gone(io: &IoBoxed, cx: &mut Context<'_>) -> Poll<()> {
    match io.poll_status_update(cx) {
        Poll::Ready(IoStatusUpdate::PeerGone(_)) => Poll::Ready(()),
        Poll::Ready(IoStatusUpdate::KeepAlive | IoStatusUpdate::WriteBackpressure) | Poll::Pending => Poll::Pending,
    }
}
