//! The commands that carry published messages: checks that they are not stale, and fans them out to inboxes and spools.
//!
//! A `Slot` identifies an inbox within the group. A `Delivery` is a queue entry, which refers to its message by log
//! position. A spool is the queue of records for a sink. A feed is a presence partition's stream of connects,
//! disconnects and wills. A relay queue holds messages until another group has copied them. `queues.needed` counts the
//! deliveries that refer to each message, and `stored.epochs` has the latest known connection epoch of each client.
//!
//! An orphan is a message of a shared subscription that no member could accept. It is parked: kept under its filter
//! until a member has capacity. A group that still behaves as in storage format 6 has no queue policy (`stored.policy`
//! is `None`), and keeps all orphans in one queue instead.
//!
//! A command that returns `None` is stale: for example, its connection has been replaced by one with a later epoch.

use std::collections::BTreeSet;
use std::num::NonZeroU16;
use std::sync::Arc;

use rollcall_types::{ClientId, Epoch, InboxGroup, Message, QoS, QueuePolicy};

use crate::command::{DirectMessage, Exports, Operation, Publish, Republish, RepublishAction};
use crate::limits::{Allowance, storage::QueueLoad};
use crate::missed::{FeedRange, FeedSubscriber, GAP_TOPIC};
use crate::outcome::{EnqueueResult, Outcome};
use crate::parts::delivery::{Delivery, Labels};
use crate::parts::inbox::{Inbox, Slot};
use crate::parts::options::Options;
use crate::query::LogPosition;
use crate::queues::NO_DEDUPLICATION_ID;
use crate::recipients::{MemberChoice, Recipients};
use crate::spool::pinned::ReceiptChange;
use crate::spool::resync::ResyncKind;
use crate::state::InboxState;

/// The match buffer shrinks to this capacity after each message.
const MATCH_BUFFER_CAPACITY: usize = 1024;

/// A subscriber is notified when a message under this topic prefix is dropped.
const EVENTS_ROOT: &str = "$events/";
/// A message on these topics is an event only if it comes from a feed. Clients of older releases could publish to them.
const ALERT_TOPICS: [&str; 2] = ["$rollcall-alerts/raised", "$rollcall-alerts/cleared"];
const STATUS_TOPICS: [&str; 2] = ["$events/client_connected", "$events/client_disconnected"];

/// A message that is being delivered to inboxes.
#[derive(Clone, Copy)]
struct IncomingMessage<'a> {
    message: &'a Message,
    /// The message's deduplication id. See [`crate::Publish::id`].
    id: u64,
    /// The batch of a will or an event from a feed. Such a message has no publisher that could be rejected.
    feed: Option<FeedRange>,
    /// The number of inboxes that the message is being fanned out to.
    recipients: usize,
}

impl IncomingMessage<'_> {
    fn is_event(self) -> bool {
        self.message.topic.starts_with(EVENTS_ROOT)
            || (self.feed.is_some() && ALERT_TOPICS.contains(&self.message.topic.as_str()))
    }

    /// Returns what must be repeated for a subscriber that misses this message.
    fn missed(self) -> Option<(ResyncKind, FeedRange)> {
        let kind = match self.message.topic.as_str() {
            topic if STATUS_TOPICS.contains(&topic) => ResyncKind::Statuses,
            topic if ALERT_TOPICS.contains(&topic) => ResyncKind::Alerts,
            _ if self.is_event() => return None,
            _ => ResyncKind::Wills,
        };

        Some((kind, self.feed?))
    }
}

impl InboxState {
    /// Queues a message in the matching inboxes. Returns `None` if a later connection has replaced the publisher's.
    pub(crate) fn publish(&mut self, publish: &Publish, position: LogPosition) -> Option<Outcome> {
        if let Some((client_id, epoch)) = &publish.publisher {
            let latest_epoch = self.stored.epochs.insert_max(client_id, *epoch);
            if latest_epoch > *epoch {
                return None;
            }
        }

        let feed = if let MemberChoice::OverflowOfWill(range) = publish.to.choice { Some(range) } else { None };
        let queued = self.fan_out(publish, position, feed);

        // `Outcome::Unmatched` exists only in storage format 8 and later.
        let is_unmatched = queued.inboxes == 0 && self.stored.has_format_8() && !self.has_subscriber(publish);
        Some(if is_unmatched { Outcome::Unmatched } else { Outcome::Queued(queued) })
    }

    /// Returns true if a subscription matches. It counts even if its inbox is full or No Local suppresses the message.
    fn has_subscriber(&self, Publish { message, to, .. }: &Publish) -> bool {
        let mut found = !to.shared.is_empty();
        self.routing.filters.for_each_plain_match(&message.topic, &to.conditions, to.routes_index, |_, _| found = true);
        found
    }

    /// Accepts a QoS 2 message from the client that owns the inbox in `slot`. One log entry records the packet id and
    /// queues the message, so a resent PUBLISH is not queued again. If `publish` is `None`, only the id is recorded.
    /// Returns `None` if the inbox is missing or the client has a later connection.
    pub(crate) fn accept(
        &mut self,
        slot: Slot,
        packet_id: NonZeroU16,
        publish: Option<&Publish>,
        other_groups: &[(InboxGroup, Recipients)],
        position: LogPosition,
    ) -> Option<Outcome> {
        let inbox = self.stored.inboxes.get_mut(slot)?;
        let latest_epoch = self.stored.epochs.insert_max(&inbox.client_id, inbox.epoch);
        if latest_epoch > inbox.epoch {
            return None;
        }

        let is_new = inbox.awaiting_pubrel.insert(packet_id);
        let queued = match publish {
            Some(publish) if is_new => self.fan_out_and_relay(publish, other_groups, position),
            _ => EnqueueResult::default(),
        };
        Some(Outcome::Queued(queued))
    }

    /// Queues the message in this group's inboxes, and appends it to the relay queue of each of `other_groups`.
    fn fan_out_and_relay(
        &mut self,
        publish: &Publish,
        other_groups: &[(InboxGroup, Recipients)],
        position: LogPosition,
    ) -> EnqueueResult {
        let queued = self.fan_out_or_orphan(publish, position, None);

        for (group, recipients) in other_groups {
            let delivery = Delivery::new(&publish.message, position, self.stored.time);
            self.queues.needed.add_reference(&delivery);
            self.stored.relays.entry(*group).or_default().push(delivery, (recipients.clone(), publish.id));
        }
        queued
    }

    /// Queues a message for one client, regardless of its subscriptions. Returns `None` if its inbox is missing or has
    /// expired, or if the last connection that attached to the inbox has an epoch below `epoch`.
    pub(crate) fn send(
        &mut self,
        client_id: &ClientId,
        epoch: Epoch,
        direct: &DirectMessage,
        position: LogPosition,
    ) -> Option<Outcome> {
        let now = self.stored.time;
        let (slot, _) =
            self.inbox_of(client_id).filter(|(_, inbox)| inbox.epoch >= epoch && !inbox.has_expired(now))?;

        // `Delivery::direct` returns `None` for QoS 0, which this command does not queue.
        let mut queued = EnqueueResult::default();
        if let Some(delivery) = Delivery::direct(direct, position, now) {
            let incoming = IncomingMessage { message: &direct.message, id: direct.id, feed: None, recipients: 1 };
            self.enqueue(slot, delivery, incoming, &mut queued);
        }

        if queued.inboxes > 0 && direct.message.topic == GAP_TOPIC {
            self.stored.missed_events.remove(&slot);
        }

        Some(Outcome::Queued(queued))
    }

    /// Fans out a message for which this group is finally responsible: its proposer will not retry it in another group.
    /// If no member of a shared subscription accepts the message, it is stored as an orphan. If the orphans have no
    /// space either, the queue policy decides what is dropped.
    pub(super) fn fan_out_or_orphan(
        &mut self,
        publish: &Publish,
        position: LogPosition,
        feed: Option<FeedRange>,
    ) -> EnqueueResult {
        let message = &publish.message;
        let mut queued = self.fan_out(publish, position, feed);

        // `unserved` lists the shared subscriptions in which no member accepted the message.
        for filter in std::mem::take(&mut queued.unserved) {
            let published = Delivery::new(message, position, self.stored.time);
            let labels = Labels::of(&[], Some(&filter));
            let Some(delivery) = published.with_options(message.qos, message.retain, labels) else {
                // A QoS 0 message is not kept for a later member.
                continue;
            };

            let incoming = IncomingMessage { message, id: publish.id, feed, recipients: 1 };

            // An orphan is stored if there is space to park it, or if the policy `reject` of older formats lets it
            // exceed the limits. A transferred message was accepted earlier and is only being moved, so it is always stored.
            // Wills and events must leave the reserve to new sessions.
            let takes_reserve =
                feed.is_some() && self.stored.has_format_11() && !self.budget().has_room_for_event(delivery.bytes);
            let may_store_orphan = publish.to.choice == MemberChoice::Transferred
                || (self.budget().may_park(&filter, &delivery) && !takes_reserve)
                || (!self.stored.has_format_11() && self.may_exceed_limits(self.stored.policy, incoming, &delivery));
            if may_store_orphan {
                self.queues.store_orphan(&mut self.stored, delivery);
                continue;
            }

            // Without a queue policy (storage format 6), the message is dropped.
            if self.stored.policy.is_none() {
                self.queues.count_shared_drop(&mut self.stored, &delivery);
                continue;
            }

            // Offer the message to a member although its inbox is full. The queue policy then decides what is dropped.
            let to = Recipients { shared: vec![filter], choice: MemberChoice::Overflow, ..Recipients::default() };
            let overflow = Publish { to, ..publish.clone() };
            let overflow_result = self.fan_out(&overflow, position, feed);
            let found_member = overflow_result.unserved.is_empty();
            if found_member {
                continue;
            }

            // The members in this group have left, and those in other groups may still take the message.
            if self.stored.has_format_11() && self.may_exceed_limits(self.stored.policy, incoming, &delivery) {
                self.queues.park(&mut self.stored, delivery);
            } else {
                self.queues.count_shared_drop(&mut self.stored, &delivery);
                self.record_miss(None, &delivery, incoming);
            }
        }

        queued
    }

    /// Queues the message in each inbox with a matching non-shared subscription, and for one member of each shared
    /// subscription that `publish.to` lists. The result names the shared subscriptions for which no member was found.
    pub(super) fn fan_out(
        &mut self,
        publish: &Publish,
        position: LogPosition,
        feed: Option<FeedRange>,
    ) -> EnqueueResult {
        // Each shared subscription has one recipient. `enqueue_for_non_shared` replaces the 1 with its own count.
        let incoming = IncomingMessage { message: &publish.message, id: publish.id, feed, recipients: 1 };
        let published = Delivery::new(&publish.message, position, self.stored.time);
        let mut queued = EnqueueResult::default();

        let includes_non_shared = publish.to.plain;
        if includes_non_shared {
            self.enqueue_for_non_shared(publish, &published, incoming, &mut queued);
        }

        for filter in &publish.to.shared {
            self.enqueue_for_one_member(filter, publish.to.choice, &published, incoming, &mut queued);
        }

        queued
    }

    /// Queues the message in each inbox with a matching non-shared subscription. `published` is the message's queue
    /// entry before the options of a subscription are applied.
    fn enqueue_for_non_shared(
        &mut self,
        publish: &Publish,
        published: &Delivery,
        incoming: IncomingMessage<'_>,
        queued: &mut EnqueueResult,
    ) {
        let message = incoming.message;

        // Only the QoS 0 check below uses this value: the log index up to which the node that proposed the message knew
        // this group's routes, and thus which clients are offline. A message from a feed is proposed by the group's own
        // leader, which knows all routes.
        let known_up_to = if incoming.feed.is_some() { self.stored.index } else { publish.to.routes_index };

        // The buffer is reused, which saves an allocation for each message.
        let mut matches = std::mem::take(&mut self.matches);
        self.find_matches(publish, &mut matches);

        let incoming = IncomingMessage { recipients: matches.len(), ..incoming };
        for (slot, options) in matches.drain(..) {
            // A new subscription is still receiving the stored retained messages. Mark the topic, so that its older
            // retained message is not queued after this one.
            if message.retain && options.is_copying_retained {
                self.routing.mark_superseded(&mut self.stored.inboxes, slot, &message.topic);
            }

            // QoS 0 is queued only for an offline client, and only if the proposer knew that the client is offline.
            // Otherwise the proposer may also have sent the message directly to the client's node.
            let is_qos_0 = options.qos.min(message.qos) == QoS::AtMostOnce;
            if options.is_suspended {
                if let Some(delivery) = delivery_with_options(published, message, options) {
                    self.enqueue_suspended(slot, delivery, incoming, queued);
                }
            } else if is_qos_0 {
                if self.stored.accepts_qos_0(slot, known_up_to) {
                    let retain = options.retain_as_published && message.retain;
                    self.enqueue(slot, published.at_qos_0(retain, options.labels.as_deref()), incoming, queued);
                }
            } else if let Some(delivery) = delivery_with_options(published, message, options) {
                self.enqueue(slot, delivery, incoming, queued);
            }
        }

        matches.shrink_to(MATCH_BUFFER_CAPACITY);
        self.matches = matches;
    }

    /// Queues the message for one member of the shared subscription `filter`. If no member accepts the message, adds
    /// `filter` to `queued.unserved`.
    fn enqueue_for_one_member(
        &mut self,
        filter: &Arc<str>,
        choice: MemberChoice,
        published: &Delivery,
        incoming: IncomingMessage<'_>,
        queued: &mut EnqueueResult,
    ) {
        // A transferred message was accepted earlier, and is now being moved to a member in this group.
        let is_transferred = choice == MemberChoice::Transferred;

        // The same will can be proposed twice, but only one member may receive it. The duplicate counts as queued.
        let is_duplicate_will = !is_transferred
            && self.stored.is_tracked_will(incoming.id)
            && self.stored.queued_ids.any_member_has(incoming.id, filter);
        if is_duplicate_will {
            queued.inboxes += 1;
            return;
        }

        let Some((slot, options)) = self.budget().choose_member(filter, choice, published) else {
            // A suspended member is the last resort, once the publisher's node has found no other one with capacity.
            let keeping = self.routing.filters.keeping_member(filter).filter(|_| choice.is_overflow());
            let keeping = keeping
                .map(|(slot, options)| (slot, delivery_with_options(published, incoming.message, options.clone())));
            match keeping {
                Some((slot, Some(delivery))) => self.enqueue_suspended(slot, delivery, incoming, queued),
                _ => queued.unserved.push(filter.clone()),
            }
            return;
        };

        // Remember the member, so that round-robin selection continues after it.
        if !matches!(choice, MemberChoice::ByHash(_)) {
            match self.stored.round_robin_cursors.get_mut(filter) {
                Some(cursor) => *cursor = slot,
                None => drop(self.stored.round_robin_cursors.insert(filter.clone(), slot)),
            }
        }

        match delivery_with_options(published, incoming.message, options) {
            // A transferred message must not be dropped, so it bypasses the limits and the queue policy.
            Some(delivery) if is_transferred => {
                self.queues.append(&mut self.stored, slot, delivery, NO_DEDUPLICATION_ID)
            }
            Some(delivery) => self.enqueue(slot, delivery, incoming, queued),
            // The member would receive the message with QoS 0, which is not queued for a shared subscription.
            None => queued.unserved.push(filter.clone()),
        }
    }

    /// Collects each matching inbox once, with the options of its matching subscriptions merged. The result does not
    /// depend on the table's iteration order.
    pub(super) fn find_matches(&self, publish: &Publish, matches: &mut Vec<(Slot, Options)>) {
        let is_publisher = |slot: Slot| {
            let publisher_and_inbox = publish.publisher.as_ref().zip(self.stored.inboxes.get(slot));
            publisher_and_inbox.is_some_and(|((client_id, _), inbox)| *client_id == inbox.client_id)
        };

        let Publish { message, to, .. } = publish;
        self.routing.filters.for_each_plain_match(&message.topic, &to.conditions, to.routes_index, |slot, options| {
            let is_suppressed_by_no_local = options.no_local && is_publisher(slot);
            if !is_suppressed_by_no_local {
                matches.push((slot, options.clone()));
            } else if options.is_copying_retained {
                // The subscription is still receiving the stored retained messages, so the caller must see the match
                // to mark the topic as superseded. The default options have QoS 0, so nothing is queued for the
                // connected publisher.
                matches.push((slot, Options { is_copying_retained: true, ..Options::default() }));
            }
        });

        // Merge the matches of each inbox into one.
        matches.sort_unstable_by_key(|(slot, _)| *slot);
        matches.dedup_by(|(slot, options), (kept_slot, kept)| {
            if slot == kept_slot {
                merge(kept, options);
            }
            slot == kept_slot
        });
    }

    /// Appends the delivery to the inbox in `slot` if it fits, and applies the queue policy otherwise. Updates the
    /// inbox count and the backpressure in `queued`.
    fn enqueue(&mut self, slot: Slot, delivery: Delivery, incoming: IncomingMessage<'_>, queued: &mut EnqueueResult) {
        let now = self.stored.time;
        let Some(inbox) = self.stored.inboxes.get(slot).filter(|inbox| !inbox.has_expired(now)) else { return };

        // The allowance selects the limit that applies: the normal one, or a lower one for a broadcast to many inboxes.
        let budget = self.budget();
        let allowance = budget.allowance(inbox, &incoming.message.topic, incoming.recipients);
        let policy = budget.policy_of(inbox);
        let is_below_half =
            self.stored.has_format_11() && budget.is_below_half(QueueLoad::of(inbox), delivery.bytes.into());

        let is_duplicate = self.stored.queued_ids.client_has(incoming.id, &inbox.client_id, delivery.shared());
        if is_duplicate {
            // The client already has this message, so it counts as queued.
            queued.inboxes += 1;
        } else if is_below_half
            || budget.has_capacity(inbox, &delivery, allowance)
            || (!delivery.is_qos_0() && self.may_exceed_limits(policy, incoming, &delivery))
        {
            self.queues.append(&mut self.stored, slot, delivery, incoming.id);
            queued.inboxes += 1;
        } else {
            // The queue is full, so either its oldest messages or the new message are dropped.
            let has_freed_space =
                policy == Some(QueuePolicy::DropOldest) && self.drop_oldest_for(slot, &delivery, allowance);
            let is_repeated = if has_freed_space {
                self.queues.append(&mut self.stored, slot, delivery, incoming.id);
                queued.inboxes += 1;
                false
            } else {
                self.queues.count_drop(&mut self.stored, slot, &delivery);
                self.record_miss(Some(slot), &delivery, incoming)
            };

            // A subscriber to `$events/` or to alerts is notified that it has missed a message. A repetition begins with
            // its own notice.
            if incoming.is_event() && !is_repeated {
                self.queues.record_missed_event(&mut self.stored, slot);
            }
        }

        if policy == Some(QueuePolicy::Wait) && !is_below_half {
            self.stored.filling.insert(slot);
        }

        queued.pressure = queued.pressure.max(self.budget().pressure_of(slot, allowance, now));
    }

    /// Like [`Self::enqueue`], for a subscription that is suspended. A full backlog never drops its oldest messages.
    fn enqueue_suspended(
        &mut self,
        slot: Slot,
        delivery: Delivery,
        incoming: IncomingMessage<'_>,
        queued: &mut EnqueueResult,
    ) {
        let budget = self.budget();
        let inbox = self.stored.inboxes.get(slot).filter(|inbox| !inbox.has_expired(self.stored.time));
        let Some(kept) = inbox.and_then(|inbox| budget.kept_load(inbox)) else { return };

        let policy = budget.policy_of(kept.inbox);
        let is_below_half = budget.is_below_half(kept, delivery.bytes.into());
        if !budget.fits(kept, delivery.bytes.into()) && !self.may_exceed_limits(policy, incoming, &delivery) {
            self.queues.count_drop(&mut self.stored, slot, &delivery);
            self.record_miss(Some(slot), &delivery, incoming);
            return;
        }

        queued.inboxes += 1;
        let client_id = kept.inbox.client_id.clone();
        if self.stored.queued_ids.client_has(incoming.id, &client_id, delivery.shared()) {
            return;
        }

        if self.stored.is_tracked_will(incoming.id) {
            self.stored.queued_ids.record_will(incoming.id, &client_id, delivery.shared());
        }

        if policy == Some(QueuePolicy::Wait) && !is_below_half {
            self.stored.filling.insert(slot);
        }

        match delivery.shared() {
            Some(_) => self.queues.park(&mut self.stored, delivery),
            None => self.subscriptions().keep(slot, &incoming.message.topic, delivery),
        }
    }

    /// Schedules the repetition of a dropped will or event, unless an operator has chosen a policy that drops. Returns
    /// true if it has done so.
    fn record_miss(&mut self, slot: Option<Slot>, delivery: &Delivery, incoming: IncomingMessage<'_>) -> bool {
        let Some((kind, range)) = incoming.missed().filter(|_| self.stored.has_format_11()) else { return false };
        let inbox = slot.and_then(|slot| self.stored.inboxes.get(slot));
        let policy = inbox.map_or(self.stored.policy, |inbox| self.budget().policy_of(inbox));
        if delivery.is_qos_0() || policy.is_none_or(QueuePolicy::drops) {
            return false;
        }

        let subscriber = match (delivery.shared(), inbox) {
            (Some(filter), _) => FeedSubscriber::Share(filter.clone()),
            (None, Some(inbox)) => FeedSubscriber::Session(inbox.client_id.clone()),
            (None, None) => return false,
        };

        match &subscriber {
            FeedSubscriber::Share(filter) => self.schedule_notices(filter),
            FeedSubscriber::Session(client_id) => _ = self.stored.missed.unnotified.insert(client_id.clone()),
            FeedSubscriber::All => {}
        }

        self.stored.missed.record(subscriber, kind, range);
        true
    }

    /// Returns true if the message may enter a full queue. Unless the policy drops, the publisher's node checks for space
    /// before it proposes a message, so only those that were in flight arrive at a full queue.
    fn may_exceed_limits(
        &self,
        policy: Option<QueuePolicy>,
        incoming: IncomingMessage<'_>,
        delivery: &Delivery,
    ) -> bool {
        let budget = self.budget();
        let has_publisher = incoming.feed.is_none() && !incoming.is_event();

        match policy {
            Some(policy) if policy.drops() => false,
            Some(_) if self.stored.has_format_11() => has_publisher || budget.has_room_for_event(delivery.bytes),
            Some(_) => has_publisher && budget.group_bytes() / 2 < budget.group_bytes_max(),
            None => false,
        }
    }

    /// Drops the oldest messages until the new message fits, or until as many bytes are freed as the new message takes.
    /// A queue above its limit therefore does not shrink to the limit at once. Returns true if the new message may be
    /// appended.
    fn drop_oldest_for(&mut self, slot: Slot, new: &Delivery, allowance: Allowance) -> bool {
        let Some(inbox) = self.stored.inboxes.get(slot) else { return false };
        let is_importing = inbox.import_buffer().is_some();
        if is_importing || !self.budget().group_has_capacity(new) {
            return false;
        }

        // The new message is a broadcast that exceeds only the lower limit for broadcasts, and the queue is not full.
        // No queued message is dropped for it, because the oldest one may not be a broadcast.
        if allowance == Allowance::Restricted && self.budget().has_capacity(inbox, new, Allowance::Normal) {
            return false;
        }

        // A connection may send only the first `UNREPORTED_MAX` messages in its inbox, so those numbered `first_unsent`
        // or higher cannot have been sent. That limit is a count in every group with a queue policy, such as this one.
        let is_bounded_by_count = true;
        let first_unsent = inbox.sent_upper_bound(is_bounded_by_count);
        let bytes_before = inbox.queue.bytes();

        // For a connected client, prefer the oldest unsent message. The connection may already have read the earlier
        // messages, and would deliver them although they count as dropped.
        let remove_one = |inbox: &mut Inbox| {
            let unsent = if inbox.connection.is_some() { inbox.queue.remove_first_from(first_unsent) } else { None };
            unsent.or_else(|| inbox.queue.remove_oldest(first_unsent))
        };

        while let Some(oldest) = self.stored.inboxes.get_mut(slot).and_then(remove_one) {
            self.queues.needed.remove_reference(&oldest);
            self.queues.count_drop(&mut self.stored, slot, &oldest);
            self.queues.update_offline_backlogs(&self.stored.inboxes, slot, &oldest);

            let Some(inbox) = self.stored.inboxes.get(slot) else { break };
            let bytes_left = inbox.queue.bytes();
            let has_freed_size_of_new = bytes_left + u64::from(new.bytes) <= bytes_before;
            if bytes_left == 0 || has_freed_size_of_new || self.budget().has_capacity(inbox, new, allowance) {
                return true;
            }
        }

        false
    }

    /// Appends a published message's records to the spools of their sinks. For a QoS 2 message, the command can include
    /// the `Accept` operation, which then gives the outcome. The records are skipped if the PUBLISH was a resend.
    /// Returns `None` if the publisher's connection has been replaced.
    pub(crate) fn export(
        &mut self,
        Exports { exports, publisher, accept }: &Exports,
        position: LogPosition,
    ) -> Option<Outcome> {
        if let Some((client_id, epoch)) = publisher {
            let latest_epoch = self.stored.epochs.insert_max(client_id, *epoch);
            if latest_epoch > *epoch {
                return None;
            }
        }

        let (outcome, is_new) = match accept {
            None => (Outcome::Done, true),
            Some(Operation::Accept { attachment, packet_id, publish, other_groups }) => {
                let slot = self.queues.attachments.get(attachment).copied()?;
                let is_resend = self.stored.inboxes.get(slot)?.awaiting_pubrel.iter().any(|id| id == *packet_id);
                let outcome = self.accept(slot, *packet_id, publish.as_ref(), other_groups, position)?;
                (outcome, !is_resend)
            }
            // No other operation is valid in this field.
            Some(_) => return None,
        };

        if is_new {
            for export in exports {
                self.stored.spools.export(export, &mut self.spool_appends);
            }
        }

        Some(outcome)
    }

    /// Stores or releases receipts. A receipt shows that the records of a QoS 2 message are already in the spools, so
    /// that a resent PUBLISH does not append them again. Returns `None` if the client has a later connection.
    pub(crate) fn change_receipts(&mut self, change: &ReceiptChange) -> Option<Outcome> {
        // `insert_max` returns the higher of the known and the given epoch, so a different result is a later one.
        let latest_epoch = self.stored.epochs.insert_max(&change.client_id, change.epoch);
        if latest_epoch != change.epoch {
            return None;
        }

        self.stored.spools.change_receipts(change, &mut self.spool_appends);
        Some(Outcome::Done)
    }

    /// Applies a record that a sink publishes back into the broker: either appends the resulting records to spools, or
    /// queues the message for subscribers. The sink may repeat the record, so it is applied only once to each target.
    pub(crate) fn republish(&mut self, Republish { record, action }: &Republish, position: LogPosition) -> Outcome {
        // `applied.insert` takes a record and a target, and returns false if the target already has the record.
        let applied = &mut self.stored.republished;
        match action {
            RepublishAction::Export(exports) => {
                // Find the spools for which this record is not a duplicate. Each spool is checked only once, because
                // several exports can name the same spool.
                let mut new_spools: BTreeSet<_> = exports.iter().flat_map(|export| &export.spools).collect();
                new_spools.retain(|spool| applied.insert(record, Some(spool), position.index));
                for mut export in exports.iter().cloned() {
                    export.spools.retain(|spool| new_spools.contains(spool));
                    self.stored.spools.export(&export, &mut self.spool_appends);
                }

                Outcome::Done
            }
            RepublishAction::Publish { publish, other_groups } => {
                // The target `None` stands for the subscribers.
                let is_new = applied.insert(record, None, position.index);
                let queued = match publish {
                    Some(publish) if is_new => self.fan_out_and_relay(publish, other_groups, position),
                    _ => EnqueueResult::default(),
                };
                Outcome::Queued(queued)
            }
        }
    }
}

/// Returns the queue entry of a message for a subscription with these options, or `None` if its QoS would be 0.
pub(super) fn delivery_with_options(published: &Delivery, message: &Message, options: Options) -> Option<Delivery> {
    let qos = options.qos.min(message.qos);
    let retain = options.retain_as_published && message.retain;
    published.with_options(qos, retain, options.labels)
}

/// Merges the options of another matching subscription of the same inbox into `kept`.
fn merge(kept: &mut Options, other: &Options) {
    // An active subscription delivers the message now, so a suspended one must not keep it too.
    if kept.is_suspended != other.is_suspended {
        if kept.is_suspended {
            *kept = other.clone();
        }
        return;
    }

    kept.qos = kept.qos.max(other.qos); // MQTT-3.3.4-2
    kept.retain_as_published |= other.retain_as_published;
    kept.is_copying_retained |= other.is_copying_retained;

    // The labels hold the Subscription Identifiers. The delivery carries those of all matching subscriptions.
    if other.labels.is_some() {
        let all_labels = kept.labels.iter().chain(&other.labels);
        let mut ids: Vec<_> = all_labels.flat_map(|labels| &labels.subscription_ids).copied().collect();
        ids.sort_unstable();
        kept.labels = Labels::of(&ids, None);
    }
}
