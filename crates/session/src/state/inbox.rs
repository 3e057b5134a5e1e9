//! Tracks one connection's progress through its session's replicated inbox: which messages are read, sent, finished and
//! reported.
//!
//! The inbox numbers its messages, and every node maps a number to the same packet identifier. A later connection reads
//! the inbox again, so no state is kept here for it. PUBREL and PUBCOMP are sent only after the report that permits
//! them is committed.

use std::collections::{BTreeSet, VecDeque};
use std::num::NonZeroU16;

use rollcall_types::QoS;

use crate::state::window::{AckResult, PACKET_ID_COUNT, WINDOW_MAX, packet_id};
use crate::{Outgoing, ReasonCode};

/// A report becomes due immediately after this many finished messages, to free capacity in the inbox.
const REPORT_THRESHOLD: usize = 1024;
/// A list shrinks to this capacity when it becomes empty.
const IDLE_CAPACITY: usize = 16;
/// Messages whose numbers differ by less than this never share a packet identifier, even if one of them borrowed its
/// identifier.
const DISTINCT_IDS_SPAN: u64 = PACKET_ID_COUNT - 2 * WINDOW_MAX as u64;

/// The state of an inbox at the time a connection attaches to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InboxStart {
    /// All messages with lower numbers are finished.
    pub first: u64,
    /// Messages with lower numbers may already have been sent.
    pub sent: u64,
    /// Maximum number of sent messages that the inbox may still regard as unfinished.
    pub unreported_max: u64,
    /// Identifiers of the client's own QoS 2 messages that await PUBREL.
    pub accepted: Vec<NonZeroU16>,
}

/// The delivery progress since the last report to the inbox.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InboxProgressReport {
    /// All messages with lower numbers are finished.
    pub below: u64,
    /// Finished messages with higher numbers.
    pub finished: Vec<u64>,
    /// Messages for which the client sent PUBREC.
    pub received: Vec<u64>,
    /// Identifiers of the client's own messages for which it sent PUBREL.
    pub released: Vec<NonZeroU16>,
}

/// When the next report is due.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReportDue {
    /// There is nothing to report.
    #[default]
    Never,
    /// The report can wait for the next reporting round.
    Soon,
    /// A packet is waiting for the report, or many messages are finished.
    Now,
}

/// One connection's read position, in-flight messages and unreported progress in an inbox.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InboxCursor {
    /// Items that were read but not sent. Except for PUBRELs, their messages are in the session's queue in the same
    /// order.
    unsent: VecDeque<Unsent>,
    in_flight: VecDeque<InFlight>,
    next_read: u64,
    sent_earlier: u64,
    sent: u64,
    committed_below: u64,
    unreported_max: u64,
    report: InboxProgressReport,
    due: ReportDue,
    /// Identifiers whose PUBCOMP is waiting for a commit.
    releasing: BTreeSet<NonZeroU16>,
    /// Progress for the next report (`unreported`) and in the in-flight report (`reported`). At most one report is in
    /// flight.
    unreported: Uncommitted,
    reported: Uncommitted,
    /// True if the inbox applies `unreported_max` to the number of messages instead of the range of their message
    /// numbers.
    is_bounded_by_count: bool,
    /// True once a report was taken. Only the result of a report reveals how the inbox applies its limit.
    has_reported: bool,
}

/// Finished messages that the inbox still holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Uncommitted {
    finished: u64,
    /// The client rejected a message. It must not be resent (MQTT-4.4.0-2), so PINGRESP waits for the commit.
    has_refusal: bool,
    pings: u16,
    /// A finished message was old enough that its packet identifier may be needed again.
    frees_packet_id: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct InFlight {
    number: u64,
    id: NonZeroU16,
    awaiting: Awaiting,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Unsent {
    number: u64,
    is_pubrel: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Awaiting {
    PubAck,
    PubRec,
    Commit,
    PubComp,
}

impl InboxCursor {
    pub(crate) fn new(start: &InboxStart) -> Self {
        InboxCursor {
            next_read: start.first,
            sent_earlier: start.sent,
            committed_below: start.first,
            unreported_max: start.unreported_max,
            ..InboxCursor::default()
        }
    }

    /// Returns the number of the next message to read.
    #[must_use]
    pub fn next_read(&self) -> u64 {
        self.next_read
    }

    /// Returns the number after the last message sent on this connection.
    #[must_use]
    pub fn sent(&self) -> u64 {
        self.sent
    }

    #[must_use]
    pub fn report_due(&self) -> ReportDue {
        self.due
    }

    pub(crate) fn push_unsent(&mut self, number: u64, is_pubrel: bool) {
        self.unsent.push_back(Unsent { number, is_pubrel });
    }

    pub(crate) fn advance_read_position(&mut self, next: u64) {
        self.next_read = self.next_read.max(next);
    }

    fn first_unsent(&self) -> u64 {
        self.unsent.front().map_or(self.next_read, |unsent| unsent.number)
    }

    fn first_unfinished(&self) -> u64 {
        self.in_flight.front().map_or_else(|| self.first_unsent(), |first| first.number)
    }

    /// Returns the next item if it is a PUBREL that is pending from an earlier connection.
    pub(crate) fn next_pubrel(&mut self) -> Option<Outgoing> {
        let Unsent { number, .. } = self.unsent.pop_front_if(|unsent| unsent.is_pubrel)?;
        self.in_flight.push_back(InFlight { number, id: packet_id(number), awaiting: Awaiting::PubComp });
        Some(Outgoing::PubRel(packet_id(number), ReasonCode::Success))
    }

    /// Returns true if an earlier connection may already have sent the next message.
    pub(crate) fn is_next_redelivery(&self) -> bool {
        self.first_unsent() < self.sent_earlier
    }

    /// Returns true if another message may be in flight to the client.
    pub(crate) fn has_capacity(&self, max: usize) -> bool {
        self.in_flight.len() < max.min(WINDOW_MAX)
    }

    /// Returns true if the next message must wait until a report is committed. Makes a report due if that would unblock
    /// the message.
    pub(crate) fn awaits_report(&mut self) -> bool {
        let outstanding = match self.is_bounded_by_count {
            true => self.in_flight.len() as u64 + self.unreported.finished + self.reported.finished,
            false => self.first_unsent().saturating_sub(self.committed_below),
        };
        let awaits =
            outstanding >= self.unreported_max || self.unreported.frees_packet_id || self.reported.frees_packet_id;
        if awaits
            && (!self.has_reported || self.unreported.finished > 0 || self.first_unfinished() > self.committed_below)
        {
            self.due = ReportDue::Now;
        }
        awaits
    }

    /// Returns the packet identifier for the next message. If an old message still uses it, a QoS 1 message borrows a
    /// free identifier. A QoS 2 message gets `None` and waits, because its identifier must be the same on every
    /// connection.
    pub(crate) fn next_packet_id(&self, qos: QoS) -> Option<NonZeroU16> {
        let number = self.first_unsent();
        if number - self.first_unfinished() < DISTINCT_IDS_SPAN {
            return Some(packet_id(number));
        }
        let candidates = if qos == QoS::ExactlyOnce { 1 } else { WINDOW_MAX + 1 };
        (0..=number).rev().take(candidates).map(packet_id).find(|id| self.find(*id).is_none())
    }

    /// Records that the next message is sent with this identifier.
    pub(crate) fn send(&mut self, id: NonZeroU16, qos: QoS) {
        let Some(number) = self.pop_unsent() else { return };
        self.sent = number + 1;
        let awaiting = if qos == QoS::ExactlyOnce { Awaiting::PubRec } else { Awaiting::PubAck };
        self.in_flight.push_back(InFlight { number, id, awaiting });
    }

    /// Marks the next message as finished without sending it.
    pub(crate) fn skip(&mut self) {
        if let Some(number) = self.pop_unsent() {
            self.record_finished(number);
        }
    }

    fn pop_unsent(&mut self) -> Option<u64> {
        let number = self.unsent.pop_front()?.number;
        if self.unsent.is_empty() {
            self.unsent.shrink_to(IDLE_CAPACITY);
        }
        Some(number)
    }

    fn find(&self, id: NonZeroU16) -> Option<(usize, Awaiting)> {
        let place = self.in_flight.iter().position(|one| one.id == id)?;
        Some((place, self.in_flight[place].awaiting))
    }

    fn finish(&mut self, place: usize) -> AckResult {
        if let Some(InFlight { number, .. }) = self.in_flight.remove(place) {
            self.unreported.frees_packet_id |= self.first_unsent() - number >= DISTINCT_IDS_SPAN - self.unreported_max;
            self.record_finished(number);
        }
        if self.in_flight.is_empty() {
            self.in_flight.shrink_to(IDLE_CAPACITY);
        }
        AckResult::Done(None)
    }

    fn record_finished(&mut self, number: u64) {
        self.report.finished.push(number);
        self.unreported.finished += 1;
        let is_much = self.report.finished.len() >= REPORT_THRESHOLD;
        self.due = self.due.max(if is_much { ReportDue::Now } else { ReportDue::Soon });
    }

    pub(crate) fn puback(&mut self, id: NonZeroU16, refused: bool) -> AckResult {
        match self.find(id) {
            Some((place, Awaiting::PubAck)) if refused => self.refuse(place),
            _ => self.handle_final_ack(id, Awaiting::PubAck),
        }
    }

    fn refuse(&mut self, place: usize) -> AckResult {
        (self.unreported.has_refusal, self.due) = (true, ReportDue::Now);
        self.finish(place)
    }

    /// Defers a PINGRESP until the report of a rejected message is committed. Returns false if no such report is
    /// pending.
    pub(crate) fn defer_ping(&mut self) -> bool {
        let waits_for = [&mut self.unreported, &mut self.reported].into_iter().find(|one| one.has_refusal);
        waits_for.map(|one| one.pings = one.pings.saturating_add(1)).is_some()
    }

    pub(crate) fn pubcomp(&mut self, id: NonZeroU16) -> AckResult {
        self.handle_final_ack(id, Awaiting::PubComp)
    }

    fn handle_final_ack(&mut self, id: NonZeroU16, came: Awaiting) -> AckResult {
        match self.find(id) {
            Some((place, awaits)) if awaits == came => self.finish(place),
            Some(_) => AckResult::UnexpectedType,
            None => AckResult::Unknown,
        }
    }

    pub(crate) fn pubrec(&mut self, id: NonZeroU16, refused: bool) -> AckResult {
        match self.find(id) {
            // The PUBREC may be for a message that has yet to be resent. After a PUBREL, the client would treat the
            // resend as a new message.
            None if self.is_next_redelivery() => AckResult::Done(None),
            None => AckResult::Unknown,
            Some((_, Awaiting::PubAck)) => AckResult::UnexpectedType,
            Some((place, _)) if refused => self.refuse(place),
            Some((place, Awaiting::PubRec)) => {
                self.in_flight[place].awaiting = Awaiting::Commit;
                self.report.received.push(self.in_flight[place].number);
                self.due = ReportDue::Now;
                AckResult::Done(None)
            }
            Some((_, Awaiting::Commit)) => AckResult::Done(None),
            Some((_, Awaiting::PubComp)) => AckResult::Done(Some(Outgoing::PubRel(id, ReasonCode::Success))),
        }
    }

    /// Finishes a message that cannot be sent to this client.
    pub(crate) fn discard(&mut self, id: NonZeroU16) {
        if let Some((place, _)) = self.find(id) {
            self.finish(place);
        }
    }

    /// Handles the client's PUBREL. Returns true if the PUBCOMP must wait for a commit.
    pub(crate) fn pubrel(&mut self, id: NonZeroU16, awaited: bool) -> bool {
        if awaited && self.releasing.insert(id) {
            self.report.released.push(id);
            self.due = ReportDue::Now;
        }
        self.releasing.contains(&id)
    }

    /// Returns true if a PUBCOMP is waiting for a commit.
    pub(crate) fn has_pending_pubcomp(&self) -> bool {
        !self.releasing.is_empty()
    }

    pub(crate) fn take_report(&mut self) -> InboxProgressReport {
        let below = self.first_unfinished();
        self.due = ReportDue::Never;
        (self.reported, self.has_reported) = (std::mem::take(&mut self.unreported), true);
        self.report.finished.retain(|number| *number >= below);
        InboxProgressReport { below, ..std::mem::take(&mut self.report) }
    }

    pub(crate) fn bound_by_count(&mut self) {
        self.is_bounded_by_count = true;
    }

    /// Handles a committed report by appending the packets that waited for it to `packets`.
    pub(crate) fn handle_report_committed(&mut self, report: &InboxProgressReport, packets: &mut VecDeque<Outgoing>) {
        self.committed_below = self.committed_below.max(report.below);
        for number in &report.received {
            if let Ok(place) = self.in_flight.binary_search_by_key(number, |one| one.number) {
                self.in_flight[place].awaiting = Awaiting::PubComp;
                packets.push_back(Outgoing::PubRel(packet_id(*number), ReasonCode::Success));
            }
        }
        for id in &report.released {
            self.releasing.remove(id);
            packets.push_back(Outgoing::PubComp(*id, ReasonCode::Success));
        }
        packets.extend((0..std::mem::take(&mut self.reported).pings).map(|_| Outgoing::PingResp));
    }
}
