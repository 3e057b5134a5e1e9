//! Adds messages to queues and removes them, and records the dropped ones. The caller has checked the limits.
//!
//! An attachment binds one connection to one inbox. Each node learns from `changed_attachments` which inboxes it must
//! read again. `needed` counts the references to each logged message, which can be deleted once it has none. An expiry
//! sweep removes the expired messages and sessions of offline clients.
//!
//! A slot identifies an inbox, and a delivery is one queued message. `stored` is the group's replicated state; its
//! `index` and `time` are those of the log entry being applied. An overflow lasts from an inbox's first dropped message
//! until its queue is empty again.

pub(crate) mod transfer;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rollcall_search::SortedList;
use rollcall_types::{ClientId, ClusterTime, LogIndex, NodeId, SESSION_NEVER_EXPIRES_S};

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

/// The deduplication id of a message that is not checked for duplicates.
pub(crate) const NO_DEDUPLICATION_ID: u64 = 0;

/// The indexes over the queues of a [`Snapshot`]. Its methods change both together.
#[derive(Clone, Debug, Default)]
pub(crate) struct Queues {
    pub(crate) attachments: BTreeMap<Attachment, Slot>,
    pub(crate) changed_attachments: BTreeMap<NodeId, ChangeWindow<Attachment>>,
    pub(crate) needed: NeededMessages,
    /// The inboxes of offline clients, sorted by the next expiry of the session or one of its messages. Those in
    /// which nothing ever expires are omitted, because a fleet has millions of them.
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
    /// Appends a message to an inbox without checking limits, and updates the indexes.
    pub(crate) fn append(&mut self, stored: &mut Snapshot, slot: Slot, delivery: Delivery, deduplication_id: u64) {
        let is_deduplicated_will = stored.is_tracked_will(deduplication_id);
        let skips_held_packet_ids = uses_format_7(stored);
        let Some(inbox) = stored.inboxes.get_mut(slot) else { return };

        self.needed.add_reference(&delivery);
        if let Some(connection) = &mut inbox.connection {
            if let Some(import_buffer) = &mut connection.import_buffer {
                // The session is still being imported from a node's memory, so new messages wait in a buffer. The
                // import may fail, so a will's deduplication id is recorded only when the will reaches the queue.
                import_buffer.push(delivery, deduplication_id);
                return;
            }

            // The client had nothing to acknowledge until now, so the wait for its acknowledgement is timed from here.
            if inbox.queue.len() == 0 {
                connection.last_progress_at = stored.time;
            }

            // The client's node must read the inbox again. That is recorded once per log entry.
            if connection.mark_changed(stored.index) {
                self.record_change(inbox.node, stored.index, connection.attachment);
            }
        } else {
            // The client is offline. If this message expires first, the inbox must be swept earlier.
            if let Some(sweep_at) = expiry_sweep_time(&delivery).filter(|sweep_at| *sweep_at < inbox.next_expiry_at) {
                self.expiry_index.remove(&(inbox.next_expiry_at, slot));
                self.expiry_index.insert((sweep_at, slot));
                inbox.next_expiry_at = sweep_at;
            }

            // A message of a shared subscription may later move to another member.
            if let Some(filter) = delivery.shared() {
                self.offline_backlogs.entry(filter.clone()).or_default().insert(slot);
            }
        }

        // If a node publishes a will and fails before it has reported that to the client's partition, the will is
        // published again with the same deduplication id. The id is recorded so that the duplicate is recognized.
        if is_deduplicated_will {
            stored.queued_ids.record_will(deduplication_id, &inbox.client_id, delivery.shared());
        }

        // A message's number determines its packet id, so numbers whose packet id is still in use are skipped.
        // Storage formats before 7 do not skip them.
        if skips_held_packet_ids {
            inbox.queue.skip_held_packet_ids();
        }

        inbox.queue.push(delivery);
    }

    /// Counts a dropped event, so that the subscriber can be notified of it.
    pub(crate) fn record_missed_event(&mut self, stored: &mut Snapshot, slot: Slot) {
        if stored.has_format_11() {
            stored.missed_events.insert(slot);
        }

        let Some(Inbox { connection: Some(connection), node, .. }) = stored.inboxes.get_mut(slot) else { return };
        connection.missed_events = connection.missed_events.saturating_add(1);
        if connection.mark_changed(stored.index) {
            self.record_change(*node, stored.index, connection.attachment);
        }
    }

    /// Applies the acknowledgements that several connections have reported. The outcome lists the outdated attachments,
    /// which no longer bind a connection to an inbox.
    pub(crate) fn apply_progress_reports(&mut self, stored: &mut Snapshot, reports: &[Progress]) -> Outcome {
        let mut outdated = Vec::new();
        for report in reports {
            if self.apply_progress(stored, report).is_none() {
                outdated.push(report.attachment);
            }
        }

        // A connection may send only a limited number of messages that are still in its inbox. The variant selects how
        // the node applies that limit: to their count (`ReportedByCount`), or to the range of their numbers.
        if uses_format_7(stored) { Outcome::ReportedByCount(outdated) } else { Outcome::Reported(outdated) }
    }

    /// Applies one connection's report of acknowledged messages, and returns the slot of its inbox. Returns `None` if
    /// the report's attachment is outdated.
    pub(crate) fn apply_progress(&mut self, stored: &mut Snapshot, report: &Progress) -> Option<Slot> {
        let slot = *self.attachments.get(&report.attachment)?;
        let inbox = stored.inboxes.get_mut(slot)?;
        let usage_before = inbox.usage();

        // Remove the messages whose delivery is complete: first those that completed in order, then the others.
        while let Some(finished) = inbox.queue.pop_below(report.finished_below) {
            self.needed.remove_reference(&finished);
        }

        for finished in report.finished.iter().filter_map(|number| inbox.queue.remove(*number)) {
            self.needed.remove_reference(&finished);
        }

        // After PUBREC, a marker for the pending PUBREL replaces the QoS 2 message.
        for received in report.received.iter().filter_map(|number| inbox.queue.mark_received(*number)) {
            self.needed.remove_reference(&received);
            self.needed.add_reference(&Delivery::pubrel_pending(received.number));
        }

        // PUBREL frees the packet id of a QoS 2 message that the client has published.
        for packet_id in &report.released {
            inbox.awaiting_pubrel.remove(*packet_id);
        }

        // The client has made progress if the number or the total size of its queued messages has changed.
        if inbox.usage() != usage_before {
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

    /// Counts a message that a full inbox has dropped. The first drop of an overflow is reported to operators.
    pub(crate) fn count_drop(&mut self, stored: &mut Snapshot, slot: Slot, delivery: &Delivery) {
        self.record_loss(&stored.inboxes, LossReason::QueueFull, slot, delivery);
        stored.dropped_full += 1;

        // Older formats do not count the drops of each inbox.
        if !uses_format_7(stored) {
            return;
        }

        let drops = stored.drops.entry(slot).or_default();
        drops.count += 1;
        // `Armed` means that this is the first drop of the overflow.
        if drops.report == DropReport::Armed {
            drops.report = DropReport::Due;
            self.drops_to_report.insert(slot);
        }
    }

    pub(crate) fn record_change(&mut self, node: NodeId, index: LogIndex, attachment: Attachment) {
        self.changed_attachments.entry(node).or_default().push(index, attachment);
    }

    /// Removes and returns the messages of an offline client for which `selects` returns true, oldest first. `reserve`
    /// is called before each removal, and returns false when the caller has no capacity left. QoS 2 messages that may
    /// have been sent stay in the inbox.
    pub(crate) fn remove_offline_messages(
        &mut self,
        stored: &mut Snapshot,
        slot: Slot,
        selects: impl Fn(&Delivery) -> bool,
        reserve: impl FnMut(&Delivery) -> bool,
    ) -> Vec<Delivery> {
        // The index entries depend on the queue's contents, so they are removed now and added again at the end.
        self.unindex_offline(&stored.inboxes, slot);
        let Some(inbox) = stored.inboxes.get_mut(slot) else { return Vec::new() };
        let taken = inbox.queue.extract(inbox.sent_below, selects, reserve);
        for delivery in &taken {
            self.needed.remove_reference(delivery);
        }

        if inbox.queue.len() == 0 {
            stored.end_overflow(slot);
        }

        self.index_offline(&mut stored.inboxes, slot, None);
        taken
    }

    /// If the client is offline, adds its inbox to the expiry index and to the index of shared subscription backlogs.
    ///
    /// The inbox is due for a sweep when its session ends or its first message expires. `sweep_no_later_than` can make
    /// it due earlier: a snapshot that is being loaded passes the time that it has stored.
    pub(crate) fn index_offline(&mut self, inboxes: &mut Slots, slot: Slot, sweep_no_later_than: Option<ClusterTime>) {
        let Some(inbox) = inboxes.get_mut(slot).filter(|inbox| inbox.connection.is_none()) else { return };
        inbox.next_expiry_at = inbox.ends_at;
        if let Some(deadline) = sweep_no_later_than {
            inbox.next_expiry_at = inbox.next_expiry_at.min(deadline);
        }

        // `representatives` avoids a scan of the whole queue. It yields a subset that includes the message that expires
        // first and one message of each shared subscription, but no QoS 2 message that may have been sent.
        for delivery in inbox.queue.representatives(inbox.sent_below) {
            if let Some(sweep_at) = expiry_sweep_time(&delivery) {
                inbox.next_expiry_at = inbox.next_expiry_at.min(sweep_at);
            }

            if let Some(filter) = delivery.shared() {
                self.offline_backlogs.entry(filter.clone()).or_default().insert(slot);
            }
        }

        if inbox.expiry_s != SESSION_NEVER_EXPIRES_S || inbox.next_expiry_at < inbox.ends_at {
            self.expiry_index.insert((inbox.next_expiry_at, slot));
        }
    }

    /// Called after a message was removed from an inbox. If it was the inbox's last movable message of a shared
    /// subscription, removes the inbox from that subscription's offline backlogs.
    pub(crate) fn update_offline_backlogs(&mut self, inboxes: &Slots, slot: Slot, removed: &Delivery) {
        let (Some(filter), Some(inbox)) = (removed.shared(), inboxes.get(slot)) else { return };
        let Some(slots) = self.offline_backlogs.get_mut(filter) else { return };
        if !slots.contains(&slot) {
            return;
        }

        // `representatives` yields at least one message of each shared subscription that has a movable message here.
        let has_backlog = inbox.queue.representatives(inbox.sent_below).any(|queued| queued.shared() == Some(filter));
        if has_backlog {
            return;
        }

        slots.remove(&slot);
        if slots.is_empty() {
            self.offline_backlogs.remove(filter);
        }
    }

    /// Removes an inbox from the expiry index and from the index of shared subscription backlogs.
    pub(crate) fn unindex_offline(&mut self, inboxes: &Slots, slot: Slot) {
        let Some(inbox) = inboxes.get(slot).filter(|inbox| inbox.connection.is_none()) else { return };

        self.expiry_index.remove(&(inbox.next_expiry_at, slot));
        if self.offline_backlogs.is_empty() {
            return;
        }

        // `representatives` yields a message of each shared subscription, but omits QoS 2 messages numbered below
        // `sent_below`. With 0 it omits none, so every subscription that may list this inbox is visited.
        let sent_below = 0;
        for delivery in inbox.queue.representatives(sent_below) {
            if let Some(filter) = delivery.shared()
                && let Some(slots) = self.offline_backlogs.get_mut(filter)
            {
                let was_listed = slots.remove(&slot);
                if was_listed && slots.is_empty() {
                    self.offline_backlogs.remove(filter);
                }
            }
        }
    }
}

/// Returns true if the group follows the rules of storage format 7 or later. Only such a group has a queue policy.
fn uses_format_7(stored: &Snapshot) -> bool {
    stored.policy.is_some()
}

/// Returns the message's expiry time rounded up to `SWEEP_INTERVAL_MS`, or `None` if it never expires.
fn expiry_sweep_time(delivery: &Delivery) -> Option<ClusterTime> {
    delivery.expires_at?.get().checked_next_multiple_of(SWEEP_INTERVAL_MS).map(ClusterTime)
}
