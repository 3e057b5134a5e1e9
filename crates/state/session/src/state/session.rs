//! The state of one client that can outlive its connection: queued messages and in-flight messages in both directions.
//!
//! At most one connection is attached to a session at a time. Per-connection state (the client's Receive Maximum and
//! topic aliases) ends with that connection. The broker stores and matches the subscriptions.

mod direct;
mod inbox_sync;
mod sending;

pub use direct::DirectResult;

use crate::state::inbox::{InboxCursor, InboxStart};
use crate::{
    Delivery, OfferResult, Outgoing, QueueLimits, ReasonCode,
    alias::OutgoingAliases,
    state::{
        barriers::Barriers,
        delay::DelayProbe,
        inbound::{Inbound, InboundDecision, InboundPublish},
        queue::{Queue, QueueUsage},
        window::{AckResult, Stage, Window},
        window_size::{InflightLimit, WindowSize},
    },
};
use rollcall_types::{BootTime, ExpiryExtension, QoS};
use std::{collections::VecDeque, num::NonZeroU16, sync::Arc};

/// The MQTT 5 session expiry that means "never" (3.1.2.11.2). The listener's limit still caps it.
pub const EXPIRY_NEVER_S: u32 = u32::MAX;

#[derive(Clone, Debug, Default)]
pub struct Session {
    pub(crate) expiry_s: u32,
    pub(crate) queue: Queue,
    pub(crate) window: Window,
    pub(crate) inbound: Inbound,
    /// Tracks in-flight messages instead of `window` if a replicated inbox stores the session's QoS 1 and 2 messages.
    inbox: Option<Box<InboxCursor>>,
    /// Holds back QoS 0 messages that must not overtake earlier inbox messages. Created on first use, and only for
    /// sessions with an inbox.
    barriers: Option<Box<Barriers>>,
    connection: Option<Box<AttachedConnection>>,
    expired: usize,
    /// True if a message was blocked by a full in-flight window and no message has been sent since.
    is_stalled: bool,
    stalls: usize,
}

/// State that belongs only to the attached connection.
#[derive(Clone, Debug)]
struct AttachedConnection {
    window_size: WindowSize,
    aliases: OutgoingAliases,
    /// Deferred responses that are now ready to send. Each was waiting either for the routing of a message published on
    /// an earlier connection, or for the inbox to commit. There is at most one per packet identifier and direction.
    responses: VecDeque<Outgoing>,
    direct: Option<Box<direct::DirectMessages>>,
    /// Since when messages are in flight without any of them being completely acknowledged.
    unacknowledged_since: Option<BootTime>,
    delay: DelayProbe,
}

/// The parameters with which a connection attaches to its session.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AttachParams {
    /// Effective session expiry in seconds.
    pub session_expiry_s: u32,
    /// Maximum number of in-flight QoS 1 and 2 messages that the client accepts.
    pub receive_maximum: u16,
    pub inflight_limit: InflightLimit,
    /// Maximum number of topic aliases that the client accepts.
    pub topic_alias_maximum: u16,
}

impl Session {
    /// Creates the session state for one connection that is attached to an inbox.
    #[must_use]
    pub fn with_inbox(start: InboxStart, expiry_s: u32) -> Self {
        let inbox = Some(Box::new(InboxCursor::new(&start)));
        Session { expiry_s, inbox, inbound: Inbound::restore(start.accepted), ..Session::default() }
    }

    /// Returns the session's inbox cursor, if it has an inbox.
    #[must_use]
    #[inline]
    pub fn inbox(&self) -> Option<&InboxCursor> {
        self.inbox.as_deref()
    }

    /// Attaches a connection to the session, replacing any previous one.
    pub fn attach(&mut self, terms: AttachParams) {
        if self.connection.is_some() {
            self.detach();
        }

        self.expiry_s = terms.session_expiry_s;
        self.window.begin_connection();
        self.connection = Some(Box::new(AttachedConnection {
            window_size: WindowSize::new(terms.inflight_limit, terms.receive_maximum),
            aliases: OutgoingAliases::new(terms.topic_alias_maximum),
            responses: VecDeque::new(),
            delay: DelayProbe::default(),
            direct: None,
            unacknowledged_since: None,
        }));
    }

    /// Detaches the connection and drops the queued QoS 0 messages.
    pub fn detach(&mut self) {
        self.connection = None;
        self.queue.drop_qos_0();
        self.inbound.end_connection();
    }

    #[must_use]
    #[inline]
    pub fn is_attached(&self) -> bool {
        self.connection.is_some()
    }

    /// Returns how many seconds the session outlives its connection.
    #[must_use]
    pub fn expiry_s(&self) -> u32 {
        self.expiry_s
    }

    pub fn extend_expiry(&mut self, extension: ExpiryExtension) {
        if extension.applies_to(self.expiry_s) {
            self.expiry_s = extension.to_s;
        }
    }

    pub(crate) fn set_expiry(&mut self, expiry_s: u32) {
        self.expiry_s = expiry_s;
    }

    /// Returns the number of queued and in-flight messages.
    #[must_use]
    pub fn message_count(&self) -> usize {
        self.queue.len() + self.window.len()
    }

    /// Returns the number of messages that were sent and not completely acknowledged.
    #[must_use]
    #[inline]
    pub fn in_flight_count(&self) -> usize {
        self.window.len() + self.inbox().map_or(0, InboxCursor::in_flight_count)
    }

    /// Like [`Self::in_flight_count`], but includes direct messages.
    #[must_use]
    #[inline]
    pub fn unacknowledged_count(&self) -> usize {
        self.in_flight_count() + self.connection.as_ref().map_or(0, |link| usize::from(link.window_size.reserved))
    }

    /// Returns for how long the connected client has had messages in flight without acknowledging any of them.
    #[must_use]
    pub fn unacknowledged_ms(&self, now: BootTime) -> u64 {
        let since = self.connection.as_ref().and_then(|link| link.unacknowledged_since);
        since.filter(|_| self.unacknowledged_count() > 0).map_or(0, |since| now.since(since))
    }

    /// Returns the queue's usage as [`Queue::usage`] counts it, or zero if the client is offline.
    #[must_use]
    #[inline]
    pub fn online_queue_usage(&self, of_all: bool) -> QueueUsage {
        if self.is_attached() { self.queue_usage(of_all) } else { QueueUsage::default() }
    }

    /// Returns the queue's usage, even if the client is offline.
    #[must_use]
    #[inline]
    pub fn queue_usage(&self, of_all: bool) -> QueueUsage {
        self.queue.usage(of_all)
    }

    /// Returns the usage of the queue and of the QoS 0 messages that wait behind inbox messages.
    #[must_use]
    #[inline]
    pub fn unsent_usage(&self) -> QueueUsage {
        let queued = self.queue.usage(true);
        self.barriers.as_ref().map_or(queued, |barriers| queued + barriers.usage())
    }

    /// Returns true if the message that is being dispatched with this packet identifier arrived with the DUP flag.
    #[must_use]
    pub fn has_dup_flag(&self, packet_id: NonZeroU16) -> bool {
        self.inbound.has_dup_flag(packet_id)
    }

    /// Stops responding to new QoS 2 messages, so that the client resends them on its next connection.
    pub fn stop_new_handshakes(&mut self) {
        self.inbound.is_closing = true;
    }

    /// Returns true if the client has started a QoS 2 handshake whose PUBCOMP has not been sent.
    #[must_use]
    pub fn has_open_handshakes(&self) -> bool {
        self.inbound.is_dispatching()
            || self.inbound.received().next().is_some()
            || self.inbox().is_some_and(InboxCursor::has_pending_pubcomp)
            || self
                .connection
                .iter()
                .flat_map(|link| &link.responses)
                .any(|answer| matches!(answer, Outgoing::PubComp(..)))
    }

    /// Returns true if there are messages that have not been sent yet.
    #[must_use]
    #[inline]
    pub fn has_queued_messages(&self) -> bool {
        self.queue.front().is_some()
    }

    /// Returns the shared subscription of each queued or unacknowledged message that has one.
    pub fn pending_shared_groups(&self) -> impl Iterator<Item = &Arc<str>> {
        let in_flight = self.window.iter().filter_map(|one| match &one.stage {
            Stage::Published(delivery) => delivery.group.as_ref(),
            Stage::Released => None,
        });
        in_flight.chain(self.queue.iter().filter_map(|delivery| delivery.group.as_ref()))
    }

    /// Queues a message for the client. A session with an inbox accepts only QoS 0 messages this way.
    #[inline]
    pub fn offer(&mut self, delivery: Delivery, limits: QueueLimits, now: BootTime) -> OfferResult {
        let is_kept = if delivery.qos == QoS::AtMostOnce { self.connection.is_some() } else { self.inbox.is_none() };
        if !is_kept {
            return OfferResult::NotStored;
        }

        if let Some(barriers) = self.barriers.as_mut().filter(|barriers| !barriers.is_empty()) {
            return barriers.hold(delivery, limits);
        }

        if self.queue.may_be_full(limits) && self.inbox.is_none() {
            self.expired += self.queue.drop_expired(now);
        }

        self.queue.offer(delivery, limits)
    }

    /// Queues a message from the retained store. It waits behind no barrier, where the topic's next message from the
    /// inbox would overtake it.
    pub fn offer_retained(&mut self, delivery: Delivery, limits: QueueLimits, now: BootTime) -> OfferResult {
        let barriers = self.barriers.take();
        let result = self.offer(delivery, limits, now);
        self.barriers = barriers;
        result
    }

    /// Evicts the oldest queued messages until this one fits, and returns how many were evicted. QoS 0 messages are
    /// evicted first, and a QoS 0 message never evicts QoS 1 or 2 messages.
    pub fn drop_oldest_for(&mut self, delivery: &Delivery, limits: QueueLimits) -> usize {
        let is_held = self.barriers.as_ref().is_some_and(|barriers| !barriers.is_empty());
        let is_kept = if delivery.qos == QoS::AtMostOnce { self.connection.is_some() } else { self.inbox.is_none() };
        if is_kept && !is_held { self.queue.drop_oldest_for(delivery, limits) } else { 0 }
    }

    /// Returns the number of messages that expired in the queue since the last call.
    #[inline]
    pub fn take_expired(&mut self) -> usize {
        std::mem::take(&mut self.expired)
    }

    /// Returns how often a full in-flight window blocked sending since the last call.
    #[inline]
    pub fn take_stalls(&mut self) -> usize {
        std::mem::take(&mut self.stalls)
    }

    /// Records the result of routing a QoS 2 message whose publisher disconnected in the meantime. Returns true if a
    /// PUBREC is now ready to send on the client's new connection.
    pub fn finish_late_dispatch(&mut self, packet_id: NonZeroU16, accepted: bool) -> bool {
        let wanted = self.inbound.finish_late_dispatch(packet_id, accepted);
        match self.connection.as_deref_mut() {
            Some(link) if wanted => {
                let code = if accepted { ReasonCode::Success } else { ReasonCode::UnspecifiedError };
                link.responses.push_back(Outgoing::PubRec(packet_id, code));
                true
            }
            _ => false,
        }
    }

    /// Ends the session. Returns its unacknowledged messages from shared subscriptions, for delivery to other group
    /// members. Excludes QoS 2 messages that were already sent, because the client may have received them
    /// (MQTT-4.8.2-5).
    pub fn end(&mut self) -> Vec<Delivery> {
        let mut orphans = Vec::new();
        for one in self.window.iter() {
            if let Stage::Published(delivery) = &one.stage
                && delivery.group.is_some()
                && delivery.qos != QoS::ExactlyOnce
            {
                orphans.push(delivery.clone());
            }
        }

        orphans.extend(self.queue.iter().filter(|delivery| delivery.group.is_some()).cloned());
        *self = Session::default();
        orphans
    }

    pub(crate) fn receive_publish(
        &mut self,
        packet_id: NonZeroU16,
        publish: &InboundPublish,
        max: usize,
    ) -> InboundDecision {
        self.inbound.receive_publish(packet_id, publish, max)
    }

    /// Returns true if the PINGRESP is deferred until the inbox has committed the client's rejection of a message.
    pub(crate) fn defer_ping(&mut self) -> bool {
        self.inbox.as_mut().is_some_and(|inbox| inbox.defer_ping())
    }

    pub(crate) fn puback(&mut self, packet_id: NonZeroU16, refused: bool) -> AckResult {
        let direct = if refused { DirectResult::Rejected } else { DirectResult::Acknowledged };
        if self.connection.as_deref_mut().is_some_and(|link| link.finish_direct(packet_id, direct)) {
            return self.record_final_ack(AckResult::Done(None));
        }

        let result = match &mut self.inbox {
            Some(inbox) => inbox.puback(packet_id, refused),
            None => self.window.puback(packet_id),
        };

        self.record_final_ack(result)
    }

    pub(crate) fn pubrec(&mut self, packet_id: NonZeroU16, refused: bool) -> AckResult {
        match &mut self.inbox {
            Some(inbox) => inbox.pubrec(packet_id, refused),
            None => self.window.pubrec(packet_id, refused),
        }
    }

    /// Handles PUBREL and returns the PUBCOMP, or `None` if the PUBCOMP must wait until the inbox has committed the
    /// PUBREL.
    pub(crate) fn pubrel(&mut self, packet_id: NonZeroU16) -> Option<Outgoing> {
        let awaited = self.inbound.release(packet_id);
        let waits = self.inbox.as_mut().is_some_and(|inbox| inbox.pubrel(packet_id, awaited));
        let code = if awaited { ReasonCode::Success } else { ReasonCode::PacketIdentifierNotFound };
        (!waits).then_some(Outgoing::PubComp(packet_id, code))
    }

    pub(crate) fn pubcomp(&mut self, packet_id: NonZeroU16) -> AckResult {
        let result = match &mut self.inbox {
            Some(inbox) => inbox.pubcomp(packet_id),
            None => self.window.pubcomp(packet_id),
        };
        self.record_final_ack(result)
    }

    #[inline]
    fn record_final_ack(&mut self, result: AckResult) -> AckResult {
        if let (AckResult::Done(_), Some(link)) = (&result, &mut self.connection) {
            link.window_size.record_ack();
            link.unacknowledged_since = None;
        }
        result
    }
}
