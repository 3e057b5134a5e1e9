//! Applies the queue policy to full inboxes, and records the dropped messages.

use rollcall_types::{ClientId, QueuePolicy};

use super::deliver::IncomingMessage;
use crate::broadcasts::Allowance;
use crate::loss_reason::LossReason;
use crate::losses::{Loss, LossSubject};
use crate::parts::delivery::Delivery;
use crate::parts::drops::DropReport;
use crate::parts::inbox::{Inbox, Slot};
use crate::query::Overflow;
use crate::state::InboxState;

impl InboxState {
    /// Returns the policy for full queues. Returns `None` while the group still behaves as in storage format 6, where a
    /// full queue drops the newest message.
    #[must_use]
    pub fn policy(&self) -> Option<QueuePolicy> {
        self.stored.policy
    }

    /// Returns up to `max` sessions whose full queue has started to drop messages and that have not been reported yet.
    #[must_use]
    pub fn overflows(&self, max: usize) -> Vec<Overflow> {
        let overflow = |slot: &Slot| {
            let (inbox, dropped) = (self.stored.inboxes.get(*slot)?, self.stored.drops.get(slot)?.count);
            let (client_id, username) = (inbox.client_id.clone(), inbox.login.username().into());
            Some(Overflow { client_id, username, epoch: inbox.epoch, dropped })
        };
        self.drops_to_report.iter().take(max).filter_map(overflow).collect()
    }

    pub(crate) fn set_policy(&mut self, policy: QueuePolicy) {
        if self.stored.policy.replace(policy).is_none() {
            self.park_orphans();
            self.allow_excess_if_over_limit();
        }
    }

    /// Returns true if the message may enter a full queue. Under `reject`, the publisher's node checks for space first,
    /// so messages that were in flight when the queue filled up are accepted.
    pub(super) fn may_exceed_limits(&self, offer: IncomingMessage<'_>) -> bool {
        self.stored.policy == Some(QueuePolicy::Reject)
            && !offer.is_from_feed
            && !offer.is_event()
            && self.group_bytes() / 2 < self.group_bytes_max()
    }

    /// Drops the oldest messages until the new message fits, or until as many bytes are freed as the new message takes.
    /// A queue above its limit therefore does not shrink to the limit at once.
    pub(super) fn drop_oldest_for(&mut self, slot: Slot, new: &Delivery, allowance: Allowance) -> bool {
        let inbox = self.stored.inboxes.get(slot).filter(|inbox| inbox.import_buffer().is_none());
        let Some(inbox) = inbox.filter(|_| self.group_has_capacity(new)) else { return false };
        // The queue itself is not full, and its oldest message may not be a broadcast.
        if allowance == Allowance::Restricted && self.has_capacity(inbox, new, Allowance::Normal) {
            return false;
        }
        let (sent, bytes_before) = (inbox.sent_upper_bound(true), inbox.queue.bytes());
        // Prefer to drop messages numbered `sent` or higher. The connection may already have read earlier ones, and
        // would deliver them although they count as dropped.
        let remove_one = |inbox: &mut Inbox| {
            let unread = inbox.connection.is_some().then(|| inbox.queue.remove_first_from(sent)).flatten();
            unread.or_else(|| inbox.queue.remove_oldest(sent))
        };
        while let Some(oldest) = self.stored.inboxes.get_mut(slot).and_then(remove_one) {
            self.needed.remove_reference(&oldest);
            self.count_drop(slot, &oldest);
            self.update_offline_backlogs(slot, &oldest);
            let Some(inbox) = self.stored.inboxes.get(slot) else { break };
            let bytes = inbox.queue.bytes();
            if bytes == 0 || bytes + u64::from(new.bytes) <= bytes_before || self.has_capacity(inbox, new, allowance) {
                return true;
            }
        }
        false
    }

    pub(super) fn record_loss(&mut self, reason: LossReason, slot: Slot, delivery: &Delivery) {
        if let Some(inbox) = self.stored.inboxes.get(slot) {
            self.losses.add(Loss::of_client(reason, &inbox.client_id).guaranteed_if(!delivery.is_qos_0()), 1);
        }
    }

    /// Counts a message for which a shared subscription has no space.
    pub(super) fn count_shared_drop(&mut self, delivery: &Delivery) {
        self.stored.dropped_full += 1;
        let subject = delivery.shared().cloned().map_or(LossSubject::Unknown, LossSubject::SharedSubscription);
        self.losses.add(Loss::new(LossReason::QueueFull, subject), 1);
    }

    pub(super) fn count_drop(&mut self, slot: Slot, delivery: &Delivery) {
        self.record_loss(LossReason::QueueFull, slot, delivery);
        self.stored.dropped_full += 1;
        if self.stored.policy.is_none() {
            return;
        }
        let drops = self.stored.drops.entry(slot).or_default();
        drops.count += 1;
        if drops.report == DropReport::Armed {
            drops.report = DropReport::Due;
            self.drops_to_report.insert(slot);
        }
    }

    pub(crate) fn mark_drops_reported(&mut self, client_ids: &[ClientId]) {
        for client_id in client_ids {
            if let Some((slot, _)) = self.inbox_of(client_id)
                && self.drops_to_report.remove(&slot)
                && let Some(drops) = self.stored.drops.get_mut(&slot)
            {
                drops.report = DropReport::Done;
            }
        }
    }

    /// Called when the queue has become empty, so that the next dropped message is reported to operators again.
    pub(super) fn end_overflow(&mut self, slot: Slot) {
        if let Some(drops) = self.stored.drops.get_mut(&slot).filter(|drops| drops.report == DropReport::Done) {
            drops.report = DropReport::Armed;
        }
    }
}
