//! The commands that carry published messages: checks that they are not stale, and fans them out to inboxes and spools.

use std::collections::BTreeSet;
use std::num::NonZeroU16;

use rollcall_types::{ClientId, Epoch, InboxGroup, Message, QoS, QueuePolicy};

use crate::command::{DirectMessage, Exports, Ingest, IngestSource, Operation, Publish, Republish, RepublishAction};
use crate::limits::Allowance;
use crate::outcome::{EndedSession, EnqueueResult, Outcome};
use crate::parts::delivery::{Delivery, Labels};
use crate::parts::inbox::{Inbox, Slot};
use crate::parts::options::Options;
use crate::query::LogPosition;
use crate::recipients::{MemberChoice, Recipients};
use crate::spool::pinned::ReceiptChange;
use crate::state::InboxState;

/// The match buffer shrinks to this capacity after each message.
const MATCH_BUFFER_CAPACITY: usize = 1024;

/// A subscriber is notified when a message under this topic prefix is dropped.
const EVENTS_ROOT: &str = "$events/";
/// These count only if they come from a feed, because the clients of older releases could publish to them.
const ALERT_TOPICS: [&str; 2] = ["$rollcall-alerts/raised", "$rollcall-alerts/cleared"];

/// A message that is being delivered to inboxes.
#[derive(Clone, Copy)]
struct IncomingMessage<'a> {
    message: &'a Message,
    /// The message's deduplication id. See [`crate::Publish::id`].
    id: u64,
    /// True for a will or an event from a feed. Such a message has no publisher that could be rejected.
    is_from_feed: bool,
    /// The number of inboxes that the message is being fanned out to.
    recipients: usize,
}

impl IncomingMessage<'_> {
    fn is_event(self) -> bool {
        self.message.topic.starts_with(EVENTS_ROOT)
            || (self.is_from_feed && ALERT_TOPICS.contains(&self.message.topic.as_str()))
    }
}

impl InboxState {
    pub(crate) fn publish(&mut self, publish: &Publish, place: LogPosition) -> Option<Outcome> {
        if let Some((client_id, epoch)) = &publish.publisher
            && self.stored.epochs.insert_max(client_id, *epoch) > *epoch
        {
            return None;
        }

        let queued = self.fan_out(publish, place, false);
        let is_unmatched = queued.inboxes == 0 && self.stored.has_format_8() && !self.has_subscriber(publish);
        Some(if is_unmatched { Outcome::Unmatched } else { Outcome::Queued(queued) })
    }

    /// A subscriber counts even if its inbox is full, or if No Local suppresses the message.
    fn has_subscriber(&self, Publish { message, to, .. }: &Publish) -> bool {
        let mut found = !to.shared.is_empty();
        self.routing.filters.for_each_plain_match(&message.topic, &to.conditions, to.routes_index, |_, _| found = true);
        found
    }

    pub(crate) fn accept(
        &mut self,
        slot: Slot,
        packet_id: NonZeroU16,
        publish: Option<&Publish>,
        others: &[(InboxGroup, Recipients)],
        place: LogPosition,
    ) -> Option<Outcome> {
        let inbox = self.stored.inboxes.get_mut(slot)?;
        if self.stored.epochs.insert_max(&inbox.client_id, inbox.epoch) > inbox.epoch {
            return None;
        }
        let is_new = inbox.awaiting_pubrel.insert(packet_id);
        let Some(publish) = publish.filter(|_| is_new) else { return Some(Outcome::Queued(EnqueueResult::default())) };
        Some(Outcome::Queued(self.fan_out_and_relay(publish, others, place)))
    }

    fn fan_out_and_relay(
        &mut self,
        publish: &Publish,
        others: &[(InboxGroup, Recipients)],
        place: LogPosition,
    ) -> EnqueueResult {
        let queued = self.fan_out_or_orphan(publish, place, false);
        for (group, to) in others {
            let delivery = Delivery::new(&publish.message, place, self.stored.time);
            self.queues.needed.add_reference(&delivery);
            self.stored.relays.entry(*group).or_default().push(delivery, (to.clone(), publish.id));
        }
        queued
    }

    pub(crate) fn send(
        &mut self,
        client_id: &ClientId,
        epoch: Epoch,
        direct: &DirectMessage,
        place: LogPosition,
    ) -> Option<Outcome> {
        let now = self.stored.time;
        let (slot, _) =
            self.inbox_of(client_id).filter(|(_, inbox)| inbox.epoch >= epoch && !inbox.has_expired(now))?;
        let mut queued = EnqueueResult::default();
        if let Some(delivery) = Delivery::direct(direct, place, now) {
            self.enqueue(
                slot,
                delivery,
                IncomingMessage { message: &direct.message, id: direct.id, is_from_feed: false, recipients: 1 },
                &mut queued,
            );
        }

        Some(Outcome::Queued(queued))
    }

    /// Fans out a message that its proposer will not retry elsewhere. If no member of a shared subscription accepts the
    /// message, it is kept for a later member or, if there is no space for that, handled by the policy for full queues.
    fn fan_out_or_orphan(&mut self, publish: &Publish, place: LogPosition, is_from_feed: bool) -> EnqueueResult {
        let message = &publish.message;
        let mut queued = self.fan_out(publish, place, is_from_feed);
        for filter in std::mem::take(&mut queued.unserved) {
            let published = Delivery::new(message, place, self.stored.time);
            let Some(delivery) = published.with_options(message.qos, message.retain, Labels::of(&[], Some(&filter)))
            else {
                continue;
            };

            if publish.to.choice == MemberChoice::Transferred
                || self.budget().may_park(&filter, &delivery)
                || self.may_exceed_limits(IncomingMessage { message, id: publish.id, is_from_feed, recipients: 1 })
            {
                self.queues.store_orphan(&mut self.stored, delivery);
                continue;
            }

            let to = Recipients { shared: vec![filter], choice: MemberChoice::Overflow, ..Recipients::default() };
            let overflow = Publish { to, ..publish.clone() };
            if self.stored.policy.is_none() || !self.fan_out(&overflow, place, is_from_feed).unserved.is_empty() {
                self.queues.count_shared_drop(&mut self.stored, &delivery);
            }
        }

        queued
    }

    fn fan_out(&mut self, publish: &Publish, place: LogPosition, is_from_feed: bool) -> EnqueueResult {
        let Publish { message, to, id, .. } = publish;
        let offer = IncomingMessage { message, id: *id, is_from_feed, recipients: 1 };
        let published = Delivery::new(message, place, self.stored.time);
        let delivery_by = |options: Options| {
            published.with_options(
                options.qos.min(message.qos),
                options.retain_as_published && message.retain,
                options.labels,
            )
        };

        let mut queued = EnqueueResult::default();
        if to.plain {
            // The group's leader proposes wills and events from its own state, without consulting the routes.
            let routes_index = if is_from_feed { self.stored.index } else { to.routes_index };
            let mut matches = std::mem::take(&mut self.matches);
            self.find_matches(publish, &mut matches);

            let offer = IncomingMessage { recipients: matches.len(), ..offer };
            for (slot, options) in matches.drain(..) {
                if message.retain && options.is_copying_retained {
                    self.routing.mark_superseded(&mut self.stored.inboxes, slot, &message.topic);
                }

                if options.qos.min(message.qos) != QoS::AtMostOnce {
                    if let Some(delivery) = delivery_by(options) {
                        self.enqueue(slot, delivery, offer, &mut queued);
                    }
                } else if self.stored.accepts_qos_0(slot, routes_index) {
                    let retain = options.retain_as_published && message.retain;
                    self.enqueue(slot, published.at_qos_0(retain, options.labels.as_deref()), offer, &mut queued);
                }
            }

            matches.shrink_to(MATCH_BUFFER_CAPACITY);
            self.matches = matches;
        }

        for filter in &to.shared {
            if to.choice != MemberChoice::Transferred
                && self.stored.is_tracked_will(*id)
                && self.stored.queued_ids.any_member_has(*id, filter)
            {
                queued.inboxes += 1;
                continue;
            }

            let member = self.budget().choose_member(filter, to.choice, &published);
            if let Some((slot, _)) = member
                && !matches!(to.choice, MemberChoice::ByHash(_))
            {
                match self.stored.round_robin_cursors.get_mut(filter) {
                    Some(last) => *last = slot,
                    None => drop(self.stored.round_robin_cursors.insert(filter.clone(), slot)),
                }
            }

            match member.and_then(|(slot, options)| Some((slot, delivery_by(options)?))) {
                Some((slot, delivery)) if to.choice == MemberChoice::Transferred => {
                    self.queues.append(&mut self.stored, slot, delivery, 0)
                }
                Some((slot, delivery)) => self.enqueue(slot, delivery, offer, &mut queued),
                None => queued.unserved.push(filter.clone()),
            }
        }

        queued
    }

    /// Collects each matching inbox once, with the options of its matching subscriptions merged. The result does not
    /// depend on the table's iteration order.
    fn find_matches(&self, publish: &Publish, matches: &mut Vec<(Slot, Options)>) {
        let is_publisher = |slot: Slot| {
            let both = publish.publisher.as_ref().zip(self.stored.inboxes.get(slot));
            both.is_some_and(|((client_id, _), inbox)| *client_id == inbox.client_id)
        };

        let Publish { message, to, .. } = publish;
        self.routing.filters.for_each_plain_match(&message.topic, &to.conditions, to.routes_index, |slot, options| {
            if !(options.no_local && is_publisher(slot)) {
                matches.push((slot, options.clone()));
            } else if options.is_copying_retained {
                // No Local suppresses this delivery, so use the default QoS 0, which queues nothing for a connected
                // client. The match is kept so that the older retained message on this topic is not copied.
                matches.push((slot, Options { is_copying_retained: true, ..Options::default() }));
            }
        });

        matches.sort_unstable_by_key(|(slot, _)| *slot);
        matches.dedup_by(|(slot, options), (kept_slot, kept)| {
            if slot == kept_slot {
                merge(kept, options);
            }
            slot == kept_slot
        });
    }

    /// Appends the delivery if it fits, and applies the queue policy otherwise.
    fn enqueue(&mut self, slot: Slot, delivery: Delivery, offer: IncomingMessage<'_>, queued: &mut EnqueueResult) {
        let now = self.stored.time;
        let Some(inbox) = self.stored.inboxes.get(slot).filter(|inbox| !inbox.has_expired(now)) else { return };

        let budget = self.budget();
        let allowance = budget.allowance(inbox, &offer.message.topic, offer.recipients);
        if self.stored.queued_ids.client_has(offer.id, &inbox.client_id, delivery.shared()) {
            queued.inboxes += 1;
        } else if budget.has_capacity(inbox, &delivery, allowance)
            || !delivery.is_qos_0() && self.may_exceed_limits(offer)
        {
            self.queues.append(&mut self.stored, slot, delivery, offer.id);
            queued.inboxes += 1;
        } else {
            if self.stored.policy == Some(QueuePolicy::DropOldest) && self.drop_oldest_for(slot, &delivery, allowance) {
                self.queues.append(&mut self.stored, slot, delivery, offer.id);
                queued.inboxes += 1;
            } else {
                self.queues.count_drop(&mut self.stored, slot, &delivery);
            }

            if offer.is_event() {
                self.queues.record_missed_event(&mut self.stored, slot);
            }
        }

        queued.pressure = queued.pressure.max(self.budget().pressure_of(slot, allowance, now));
    }

    /// Returns true if the message may enter a full queue. Under `reject`, the publisher's node checks for space first,
    /// so messages that were in flight when the queue filled up are accepted.
    fn may_exceed_limits(&self, offer: IncomingMessage<'_>) -> bool {
        self.stored.policy == Some(QueuePolicy::Reject)
            && !offer.is_from_feed
            && !offer.is_event()
            && self.budget().group_bytes() / 2 < self.budget().group_bytes_max()
    }

    /// Drops the oldest messages until the new message fits, or until as many bytes are freed as the new message takes.
    /// A queue above its limit therefore does not shrink to the limit at once.
    fn drop_oldest_for(&mut self, slot: Slot, new: &Delivery, allowance: Allowance) -> bool {
        let inbox = self.stored.inboxes.get(slot).filter(|inbox| inbox.import_buffer().is_none());
        let Some(inbox) = inbox.filter(|_| self.budget().group_has_capacity(new)) else { return false };

        // The queue itself is not full, and its oldest message may not be a broadcast.
        if allowance == Allowance::Restricted && self.budget().has_capacity(inbox, new, Allowance::Normal) {
            return false;
        }

        let sent = inbox.sent_upper_bound(true);
        let bytes_before = inbox.queue.bytes();

        // Prefer to drop messages numbered `sent` or higher. The connection may already have read earlier ones, and
        // would deliver them although they count as dropped.
        let remove_one = |inbox: &mut Inbox| {
            let unread = inbox.connection.is_some().then(|| inbox.queue.remove_first_from(sent)).flatten();
            unread.or_else(|| inbox.queue.remove_oldest(sent))
        };

        while let Some(oldest) = self.stored.inboxes.get_mut(slot).and_then(remove_one) {
            self.queues.needed.remove_reference(&oldest);
            self.queues.count_drop(&mut self.stored, slot, &oldest);
            self.queues.update_offline_backlogs(&self.stored.inboxes, slot, &oldest);

            let Some(inbox) = self.stored.inboxes.get(slot) else { break };
            let bytes = inbox.queue.bytes();
            if bytes == 0
                || bytes + u64::from(new.bytes) <= bytes_before
                || self.budget().has_capacity(inbox, new, allowance)
            {
                return true;
            }
        }

        false
    }

    /// Copies messages exactly once from another group's log or a partition's feed: the log entry that contains the
    /// messages also advances the stored read offset.
    pub(crate) fn ingest(&mut self, take: &Ingest, place: LogPosition) -> Outcome {
        match take.source {
            IngestSource::Group { group, from, until } => {
                let bookmark = self.stored.group_offsets.get(&group).copied().unwrap_or(0);
                if bookmark != from || until <= from {
                    return Outcome::GroupOffset(bookmark);
                }

                self.stored.group_offsets.insert(group, until);
                self.ingest_contents(take, place);
                Outcome::GroupOffset(until)
            }
            IngestSource::Feed { partition, after, through } => {
                let bookmark = self.feed_offset(partition);
                if bookmark != after || Some(through) <= after {
                    return Outcome::FeedOffset(bookmark, Vec::new());
                }
                self.stored.feed_offsets.insert(partition, through);
                Outcome::FeedOffset(Some(through), self.ingest_contents(take, place))
            }
        }
    }

    fn ingest_contents(&mut self, take: &Ingest, place: LogPosition) -> Vec<EndedSession> {
        let mut ended = Vec::new();
        for (client_id, epoch) in &take.new_sessions {
            if let Some((slot, _)) = self.inbox_of(client_id).filter(|(_, inbox)| inbox.epoch < *epoch) {
                ended.extend(self.remove_inbox(slot));
            }
            self.stored.epochs.insert_max(client_id, *epoch);
        }

        for (publish, place) in take.messages.iter().zip(place.onwards()) {
            self.fan_out_or_orphan(publish, place, matches!(take.source, IngestSource::Feed { .. }));
        }

        for (client_id, epoch) in &take.closed_connections {
            self.stored.epochs.insert_max(client_id, Epoch(epoch.0.saturating_add(1)));
        }

        ended
    }

    pub(crate) fn export(
        &mut self,
        Exports { exports, publisher, accept }: &Exports,
        place: LogPosition,
    ) -> Option<Outcome> {
        if let Some((client_id, epoch)) = publisher
            && self.stored.epochs.insert_max(client_id, *epoch) > *epoch
        {
            return None;
        }

        let (outcome, is_new) = match accept {
            None => (Outcome::Done, true),
            Some(Operation::Accept { attachment, packet_id, publish, other_groups }) => {
                let slot = self.queues.attachments.get(attachment).copied()?;
                let is_new = !self.stored.inboxes.get(slot)?.awaiting_pubrel.iter().any(|id| id == *packet_id);
                (self.accept(slot, *packet_id, publish.as_ref(), other_groups, place)?, is_new)
            }
            Some(_) => return None,
        };

        if is_new {
            exports.iter().for_each(|export| self.stored.spools.export(export, &mut self.spool_appends));
        }

        Some(outcome)
    }

    pub(crate) fn change_receipts(&mut self, change: &ReceiptChange) -> Option<Outcome> {
        (self.stored.epochs.insert_max(&change.client_id, change.epoch) == change.epoch).then_some(())?;
        self.stored.spools.change_receipts(change, &mut self.spool_appends);
        Some(Outcome::Done)
    }

    /// Applies the effects of a republished record once, however often its sink repeats it.
    pub(crate) fn republish(&mut self, Republish { record, action }: &Republish, place: LogPosition) -> Outcome {
        let applied = &mut self.stored.republished;
        match action {
            RepublishAction::Export(exports) => {
                // A message can have several records for one spool.
                let mut spools: BTreeSet<_> = exports.iter().flat_map(|export| &export.spools).collect();
                spools.retain(|spool| applied.insert(record, Some(spool), place.index));
                for mut export in exports.iter().cloned() {
                    export.spools.retain(|spool| spools.contains(spool));
                    self.stored.spools.export(&export, &mut self.spool_appends);
                }

                Outcome::Done
            }
            RepublishAction::Publish { publish, other_groups } => {
                let is_new = applied.insert(record, None, place.index);
                Outcome::Queued(match publish.as_ref().filter(|_| is_new) {
                    Some(publish) => self.fan_out_and_relay(publish, other_groups, place),
                    None => EnqueueResult::default(),
                })
            }
        }
    }
}

fn merge(kept: &mut Options, other: &Options) {
    kept.qos = kept.qos.max(other.qos); // MQTT-3.3.4-2
    kept.retain_as_published |= other.retain_as_published;
    kept.is_copying_retained |= other.is_copying_retained;

    if other.labels.is_some() {
        let both = kept.labels.iter().chain(&other.labels);
        let mut ids: Vec<_> = both.flat_map(|labels| &labels.subscription_ids).copied().collect();
        ids.sort_unstable();
        kept.labels = Labels::of(&ids, None);
    }
}
