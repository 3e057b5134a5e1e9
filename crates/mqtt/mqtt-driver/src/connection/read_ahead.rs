//! Keeps reading from a client whose requests must wait, so that backpressure never hides a disconnect.
//!
//! Pings and acknowledgements are handled at once, and all other packets wait in a bounded backlog. If that is full, the
//! transport is asked whether the client is gone, and a connection that makes no progress is closed.

use crate::{
    connection::{
        Engine,
        pending_step::{PendingStep, StepResult},
        polling::{Wakeup, is_closed_and_empty},
    },
    transport::{Backlog as _, Received, ScanMode, Scanned, Transport},
};
use rollcall_session::{CloseReason, Event};
use rollcall_types::BootTime;
use std::task::{Context, Poll};

/// Reading ahead starts when the node has been behind the client for this long. Shorter waits keep all packets in order.
const START_DELAY_MS: u64 = 500;
/// The interval of the checks while the backlog is full or the client has left.
const CHECK_INTERVAL_MS: u64 = 250;
/// A connection is closed if its backlog is full and no packet is processed for this long, because a close could be
/// hidden behind the unread data. It outlasts an election and the default lease of a failed node. A longer keep-alive
/// extends it.
const STALL_TIMEOUT_MS: u64 = 10_000;
/// The packets of a client that has left are processed for this long, and one of them may wait this long.
const DRAIN_TIMEOUT_MS: u64 = 5_000;
pub(super) const DRAIN_STALL_TIMEOUT_MS: u64 = 2_000;
/// The same for a client that is not throttled and may have sent DISCONNECT. It will not send its messages again, so
/// one of them may wait for [`STALL_TIMEOUT_MS`].
const ORDERLY_DRAIN_TIMEOUT_MS: u64 = 30_000;
/// How long the remaining packets are then searched for a DISCONNECT.
const DISCARD_TIMEOUT_MS: u64 = 500;

pub(crate) struct ReadAhead<T: Transport> {
    backlog: T::Backlog,
    /// Set while the client has sent more than the backlog accepts.
    blocked: Option<T::PeerWatch>,
    deadlines: Deadlines,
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
    Discard,
    CloseLost,
    CloseStalled,
}

impl Deadlines {
    fn action(&self, is_blocked: bool, stall_timeout_ms: u64, now: BootTime) -> Action {
        let stalled_ms = now.since(self.progress_at);
        let (drain_ms, drain_stall_ms) = match self.is_orderly {
            true => (ORDERLY_DRAIN_TIMEOUT_MS, STALL_TIMEOUT_MS),
            false => (DRAIN_TIMEOUT_MS, DRAIN_STALL_TIMEOUT_MS),
        };

        match (self.discarding_since, self.left_at) {
            (Some(since), _) if now.since(since) >= DISCARD_TIMEOUT_MS => Action::CloseLost,
            (None, Some(at)) if now.since(at) >= drain_ms || stalled_ms >= drain_stall_ms => Action::Discard,
            (None, None) if is_blocked && stalled_ms >= stall_timeout_ms => Action::CloseStalled,
            _ => Action::Wait,
        }
    }
}

impl<T: Transport> Default for ReadAhead<T> {
    fn default() -> Self {
        ReadAhead { backlog: T::Backlog::default(), blocked: None, deadlines: Deadlines::default() }
    }
}

impl<T: Transport> ReadAhead<T> {
    pub(crate) fn unprocessed_publishes(&self) -> u64 {
        self.backlog.unprocessed_publishes()
    }

    pub(super) fn record_progress(&mut self, now: BootTime) {
        self.deadlines.progress_at = now;
    }

    pub(super) fn restart_deadlines(&mut self, now: BootTime) {
        self.deadlines.progress_at = now;
        self.deadlines.left_at = self.deadlines.left_at.map(|_| now);

        // A QUIC client has had nothing to acknowledge. The next scan starts a new watch.
        self.blocked = None;
    }

    pub(super) fn awaits_retained_since(&self) -> Option<BootTime> {
        self.deadlines.awaits_retained_since
    }

    pub(super) fn is_blocked(&self) -> bool {
        self.blocked.is_some()
    }

    pub(crate) fn is_discarding(&self) -> bool {
        self.deadlines.discarding_since.is_some()
    }
}

impl<T: Transport> Engine<T> {
    /// Polls the socket and the timer while the client's next request must wait.
    pub(super) fn poll_while_paused(&mut self, cx: &mut Context<'_>) -> Poll<Wakeup> {
        let now = self.now();
        let transport = &self.transport;
        let was_congested = transport.has_write_backpressure();
        let is_closed = transport.poll_peer_closed(cx).is_ready();
        if is_closed_and_empty(transport) && self.read_ahead.as_ref().is_none_or(|ahead| ahead.backlog.is_empty()) {
            return Poll::Ready(self.wakeup_for_close());
        }

        // Polling the socket may have ended the write backpressure. No further wakeup follows.
        if was_congested && !transport.has_write_backpressure() {
            return Poll::Ready(Wakeup::PollAgain);
        }

        if self.read_ahead.is_some() {
            return self.poll_read_ahead(now, cx);
        }

        let start = self.behind_since.get_or_insert(now).plus_ms(START_DELAY_MS);
        let start = self.session.next_deadline().map_or(start, |deadline| deadline.min(start));

        // Sending retained messages may need the client's acknowledgements.
        if now < start && !is_closed && !self.awaits_retained() && !self.is_overdue() {
            self.timer.arm_by(start, now);
            return self.timer.poll_expired(cx).map(|()| Wakeup::PollAgain);
        }

        self.read_ahead.get_or_insert_default().deadlines.progress_at = now;
        self.session.set_reading_ahead(true);
        self.poll_read_ahead(now, cx)
    }

    /// Returns true if a takeover or a drain should wait for publishes that were read and not processed.
    #[inline]
    pub(super) fn should_delay_close(&self) -> bool {
        match (self.pending_step.as_deref(), self.read_ahead.as_deref()) {
            (Some(step), _) if step.is_publish() => true,
            // A throttled client may never catch up.
            (_, Some(ahead)) => ahead.unprocessed_publishes() > 0 && !ahead.is_discarding() && self.throttled.is_none(),
            (_, None) => self.behind_since.is_some() && self.transport.has_buffered_input(),
        }
    }

    fn is_overdue(&self) -> bool {
        self.transport.connection().is_some_and(|connection| connection.waiting.are_overdue())
    }

    fn awaits_retained(&self) -> bool {
        matches!(self.pending_step.as_deref(), Some(PendingStep::Retained { .. }))
    }

    /// A request that waits for retained messages is still processed before the connection ends.
    fn wakeup_for_close(&self) -> Wakeup {
        match self.awaits_retained() {
            true => Wakeup::PendingStep(StepResult::WaitCancelled),
            false => Wakeup::Event(Event::ConnectionLost),
        }
    }

    fn scan_mode(&self, now: BootTime) -> ScanMode {
        // A wait for retained messages starts to read ahead at once, which must not let a ping overtake a short delay.
        let is_short_delay = self.behind_since.is_some_and(|since| now.since(since) < START_DELAY_MS);
        ScanMode {
            may_respond: !self.has_too_many_unsent_responses(),
            keeps_pings_in_order: is_short_delay || self.awaits_retained(),
        }
    }

    fn poll_read_ahead(&mut self, now: BootTime, cx: &mut Context<'_>) -> Poll<Wakeup> {
        if let Some(arrival) = self.buffered_bytes_read_time() {
            self.session.record_activity(arrival);
        }

        let awaits_retained = self.awaits_retained();
        let is_overdue = self.is_overdue();
        let transport = &self.transport;
        let mode = self.scan_mode(now);
        let Some(ReadAhead { backlog, blocked, deadlines }) = self.read_ahead.as_deref_mut() else {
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
            Poll::Ready(Received::Item(Scanned::Blocked)) => {
                deadlines.blocked_at = now;
                let timeout_ms = self.session.keep_alive_timeout_ms();
                let watch = blocked.get_or_insert_with(|| transport.watch_peer(timeout_ms, now));
                T::is_peer_gone(watch, timeout_ms, now) || transport.is_closed()
            }
            Poll::Pending => {
                // The read buffer also runs empty between two reads from a full socket.
                blocked.take_if(|_| now.since(deadlines.blocked_at) >= 2 * CHECK_INTERVAL_MS);
                false
            }
        };

        if let Some(held) = self.claim.as_ref().filter(|_| backlog.has_disconnect()) {
            held.record_waiting_disconnect();
        }

        if is_closed || backlog.has_disconnect() {
            deadlines.left_at.get_or_insert(now);
            deadlines.is_orderly = self.throttled.is_none() && (backlog.has_disconnect() || blocked.is_some());
        }

        if awaits_retained && (is_overdue || deadlines.left_at.is_some()) {
            return Poll::Ready(Wakeup::PendingStep(StepResult::WaitCancelled));
        }

        let is_discarding = deadlines.discarding_since.is_some();
        let stall_timeout_ms = self.session.extend_to_keep_alive(STALL_TIMEOUT_MS);
        let action = match deadlines.action(blocked.is_some(), stall_timeout_ms, now) {
            _ if is_discarding && backlog.has_disconnect() => {
                return Poll::Ready(Wakeup::Event(self.next_from_backlog().unwrap_or(Event::ConnectionLost)));
            }
            // A closed connection gets no further retries.
            Action::Wait if is_closed && self.throttled.is_some() && !is_discarding => Action::Discard,
            action => action,
        };

        // The connection ends without a SUBACK anyway, but the publishes behind it need not be lost.
        deadlines.skips_subscriptions |= action == Action::Discard || is_overdue;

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
            // A keep-alive timeout would publish the will that a waiting DISCONNECT discards.
            self.session.record_activity(now);
        }

        if blocked.is_some() || deadlines.left_at.is_some() {
            self.timer.arm_by(now.plus_ms(CHECK_INTERVAL_MS), now);
        }

        self.timer.poll_expired(cx).map(|()| Wakeup::Event(Event::Tick))
    }

    /// Replaces an event that ends the connection with the client's waiting DISCONNECT, which discards the will.
    pub(super) fn prefer_disconnect(&mut self, event: Event) -> Event {
        if matches!(event, Event::Close(_) | Event::ConnectionLost)
            && let Some(ahead) = self.read_ahead.as_mut().filter(|ahead| ahead.backlog.has_disconnect())
        {
            ahead.backlog.discard();
            return self.next_from_backlog().unwrap_or(event);
        }
        event
    }

    /// Decodes the oldest packet that was read ahead.
    pub(super) fn next_from_backlog(&mut self) -> Option<Event> {
        let ahead = self.read_ahead.as_mut()?;
        let now = self.broker.lease.now();
        let packet = self.transport.pop_backlog(&mut ahead.backlog);
        ahead.deadlines.progress_at = now;

        if ahead.blocked.is_some() {
            // The node keeps the client from sending, so its silence means nothing.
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
