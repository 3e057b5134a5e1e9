//! Adds messages to queues and removes them, and records the dropped ones. The caller has checked the limits.

pub(crate) mod transfer;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rollcall_search::SortedList;
use rollcall_types::{ClientId, ClusterTime, LogIndex, NodeId};

use crate::command::{Attachment, Progress};
use crate::loss_reason::LossReason;
use crate::losses::{Loss, LossSubject, UnreportedLosses};
use crate::outcome::Outcome;
use crate::parts::delivery::Delivery;
use crate::parts::drops::DropReport;
use crate::parts::inbox::{Inbox, Slot, Slots};
use crate::parts::needed::NeededMessages;
use crate::parts::window::ChangeWindow;
use crate::snapshot::Snapshot;

/// Expiry times are rounded up to this interval, so that messages are removed in batches. Each removal re-encodes a
/// part of the inbox.
const SWEEP_INTERVAL_MS: u64 = 1000;

/// The indexes over the queues of a [`Snapshot`]. Its methods change both together.
#[derive(Clone, Debug, Default)]
pub(crate) struct Queues {
    pub(crate) attachments: BTreeMap<Attachment, Slot>,
    pub(crate) changed_attachments: BTreeMap<NodeId, ChangeWindow<Attachment>>,
    pub(crate) needed: NeededMessages,
    /// The inboxes of offline clients, sorted by the next expiry of the session or one of its messages.
    pub(crate) expiry_index: SortedList<(ClusterTime, Slot)>,
    /// For each shared subscription, the offline members that hold messages which could move to another member.
    pub(crate) offline_backlogs: BTreeMap<Arc<str>, BTreeSet<Slot>>,
    /// For each shared subscription with parked messages, the last member whose session left some. Not stored.
    pub(crate) parked_by: BTreeMap<Arc<str>, ClientId>,
    /// Full inboxes that have started to drop messages, which has not been reported to operators yet.
    pub(crate) drops_to_report: BTreeSet<Slot>,
    pub(crate) losses: UnreportedLosses,
}

impl Queues {
    /// Appends without checking limits.
    pub(crate) fn append(&mut self, stored: &mut Snapshot, slot: Slot, delivery: Delivery, id: u64) {
        let is_will = stored.is_tracked_will(id);
        let Some(inbox) = stored.inboxes.get_mut(slot) else { return };

        self.needed.add_reference(&delivery);
        if let Some(connection) = &mut inbox.connection {
            if let Some(set_aside) = &mut connection.import_buffer {
                // A will is not recorded yet: the import may fail, and discards the recorded messages if it succeeds.
                return set_aside.push(delivery, id);
            }

            if inbox.queue.len() == 0 {
                connection.last_progress_at = stored.time;
            }

            if connection.mark_changed(stored.index) {
                self.record_change(inbox.node, stored.index, connection.attachment);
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

        if is_will {
            stored.queued_ids.record_will(id, &inbox.client_id, delivery.shared());
        }

        if stored.policy.is_some() {
            inbox.queue.skip_held_packet_ids();
        }

        inbox.queue.push(delivery);
    }

    pub(crate) fn record_missed_event(&mut self, stored: &mut Snapshot, slot: Slot) {
        let Some(Inbox { connection: Some(connection), node, .. }) = stored.inboxes.get_mut(slot) else { return };
        connection.missed_events = connection.missed_events.saturating_add(1);
        if connection.mark_changed(stored.index) {
            self.record_change(*node, stored.index, connection.attachment);
        }
    }

    pub(crate) fn apply_progress_reports(&mut self, stored: &mut Snapshot, lines: &[Progress]) -> Outcome {
        let former = lines.iter().filter(|line| self.apply_progress(stored, line).is_none());
        let former = former.map(|line| line.attachment).collect();
        if stored.policy.is_some() { Outcome::ReportedByCount(former) } else { Outcome::Reported(former) }
    }

    /// Applies one connection's report of acknowledged messages. Returns `None` if the report's attachment is outdated.
    pub(crate) fn apply_progress(&mut self, stored: &mut Snapshot, line: &Progress) -> Option<Slot> {
        let slot = *self.attachments.get(&line.attachment)?;
        let inbox = stored.inboxes.get_mut(slot)?;
        let before = inbox.usage();

        while let Some(finished) = inbox.queue.pop_below(line.finished_below) {
            self.needed.remove_reference(&finished);
        }

        for finished in line.finished.iter().filter_map(|number| inbox.queue.remove(*number)) {
            self.needed.remove_reference(&finished);
        }

        for received in line.received.iter().filter_map(|number| inbox.queue.mark_received(*number)) {
            self.needed.remove_reference(&received);
            self.needed.add_reference(&Delivery::pubrel_pending(received.number));
        }

        for packet_id in &line.released {
            inbox.awaiting_pubrel.remove(*packet_id);
        }

        if inbox.usage() != before {
            inbox.connection.as_mut()?.last_progress_at = stored.time;
        }

        if inbox.queue.len() == 0 {
            stored.end_overflow(slot);
        }

        Some(slot)
    }

    pub(crate) fn record_loss(&mut self, inboxes: &Slots, reason: LossReason, slot: Slot, delivery: &Delivery) {
        if let Some(inbox) = inboxes.get(slot) {
            self.losses.add(Loss::of_client(reason, &inbox.client_id).guaranteed_if(!delivery.is_qos_0()), 1);
        }
    }

    /// Counts a message for which a shared subscription has no space.
    pub(crate) fn count_shared_drop(&mut self, stored: &mut Snapshot, delivery: &Delivery) {
        stored.dropped_full += 1;
        let subject = delivery.shared().cloned().map_or(LossSubject::Unknown, LossSubject::SharedSubscription);
        self.losses.add(Loss::new(LossReason::QueueFull, subject), 1);
    }

    pub(crate) fn count_drop(&mut self, stored: &mut Snapshot, slot: Slot, delivery: &Delivery) {
        self.record_loss(&stored.inboxes, LossReason::QueueFull, slot, delivery);
        stored.dropped_full += 1;

        if stored.policy.is_none() {
            return;
        }

        let drops = stored.drops.entry(slot).or_default();
        drops.count += 1;
        if drops.report == DropReport::Armed {
            drops.report = DropReport::Due;
            self.drops_to_report.insert(slot);
        }
    }

    pub(crate) fn record_change(&mut self, node: NodeId, index: LogIndex, attachment: Attachment) {
        self.changed_attachments.entry(node).or_default().push(index, attachment);
    }

    /// Removes the matching messages from an offline client's inbox, except QoS 2 messages that may have been sent.
    pub(crate) fn remove_offline_messages(
        &mut self,
        stored: &mut Snapshot,
        slot: Slot,
        selects: impl Fn(&Delivery) -> bool,
        reserve: impl FnMut(&Delivery) -> bool,
    ) -> Vec<Delivery> {
        self.unindex_offline(&stored.inboxes, slot);
        let Some(inbox) = stored.inboxes.get_mut(slot) else { return Vec::new() };
        let taken = inbox.queue.extract(inbox.sent_below, selects, reserve);
        taken.iter().for_each(|one| self.needed.remove_reference(one));

        if inbox.queue.len() == 0 {
            stored.end_overflow(slot);
        }

        self.index_offline(&mut stored.inboxes, slot, None);
        taken
    }

    /// If the client is offline, adds its inbox to the expiry index and to the index of shared subscription backlogs.
    pub(crate) fn index_offline(&mut self, inboxes: &mut Slots, slot: Slot, latest: Option<ClusterTime>) {
        let Some(inbox) = inboxes.get_mut(slot).filter(|inbox| inbox.connection.is_none()) else { return };
        inbox.next_expiry_at = latest.map_or(inbox.ends_at, |latest| latest.min(inbox.ends_at));
        for delivery in inbox.queue.representatives(inbox.sent_below) {
            inbox.next_expiry_at =
                sweep_time(&delivery).map_or(inbox.next_expiry_at, |at| at.min(inbox.next_expiry_at));
            if let Some(filter) = delivery.shared() {
                self.offline_backlogs.entry(filter.clone()).or_default().insert(slot);
            }
        }

        self.expiry_index.insert((inbox.next_expiry_at, slot));
    }

    /// Updates the index of shared subscription backlogs after a message was removed from an inbox.
    pub(crate) fn update_offline_backlogs(&mut self, inboxes: &Slots, slot: Slot, removed: &Delivery) {
        let (Some(filter), Some(inbox)) = (removed.shared(), inboxes.get(slot)) else { return };
        if let Some(slots) = self.offline_backlogs.get_mut(filter).filter(|slots| slots.contains(&slot))
            && !inbox.queue.representatives(inbox.sent_below).any(|one| one.shared() == Some(filter))
            && slots.remove(&slot)
            && slots.is_empty()
        {
            self.offline_backlogs.remove(filter);
        }
    }

    pub(crate) fn unindex_offline(&mut self, inboxes: &Slots, slot: Slot) {
        let Some(inbox) = inboxes.get(slot) else { return };
        if !self.expiry_index.remove(&(inbox.next_expiry_at, slot)) || self.offline_backlogs.is_empty() {
            return;
        }

        for delivery in inbox.queue.representatives(0) {
            if let Some(filter) = delivery.shared()
                && let Some(slots) = self.offline_backlogs.get_mut(filter)
                && slots.remove(&slot)
                && slots.is_empty()
            {
                self.offline_backlogs.remove(filter);
            }
        }
    }
}

fn sweep_time(delivery: &Delivery) -> Option<ClusterTime> {
    delivery.expires_at?.get().checked_next_multiple_of(SWEEP_INTERVAL_MS).map(ClusterTime)
}
