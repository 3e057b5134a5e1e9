//! Appends one message to one inbox, or drops it if the inbox is full.

use rollcall_types::{Message, QueuePolicy};

use super::offline::sweep_time;
use crate::outcome::EnqueueResult;
use crate::parts::delivery::Delivery;
use crate::parts::inbox::{Inbox, Slot};
use crate::state::InboxState;

/// A subscriber is notified when a message under this topic prefix is dropped.
const EVENTS_ROOT: &str = "$events/";
/// These count only if they come from a feed, because the clients of older releases could publish to them.
const ALERT_TOPICS: [&str; 2] = ["$rollcall-alerts/raised", "$rollcall-alerts/cleared"];

/// A message that is being delivered to inboxes.
#[derive(Clone, Copy)]
pub(crate) struct IncomingMessage<'a> {
    pub(crate) message: &'a Message,
    /// The message's deduplication id. See [`crate::Publish::id`].
    pub(crate) id: u64,
    /// True for a will or an event from a feed. Such a message has no publisher that could be rejected.
    pub(crate) is_from_feed: bool,
    /// The number of inboxes that the message is being fanned out to.
    pub(crate) recipients: usize,
}

impl IncomingMessage<'_> {
    pub(super) fn is_event(self) -> bool {
        self.message.topic.starts_with(EVENTS_ROOT)
            || (self.is_from_feed && ALERT_TOPICS.contains(&self.message.topic.as_str()))
    }
}

impl InboxState {
    /// Appends the delivery if it fits, and applies the queue policy otherwise.
    pub(super) fn enqueue(
        &mut self,
        slot: Slot,
        delivery: Delivery,
        offer: IncomingMessage<'_>,
        queued: &mut EnqueueResult,
    ) {
        let now = self.stored.time;
        let Some(inbox) = self.stored.inboxes.get(slot).filter(|inbox| !inbox.has_expired(now)) else { return };
        let allowance = self.allowance(inbox, &offer.message.topic, offer.recipients);
        if self.was_imported(inbox, &delivery, offer.id) {
            queued.inboxes += 1;
        } else if self.has_capacity(inbox, &delivery, allowance)
            || !delivery.is_qos_0() && self.may_exceed_limits(offer)
        {
            self.append(slot, delivery, offer.id);
            queued.inboxes += 1;
        } else {
            if self.stored.policy == Some(QueuePolicy::DropOldest) && self.drop_oldest_for(slot, &delivery, allowance) {
                self.append(slot, delivery, offer.id);
                queued.inboxes += 1;
            } else {
                self.count_drop(slot, &delivery);
            }
            if offer.is_event() {
                self.record_missed_event(slot);
            }
        }
        queued.pressure = queued.pressure.max(self.pressure_of(slot, allowance, now));
    }

    pub(super) fn was_imported(&self, inbox: &Inbox, delivery: &Delivery, id: u64) -> bool {
        id != 0 && self.stored.imported.get(&(id, inbox.client_id.clone(), delivery.shared().cloned())).is_some()
    }

    /// Appends without checking limits.
    pub(super) fn append(&mut self, slot: Slot, delivery: Delivery, id: u64) {
        self.record_will(slot, delivery.shared(), id);
        let Some(inbox) = self.stored.inboxes.get_mut(slot) else { return };
        self.needed.add_reference(&delivery);
        if let Some(connection) = &mut inbox.connection {
            if let Some(set_aside) = &mut connection.import_buffer {
                return set_aside.push(delivery, id);
            }
            if inbox.queue.len() == 0 {
                connection.last_progress_at = self.stored.time;
            }
            if connection.mark_changed(self.stored.index) {
                self.changed_attachments.entry(inbox.node).or_default().push(self.stored.index, connection.attachment);
            }
        } else {
            if let Some(at) = sweep_time(&delivery).filter(|at| *at < inbox.next_expiry_at) {
                self.expiry_index.remove(&(inbox.next_expiry_at, slot));
                self.expiry_index.insert((at, slot));
                inbox.next_expiry_at = at;
            }
            if let Some(filter) = delivery.shared() {
                self.offline_backlogs.entry(filter.clone()).or_default().insert(slot);
            }
        }
        if self.stored.policy.is_some() {
            inbox.queue.skip_held_packet_ids();
        }
        inbox.queue.push(delivery);
    }

    fn record_missed_event(&mut self, slot: Slot) {
        let Some(Inbox { connection: Some(connection), node, .. }) = self.stored.inboxes.get_mut(slot) else { return };
        connection.missed_events = connection.missed_events.saturating_add(1);
        if connection.mark_changed(self.stored.index) {
            self.changed_attachments.entry(*node).or_default().push(self.stored.index, connection.attachment);
        }
    }
}
