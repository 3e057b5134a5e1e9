//! Keeps reading from a client whose requests must wait, so that backpressure never hides a disconnect.
//!
//! Pings and acknowledgements are handled at once, and all other packets wait in a bounded backlog. If that is full,
//! the transport is asked whether the client is gone, and a connection that makes no progress is closed, unless it
//! waits for a full queue.
//!
//! A client has *left* once the node has seen its DISCONNECT or the close of its socket. Its backlog is then *drained*,
//! that is, processed for a limited time. After that, the rest is *discarded* and only searched for a DISCONNECT.

use crate::{
    connection::{
        Engine,
        pending_step::{PendingStep, StepResult},
        polling::{Wakeup, is_closed_and_empty},
    },
    transport::{Backlog as _, Received, ScanMode, Scanned, Transport},
};
use rollcall_session::{CloseReason, Event, Outgoing};
use rollcall_types::BootTime;
use std::{
    pin::Pin,
    task::{Context, Poll},
};

/// Reading ahead starts when the node has been behind the client for this long. Shorter waits keep all packets in
/// order.
const START_DELAY_MS: u64 = 500;
/// The interval of the checks while the backlog is full or the client has left.
const CHECK_INTERVAL_MS: u64 = 250;
/// A connection is closed if its backlog is full and no packet is processed for this long, because a close could be
/// hidden behind the unread data. It outlasts an election and the default lease of a failed node. A longer keep-alive
/// extends it.
const STALL_TIMEOUT_MS: u64 = 10_000;
/// A client that waits for a full queue is sent PINGRESP this often while its backlog is full. That answers the pings
/// that cannot be read, and makes its socket report a close.
const PROBE_INTERVAL_MS: u64 = 1_000;
/// The packets of a client that has left are processed for this long in total.
const DRAIN_TIMEOUT_MS: u64 = 5_000;
/// How long one packet of a client that has left may wait.
pub(super) const DRAIN_STALL_TIMEOUT_MS: u64 = 2_000;
/// Replaces [`DRAIN_TIMEOUT_MS`] for a client that is not throttled and may have sent DISCONNECT. Such a client will
/// not send its messages again, so each of them may also wait longer, for [`STALL_TIMEOUT_MS`].
const ORDERLY_DRAIN_TIMEOUT_MS: u64 = 30_000;
/// How long the remaining packets are then searched for a DISCONNECT.
const DISCARD_TIMEOUT_MS: u64 = 500;

pub(crate) struct ReadAhead<T: Transport> {
    backlog: T::Backlog,
    /// Set while the client has sent more than the backlog accepts. A close may be hidden behind the unread bytes, so
    /// the watch tests whether the client is still there.
    peer_watch: Option<T::PeerWatch>,
    deadlines: Deadlines,
    own_queue_check: Option<Pin<Box<dyn Future<Output = bool> + Send>>>,
}

#[derive(Default)]
struct Deadlines {
    /// When a waiting packet was last processed.
    progress_at: BootTime,
    /// When the backlog last refused a packet.
    blocked_at: BootTime,
    /// When the node saw the client's DISCONNECT or close.
    left_at: Option<BootTime>,
    /// See [`ORDERLY_DRAIN_TIMEOUT_MS`].
    is_orderly: bool,
    /// Set once no time is left to wait for a SUBSCRIBE or UNSUBSCRIBE.
    skips_subscriptions: bool,
    discarding_since: Option<BootTime>,
    /// When the first of the packets that were read ahead began to wait for retained messages.
    awaits_retained_since: Option<BootTime>,
}

#[derive(PartialEq, Eq, Debug)]
enum Action {
    Wait,
    /// Drop the waiting packets of a client that has left, and only search for its DISCONNECT.
    Discard,
    /// The search found no DISCONNECT, so the connection ends as lost.
    CloseLost,
    /// The client is still connected, but its backlog is full and makes no progress.
    CloseStalled,
}

impl Deadlines {
    /// Decides what happens to a connection whose packets wait. `is_blocked` means that its backlog accepts no more.
    fn action(&self, is_blocked: bool, stall_timeout_ms: u64, now: BootTime) -> Action {
        if let Some(discarding_since) = self.discarding_since {
            let is_search_over = now.since(discarding_since) >= DISCARD_TIMEOUT_MS;
            return if is_search_over { Action::CloseLost } else { Action::Wait };
        }

        let stalled_ms = now.since(self.progress_at);
        let Some(left_at) = self.left_at else {
            // The client is still connected.
            return if is_blocked && stalled_ms >= stall_timeout_ms { Action::CloseStalled } else { Action::Wait };
        };

        // The client has left. One limit applies to all of its remaining packets, and one to each of them.
        let total_timeout_ms = if self.is_orderly { ORDERLY_DRAIN_TIMEOUT_MS } else { DRAIN_TIMEOUT_MS };
        let packet_timeout_ms = if self.is_orderly { STALL_TIMEOUT_MS } else { DRAIN_STALL_TIMEOUT_MS };
        let has_timed_out = now.since(left_at) >= total_timeout_ms || stalled_ms >= packet_timeout_ms;
        if has_timed_out { Action::Discard } else { Action::Wait }
    }
}

impl<T: Transport> Default for ReadAhead<T> {
    fn default() -> Self {
        ReadAhead {
            backlog: T::Backlog::default(),
            peer_watch: None,
            deadlines: Deadlines::default(),
            own_queue_check: None,
        }
    }
}

impl<T: Transport> ReadAhead<T> {
    pub(crate) fn unprocessed_publishes(&self) -> u64 {
        self.backlog.unprocessed_publishes()
    }

    pub(super) fn backlog(&self) -> &T::Backlog {
        &self.backlog
    }

    pub(super) fn record_progress(&mut self, now: BootTime) {
        self.deadlines.progress_at = now;
    }

    /// Called when the node resumes after a pause of its lease, which must not count against the client.
    pub(super) fn restart_deadlines(&mut self, now: BootTime) {
        self.deadlines.progress_at = now;
        self.deadlines.left_at = self.deadlines.left_at.map(|_| now);

        // The node sent nothing during the pause, so a QUIC client's missing acknowledgements do not show that it is
        // gone. The next scan starts a new watch.
        self.peer_watch = None;
    }

    pub(super) fn awaits_retained_since(&self) -> Option<BootTime> {
        self.deadlines.awaits_retained_since
    }

    pub(super) fn is_blocked(&self) -> bool {
        self.peer_watch.is_some()
    }

    pub(crate) fn is_discarding(&self) -> bool {
        self.deadlines.discarding_since.is_some()
    }
}

impl<T: Transport> Engine<T> {
    /// Polls the socket and the timer while the client's next request must wait. Starts to read ahead if the wait
    /// lasts.
    pub(super) fn poll_while_paused(&mut self, cx: &mut Context<'_>) -> Poll<Wakeup> {
        let now = self.now();
        let transport = &self.transport;
        let was_congested = transport.has_write_backpressure();
        let is_closed = transport.poll_peer_closed(cx).is_ready();
        if is_closed_and_empty(transport) && self.read_ahead.as_ref().is_none_or(|ahead| ahead.backlog.is_empty()) {
            return Poll::Ready(self.wakeup_for_close());
        }

        // Polling the socket may have ended the write backpressure. Nothing wakes the task for that, so poll again now.
        if was_congested && !transport.has_write_backpressure() {
            return Poll::Ready(Wakeup::PollAgain);
        }

        if self.read_ahead.is_some() {
            return self.poll_read_ahead(now, cx);
        }

        // Reading ahead starts after a delay, or at the state machine's next deadline if that is earlier, so that an
        // unread ping cannot cause a keep-alive timeout.
        let delay_end = self.behind_since.get_or_insert(now).plus_ms(START_DELAY_MS);
        let start_at = self.session.next_deadline().map_or(delay_end, |deadline| deadline.min(delay_end));

        // It starts at once if the socket is closed, if a takeover is overdue, or if the request waits for retained
        // messages, because sending those may need the client's acknowledgements.
        if now < start_at && !is_closed && !self.awaits_retained() && !self.is_takeover_overdue() {
            self.timer.arm_by(start_at, now);
            return self.timer.poll_expired(cx).map(|()| Wakeup::PollAgain);
        }

        self.read_ahead.get_or_insert_default().deadlines.progress_at = now;
        self.session.set_reading_ahead(true);
        self.poll_read_ahead(now, cx)
    }

    /// Returns true if a takeover or a drain should wait for publishes that were read and not processed.
    #[inline]
    pub(super) fn should_delay_close(&self) -> bool {
        if self.pending_step.as_deref().is_some_and(PendingStep::is_publish) {
            return true;
        }

        match self.read_ahead.as_deref() {
            // A throttled client may never catch up, so its backlog does not delay the close.
            Some(ahead) => ahead.unprocessed_publishes() > 0 && !ahead.is_discarding() && self.throttled.is_none(),
            // Reading ahead has not started. If the connection is behind, its read buffer may contain publishes.
            None => self.behind_since.is_some() && self.transport.has_buffered_input(),
        }
    }

    /// Returns true if a takeover has waited too long for this connection's unprocessed packets, and is about to drop
    /// them.
    fn is_takeover_overdue(&self) -> bool {
        self.transport.connection().is_some_and(|connection| connection.waiting.are_overdue())
    }

    fn awaits_retained(&self) -> bool {
        matches!(self.pending_step.as_deref(), Some(PendingStep::Retained { .. }))
    }

    /// Returns the wakeup for a closed socket with no packets left. If a request still waits for retained messages,
    /// that wait is cancelled first, so that the request is processed before the connection ends.
    fn wakeup_for_close(&self) -> Wakeup {
        match self.awaits_retained() {
            true => Wakeup::PendingStep(StepResult::WaitCancelled),
            false => Wakeup::Event(Event::ConnectionLost),
        }
    }

    /// Decides which packets may overtake the backlog.
    fn scan_mode(&self, now: BootTime) -> ScanMode {
        // A ping may overtake earlier requests only after `START_DELAY_MS`, even if reading ahead started sooner. It
        // never overtakes a request that waits for retained messages.
        let is_short_delay = self.behind_since.is_some_and(|since| now.since(since) < START_DELAY_MS);
        ScanMode {
            may_respond: !self.has_too_many_unsent_responses(),
            keeps_pings_in_order: is_short_delay || self.awaits_retained(),
        }
    }

    /// Moves the client's packets from the socket to the backlog. Returns a packet that need not wait, such as a ping
    /// or an acknowledgement. If there is none, checks whether the client has left, and applies the deadlines.
    fn poll_read_ahead(&mut self, now: BootTime, cx: &mut Context<'_>) -> Poll<Wakeup> {
        if let Some(arrival) = self.buffered_bytes_read_time() {
            self.session.record_activity(arrival);
        }

        let awaits_retained = self.awaits_retained();
        let is_takeover_overdue = self.is_takeover_overdue();
        let transport = &self.transport;
        let mode = self.scan_mode(now);
        let Some(ReadAhead { backlog, peer_watch, deadlines, .. }) = self.read_ahead.as_deref_mut() else {
            return Poll::Pending;
        };
        if awaits_retained {
            deadlines.awaits_retained_since.get_or_insert(now);
        }

        let is_closed = match transport.poll_scan(backlog, mode, cx) {
            Poll::Ready(Received::Item(Scanned::Independent(packet))) => {
                return Poll::Ready(Wakeup::Event(Event::Packet(packet)));
            }
            Poll::Ready(Received::Invalid(fault)) => return Poll::Ready(Wakeup::Event(Event::Undecodable(fault))),
            Poll::Ready(Received::Flushed) => return Poll::Ready(Wakeup::PollAgain),
            Poll::Ready(Received::Closed) if backlog.is_empty() => return Poll::Ready(self.wakeup_for_close()),
            Poll::Ready(Received::Closed) => true,
            // Nothing more can be read, so a close could be hidden. Ask the transport whether the client is gone.
            Poll::Ready(Received::Item(Scanned::Blocked)) => {
                deadlines.blocked_at = now;
                let timeout_ms = self.session.keep_alive_timeout_ms();
                let watch = peer_watch.get_or_insert_with(|| transport.watch_peer(timeout_ms, now));
                T::is_peer_gone(watch, timeout_ms, now) || transport.is_closed()
            }
            Poll::Pending => {
                // An empty read buffer does not prove that the blockage is over, because it also runs empty between two
                // reads from a full socket. End the watch only after two check intervals without a blockage.
                if now.since(deadlines.blocked_at) >= 2 * CHECK_INTERVAL_MS {
                    *peer_watch = None;
                }
                false
            }
        };

        // A takeover must wait for a DISCONNECT in the backlog, because the DISCONNECT may discard the will.
        if backlog.has_disconnect()
            && let Some(held) = &self.claim
        {
            held.record_waiting_disconnect();
        }

        if is_closed || backlog.has_disconnect() {
            deadlines.left_at.get_or_insert(now);

            // If the backlog is blocked, a DISCONNECT may be among the unread bytes.
            let may_have_sent_disconnect = backlog.has_disconnect() || peer_watch.is_some();
            deadlines.is_orderly = self.throttled.is_none() && may_have_sent_disconnect;
        }

        // The connection is about to end, so its request stops waiting for retained messages.
        if awaits_retained && (is_takeover_overdue || deadlines.left_at.is_some()) {
            return Poll::Ready(Wakeup::PendingStep(StepResult::WaitCancelled));
        }

        if let Some(wakeup) = self.probe_waiting_client(now, cx) {
            return Poll::Ready(wakeup);
        }

        self.apply_read_ahead_deadlines(is_closed, is_takeover_overdue, now, cx)
    }

    /// Keeps a connection open whose backlog is full because it waits for a full queue, which can take hours. It must
    /// close if its own queue is filling: its acknowledgements are behind the backlog, so it may be waiting for itself.
    fn probe_waiting_client(&mut self, now: BootTime, cx: &mut Context<'_>) -> Option<Wakeup> {
        let may_probe = self.is_waiting_for_queue() && !self.has_too_many_unsent_responses();
        let connection = self.transport.connection()?;
        let ahead = self.read_ahead.as_deref_mut().filter(|ahead| may_probe && ahead.is_blocked())?;
        if ahead.deadlines.left_at.is_some() || now.since(ahead.deadlines.progress_at) < PROBE_INTERVAL_MS {
            return None;
        }

        let check = || Box::pin(self.broker.publisher.clone().needs_acknowledgements_of(connection.clone())) as _;
        let Poll::Ready(is_needed) = ahead.own_queue_check.get_or_insert_with(check).as_mut().poll(cx) else {
            return None;
        };

        ahead.own_queue_check = None;
        if is_needed {
            return None;
        }

        ahead.record_progress(now);
        self.session.record_activity(now);
        Some(self.send_now(&Outgoing::PingResp).map_or(Wakeup::PollAgain, Wakeup::Event))
    }

    /// Called when reading ahead has found no packet to handle at once. Keeps waiting, discards the backlog or ends the
    /// connection, as the deadlines require. `is_closed` means that the socket is closed or the client is gone.
    fn apply_read_ahead_deadlines(
        &mut self,
        is_closed: bool,
        is_takeover_overdue: bool,
        now: BootTime,
        cx: &mut Context<'_>,
    ) -> Poll<Wakeup> {
        let Some(ReadAhead { backlog, peer_watch, deadlines, .. }) = self.read_ahead.as_deref_mut() else {
            return Poll::Pending;
        };

        // The search through the discarded packets has found the client's DISCONNECT, so process it.
        let is_discarding = deadlines.discarding_since.is_some();
        if is_discarding && backlog.has_disconnect() {
            return Poll::Ready(Wakeup::Event(self.next_from_backlog().unwrap_or(Event::ConnectionLost)));
        }

        let is_blocked = peer_watch.is_some();
        let stall_timeout_ms = self.session.extend_to_keep_alive(STALL_TIMEOUT_MS);
        let action = match deadlines.action(is_blocked, stall_timeout_ms, now) {
            // A throttled request is not retried once the socket is closed.
            Action::Wait if is_closed && self.throttled.is_some() && !is_discarding => Action::Discard,
            action => action,
        };

        // When time runs out, abandon a pending SUBSCRIBE or UNSUBSCRIBE, so that the publishes behind it can still be
        // processed. The connection is ending, so the client would not receive the response anyway.
        deadlines.skips_subscriptions |= action == Action::Discard || is_takeover_overdue;
        if deadlines.skips_subscriptions && self.pending_step.take_if(|step| step.changes_subscriptions()).is_some() {
            return Poll::Ready(Wakeup::PollAgain);
        }

        match action {
            Action::Wait => {}
            Action::Discard => {
                backlog.discard();
                deadlines.discarding_since = Some(now);
                return Poll::Ready(Wakeup::PollAgain);
            }
            Action::CloseLost => return Poll::Ready(Wakeup::Event(Event::ConnectionLost)),
            Action::CloseStalled => return Poll::Ready(Wakeup::Event(Event::Close(CloseReason::QuotaExceeded))),
        }

        if deadlines.left_at.is_some() {
            // Prevent a keep-alive timeout. It would publish the will, although a DISCONNECT may be in the backlog.
            self.session.record_activity(now);
        }

        if is_blocked || deadlines.left_at.is_some() {
            self.timer.arm_by(now.plus_ms(CHECK_INTERVAL_MS), now);
        }

        self.timer.poll_expired(cx).map(|()| Wakeup::Event(Event::Tick))
    }

    /// If `event` ends the connection while the client's DISCONNECT waits in the backlog, drops the packets before the
    /// DISCONNECT and returns the DISCONNECT instead, so that it can discard the will. Otherwise returns `event`.
    pub(super) fn prefer_disconnect(&mut self, event: Event) -> Event {
        if matches!(event, Event::Close(_) | Event::ConnectionLost)
            && let Some(ahead) = self.read_ahead.as_mut().filter(|ahead| ahead.backlog.has_disconnect())
        {
            ahead.backlog.discard();
            return self.next_from_backlog().unwrap_or(event);
        }
        event
    }

    /// Removes and decodes the oldest packet that was read ahead. Returns `None` if the backlog is empty.
    pub(super) fn next_from_backlog(&mut self) -> Option<Event> {
        let ahead = self.read_ahead.as_mut()?;
        let now = self.broker.lease.now();
        let packet = self.transport.pop_backlog(&mut ahead.backlog);
        ahead.deadlines.progress_at = now;

        if ahead.peer_watch.is_some() {
            // The node is not reading from the client, so this time must not count toward the keep-alive timeout.
            self.session.record_activity(now);
        }

        if let Some(arrival) = self.buffered_bytes_read_time() {
            self.session.record_activity(arrival);
        }

        match packet {
            Ok(decoded) => decoded.map(Event::Packet),
            Err(fault) => Some(Event::Undecodable(fault)),
        }
    }

    /// Records that all received packets are processed.
    pub(super) fn end_read_ahead(&mut self) {
        self.behind_since = None;
        self.read_ahead = None;
        self.session.set_reading_ahead(false);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_full_backlog_without_progress_closes_a_live_connection() {
        let deadlines = Deadlines { progress_at: BootTime(60_000), ..Deadlines::default() };
        assert_eq!(deadlines.action(true, STALL_TIMEOUT_MS, BootTime(69_999)), Action::Wait);
        assert_eq!(deadlines.action(true, STALL_TIMEOUT_MS, BootTime(70_000)), Action::CloseStalled);
        assert_eq!(deadlines.action(true, 90_000, BootTime(149_999)), Action::Wait, "within the keep-alive");
        assert_eq!(deadlines.action(false, STALL_TIMEOUT_MS, BootTime(900_000)), Action::Wait);
    }

    #[test]
    fn the_messages_before_a_disconnect_outlast_a_failover() {
        let deadlines = Deadlines { left_at: Some(BootTime(0)), is_orderly: true, ..Deadlines::default() };
        assert_eq!(deadlines.action(true, STALL_TIMEOUT_MS, BootTime(9_999)), Action::Wait);
        assert_eq!(deadlines.action(true, STALL_TIMEOUT_MS, BootTime(10_000)), Action::Discard);
    }

    #[test]
    fn progress_keeps_a_client_that_has_left_online_only_briefly() {
        let mut deadlines = Deadlines { left_at: Some(BootTime(0)), ..Deadlines::default() };
        assert_eq!(deadlines.action(false, STALL_TIMEOUT_MS, BootTime(2_000)), Action::Discard);
        deadlines.progress_at = BootTime(4_900);
        assert_eq!(deadlines.action(false, STALL_TIMEOUT_MS, BootTime(4_999)), Action::Wait);
        assert_eq!(deadlines.action(false, STALL_TIMEOUT_MS, BootTime(5_000)), Action::Discard);
        deadlines.discarding_since = Some(BootTime(5_000));
        assert_eq!(deadlines.action(false, STALL_TIMEOUT_MS, BootTime(5_500)), Action::CloseLost);
    }
}
