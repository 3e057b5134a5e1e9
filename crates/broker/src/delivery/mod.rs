//! A message into the queues of this node's sessions.

pub(crate) mod shared;
pub(crate) mod verdict;

use crate::{
    client_session::{ClientSession, Over, backpressure::Slow, inbox_link::InboxLink},
    config::BrokerConfig,
    inboxes::Inboxes,
    metrics::{DropReason, Metrics},
    resources::Resources,
    session_events::SessionEvents,
    subscriptions::{Subscriptions, matching::Wanted},
};
use parking_lot::Mutex;
use rollcall_contracts::{Admission, DeliveryTarget, EVENTS_ROOT, LeaseGate, NodeDelivery, PartTaken};
use rollcall_inbox::{Direct, Operation, Overflow};
use rollcall_session::{Delivery, Offered, QueueMemory};
use rollcall_types::{BootTime, Message, QoS, QueuePolicy};
use std::{collections::BTreeSet, future::Future, pin::Pin, sync::Arc, time::Duration};

/// What became of a message on this node.
pub(crate) struct Delivered {
    /// Somebody here wanted it.
    pub(crate) matched: bool,
    /// Shared groups that nobody here could take it for.
    pub(crate) unserved: Vec<Arc<str>>,
}

/// Resolves when no slow consumer of this node is waited for any more.
pub(crate) type Eased = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Members of a group on this node that are tried for one message.
const MEMBERS_TRIED: usize = 4;

/// Puts messages into the queues of this node's sessions.
pub struct LocalDelivery {
    config: Arc<BrokerConfig>,
    metrics: Arc<Metrics>,
    lease: Arc<dyn LeaseGate>,
    admission: Arc<dyn Admission>,
    subscriptions: Arc<Subscriptions>,
    session_events: Arc<SessionEvents>,
    inboxes: Arc<Inboxes>,
    /// The memory of messages queued for offline or slow clients.
    pub(crate) memory: Arc<QueueMemory>,
    /// Numbers of the sessions that missed events and have not been notified.
    pub(crate) missed_events: Mutex<BTreeSet<u64>>,
}

impl LocalDelivery {
    pub(crate) fn new(resources: &Resources, session_events: &Arc<SessionEvents>, inboxes: &Arc<Inboxes>) -> Arc<Self> {
        Arc::new(LocalDelivery {
            config: resources.config.clone(),
            metrics: resources.metrics.clone(),
            lease: resources.lease.clone(),
            admission: resources.admission.clone(),
            subscriptions: resources.subscriptions.clone(),
            session_events: session_events.clone(),
            inboxes: inboxes.clone(),
            memory: Arc::default(),
            missed_events: Mutex::default(),
        })
    }

    /// A message found no place in the queue of a session, or took that of others: was it an event?
    pub(crate) fn note_missed(&self, session: &ClientSession, is_event: bool) {
        // A client that is away knows that it was.
        if is_event && session.is_held() {
            self.missed_events.lock().insert(session.number);
        }
    }

    /// In the sessions of this node that get the marked will through their inbox.
    pub(crate) fn place_barriers(&self, marker: &Message) {
        if self.inboxes.inbox_log().is_some_and(|log| log.has_format_7()) {
            let (wanted, _) = self.subscriptions.wanted(marker, None, &NodeDelivery::plain());
            for one in wanted.iter().filter(|one| one.session.reads_from_inbox(one.qos.min(marker.qos))) {
                one.session.place_barrier();
            }
        }
    }

    /// Proposes a message for this session alone. False when there is no room, which is counted.
    fn send_to_inbox(&self, session: &ClientSession, link: &InboxLink, delivery: Delivery) -> bool {
        if link.group.log.room(link.group.id).is_some() {
            self.metrics.dropped(DropReason::QueueFull);
            return false;
        }
        let Delivery { message, qos, retain, subscription_ids, group: shared, id, .. } = delivery;
        let direct = Direct { message, qos, retain, subscription_ids, shared, id };
        drop(link.propose(Operation::Send(session.client_id.clone(), session.epoch(), direct)));
        true
    }

    /// Queues a part of a message for every matching session of this node, once each. A shared subscription whose member
    /// cannot take it goes to another one; where none can, its group is given back, or the message dropped for it at QoS 0. Sessions that are
    /// pressed by it are noted.
    pub(crate) fn deliver(
        &self,
        message: &Arc<Message>,
        from: Option<&ClientSession>,
        part: &NodeDelivery,
        slow: &mut Slow,
    ) -> Delivered {
        let (wanted, matched) = self.subscriptions.wanted(message, from, part);
        let now = self.lease.now();
        // A member may have left since its node was chosen.
        let missing = |named: &&Arc<str>| !wanted.iter().any(|one| one.group.as_ref() == Some(*named));
        let mut unserved: Vec<Arc<str>> = part.groups.iter().filter(missing).cloned().collect();
        for Wanted { session, qos, retain_as_published, subscription_ids, group } in wanted {
            if session.reads_from_inbox(qos.min(message.qos)) {
                continue;
            }
            let delivery = Delivery {
                retain: message.retain && retain_as_published,
                subscription_ids,
                group: group.clone(),
                id: part.id,
                ..Delivery::new(message.clone(), qos.min(message.qos), now)
            };
            match group {
                None => drop(self.queue(&session, delivery, now, slow)),
                Some(group) if self.queue_shared(&session, delivery, part.client_hash, now, slow) => drop(group),
                Some(group) => unserved.push(group),
            }
        }
        if message.qos == QoS::AtMostOnce {
            unserved.drain(..).for_each(|_| self.metrics.dropped(DropReason::NoMember));
        }
        Delivered { matched, unserved }
    }

    /// Charges one delivery. At QoS 0 there may be no room for it, which is counted; what was acknowledged is delivered
    /// whatever the quota says, and owed.
    pub(crate) fn charge_delivery(&self, qos: QoS) -> bool {
        if qos > QoS::AtMostOnce {
            self.admission.owe(1);
            return true;
        }
        let admitted = self.admission.charge(1).is_ok();
        if !admitted {
            self.metrics.dropped(DropReason::OverQuota);
        }
        admitted
    }

    /// Charges and queues one delivery. True when it is in a queue; what is not is counted.
    pub(crate) fn queue(&self, session: &ClientSession, delivery: Delivery, now: BootTime, slow: &mut Slow) -> bool {
        if let Some(link) = session.inbox.as_ref().filter(|_| delivery.qos > QoS::AtMostOnce) {
            return self.send_to_inbox(session, link, delivery);
        }
        if !self.charge_delivery(delivery.qos) {
            self.note_missed(session, is_event(&delivery));
            return false;
        }
        if self.config.queue_policy == QueuePolicy::DropOldest {
            let dropped = session.drop_oldest_for(&delivery, self.config.queue_limits());
            self.count_overflow(session, dropped);
            self.note_missed(session, dropped > 0 && is_event(&delivery));
        }
        let (qos, taken) = (delivery.qos, self.put(session, delivery, now, slow));
        if taken {
            return true;
        }
        if qos == QoS::AtMostOnce && !session.is_held() {
            self.metrics.dropped(DropReason::ClientAway);
        } else if session.is_over() {
            self.metrics.dropped(DropReason::QueueFull);
        } else {
            self.count_overflow(session, 1);
            slow.is_rejected |= qos > QoS::AtMostOnce && self.config.queue_policy == QueuePolicy::Reject;
        }
        false
    }

    /// Counts messages that a queue in memory has lost, and reports the first ones of a session.
    fn count_overflow(&self, session: &ClientSession, dropped: usize) {
        (0..dropped).for_each(|_| self.metrics.dropped(DropReason::QueueFull));
        if dropped > 0 && session.note_overflow() {
            let (client_id, username) = (session.client_id.clone(), session.username.clone());
            self.session_events.report_overflows(&[Overflow {
                client_id,
                username,
                epoch: session.epoch(),
                dropped: dropped as u64,
            }]);
        }
    }

    /// Queues one delivery that was charged already. True when it is in the queue.
    fn put(&self, session: &ClientSession, mut delivery: Delivery, now: BootTime, slow: &mut Slow) -> bool {
        let (qos, is_event) = (delivery.qos, is_event(&delivery));
        let asked = slow.asks(qos);
        let is_heavy = session.is_heavy();
        let is_full = is_heavy && self.is_memory_full();
        if is_heavy {
            delivery.kept = Some(slow.weigh(&delivery.message, &self.memory));
        }
        let offered =
            session.deliver(delivery, self.config.queue_limits(), is_full, now, asked).map(|(offered, pressed)| {
                if let Some(pressed) = pressed {
                    slow.note(pressed, now, &self.metrics);
                }
                offered
            });
        if is_full && offered != Ok(Offered::NotKept) {
            self.metrics.limited("queue_memory_bytes");
        }
        match offered {
            Ok(Offered::Queued) => {}
            Ok(Offered::QueuedInsteadOf(dropped)) => {
                self.count_overflow(session, dropped);
                self.note_missed(session, is_event);
            }
            Ok(Offered::Full | Offered::NotKept) | Err(Over) => {
                self.note_missed(session, is_event);
                return false;
            }
        }
        self.metrics.sent(qos);
        true
    }

    /// Messages for clients that are away or slow take up as much as they may.
    pub(crate) fn is_memory_full(&self) -> bool {
        self.memory.used() >= self.config.queue_memory_bytes
    }

    /// The wait for the slow consumers of this node that a publish met.
    pub(crate) fn eased(&self, slow: Slow) -> Option<Eased> {
        if slow.is_none() {
            return None;
        }
        self.metrics.acknowledgements_delayed.increment(1);
        Some(Box::pin(slow.wait_here(self.lease.clone(), self.metrics.clone())))
    }

    /// Charges and queues one delivery of a shared subscription, for this member or else another one here. False when
    /// none can take it; one of QoS 0 over quota is dropped, which is no reason to ask others.
    fn queue_shared(
        &self,
        member: &ClientSession,
        delivery: Delivery,
        client_hash: u64,
        now: BootTime,
        slow: &mut Slow,
    ) -> bool {
        if !self.charge_delivery(delivery.qos) {
            return true;
        }
        let (message, group) = (delivery.message.clone(), delivery.group.clone());
        self.put(member, delivery, now, slow)
            || group.is_some_and(|group| self.queue_for_member(&message, (&group, client_hash), 1, now, slow))
    }

    /// Queues a message that was charged already for a member of a group here, by the hash of its publisher's client id
    /// where members are chosen by it; so many could not take it before. False when none can take it.
    fn queue_for_member(
        &self,
        message: &Arc<Message>,
        (group, client_hash): (&Arc<str>, u64),
        tried: usize,
        now: BootTime,
        slow: &mut Slow,
    ) -> bool {
        for attempt in 0..MEMBERS_TRIED {
            let Some(Wanted { session, qos, retain_as_published, subscription_ids, group }) =
                self.subscriptions.member(group, message.qos, client_hash, tried + attempt)
            else {
                return false;
            };
            let delivery = Delivery {
                retain: message.retain && retain_as_published,
                subscription_ids,
                group,
                ..Delivery::new(message.clone(), qos.min(message.qos), now)
            };
            if self.put(&session, delivery, now, slow) {
                return true;
            }
        }
        false
    }
}

impl DeliveryTarget for LocalDelivery {
    fn deliver_local(&self, message: Arc<Message>) -> Option<Duration> {
        self.deliver_part(message, &NodeDelivery::whole()).wait
    }

    fn deliver_part(&self, message: Arc<Message>, part: &NodeDelivery) -> PartTaken {
        if *part == NodeDelivery::none() {
            self.place_barriers(&message);
            return PartTaken::default();
        }
        let mut slow = Slow::default();
        let unserved = self.deliver(&message, None, part, &mut slow).unserved;
        let (named, others): (Vec<_>, Vec<_>) = unserved.into_iter().partition(|group| part.groups.contains(group));
        // Whoever sent this does not know of the others.
        others.iter().for_each(|_| self.metrics.dropped(DropReason::NoMember));
        let wait = slow.wait_elsewhere();
        if wait.is_some() {
            self.metrics.acknowledgements_delayed.increment(1);
        }
        PartTaken { unserved: named, wait, rejected: slow.is_rejected }
    }
}

fn is_event(delivery: &Delivery) -> bool {
    delivery.message.topic.starts_with(EVENTS_ROOT)
}
