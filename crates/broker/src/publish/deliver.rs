//! A message into the queues of this node's sessions.

use std::sync::Arc;

use rollcall_contracts::{EVENTS_ROOT, NodeDelivery};
use rollcall_inbox::Overflow;
use rollcall_session::{Delivery, Offered, QueueLimits};
use rollcall_types::{BootTime, Message, QoS, QueuePolicy};

use crate::Broker;
use crate::client_session::{ClientSession, Over};
use crate::metrics::DropReason;
use crate::publish::backpressure::Slow;
use crate::subscriptions::Wanted;

/// What became of a message on this node.
pub(crate) struct Delivered {
    /// Somebody here wanted it.
    pub(crate) matched: bool,
    /// Shared groups that nobody here could take it for.
    pub(crate) unserved: Vec<Arc<str>>,
}

impl Broker {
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
            let dropped = session.drop_oldest_for(&delivery, self.queue_limits());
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
            self.report_overflows(&[Overflow { client_id, username, epoch: session.epoch(), dropped: dropped as u64 }]);
        }
    }

    /// Queues one delivery that was charged already. True when it is in the queue.
    pub(crate) fn put(&self, session: &ClientSession, mut delivery: Delivery, now: BootTime, slow: &mut Slow) -> bool {
        let (qos, is_event) = (delivery.qos, is_event(&delivery));
        let asked = slow.asks(qos);
        let is_heavy = session.is_heavy();
        let is_full = is_heavy && self.is_memory_full();
        if is_heavy {
            delivery.kept = Some(slow.weigh(&delivery.message, &self.memory));
        }
        let offered = session.deliver(delivery, self.queue_limits(), is_full, now, asked).map(|(offered, pressed)| {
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

    pub(crate) fn queue_limits(&self) -> QueueLimits {
        QueueLimits { messages: self.config.client_queue_messages, bytes: self.config.client_queue_bytes }
    }
}

fn is_event(delivery: &Delivery) -> bool {
    delivery.message.topic.starts_with(EVENTS_ROOT)
}
