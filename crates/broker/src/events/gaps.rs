//! Missed events are reported on `$events/gap`: to all subscribers here when a feed no longer holds what they were to get, and
//! to one alone when its own queue had no room.
//!
//! Members of shared subscriptions are not notified: it is unknown which would have received the events. What does not belong
//! here: why a queue has no room, and how feeds are read.

use crate::{
    client_session::backpressure::Slow, events::Events, session_events::event, subscriptions::matching::Wanted,
};
use rollcall_contracts::{EventsGap, MissingEvents, NodeDelivery};
use rollcall_session::Delivery;
use std::sync::Arc;

impl Events {
    /// Reports a part of a feed that was not delivered on this node. Never waits.
    pub fn events_missing(&self, missing: MissingEvents) {
        let message = Arc::new(event(EventsGap::TOPIC, self.events_gap(Some(missing))));
        self.delivery.deliver(&message, None, &NodeDelivery::plain(), &mut Slow::default());
    }

    fn events_gap(&self, missing: Option<MissingEvents>) -> String {
        EventsGap { node: &self.config.node_name, missing }.to_json()
    }

    /// Notifies sessions that missed events. Those whose queue is still full are retried next time.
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
