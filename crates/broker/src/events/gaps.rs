//! Reports missed events on `$events/gap`. If a feed no longer holds undelivered events, all subscribers on this node
//! are notified. If a subscriber's queue was full, only that subscriber is notified.
//!
//! Members of shared subscriptions are not notified, because it is unknown which member would have received the events.

use crate::{
    client_session::backpressure::Slow, events::Events, session_events::event, subscriptions::matching::Wanted,
};
use rollcall_contracts::{EventsGap, MissingEvents, NodeDelivery};
use rollcall_session::Delivery;
use std::sync::Arc;

impl Events {
    /// Notifies this node's subscribers that a range of a feed was not delivered. Never blocks.
    pub fn events_missing(&self, missing: MissingEvents) {
        let message = Arc::new(event(EventsGap::TOPIC, self.events_gap(Some(missing))));
        self.delivery.deliver(&message, None, &NodeDelivery::plain(), &mut Slow::default());
    }

    fn events_gap(&self, missing: Option<MissingEvents>) -> String {
        EventsGap { node: &self.config.node_name, missing }.to_json()
    }

    /// Notifies the sessions that missed events. A session whose queue is still full is retried on the next call.
    pub(crate) fn notify_missed(&self) {
        let missed = std::mem::take(&mut *self.delivery.missed_events.lock());
        if missed.is_empty() {
            return;
        }
        let message = Arc::new(event(EventsGap::TOPIC, self.events_gap(None)));
        let now = self.lease.now();
        let (wanted, _) = self.subscriptions.wanted(&message, None, &NodeDelivery::plain());
        for Wanted { session, qos, subscription_ids, .. } in wanted {
            if missed.contains(&session.number) {
                let delivery = Delivery { subscription_ids, ..Delivery::new(message.clone(), qos, now) };
                self.delivery.queue(&session, delivery, now, &mut Slow::default());
            }
        }
    }
}
