//! Polls a connection's event sources in priority order: close requests, outgoing packets, incoming packets, the timer.
//! `mod.rs` handles the events.
//!
//! A *batch* is the work that one poll of the connection does. While a request waits, the connection is *paused*: it
//! reads further packets ahead into a *backlog* (`read_ahead.rs`), and processes them later. A *budget* limits
//! the packets that one batch sends or receives, so that other connections get their turn.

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
    /// The budget for sending is spent, and no packet has arrived.
    SendBudgetSpent,
    /// The budget for receiving is spent, or the batch is full.
    ReceiveBudgetSpent,
    /// The engine must leave the batch for this step.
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
    /// Returns `Ready` only if the engine must take another step, such as ending the connection.
    pub(super) fn poll_batch(&mut self, delivery: &LocalDelivery, cx: &mut Context<'_>) -> Poll<Step> {
        // A QUIC client may have moved to another address, which the broker must check.
        self.transport.check_address();

        // Handle one batch. Further ones follow at once only for the last packets of a client that has left.
        let (end, was_batch_full) = loop {
            let (end, was_batch_full) = delivery.in_batch(|batch| (self.handle_ready(batch, cx), batch.is_full()));
            self.transport.flush();
            match end {
                BatchEnd::Next(step) => return Poll::Ready(step),
                BatchEnd::ReceiveBudgetSpent if self.has_last_packets() => {}
                BatchEnd::ReceiveBudgetSpent | BatchEnd::SendBudgetSpent | BatchEnd::Idle => {
                    break (end, was_batch_full);
                }
            }
        };

        // Output that the client has not read yet counts toward the node's queue memory.
        self.transport.update_memory_charge(delivery, cx);
        self.report_waiting_work(&end);

        // Unless the connection is idle, schedule the next batch.
        let is_idle = matches!(end, BatchEnd::Idle);
        if was_batch_full {
            // After a full batch, the thread's other sockets go first. Polling `yield_now` once wakes this task only
            // after tokio has checked them, whereas `wake_by_ref` could run it dozens of times before that check.
            let _pending = pin!(tokio::task::yield_now()).poll(cx);
        } else if !is_idle {
            cx.waker().wake_by_ref();
        }
        Poll::Pending
    }

    /// Reports to the broker after a batch whether this connection has unfinished work. A takeover or a drain waits for
    /// that work before it closes the connection.
    #[inline]
    fn report_waiting_work(&self, end: &BatchEnd) {
        let Some(connection) = self.transport.connection() else { return };

        // A client whose publish waits for this node must not be reported as inactive.
        self.broker.publisher.record_waiting(connection, self.has_waiting_publish());
        connection.waiting.set_publishes(self.should_delay_close() && !Mutant::WaitingPublishesNotAwaited.is_on());

        // If the broker has asked, confirm that all received bytes were read. A backlog that accepts no more packets
        // counts as read too, because the bytes behind it may never be read.
        connection.waiting.confirm_socket_check(|| {
            let has_stopped_early = matches!(end, BatchEnd::ReceiveBudgetSpent);
            let is_backlog_blocked = self.read_ahead.as_ref().is_some_and(|ahead| ahead.is_blocked());
            !has_stopped_early && (is_backlog_blocked || !self.transport.has_unread_bytes())
        });

        // With nothing left to send, a close that the broker has deferred can proceed.
        if matches!(end, BatchEnd::Idle) && self.deferred_acks.is_empty() {
            connection.on_output_flushed();
        }
    }

    /// Returns true if the read buffer has the last packets of a client that has left. They are handled without a
    /// yield, because the client's next connection could take over in between.
    fn has_last_packets(&self) -> bool {
        self.read_ahead.is_none()
            && self.transport.has_buffered_input()
            && (self.transport.is_closed() || self.transport.input_ends_with_disconnect())
    }

    /// Runs one batch: sends the session's packets and handles the client's, until nothing is ready or a budget is
    /// spent. Each direction has a budget of its own, so that neither starves the other.
    fn handle_ready(&mut self, batch: &Batch<'_>, cx: &mut Context<'_>) -> BatchEnd {
        let Some(connection) = self.transport.connection().cloned() else { return BatchEnd::Next(Step::Wait) };
        if pause::must_freeze(&connection) {
            return BatchEnd::Next(Step::Freeze);
        }

        let mut send_budget = Budget::default();
        let mut receive_budget = Budget::default();

        // Polling the session for outgoing packets takes its lock. That is skipped between consecutive PUBLISH packets,
        // acknowledgements and publish outcomes, unless there is something new to send.
        let mut skip_sending = false;
        let mut has_received_packet = false;
        while !receive_budget.is_spent() && !batch.is_full() {
            if connection.has_new_messages() || connection.is_closing() || !self.deferred_acks.is_empty() {
                skip_sending = false;
            }

            // Send first. Unless sending produces an event, take the next event from the client.
            let mut event = if skip_sending { None } else { self.send_outgoing(&connection, &mut send_budget, cx) };
            if event.is_none() {
                event = match self.poll_client(cx) {
                    Poll::Ready(wakeup) => self.event_for(wakeup),
                    // Sending was skipped, so repeat the loop once more to poll the session.
                    Poll::Pending if skip_sending => None,
                    Poll::Pending if send_budget.is_spent() => return BatchEnd::SendBudgetSpent,
                    Poll::Pending => return BatchEnd::Idle,
                };
            }

            // If retained messages for an earlier SUBSCRIBE are still unsent, a request must not overtake them.
            // `wait_for_retained` then takes the packet out of `event` and keeps it for later.
            if connection.may_owe_retained() {
                self.wait_for_retained(&connection, &mut event);
            }

            receive_budget.count_event(event.as_ref());
            has_received_packet |= matches!(event, Some(Event::Packet(_)));
            let is_acknowledgement = matches!(&event, Some(Event::Packet(packet)) if packet.is_acknowledgement());
            skip_sending = is_acknowledgement
                || matches!(event, Some(Event::Packet(Packet::Publish(_)) | Event::Published { .. }));

            if let Some(event) = event
                && let step @ (Step::Admit(_) | Step::End(_)) = self.step(event, batch.now())
            {
                return BatchEnd::Next(step);
            }

            // Acknowledgements come in runs. Unless the connection is paused, nothing precedes the rest of this one.
            if is_acknowledgement
                && self.read_ahead.is_none()
                && self.transport.has_buffered_input()
                && let step @ Step::End(_) = self.step_through_acknowledgements(&mut receive_budget, batch.now())
            {
                return BatchEnd::Next(step);
            }
        }

        // `poll_client` checks the timer only when no packet is ready, which never happens if the client floods the
        // connection. Check it here too, so that an authentication deadline still expires.
        if has_received_packet
            && self.timer.poll_expired(cx).is_ready()
            && let step @ Step::End(_) = self.step(Event::TickDuringPacket(batch.now()), batch.now())
        {
            return BatchEnd::Next(step);
        }

        BatchEnd::ReceiveBudgetSpent
    }

    /// Sends the session's packets until none is left, the socket is full or the budget is spent. Returns an event if
    /// the broker closes the connection or changes its keep-alive, or if a failed send ends the connection.
    fn send_outgoing(&mut self, connection: &Connection, budget: &mut Budget, cx: &mut Context<'_>) -> Option<Event> {
        self.rearm_timer();
        // Continue a large PUBLISH that is only partly written.
        self.transport.resume_write();

        match connection.poll_signal(cx) {
            Poll::Ready(ConnectionSignal::Close(reason)) => return Some(Event::Close(reason)),
            Poll::Ready(ConnectionSignal::KeepAlive(seconds)) => return Some(Event::KeepAliveChanged(seconds)),
            Poll::Pending => {}
        }

        loop {
            // If the connection is closing, leave outgoing packets in the session.
            let is_open = !self.transport.is_closed() && !connection.is_closing();
            let has_capacity = is_open && !budget.is_spent() && self.transport.poll_write_ready(cx).is_ready();
            let Poll::Ready(outgoing) = &connection.poll_outgoing(cx, has_capacity) else { return None };
            budget.count_sent(outgoing);

            if let Some(event) = self.send(outgoing) {
                return Some(event);
            }
        }
    }

    /// Does the work that a wakeup calls for. Returns the resulting event for the state machine, if there is one.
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
        // The connection is not open yet, so an AUTH exchange belongs to its CONNECT.
        let is_open = false;
        let event = tokio::select! {
            biased;
            () = self.closing.wait() => Event::Close(self.node_close_reason()),
            event = self.transport.receive() => event,
            answer = poll_fn(|cx| poll_auth_result(authentication, is_open, cx)) => answer,
            () = self.timer.expired() => Event::Tick,
            // When the node has too many sockets, it evicts idle ones that have not received CONNACK.
            () = self.transport.wait_for_eviction(&mut self.socket, &self.broker) => {
                self.is_evicted = true;
                Event::Close(CloseReason::NodeLost)
            }
        };

        // The node no longer waits for the client, so the socket cannot be evicted until the next call.
        self.socket.end_client_wait();
        event
    }

    /// Polls the client's requests in progress, then its incoming packets, and the timer last, so that a packet that
    /// has arrived is handled before a timeout.
    fn poll_client(&mut self, cx: &mut Context<'_>) -> Poll<Wakeup> {
        // A deferred PUBACK or PUBCOMP follows the messages for this client. It keeps waiting only while some of them
        // are held back behind retained messages.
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

        // The connection is already open, so this is a re-authentication.
        let is_open = true;
        if self.authentication.is_some()
            && let Poll::Ready(answer) = poll_auth_result(&mut self.authentication, is_open, cx)
        {
            return Poll::Ready(Wakeup::Event(answer));
        }

        // In each of the next four cases, the client's next request is not processed. In the first, the client has left
        // and its remaining packets are only searched for a DISCONNECT.
        if self.read_ahead.as_ref().is_some_and(|ahead| ahead.is_discarding()) {
            return self.poll_while_paused(cx);
        }

        if let Some(step) = &mut self.pending_step {
            if let Poll::Ready(done) = step.poll(cx) {
                return Poll::Ready(Wakeup::PendingStep(done));
            }
            return self.poll_while_paused(cx);
        }

        if let Some(throttled) = &mut self.throttled {
            if throttled.retry_delay.as_mut().poll(cx).is_ready() {
                return Poll::Ready(Wakeup::Retry);
            }
            return self.poll_while_paused(cx);
        }

        if self.has_too_many_unsent_responses() || self.pending_outcomes.is_full() || self.deferred_acks.is_full() {
            return self.poll_while_paused(cx);
        }

        // The packets that were read during a pause come before those in the socket.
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

        // No complete packet is left, so only the timer remains. A partly received packet counts as activity for the
        // keep-alive, so the tick carries the time at which its latest bytes arrived.
        self.end_read_ahead();
        std::task::ready!(self.timer.poll_expired(cx));
        Poll::Ready(Wakeup::Event(match self.buffered_bytes_read_time() {
            Some(last_read_at) => Event::TickDuringPacket(last_read_at),
            None => Event::Tick,
        }))
    }

    pub(super) fn has_too_many_unsent_responses(&self) -> bool {
        self.transport.unsent_responses_exceed(UNSENT_RESPONSE_BYTES_MAX)
    }

    /// If the read buffer is not empty, returns the time at which its latest bytes arrived.
    pub(super) fn buffered_bytes_read_time(&self) -> Option<BootTime> {
        let has_buffered_input = self.transport.has_buffered_input();
        let ago = self.transport.since_last_read()?;
        let ago_ms = u64::try_from(ago.as_millis()).unwrap_or(u64::MAX);
        if has_buffered_input { Some(BootTime(self.now().0.saturating_sub(ago_ms))) } else { None }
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
