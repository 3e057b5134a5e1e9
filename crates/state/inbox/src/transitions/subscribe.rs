//! Adds and removes subscriptions. Messages that a removed subscription has already queued stay in the inbox.

use rollcall_types::{ClientId, Epoch, QoS, split_condition};

use crate::command::{OfflineSubscribe, Subscription};
use crate::loss_reason::LossReason;
use crate::losses::Loss;
use crate::outcome::Outcome;
use crate::parts::inbox::Slot;
use crate::parts::subscribed::StoredSubscription;
use crate::state::InboxState;

impl InboxState {
    pub(crate) fn subscribe(&mut self, slot: Slot, subscriptions: &[Subscription]) -> Option<Outcome> {
        let inbox = self.stored.inboxes.get_mut(slot)?;
        let away_from = inbox.last_node_if_offline();
        let earlier_changes = self.filters.changes.len();
        for mut new in subscriptions.iter().map(StoredSubscription::new) {
            self.filters.intern(&mut new.joined);
            if new.is_suspended && new.qos != QoS::AtMostOnce {
                self.losses.add(Loss::of_client(LossReason::SubscriptionSuspended, &inbox.client_id), 1);
            }
            match inbox.position_of(new.filter()) {
                Ok(at) => {
                    let old = &mut inbox.subscriptions[at];
                    new.retained_copy = new.retained_copy.or_else(|| old.retained_copy.take());
                    self.superseded_count -= old.superseded_count();
                    let is_routed = self.filters.conditional.has_route(&new) && self.filters.changes.is_empty();
                    new.remember_replaced(
                        old,
                        if is_routed { self.stored.routes_changed_at } else { self.stored.index },
                    );
                    if new.key() == old.key() {
                        self.filters.replace(slot, &inbox.client_id, Some((old, away_from)), Some((&new, away_from)));
                    } else {
                        // Another condition makes it another shared subscription.
                        self.filters.replace(slot, &inbox.client_id, None, Some((&new, away_from)));
                        self.filters.replace(slot, &inbox.client_id, Some((old, away_from)), None);
                    }
                    *old = new;
                }
                Err(at) => {
                    self.filters.replace(slot, &inbox.client_id, None, Some((&new, away_from)));
                    inbox.insert_subscription(at, new);
                }
            }
        }
        // If the routes already existed, SUBACK need not wait for this entry to reach other nodes.
        let is_unchanged = self.filters.changes.len() == earlier_changes;
        self.record_route_changes();
        let required = self.required_routes_index(slot, subscriptions).filter(|_| is_unchanged);
        Some(Outcome::Subscribed(required.unwrap_or(self.stored.routes_changed_at)))
    }

    pub(crate) fn subscribe_offline(&mut self, request: &OfflineSubscribe) -> Option<Outcome> {
        let OfflineSubscribe { client_id, epoch, subscription, subscriptions_max } = request;
        let (slot, inbox) = self.inbox_of(client_id)?;
        if inbox.connection.is_some() || inbox.epoch != *epoch || inbox.has_expired(self.stored.time) {
            return None;
        }
        let is_new = inbox.position_of(split_condition(&subscription.filter).0).is_err();
        if is_new && *subscriptions_max > 0 && inbox.subscriptions.len() >= *subscriptions_max as usize {
            return Some(Outcome::Full);
        }
        self.subscribe(slot, std::slice::from_ref(subscription))
    }

    pub(crate) fn unsubscribe(&mut self, slot: Slot, filters: &[impl AsRef<str>]) -> Option<Outcome> {
        let inbox = self.stored.inboxes.get_mut(slot)?;
        for filter in filters {
            let Ok(at) = inbox.position_of(filter.as_ref()) else { continue };
            let old = inbox.remove_subscription(at);
            self.superseded_count -= old.superseded_count();
            self.filters.replace(slot, &inbox.client_id, Some((&old, inbox.last_node_if_offline())), None);
        }
        Some(Outcome::Done)
    }

    pub(crate) fn revoke(&mut self, client_id: &ClientId, epoch: Epoch, filter: &str) -> Option<Outcome> {
        let (slot, inbox) = self.inbox_of(client_id)?;
        if inbox.connection.is_some() || inbox.epoch != epoch || inbox.position_of(filter).is_err() {
            return None;
        }
        self.unsubscribe(slot, &[filter])
    }
}
