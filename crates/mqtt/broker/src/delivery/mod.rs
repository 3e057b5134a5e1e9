//! Delivers messages to the queues of this node's sessions.
//!
//! * A `group` in this module is the key of a shared subscription. The subscription is *unserved* if no local member
//!   accepted the message.
//! * A match is *undecided* if its `$where` condition is not evaluated yet. The delivery is then *deferred*.
//! * An *event* is a message that the broker itself publishes on an event topic.

pub(crate) mod batch_scope;
mod deferred;
mod forwarded;
pub(crate) mod large_messages;
pub(crate) mod outcome;
pub(crate) mod publisher_queues;
pub(crate) mod republished;
pub(crate) mod shared;

use crate::{
    batch,
    client_session::{
        ClientSession, OfferParams, SessionIdentity,
        backpressure::{Backpressure, is_from_source},
        bounds::{MemoryLevel, StallDetector},
        inbox_link::InboxLink,
    },
    conditions::ConditionEvaluator,
    config::BrokerConfig,
    connection::registry::Registry,
    delivery::{
        large_messages::LargeMessages,
        publisher_queues::PublisherQueues,
        republished::{Receiver, RecentDeliveries, is_republished},
    },
    metrics::{DropReason, Metrics},
    permissions::Permissions,
    resources::Resources,
    session_events::SessionEvents,
    session_limits::SessionLimits,
    subscriptions::{
        Subscriptions,
        matching::{MatchedSession, MatchedSessions, Matches},
    },
    traces::TraceLog,
};
use parking_lot::Mutex;
use rollcall_contracts::{Admission, LeaseGate, LossReason, NodeDelivery, is_event_topic, mutants::Mutant};
use rollcall_inbox::{DirectMessage, Operation, Overflow, is_will_id};
use rollcall_resources::integration::TraceEvent;
use rollcall_routing::{ConditionCheck, IgnoreConditions};
use rollcall_session::{CloseReason, Delivery, OfferResult, QueueMemory};
use rollcall_types::{BootTime, Message, QoS, QueuePolicy};
use std::{
    collections::BTreeSet,
    future::Future,
    pin::Pin,
    sync::{Arc, Weak},
};

/// The result of delivering a message on this node.
pub(crate) struct DeliverySummary {
    /// True if a local subscription matched.
    pub(crate) matched: bool,
    /// The shared subscriptions for which no local member could accept the message.
    pub(crate) unserved: Vec<Arc<str>>,
}

/// Resolves when the wait for this node's slow consumers has ended.
pub(crate) type BackpressureWait = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Maximum local members of a shared subscription that are tried for one message.
const MEMBER_ATTEMPTS_MAX: usize = 4;

/// Puts messages into the queues of this node's sessions.
pub struct LocalDelivery {
    this: Weak<LocalDelivery>,
    evaluator: Arc<ConditionEvaluator>,
    /// The messages that are routed, but wait for the conditions of some sessions.
    pub(crate) deferred: Arc<PublisherQueues>,
    /// The messages and wills that wait for conditions or lookups before they can be routed.
    pub(crate) unrouted: Arc<PublisherQueues>,
    config: Arc<BrokerConfig>,
    metrics: Arc<Metrics>,
    lease: Arc<dyn LeaseGate>,
    registry: Arc<Registry>,
    session_limits: Arc<SessionLimits>,
    admission: Arc<dyn Admission>,
    subscriptions: Arc<Subscriptions>,
    session_events: Arc<SessionEvents>,
    traces: Arc<TraceLog>,
    /// Separate from `republished`, whose traffic would soon displace a will.
    pub(crate) recent_wills: Mutex<RecentDeliveries>,
    pub(crate) republished: Mutex<RecentDeliveries>,
    /// The memory of messages queued for offline or slow clients.
    pub memory: Arc<QueueMemory>,
    stall_detector: StallDetector,
    pub large_messages: LargeMessages,
    /// The session numbers of subscribers that missed events and have not been notified yet.
    pub(crate) missed_events: Mutex<BTreeSet<u64>>,
}

impl LocalDelivery {
    pub(crate) fn new(resources: &Resources, session_events: &Arc<SessionEvents>) -> Arc<Self> {
        Arc::new_cyclic(|this| LocalDelivery {
            this: this.clone(),
            evaluator: resources.evaluator.clone(),
            deferred: PublisherQueues::new(resources.publish_tasks.clone()),
            unrouted: PublisherQueues::new(resources.publish_tasks.clone()),
            config: resources.config.clone(),
            metrics: resources.metrics.clone(),
            lease: resources.lease.clone(),
            registry: resources.registry.clone(),
            session_limits: resources.session_limits.clone(),
            admission: resources.admission.clone(),
            subscriptions: resources.subscriptions.clone(),
            session_events: session_events.clone(),
            traces: resources.traces.clone(),
            recent_wills: Mutex::default(),
            republished: Mutex::default(),
            memory: resources.queue_memory.clone(),
            stall_detector: StallDetector::default(),
            large_messages: LargeMessages::new(resources.queue_memory.clone()),
            missed_events: Mutex::default(),
        })
    }

    /// Records that a connected session missed an event. `is_event` is true if an event was dropped, or if older
    /// messages were dropped to make space for one.
    pub(crate) fn record_missed_event(&self, session: &ClientSession, is_event: bool) {
        // An offline client needs no notification, because it knows that it was offline.
        if is_event && session.is_connected() {
            self.missed_events.lock().insert(session.number);
        }
    }

    /// Keeps later QoS 0 messages from overtaking a will, in each local session that receives the will through its
    /// inbox. `marker` has the will's topic and QoS. Returns false if the marker must be repeated, because a QoS 0 will
    /// waits behind an earlier barrier, where new inbox messages could overtake it.
    pub(crate) fn place_barriers(&self, marker: &Message) -> bool {
        let matches =
            self.subscriptions.matching_sessions(marker, &IgnoreConditions, None, &NodeDelivery::plain()).sessions;
        let members = self.subscriptions.members_with_inbox(&marker.topic);

        // A QoS 0 will does not go through an inbox, so it needs no barrier of its own.
        if marker.qos == QoS::AtMostOnce {
            let mut sessions = matches.iter().map(|matched| &matched.session).chain(&members);
            return !sessions.any(|session| session.may_be_overtaken(&marker.topic));
        }

        for matched in matches.iter().filter(|matched| matched.session.reads_from_inbox(matched.qos)) {
            matched.session.place_barrier();
        }

        // Only the inbox group knows which member of a shared subscription gets the will, so all of them get a barrier.
        for member in members {
            member.place_barrier();
        }

        true
    }

    /// Proposes a message for this session's inbox only. Its publisher waits for the commit, which bounds the proposals.
    fn send_to_inbox(session: &ClientSession, link: &InboxLink, delivery: Delivery) {
        let Delivery { message, qos, retain, subscription_ids, group: shared, id, .. } = delivery;
        let direct = DirectMessage { message, qos, retain, subscription_ids, shared, id };
        drop(link.propose(Operation::Send(session.client_id.clone(), session.epoch(), direct)));
    }

    /// Queues a message once for each matching local session that `recipients` selects, and records slow subscribers in
    /// `backpressure`. If the chosen member of a shared subscription cannot accept the message, other local members are
    /// tried. If none can, the result lists that subscription, or at QoS 0 the message is dropped for it.
    #[inline]
    pub(crate) fn deliver(
        &self,
        message: &Arc<Message>,
        check: &dyn ConditionCheck,
        from: Option<&ClientSession>,
        recipients: &NodeDelivery,
        backpressure: &mut Backpressure,
    ) -> DeliverySummary {
        self.deliver_matches(
            message,
            self.subscriptions.matching_sessions(message, check, from, recipients),
            recipients,
            backpressure,
        )
    }

    #[inline]
    fn deliver_matches(
        &self,
        message: &Arc<Message>,
        matches: Matches,
        recipients: &NodeDelivery,
        backpressure: &mut Backpressure,
    ) -> DeliverySummary {
        if is_republished(recipients) {
            self.deliver_once(message, matches, recipients, backpressure)
        } else {
            self.deliver_all(message, matches, recipients, backpressure)
        }
    }

    /// Skips the subscriptions that have an earlier copy of a republished message.
    #[inline(never)]
    fn deliver_once(
        &self,
        message: &Arc<Message>,
        mut matches: Matches,
        recipients: &NodeDelivery,
        backpressure: &mut Backpressure,
    ) -> DeliverySummary {
        // The lock is held until the message is queued, because two leaders may send it concurrently.
        let mut recent = self.republished.lock();

        // Remove the sessions and shared subscriptions that already have the message.
        let is_new_here = !recent.contains((recipients.id, Receiver::Node));
        let is_new = |matched: &MatchedSession| match &matched.group {
            Some(shared) => !recent.contains((recipients.id, Receiver::Shared(shared))),
            None => is_new_here && !recent.contains((recipients.id, Receiver::Session(matched.session.number))),
        };
        matches.sessions.retain(|matched| is_new(matched));
        matches.undecided.retain(|(matched, _)| is_new(matched));

        // Deliver to the others. Those that read from an inbox are deduplicated there.
        let remaining = matches.sessions.iter().chain(matches.undecided.iter().map(|(matched, _)| matched));
        let direct = remaining.filter(|matched| !matched.session.reads_from_inbox(matched.qos));
        let offered: Vec<_> = direct.map(|matched| (matched.group.clone(), matched.session.number)).collect();
        let mut summary = self.deliver_all(message, matches, recipients, backpressure);
        summary.unserved.retain(|shared| !recent.contains((recipients.id, Receiver::Shared(shared))));

        // Remember who has accepted the message. If no session has rejected it, one entry for the whole node covers all
        // non-shared subscribers. Otherwise each session that accepted it gets its own entry.
        for (shared, session) in &offered {
            let receiver = match shared {
                Some(shared) if !summary.unserved.contains(shared) => Receiver::Shared(shared),
                None if !backpressure.is_rejected() => Receiver::Node,
                None if !backpressure.rejected_by.contains(session) => Receiver::Session(*session),
                _ => continue,
            };
            recent.insert((recipients.id, receiver));
        }
        summary
    }

    /// Queues the message for all matching sessions, and finds the shared subscriptions that no member has served.
    fn deliver_all(
        &self,
        message: &Arc<Message>,
        matches: Matches,
        recipients: &NodeDelivery,
        backpressure: &mut Backpressure,
    ) -> DeliverySummary {
        let Matches { mut sessions, undecided, matched } = matches;

        // An expensive condition is evaluated in the background. A session that waits for one must get the
        // publisher's later messages after it.
        if !undecided.is_empty() || !self.deferred.is_empty() {
            self.defer(message, recipients, (&mut sessions, undecided), backpressure);
        }

        // The publisher's node chose this node for these shared subscriptions. Their last local member may have
        // unsubscribed since then.
        let mut unserved = Vec::new();
        for group in &recipients.groups {
            if !sessions.iter().any(|session| session.group.as_ref() == Some(group)) {
                unserved.push(group.clone());
            }
        }

        self.enqueue_matches(message, recipients, sessions, &mut unserved, backpressure);
        backpressure.exempt_source(is_from_source(recipients));

        // A QoS 0 message is not offered to members on other nodes.
        if message.qos == QoS::AtMostOnce {
            unserved.drain(..).for_each(|_| self.metrics.record_dropped(DropReason::NoMember));
        }
        DeliverySummary { matched, unserved }
    }

    /// Queues the message for each matched session that does not get it from its inbox. Adds to `unserved` the shared
    /// subscriptions in which no member could accept it.
    fn enqueue_matches(
        &self,
        message: &Arc<Message>,
        recipients: &NodeDelivery,
        matches: MatchedSessions,
        unserved: &mut Vec<Arc<str>>,
        backpressure: &mut Backpressure,
    ) {
        let now = batch::now(&*self.lease);
        for MatchedSession { session, qos, retain_as_published, subscription_ids, group } in matches {
            if session.reads_from_inbox(qos.min(message.qos)) {
                continue;
            }

            let delivery = Delivery {
                retain: message.retain && retain_as_published,
                subscription_ids,
                group: group.clone(),
                id: recipients.id,
                ..Delivery::new(message.clone(), qos.min(message.qos), now)
            };
            let enqueue = || match &group {
                None => self.charge_and_enqueue(&session, delivery, now, backpressure),
                Some(_) => self.enqueue_shared(&session, delivery, recipients.client_hash, now, backpressure),
            };

            // Two nodes may publish the same will, and at QoS 2 the second copy must be dropped. The id alone does not
            // identify such a will, because nodes of older releases may use similar ids for QoS 0 wills.
            let is_queued = if is_will_id(recipients.id) && message.qos == QoS::ExactlyOnce {
                let recipient = group.as_deref().map_or(Receiver::Session(session.number), Receiver::Shared);
                self.recent_wills.lock().deliver_once((recipients.id, recipient), enqueue)
            } else {
                enqueue()
            };
            if !is_queued && let Some(group) = group {
                unserved.push(group);
            }
        }
    }

    /// Offers `check` the conditions that must be known before a message is routed; see
    /// [`Subscriptions::check_shared_conditions`]. Returns false if one of them was postponed.
    #[inline]
    pub(crate) fn can_route(&self, topic: &str, check: &dyn ConditionCheck) -> bool {
        self.subscriptions.check_shared_conditions(topic, check);
        !check.is_incomplete()
    }

    /// Counts one delivery toward the message rate limit. Over the limit, a QoS 0 delivery is counted as dropped and
    /// the result is false. QoS 1 and 2 messages are always delivered, and the excess is deducted from future quota.
    #[inline]
    pub(crate) fn charge_delivery(&self, qos: QoS) -> bool {
        if qos > QoS::AtMostOnce {
            batch::charge_with_debt(&*self.admission);
            return true;
        }

        // After this node was paused, the messages of that time arrive in a burst. They are admitted even over the
        // limit, because the node used no quota during the pause.
        let admitted = batch::charge(&*self.admission).is_ok() || self.lease.has_backlog_at(self.lease.now());
        if !admitted {
            self.metrics.record_dropped(DropReason::OverQuota);
        }
        admitted
    }

    /// Charges one delivery to the quota and queues it. Returns false, and counts a drop, if it was not queued.
    pub(crate) fn charge_and_enqueue(
        &self,
        session: &ClientSession,
        delivery: Delivery,
        now: BootTime,
        backpressure: &mut Backpressure,
    ) -> bool {
        if self.config.filter_at_delivery && self.is_forbidden(session, &delivery) {
            self.metrics.record_dropped(DropReason::Filtered);
            return false;
        }

        // A persistent session gets QoS 1 and 2 messages through its inbox.
        if let Some(link) = &session.inbox
            && delivery.qos > QoS::AtMostOnce
        {
            Self::send_to_inbox(session, link, delivery);
            return true;
        }

        if !self.charge_delivery(delivery.qos) {
            self.traces.record(delivery.message.properties.trace_id(), &session.client_id, TraceEvent::OverQuota);
            self.record_missed_event(session, is_event(&delivery));
            return false;
        }

        let qos = delivery.qos;
        let drops_oldest = self.session_limits.queue_policy_of(&session.username) == QueuePolicy::DropOldest;
        if self.enqueue(session, delivery, drops_oldest, now, backpressure) {
            return true;
        }

        // The message was not queued. Count the drop under its cause.
        if qos == QoS::AtMostOnce && !session.is_connected() {
            self.metrics.record_dropped(DropReason::ClientOffline);
        } else if session.has_ended() {
            self.metrics.record_dropped(DropReason::QueueFull);
        } else {
            self.refuse(session, qos, backpressure);
        }
        false
    }

    /// Counts a message that the session's full queue has not taken. Under the policy `reject`, its publisher is told.
    fn refuse(&self, session: &ClientSession, qos: QoS, backpressure: &mut Backpressure) {
        self.count_overflow(session, 1, qos);
        if qos > QoS::AtMostOnce && self.session_limits.queue_policy_of(&session.username) == QueuePolicy::Reject {
            backpressure.rejected_by.push(session.number);
        }
    }

    /// Returns true if the session's user may not read the message. An operator's live subscription has no identity,
    /// and may read everything.
    fn is_forbidden(&self, session: &ClientSession, delivery: &Delivery) -> bool {
        let Some(SessionIdentity { account, source }) = session.identity() else { return false };
        !self.admission.may_read(&account, &session.client_id, &delivery.message.topic, delivery.qos, source)
    }

    /// Counts messages dropped from a full in-memory queue, and reports the first time that this happens to a session.
    fn count_overflow(&self, session: &ClientSession, dropped: usize, qos: QoS) {
        if dropped == 0 {
            return;
        }
        self.metrics.record_loss(session.loss(LossReason::QueueFull, qos), dropped);
        if qos > QoS::AtMostOnce {
            self.close_at_gap(session);
        }

        if session.record_overflow(dropped) {
            let client_id = session.client_id.clone();
            let username = session.username.clone();
            self.session_events.report_overflows(&[Overflow {
                client_id,
                username,
                epoch: session.epoch(),
                dropped: dropped as u64,
            }]);
        }
    }

    /// Closes the connection of a clean session that misses a QoS 1 or 2 message, so that its client knows of the gap. A
    /// policy that drops prevents this, unless the queue has overflowed only because this node was paused.
    pub(crate) fn close_at_gap(&self, session: &ClientSession) {
        let must_close = match self.session_limits.queue_policy_of(&session.username) {
            QueuePolicy::Wait => true,
            QueuePolicy::Reject => false,
            QueuePolicy::DropNewest | QueuePolicy::DropOldest => session.is_congested_by_pause(&*self.lease),
        };
        if !must_close || Mutant::PauseDropsUnnoticed.is_on() {
            return;
        }

        let connection = self.registry.connection_of(&session.client_id);
        if let Some(connection) = connection.filter(|connection| connection.session.number == session.number) {
            connection.request_close(CloseReason::QuotaExceeded);
        }
    }

    /// Queues a delivery that is already charged to the quota. Returns true if it was queued.
    fn enqueue(
        &self,
        session: &ClientSession,
        mut delivery: Delivery,
        drops_oldest: bool,
        now: BootTime,
        backpressure: &mut Backpressure,
    ) -> bool {
        let qos = delivery.qos;
        let is_event = is_event(&delivery);
        let trace_id = delivery.message.properties.trace_id();

        // Only the queues of offline clients and long queues count toward the node's queue memory limit.
        let mut memory = MemoryLevel::default();
        let mut stalled_before = BootTime::default();
        if session.is_memory_charged() {
            memory = self.memory_level();
            stalled_before = self.stall_detector.stalled_before(memory, now);
            delivery.memory_charge = Some(backpressure.charge_memory(&delivery.message, &self.memory));
            session.exclude_pause(&*self.lease);
        }

        let bounds = self.session_limits.memory_queue(&session.username);
        let congestion_check = backpressure.check_for_qos(qos);
        let params = OfferParams { bounds, memory, stalled_before, drops_oldest, congestion_check };
        let Ok(outcome) = session.deliver(delivery, params, now) else {
            // The session has ended.
            self.traces.record(trace_id, &session.client_id, TraceEvent::ClientOffline);
            self.record_missed_event(session, is_event);
            return false;
        };

        if let Some(congested) = outcome.congested {
            congested.congestion.exclude_pause(&*self.lease);
            backpressure.record_congestion(congested, now, &self.metrics);
        }
        if outcome.is_memory_full && outcome.result != OfferResult::NotStored {
            self.metrics.queue_memory_limited.increment(1);
        }

        let (event, evicted) = match outcome.result {
            OfferResult::Queued => (TraceEvent::Queued, 0),
            OfferResult::QueuedWithEvictions(evicted) => (TraceEvent::Queued, evicted),
            OfferResult::Full => (TraceEvent::QueueFull, 0),
            OfferResult::NotStored => (TraceEvent::ClientOffline, 0),
        };
        let is_queued = matches!(event, TraceEvent::Queued);
        self.traces.record(trace_id, &session.client_id, event);

        // Queuing may have dropped older messages: the oldest ones under the policy `drop_oldest`, or QoS 0 messages
        // that were evicted to make space.
        if !is_queued || outcome.dropped_oldest + evicted > 0 {
            self.count_overflow(session, outcome.dropped_oldest, qos);
            self.count_overflow(session, evicted, QoS::AtMostOnce);
            self.record_missed_event(session, is_event);
        }
        if is_queued {
            self.metrics.record_sent(qos);
        }
        is_queued
    }

    fn memory_level(&self) -> MemoryLevel {
        MemoryLevel::of(self.memory.used(), self.config.queue_memory_bytes)
    }

    /// Returns true if the queue memory limit for offline and slow clients is reached.
    pub(crate) fn is_memory_full(&self) -> bool {
        self.memory.used() >= self.config.queue_memory_bytes
    }

    /// Returns a future that delays a publish's acknowledgement for congested local sessions, or `None` if there are
    /// none.
    #[inline]
    pub(crate) fn backpressure_wait(&self, backpressure: Backpressure) -> Option<BackpressureWait> {
        if backpressure.is_uncongested() {
            return None;
        }
        self.metrics.acknowledgements_delayed.increment(1);
        Some(Box::pin(backpressure.wait_for_relief(self.lease.clone(), self.metrics.clone())))
    }

    /// Counts a shared subscription message toward the rate limit and queues it for this member or another local one.
    /// Returns false if no member can accept it. A QoS 0 message over the limit is dropped and the result is true, so
    /// that no other node is tried.
    fn enqueue_shared(
        &self,
        member: &ClientSession,
        delivery: Delivery,
        client_hash: u64,
        now: BootTime,
        backpressure: &mut Backpressure,
    ) -> bool {
        if !self.charge_delivery(delivery.qos) {
            return true;
        }

        // A member with a full queue keeps its messages, because another member may have space.
        let drops_oldest = false;
        let message = delivery.message.clone();
        let group = delivery.group.clone();
        if self.enqueue(member, delivery, drops_oldest, now, backpressure) {
            return true;
        }

        let Some(group) = group else { return false };
        let members_tried = 1;
        let is_queued = self.enqueue_for_member(&message, (&group, client_hash), members_tried, now, backpressure);

        // A member on another node may still take the message, but this node does not learn that.
        if !is_queued && message.qos > QoS::AtMostOnce && !self.session_limits.queue_policy_of(&member.username).drops()
        {
            self.close_at_gap(member);
        }

        is_queued
    }

    /// Queues a message for a local member of a shared subscription, after `tried` failed attempts. The message was
    /// already counted toward the rate limit. The hash of the publisher's client id matters only if members are chosen
    /// by hash. Returns false if no member can accept the message.
    fn enqueue_for_member(
        &self,
        message: &Arc<Message>,
        (group, client_hash): (&Arc<str>, u64),
        tried: usize,
        now: BootTime,
        backpressure: &mut Backpressure,
    ) -> bool {
        for attempt in 0..MEMBER_ATTEMPTS_MAX {
            let Some(MatchedSession { session, qos, retain_as_published, subscription_ids, group }) =
                self.subscriptions.choose_member(group, message.qos, client_hash, tried + attempt)
            else {
                return false;
            };

            let delivery = Delivery {
                retain: message.retain && retain_as_published,
                subscription_ids,
                group,
                ..Delivery::new(message.clone(), qos.min(message.qos), now)
            };
            let drops_oldest = false;
            if self.enqueue(&session, delivery, drops_oldest, now, backpressure) {
                return true;
            }
        }

        false
    }
}

fn is_event(delivery: &Delivery) -> bool {
    is_event_topic(&delivery.message.topic)
}
