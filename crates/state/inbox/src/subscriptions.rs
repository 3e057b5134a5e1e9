//! Changes subscriptions, and from storage format 11 on keeps the messages of those that a policy has suspended.
//!
//! They wait beside the inbox's queue, so that its other subscriptions go on, and join that queue when the subscription
//! resumes. Those of a shared subscription are parked instead, because any member may take them.

use rollcall_filters::filter_matches;

use crate::command::{Subscription, SuspensionChange};
use crate::loss_reason::LossReason;
use crate::losses::Loss;
use crate::outcome::Outcome;
use crate::parts::backlog::Backlog;
use crate::parts::delivery::Delivery;
use crate::parts::inbox::{Inbox, Slot};
use crate::queues::{NO_DEDUPLICATION_ID, Queues};
use crate::routing::Routing;
use crate::snapshot::{KeptMessages, Snapshot};

pub(crate) struct Subscriptions<'a> {
    pub(crate) stored: &'a mut Snapshot,
    pub(crate) routing: &'a mut Routing,
    pub(crate) queues: &'a mut Queues,
}

impl Subscriptions<'_> {
    pub(crate) fn subscribe(&mut self, slot: Slot, subscriptions: &[Subscription]) -> Option<Outcome> {
        let outcome = self.routing.subscribe(self.stored, slot, subscriptions);
        self.settle_subscriptions(slot);
        outcome
    }

    pub(crate) fn unsubscribe(&mut self, slot: Slot, filters: &[impl AsRef<str>]) -> Option<Outcome> {
        let outcome = self.routing.unsubscribe(&mut self.stored.inboxes, slot, filters);
        self.settle_subscriptions(slot);
        outcome
    }

    pub(crate) fn change_suspensions(&mut self, slot: Slot, change: &SuspensionChange) -> Option<Outcome> {
        let outcome = self.routing.change_suspensions(self.stored, slot, change);
        self.settle_subscriptions(slot);
        outcome
    }

    /// Adds a message to those of the inbox's first suspended subscription that matches its topic.
    pub(crate) fn keep(&mut self, slot: Slot, topic: &str, delivery: Delivery) {
        self.expire_kept(slot);

        let Some(inbox) = self.stored.inboxes.get(slot) else { return };
        let Some(kept) = self.stored.kept.get_mut(&inbox.client_id) else { return };

        if let Some((_, backlog)) = kept.iter_mut().find(|(filter, _)| filter_matches(filter, topic)) {
            self.queues.needed.add_reference(&delivery);
            backlog.push(delivery, ());
        }
    }

    /// Deletes the inbox's oldest kept messages, as far as they have expired.
    pub(crate) fn expire_kept(&mut self, slot: Slot) {
        let now = self.stored.time;
        let Some(inbox) = self.stored.inboxes.get(slot) else { return };
        let Some(kept) = self.stored.kept.get_mut(&inbox.client_id) else { return };

        for backlog in kept.values_mut() {
            let is_alive = |delivery: &Delivery| delivery.expires_at.is_none_or(|at| at.get() > now.0);
            let first_alive = backlog.iter_from(0).map(|(delivery, ())| delivery).find(|delivery| is_alive(delivery));

            backlog.remove_below(first_alive.map_or(u64::MAX, |delivery| delivery.number), |delivery| {
                self.queues.needed.remove_reference(delivery);
                self.queues.losses.add(Loss::of_client(LossReason::Expired, &inbox.client_id), 1);
                self.stored.dropped_expired += 1;
            });
        }
    }

    /// Queues the messages of the subscriptions that have resumed, and deletes those of the subscriptions that have ended.
    fn settle_subscriptions(&mut self, slot: Slot) {
        self.stored.filling.invalidate(slot);
        let Some(inbox) = self.stored.inboxes.get(slot) else { return };
        let mut earlier = self.stored.kept.remove(&inbox.client_id).unwrap_or_default();

        let keeping = inbox.subscriptions.iter().filter(|one| one.keeps_messages()).map(|one| one.filter());
        let kept: KeptMessages =
            keeping.map(|filter| (filter.into(), earlier.remove(filter).unwrap_or_default())).collect();
        if !kept.is_empty() {
            self.stored.kept.insert(inbox.client_id.clone(), kept);
        }

        let mut resumed = Vec::new();
        for (filter, backlog) in earlier {
            let deliveries = backlog.iter_from(0).map(|(delivery, ())| delivery);
            deliveries.clone().for_each(|delivery| self.queues.needed.remove_reference(delivery));

            match inbox.position_of(&filter) {
                Ok(_) => resumed.extend(deliveries.cloned()),
                Err(_) => self
                    .queues
                    .losses
                    .add(Loss::of_client(LossReason::SubscriptionSuspended, &inbox.client_id), backlog.len()),
            }
        }

        // Two filters can match one topic.
        resumed.sort_by_key(Delivery::log_position);
        for delivery in resumed {
            self.queues.append(self.stored, slot, delivery, NO_DEDUPLICATION_ID);
        }
    }

    /// Deletes the kept messages of a removed inbox, and returns their number.
    pub(crate) fn discard_kept(&mut self, inbox: &Inbox) -> u64 {
        let kept = self.stored.kept.remove(&inbox.client_id).unwrap_or_default();
        for (delivery, ()) in kept.values().flat_map(|backlog| backlog.iter_from(0)) {
            self.queues.needed.remove_reference(delivery);
        }

        kept.values().map(Backlog::len).sum()
    }
}
