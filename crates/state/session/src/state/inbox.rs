//! Tracks the delivery of a session's replicated inbox over one connection: which messages have been read, sent and
//! finished (acknowledged or discarded), and how much of this has been reported back to the inbox.
//!
//! The inbox numbers its messages, and every node maps a number to the same packet identifier. A later connection reads
//! the inbox again, so it needs none of this state. PUBREL and PUBCOMP are sent only after the inbox has committed the
//! report of the client's PUBREC or PUBREL.

use std::collections::{BTreeSet, VecDeque};
use std::num::NonZeroU16;

use rollcall_types::QoS;

use crate::state::window::{AckResult, PACKET_ID_COUNT, packet_id};
use crate::state::window_size::WINDOW_MAX;
use crate::{Outgoing, ReasonCode};

/// Once this many messages have been acknowledged or discarded, they are reported to the inbox immediately, so that it
/// can free their space.
const REPORT_THRESHOLD: usize = 1024;
/// The lists of unsent and in-flight messages shrink to this capacity when they become empty.
const IDLE_CAPACITY: usize = 16;
/// Two inbox messages whose numbers differ by less than this never get the same packet identifier, even if one of them
/// got a substitute identifier because its regular one was in use.
const DISTINCT_IDS_SPAN: u64 = PACKET_ID_COUNT - 2 * WINDOW_MAX as u64;

/// The state of an inbox at the time a connection attaches to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InboxStart {
    /// The number of the first inbox message that still needs delivery. All earlier messages were acknowledged or
    /// discarded.
    pub first: u64,
    /// Inbox messages with numbers below this one may already have been sent on an earlier connection.
    pub sent: u64,
    /// Maximum number of messages that may be sent to the client before the inbox has recorded their acknowledgement.
    pub unreported_max: u64,
    /// Packet identifiers of the QoS 2 messages that the client published and has not yet released with PUBREL.
    pub accepted: Vec<NonZeroU16>,
}

/// The acknowledgements that a connection reports to its session's inbox. Covers the time since the previous report.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InboxProgressReport {
    /// All inbox messages with numbers below this one have been acknowledged or discarded.
    pub below: u64,
    /// The numbers of acknowledged or discarded inbox messages that `below` does not cover.
    pub finished: Vec<u64>,
    /// Messages for which the client sent PUBREC.
    pub received: Vec<u64>,
    /// Packet identifiers of the QoS 2 messages that the client published and has now released with PUBREL.
    pub released: Vec<NonZeroU16>,
}

/// How soon a connection must report its client's acknowledgements to the inbox.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReportDue {
    /// There is nothing to report.
    #[default]
    Never,
    /// The acknowledgements are not urgent and can be reported to the inbox after a delay.
    Soon,
    /// The acknowledgements must be reported to the inbox now, because an outgoing packet depends on them or many have
    /// accumulated.
    Now,
}

/// One connection's view of its inbox: the read position, the in-flight messages, and the acknowledgements that the
/// inbox has not recorded yet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InboxCursor {
    /// Messages and PUBRELs that were read from the inbox but not yet sent to the client. The contents of the messages
    /// are in the session's queue, in the same order.
    unsent: VecDeque<Unsent>,
    in_flight: VecDeque<InFlight>,
    next_read: u64,
    sent_earlier: u64,
    sent: u64,
    committed_below: u64,
    unreported_max: u64,
    report: InboxProgressReport,
    due: ReportDue,
    /// Packet identifiers whose PUBCOMP is deferred until the inbox has committed the client's PUBREL.
    releasing: BTreeSet<NonZeroU16>,
    /// Acknowledgements that the inbox has not committed: `unreported` covers those not yet sent to the inbox, and
    /// `reported` those in the in-flight report. At most one report is in flight.
    unreported: Uncommitted,
    reported: Uncommitted,
    /// True if `unreported_max` limits the count of sent messages whose acknowledgement the inbox has not recorded. If
    /// false, it limits the distance from the oldest such message to the next message to send.
    is_bounded_by_count: bool,
    /// True once this connection has produced a report for the inbox. Only the response to a report shows whether the
    /// inbox limits unacknowledged messages by count or by their range of message numbers.
    has_reported: bool,
}

/// A summary of the messages that were acknowledged or discarded, but that the inbox has not removed yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Uncommitted {
    finished: u64,
    /// True if the client rejected a message. The message must not be resent (MQTT-4.4.0-2), so PINGRESP is deferred
    /// until the inbox has committed the rejection.
    has_refusal: bool,
    pings: u16,
    /// True if one of the acknowledged or discarded messages is so old that a new message may need its packet
    /// identifier.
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
    is_qos_0: bool,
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

    /// Returns one more than the number of the last inbox message sent on this connection.
    #[must_use]
    pub fn sent(&self) -> u64 {
        self.sent
    }

    #[must_use]
    pub fn report_due(&self) -> ReportDue {
        self.due
    }

    pub(crate) fn in_flight_count(&self) -> usize {
        self.in_flight.len()
    }

    /// Appends a message with this QoS, or a PUBREL for `None`.
    pub(crate) fn push_unsent(&mut self, number: u64, qos: Option<QoS>) {
        self.unsent.push_back(Unsent { number, is_pubrel: qos.is_none(), is_qos_0: qos == Some(QoS::AtMostOnce) });
    }

    pub(crate) fn is_next_qos_0(&self) -> bool {
        self.unsent.front().is_some_and(|unsent| unsent.is_qos_0)
    }

    /// Records that the next message is sent with QoS 0, which completes its delivery.
    pub(crate) fn send_qos_0(&mut self) {
        self.sent = self.first_unsent() + 1;
        self.skip();
    }

    pub(crate) fn advance_read_position(&mut self, next: u64) {
        self.next_read = self.next_read.max(next);
    }

    pub(crate) fn first_unsent(&self) -> u64 {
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

    /// Returns true if the next message cannot be sent until the inbox has committed earlier acknowledgements. Requests
    /// an immediate report to the inbox if that would unblock the message.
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

    /// Returns the packet identifier for the next message, which is derived from its inbox number. If an older
    /// in-flight message still uses that identifier, a QoS 1 message gets another, free one. A QoS 2 message gets
    /// `None` and waits, because its identifier must be the same on every connection.
    pub(crate) fn next_packet_id(&self, qos: QoS, is_reserved: impl Fn(NonZeroU16) -> bool) -> Option<NonZeroU16> {
        let number = self.first_unsent();
        if number - self.first_unfinished() < DISTINCT_IDS_SPAN && !is_reserved(packet_id(number)) {
            return Some(packet_id(number));
        }
        let candidates = if qos == QoS::ExactlyOnce { 1 } else { WINDOW_MAX + 1 };
        (0..=number).rev().take(candidates).map(packet_id).find(|id| !self.is_in_flight(*id) && !is_reserved(*id))
    }

    pub(crate) fn is_in_flight(&self, id: NonZeroU16) -> bool {
        self.find(id).is_some()
    }

    /// Records that the next message is sent with this identifier.
    pub(crate) fn send(&mut self, id: NonZeroU16, qos: QoS) {
        let Some(number) = self.pop_unsent() else { return };
        self.sent = number + 1;
        let awaiting = if qos == QoS::ExactlyOnce { Awaiting::PubRec } else { Awaiting::PubAck };
        self.in_flight.push_back(InFlight { number, id, awaiting });
    }

    /// Discards the next inbox message without sending it, and includes it in the next report so that the inbox removes
    /// it.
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
        self.unreported.has_refusal = true;
        self.due = ReportDue::Now;
        self.finish(place)
    }

    /// Defers a PINGRESP until the inbox has committed the client's rejection of a message. Returns false if there is
    /// no uncommitted rejection.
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
            // This PUBREC may be for a message from an earlier connection that has yet to be resent. Do not respond:
            // after a PUBREL, the client would treat the resend as a new message.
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

    /// Discards an in-flight message that cannot be sent to this client, as if the client had acknowledged it.
    pub(crate) fn discard(&mut self, id: NonZeroU16) {
        if let Some((place, _)) = self.find(id) {
            self.finish(place);
        }
    }

    /// Handles the client's PUBREL. Returns true if the PUBCOMP must wait until the inbox has committed the PUBREL.
    pub(crate) fn pubrel(&mut self, id: NonZeroU16, awaited: bool) -> bool {
        if awaited && self.releasing.insert(id) {
            self.report.released.push(id);
            self.due = ReportDue::Now;
        }
        self.releasing.contains(&id)
    }

    /// Returns true if a PUBCOMP is deferred until the inbox has committed the client's PUBREL.
    pub(crate) fn has_pending_pubcomp(&self) -> bool {
        !self.releasing.is_empty()
    }

    pub(crate) fn take_report(&mut self) -> InboxProgressReport {
        let below = self.first_unfinished();
        self.due = ReportDue::Never;
        self.reported = std::mem::take(&mut self.unreported);
        self.has_reported = true;
        self.report.finished.retain(|number| *number >= below);
        InboxProgressReport { below, ..std::mem::take(&mut self.report) }
    }

    pub(crate) fn bound_by_count(&mut self) {
        self.is_bounded_by_count = true;
    }

    /// Handles the inbox's commit of `report`: appends to `packets` the PUBREL, PUBCOMP and PINGRESP packets that were
    /// deferred until then.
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
