//! The state of one client that may outlive its connection: what waits for it, what is under way both ways.
//!
//! A session has at most one link at a time, the connection that serves it. What the link alone knows (the client's
//! Receive Maximum, topic aliases) ends with it. Subscriptions are kept by the broker, which matches them.

use crate::state::inbox::{InboxCursor, InboxStart, Report};
use crate::{
    Delivery, Offered, Outgoing, OutgoingPublish, QueueLimits, ReasonCode,
    connection::alias::OutgoingAliases,
    state::{
        barriers::Barriers,
        inbound::{Arrival, Arriving, Inbound},
        queue::{Filled, Queue},
        window::{Acknowledged, Stage, Window},
    },
};
use rollcall_types::{BootTime, QoS};
use std::{collections::VecDeque, num::NonZeroU16, sync::Arc};

/// Session expiry of MQTT 5 that means "never" (3.1.2.11.2); the limit of the listener cuts it.
pub const EXPIRY_NEVER_S: u32 = u32::MAX;

/// For messages that were counted against the limits elsewhere.
const UNLIMITED: QueueLimits = QueueLimits { messages: usize::MAX, bytes: usize::MAX };

/// The state of a session.
#[derive(Clone, Debug, Default)]
pub struct Session {
    pub(crate) expiry_s: u32,
    pub(crate) queue: Queue,
    pub(crate) window: Window,
    pub(crate) inbound: Inbound,
    /// In place of the window, where a replicated inbox has the messages of QoS 1 and 2.
    inbox: Option<Box<InboxCursor>>,
    /// Only with an inbox, and once a barrier was placed.
    barriers: Option<Box<Barriers>>,
    link: Option<Box<Link>>,
    expired: usize,
    /// The window was full when a message waited, and none was sent since.
    is_stalled: bool,
    stalls: usize,
}

/// What belongs to the present connection alone.
#[derive(Clone, Debug)]
struct Link {
    receive_maximum: usize,
    aliases: OutgoingAliases,
    /// Answers that waited for an earlier link or for a commit: at most one for each packet identifier, each way.
    answers: VecDeque<Outgoing>,
}

/// What a connection brings to its session.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LinkTerms {
    /// Session expiry in force, in seconds.
    pub session_expiry_s: u32,
    /// QoS 1 and 2 messages that may be under way to the client.
    pub receive_maximum: u16,
    /// Topic aliases the client takes.
    pub topic_alias_maximum: u16,
}

impl Session {
    /// A session for one connection to an inbox.
    #[must_use]
    pub fn with_inbox(start: InboxStart, expiry_s: u32) -> Self {
        let inbox = Some(Box::new(InboxCursor::new(&start)));
        Session { expiry_s, inbox, inbound: Inbound::restore(start.accepted), ..Session::default() }
    }

    /// How far it is in its inbox.
    #[must_use]
    pub fn inbox(&self) -> Option<&InboxCursor> {
        self.inbox.as_deref()
    }

    /// Takes what the inbox has below `next`, by number; `None` stands for a PUBREL. The reader bounds how much that is.
    pub fn take_from_inbox(&mut self, items: Vec<(u64, Option<Delivery>)>, next: u64) {
        for (number, delivery) in items {
            self.release_held(number);
            let Some(inbox) = &mut self.inbox else { return };
            inbox.read(number, delivery.is_none());
            if let Some(delivery) = delivery {
                self.queue.offer(delivery, UNLIMITED);
            }
        }
        if let Some(inbox) = &mut self.inbox {
            inbox.read_until(next);
        }
        self.release_held(next);
    }

    /// QoS 0 messages from now on wait behind what the inbox holds now. [`Self::resolve_barriers`] must follow.
    pub fn place_barrier(&mut self) {
        self.barriers.get_or_insert_default().place();
    }

    /// How many barriers were placed so far.
    #[must_use]
    pub fn barriers_placed(&self) -> u64 {
        self.barriers.as_ref().map_or(0, |barriers| barriers.placed())
    }

    /// After the first `placed` barriers, the inbox was seen to end at this number.
    pub fn resolve_barriers(&mut self, placed: u64, end: u64) {
        if let (Some(barriers), Some(inbox)) = (&mut self.barriers, &self.inbox) {
            barriers.resolve(placed, end);
            self.release_held(inbox.next_read());
        }
    }

    fn release_held(&mut self, read: u64) {
        while let Some(delivery) = self.barriers.as_mut().and_then(|barriers| barriers.release(read)) {
            self.queue.offer(delivery, UNLIMITED);
        }
    }

    /// The inbox bounds unreported messages by their count, so one that stays unacknowledged does not stop the others.
    pub fn bound_unreported_by_count(&mut self) {
        if let Some(inbox) = &mut self.inbox {
            inbox.bound_by_count();
        }
    }

    /// What its inbox has not heard yet.
    pub fn take_report(&mut self) -> Option<Report> {
        self.inbox.as_mut().map(|inbox| inbox.take_report())
    }

    /// The packets that waited for this report may go.
    pub fn report_committed(&mut self, report: &Report) {
        if let (Some(inbox), Some(link)) = (&mut self.inbox, &mut self.link) {
            inbox.committed(report, &mut link.answers);
        }
    }

    /// A connection serves the session from now on, in place of the one before.
    pub fn attach(&mut self, terms: LinkTerms) {
        if self.link.is_some() {
            self.detach();
        }
        self.expiry_s = terms.session_expiry_s;
        self.window.begin_link();
        self.link = Some(Box::new(Link {
            receive_maximum: usize::from(terms.receive_maximum.max(1)),
            aliases: OutgoingAliases::new(terms.topic_alias_maximum),
            answers: VecDeque::new(),
        }));
    }

    /// The connection is over.
    pub fn detach(&mut self) {
        self.link = None;
        self.queue.forget_qos_0();
        self.inbound.end_link();
    }

    /// A connection serves it.
    #[must_use]
    pub fn is_attached(&self) -> bool {
        self.link.is_some()
    }

    /// Seconds it is kept after its connection; 0: it ends with it.
    #[must_use]
    pub fn expiry_s(&self) -> u32 {
        self.expiry_s
    }

    pub(crate) fn set_expiry(&mut self, expiry_s: u32) {
        self.expiry_s = expiry_s;
    }

    /// Messages that wait or are under way.
    #[must_use]
    pub fn messages(&self) -> usize {
        self.queue.len() + self.window.len()
    }

    /// What waits to be sent, as [`Queue::filled`] counts it. Nothing counts while the client is away.
    #[must_use]
    pub fn filled(&self, of_all: bool) -> Filled {
        if self.is_attached() { self.waiting(of_all) } else { Filled::default() }
    }

    /// What waits to be sent, also while the client is away.
    #[must_use]
    pub fn waiting(&self, of_all: bool) -> Filled {
        self.queue.filled(of_all)
    }

    /// The verdict of a QoS 2 message of the client is not in, so that nobody can say yet whether it is received.
    #[must_use]
    pub fn is_handing_on(&self) -> bool {
        self.inbound.is_handing_on()
    }

    /// From now on new QoS 2 messages of the client get no answer, so it sends them again on its next connection.
    pub fn begin_no_handshakes(&mut self) {
        self.inbound.is_closing = true;
    }

    /// The client has begun a QoS 2 handshake that still lacks its PUBCOMP.
    #[must_use]
    pub fn has_open_handshakes(&self) -> bool {
        self.inbound.is_handing_on()
            || self.inbound.received().next().is_some()
            || self.inbox().is_some_and(InboxCursor::is_releasing)
            || self.link.iter().flat_map(|link| &link.answers).any(|answer| matches!(answer, Outgoing::PubComp(..)))
    }

    /// Messages wait that were not sent yet.
    #[must_use]
    pub fn has_waiting(&self) -> bool {
        self.queue.front().is_some()
    }

    /// The shared subscriptions of the messages that wait or are not acknowledged yet, one for each message.
    pub fn shared(&self) -> impl Iterator<Item = &Arc<str>> {
        let under_way = self.window.iter().filter_map(|one| match &one.stage {
            Stage::Published(delivery) => delivery.group.as_ref(),
            Stage::Released => None,
        });
        under_way.chain(self.queue.iter().filter_map(|delivery| delivery.group.as_ref()))
    }

    /// Takes a message for the client; with an inbox, only one of QoS 0.
    pub fn offer(&mut self, delivery: Delivery, limits: QueueLimits, now: BootTime) -> Offered {
        let is_kept = if delivery.qos == QoS::AtMostOnce { self.link.is_some() } else { self.inbox.is_none() };
        if !is_kept {
            return Offered::NotKept;
        }
        if let Some(barriers) = self.barriers.as_mut().filter(|barriers| !barriers.is_empty()) {
            return barriers.hold(delivery, limits);
        }
        if self.queue.len() >= limits.messages && self.inbox.is_none() {
            self.expired += self.queue.forget_expired(now);
        }
        self.queue.offer(delivery, limits)
    }

    /// Drops the oldest waiting messages until this one fits, and returns how many. QoS 0 messages go first, and a QoS 0
    /// message displaces no others.
    pub fn drop_oldest_for(&mut self, delivery: &Delivery, limits: QueueLimits) -> usize {
        let is_held = self.barriers.as_ref().is_some_and(|barriers| !barriers.is_empty());
        let is_kept = if delivery.qos == QoS::AtMostOnce { self.link.is_some() } else { self.inbox.is_none() };
        if is_kept && !is_held { self.queue.drop_oldest_for(delivery, limits) } else { 0 }
    }

    /// The next packet for the client, if its link can take one: first what an earlier link left, then what waits.
    /// Messages are taken strictly in order, so while the client's Receive Maximum is used up those of QoS 0 wait too.
    pub fn next_outgoing(&mut self, now: BootTime) -> Option<Outgoing> {
        let link = self.link.as_deref_mut()?;
        if let Some(answer) = link.answers.pop_front() {
            return Some(answer);
        }
        if self.inbox.is_some() {
            return self.next_of_inbox(now);
        }
        if let Some(mut again) = self.window.send_again(link.receive_maximum, now) {
            link.name_topic(&mut again);
            return Some(again);
        }
        while let Some(next) = self.queue.front() {
            if next.qos != QoS::AtMostOnce && !self.window.has_room(link.receive_maximum) && !next.has_expired(now) {
                self.stalls += usize::from(!self.is_stalled);
                self.is_stalled = true;
                return None;
            }
            self.is_stalled = false;
            let delivery = self.queue.pop()?;
            if delivery.has_expired(now) {
                self.expired += 1; // MQTT-3.3.2-5
                continue;
            }
            let packet_id = (delivery.qos != QoS::AtMostOnce).then(|| self.window.send_new(delivery.clone()));
            let mut outgoing = Outgoing::Publish(OutgoingPublish::new(delivery, packet_id, false, now));
            link.name_topic(&mut outgoing);
            return Some(outgoing);
        }
        None
    }

    fn next_of_inbox(&mut self, now: BootTime) -> Option<Outgoing> {
        let (link, inbox) = (self.link.as_deref_mut()?, self.inbox.as_deref_mut()?);
        loop {
            if let Some(pubrel) = inbox.next_pubrel() {
                return Some(pubrel);
            }
            let next = self.queue.front()?;
            let is_numbered = next.qos != QoS::AtMostOnce;
            let dup = is_numbered && inbox.repeats();
            // The client may hold the identifier of a QoS 2 message until its PUBREL.
            if next.has_expired(now) && !(dup && next.qos == QoS::ExactlyOnce) {
                self.queue.pop();
                self.expired += 1;
                if is_numbered {
                    inbox.skip();
                }
                continue;
            }
            if is_numbered && !inbox.has_room(link.receive_maximum) {
                self.stalls += usize::from(!std::mem::replace(&mut self.is_stalled, true));
                return None;
            }
            if is_numbered && inbox.awaits_report() {
                return None;
            }
            let packet_id = if is_numbered { Some(inbox.next_packet_id(next.qos)?) } else { None };
            self.is_stalled = false;
            let delivery = self.queue.pop()?;
            if let Some(id) = packet_id {
                inbox.send(id, delivery.qos);
            }
            let mut outgoing = Outgoing::Publish(OutgoingPublish::new(delivery, packet_id, dup, now));
            link.name_topic(&mut outgoing);
            return Some(outgoing);
        }
    }

    /// A PUBLISH of [`Session::next_outgoing`] is larger than the client takes: it is as if it had been acknowledged
    /// (MQTT-3.1.2-25).
    pub fn not_sent(&mut self, publish: &OutgoingPublish) {
        if let (Some(link), Some(alias)) = (self.link.as_deref_mut(), publish.alias) {
            link.aliases.not_sent(alias);
        }
        if let Some(packet_id) = publish.packet_id {
            match &mut self.inbox {
                Some(inbox) => inbox.give_up(packet_id),
                None => self.window.give_up(packet_id),
            }
        }
    }

    /// Messages that expired unsent since this was asked last.
    pub fn take_expired(&mut self) -> usize {
        std::mem::take(&mut self.expired)
    }

    /// How often messages began to wait for acknowledgements, since this was asked last.
    pub fn take_stalls(&mut self) -> usize {
        std::mem::take(&mut self.stalls)
    }

    /// The verdict of a QoS 2 publish came after its connection had ended. True when a packet is to be sent now.
    pub fn settle_late(&mut self, packet_id: NonZeroU16, accepted: bool) -> bool {
        let wanted = self.inbound.settle_late(packet_id, accepted);
        match self.link.as_deref_mut() {
            Some(link) if wanted => {
                let code = if accepted { ReasonCode::Success } else { ReasonCode::UnspecifiedError };
                link.answers.push_back(Outgoing::PubRec(packet_id, code));
                true
            }
            _ => false,
        }
    }

    /// The session is over: its messages that came by shared subscriptions and that the client never acknowledged, for
    /// other members of the groups. What was begun at QoS 2 is for nobody else (MQTT-4.8.2-5): the client may have it.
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

    /// The session goes on elsewhere, with all but the newest messages, as many as `newest`: of those, what came by shared
    /// subscriptions, for other members of the groups.
    pub fn end_here(&mut self, newest: usize) -> Vec<Delivery> {
        let known = self.queue.len().saturating_sub(newest);
        let orphans = self.queue.iter().skip(known).filter(|delivery| delivery.group.is_some()).cloned().collect();
        *self = Session::default();
        orphans
    }

    pub(crate) fn arrive(&mut self, packet_id: NonZeroU16, publish: &Arriving, most: usize) -> Arrival {
        self.inbound.arrive(packet_id, publish, most)
    }

    /// Returns true if the PINGRESP follows a commit.
    pub(crate) fn defer_ping(&mut self) -> bool {
        self.inbox.as_mut().is_some_and(|inbox| inbox.defer_ping())
    }

    pub(crate) fn puback(&mut self, packet_id: NonZeroU16, refused: bool) -> Acknowledged {
        match &mut self.inbox {
            Some(inbox) => inbox.puback(packet_id, refused),
            None => self.window.puback(packet_id),
        }
    }

    pub(crate) fn pubrec(&mut self, packet_id: NonZeroU16, refused: bool) -> Acknowledged {
        match &mut self.inbox {
            Some(inbox) => inbox.pubrec(packet_id, refused),
            None => self.window.pubrec(packet_id, refused),
        }
    }

    /// The answer to a PUBREL, unless that waits for a commit.
    pub(crate) fn pubrel(&mut self, packet_id: NonZeroU16) -> Option<Outgoing> {
        let awaited = self.inbound.release(packet_id);
        let waits = self.inbox.as_mut().is_some_and(|inbox| inbox.pubrel(packet_id, awaited));
        let code = if awaited { ReasonCode::Success } else { ReasonCode::PacketIdentifierNotFound };
        (!waits).then_some(Outgoing::PubComp(packet_id, code))
    }

    pub(crate) fn pubcomp(&mut self, packet_id: NonZeroU16) -> Acknowledged {
        match &mut self.inbox {
            Some(inbox) => inbox.pubcomp(packet_id),
            None => self.window.pubcomp(packet_id),
        }
    }
}

impl Link {
    fn name_topic(&mut self, outgoing: &mut Outgoing) {
        if let Outgoing::Publish(publish) = outgoing {
            publish.alias = self.aliases.of(&publish.delivery.message.topic);
        }
    }
}
