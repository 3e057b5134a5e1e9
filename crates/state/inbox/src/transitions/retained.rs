//! Copies retained messages into the inbox of a new subscription. A copy is never queued after a newer message on its
//! topic.

use std::sync::Arc;

use rollcall_filters::filter_matches;
use rollcall_types::{Message, PartitionId};
use xxhash_rust::xxh3::xxh3_64;

use crate::command::RetainedOffset;
use crate::outcome::Outcome;
use crate::parts::delivery::{Delivery, Labels};
use crate::parts::inbox::Slot;
use crate::query::LogPosition;
use crate::state::InboxState;

/// While retained messages are copied for a subscription, topics that get a newer retained message are remembered and
/// skipped. These two constants limit the number of such topics per subscription and per group. If either is exceeded,
/// the subscription's remaining retained messages are dropped.
const SUPERSEDED_MAX: usize = 65_536;
const GROUP_SUPERSEDED_MAX: usize = 1 << 20;

impl InboxState {
    pub(crate) fn copy_retained(
        &mut self,
        slot: Slot,
        filter: &str,
        partition: PartitionId,
        messages: &[Arc<Message>],
        is_last: bool,
        place: LogPosition,
    ) -> Option<Outcome> {
        let inbox = self.stored.inboxes.get(slot)?;
        let at = inbox.position_of(filter).ok()?;
        if inbox.subscriptions[at].is_suspended && !messages.is_empty() {
            return None;
        }
        let labels = Labels::of(inbox.subscriptions[at].subscription_id.as_slice(), None);
        let mut copied = 0;
        for (message, place) in messages.iter().zip(place.onwards()) {
            let inbox = self.stored.inboxes.get(slot)?;
            let subscribed = &inbox.subscriptions[at];
            let published = Delivery::new(message, place, self.stored.time);
            let delivery = published.with_options(subscribed.qos.min(message.qos), true, labels.clone());
            match (delivery, &subscribed.retained_copy.as_ref()?.superseded_topics) {
                (None, _) => {}
                (Some(delivery), None) => self.count_drop(slot, &delivery),
                (Some(_), Some(topics)) if topics.contains(&xxh3_64(message.topic.as_bytes())) => {}
                (Some(delivery), _) if self.has_capacity_for_retained(inbox, &delivery) => {
                    self.append(slot, delivery, 0)
                }
                (Some(_), _) => break,
            }
            copied += 1;
        }
        let inbox = self.stored.inboxes.get_mut(slot)?;
        let subscribed = &mut inbox.subscriptions[at];
        let bookmark = &mut subscribed.retained_copy.as_mut()?.offset;
        let after = messages[..copied].last().map(|last| last.topic.clone());
        if after.is_some() || partition > bookmark.partition {
            *bookmark = RetainedOffset { partition, after };
        }
        if is_last && copied == messages.len() {
            self.superseded_count -= subscribed.superseded_count();
            subscribed.retained_copy = None;
            self.filters.replace(slot, &inbox.client_id, Some((subscribed, None)), Some((subscribed, None)));
        }
        Some(Outcome::Copied(copied as u32))
    }

    pub(super) fn mark_superseded(&mut self, slot: Slot, topic: &str) {
        let Some(inbox) = self.stored.inboxes.get_mut(slot) else { return };
        for subscribed in &mut inbox.subscriptions {
            if subscribed.retained_copy.is_some()
                && filter_matches(subscribed.filter(), topic)
                && let Some(copying) = &mut subscribed.retained_copy
                && let Some(topics) = &mut copying.superseded_topics
            {
                self.superseded_count += usize::from(topics.insert(xxh3_64(topic.as_bytes())));
                if topics.len() > SUPERSEDED_MAX || self.superseded_count > GROUP_SUPERSEDED_MAX {
                    self.superseded_count -= topics.len();
                    copying.superseded_topics = None;
                }
            }
        }
    }
}
