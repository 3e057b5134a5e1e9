//! Checks that a published message is not stale, and fans it out to the matching inboxes.

use std::num::NonZeroU16;

use rollcall_types::{ClientId, Epoch, InboxGroup, QoS};

use super::deliver::IncomingMessage;
use crate::command::{DirectMessage, Publish};
use crate::outcome::{EnqueueResult, Outcome};
use crate::parts::delivery::{Delivery, Labels};
use crate::parts::inbox::Slot;
use crate::parts::options::Options;
use crate::query::LogPosition;
use crate::recipients::{MemberChoice, Recipients};
use crate::state::InboxState;

/// The match buffer shrinks to this capacity after each message.
const MATCH_BUFFER_CAPACITY: usize = 1024;

impl InboxState {
    pub(crate) fn publish(&mut self, publish: &Publish, place: LogPosition) -> Option<Outcome> {
        if let Some((client_id, epoch)) = &publish.publisher
            && self.stored.epochs.insert_max(client_id, *epoch) > *epoch
        {
            return None;
        }
        let queued = self.fan_out(publish, place, false);
        let is_unmatched = queued.inboxes == 0 && self.has_format_8() && !self.has_subscriber(publish);
        Some(if is_unmatched { Outcome::Unmatched } else { Outcome::Queued(queued) })
    }

    /// A subscriber counts even if its inbox is full, or if No Local suppresses the message.
    fn has_subscriber(&self, Publish { message, to, .. }: &Publish) -> bool {
        let mut found = !to.shared.is_empty();
        self.filters.for_each_plain_match(&message.topic, &to.conditions, to.routes_index, |_, _| found = true);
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

    pub(super) fn fan_out_and_relay(
        &mut self,
        publish: &Publish,
        others: &[(InboxGroup, Recipients)],
        place: LogPosition,
    ) -> EnqueueResult {
        let queued = self.fan_out_or_orphan(publish, place, false);
        for (group, to) in others {
            let delivery = Delivery::new(&publish.message, place, self.stored.time);
            self.needed.add_reference(&delivery);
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
    pub(super) fn fan_out_or_orphan(
        &mut self,
        publish: &Publish,
        place: LogPosition,
        is_from_feed: bool,
    ) -> EnqueueResult {
        let message = &publish.message;
        let mut queued = self.fan_out(publish, place, is_from_feed);
        for filter in std::mem::take(&mut queued.unserved) {
            let published = Delivery::new(message, place, self.stored.time);
            let Some(delivery) = published.with_options(message.qos, message.retain, Labels::of(&[], Some(&filter)))
            else {
                continue;
            };
            if publish.to.choice == MemberChoice::Transferred
                || self.may_park(&filter, &delivery)
                || self.may_exceed_limits(IncomingMessage { message, id: publish.id, is_from_feed, recipients: 1 })
            {
                self.store_orphan(delivery);
                continue;
            }
            let to = Recipients { shared: vec![filter], choice: MemberChoice::Overflow, ..Recipients::default() };
            let overflow = Publish { to, ..publish.clone() };
            if self.stored.policy.is_none() || !self.fan_out(&overflow, place, is_from_feed).unserved.is_empty() {
                self.count_shared_drop(&delivery);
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
                    self.mark_superseded(slot, &message.topic);
                }
                if options.qos.min(message.qos) != QoS::AtMostOnce {
                    if let Some(delivery) = delivery_by(options) {
                        self.enqueue(slot, delivery, offer, &mut queued);
                    }
                } else if self.accepts_qos_0(slot, routes_index) {
                    let retain = options.retain_as_published && message.retain;
                    self.enqueue(slot, published.at_qos_0(retain, options.labels.as_deref()), offer, &mut queued);
                }
            }
            matches.shrink_to(MATCH_BUFFER_CAPACITY);
            self.matches = matches;
        }
        for filter in &to.shared {
            if to.choice != MemberChoice::Transferred && self.has_member_received_will(filter, *id) {
                queued.inboxes += 1;
                continue;
            }
            let member = self.choose_member(filter, to.choice, &published);
            match member.and_then(|(slot, options)| Some((slot, delivery_by(options)?))) {
                Some((slot, delivery)) if to.choice == MemberChoice::Transferred => self.append(slot, delivery, 0),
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
        let Recipients { conditions, routes_index, .. } = &publish.to;
        self.filters.for_each_plain_match(&publish.message.topic, conditions, *routes_index, |slot, options| {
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
