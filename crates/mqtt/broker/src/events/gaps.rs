//! Reports missed events on `$events/gap`. If a feed no longer holds undelivered events, all subscribers on this node
//! are notified. If a subscriber's queue was full, only that subscriber is notified.
//!
//! Each member of a shared subscription is notified, because it is unknown which one would have received the events.
//! Conditions do not apply, because the missed events may have passed them.

use crate::{
    client_session::backpressure::Backpressure,
    events::Events,
    session_events::event_message,
    subscriptions::matching::{MatchedSession, merge_by_session},
};
use rollcall_contracts::{EventsGap, MissingEvents, NodeDelivery};
use rollcall_routing::IgnoreConditions;
use rollcall_session::Delivery;
use rollcall_types::QoS;
use std::sync::Arc;

impl Events {
    /// Notifies this node's subscribers that a range of a feed was not delivered. Never blocks.
    pub fn report_gap(&self, missing: MissingEvents) {
        let message = Arc::new(event_message(EventsGap::TOPIC, self.gap_json(Some(missing))));
        self.delivery.deliver(&message, &IgnoreConditions, None, &NodeDelivery::plain(), &mut Backpressure::default());

        // An inbox group reads the feed itself, and reports its own gaps.
        for MatchedSession { session, qos, .. } in self.subscriptions.all_members(EventsGap::TOPIC) {
            self.delivery.record_missed_event(&session, qos == QoS::AtMostOnce || !session.has_inbox());
        }
    }

    pub(super) fn gap_json(&self, missing: Option<MissingEvents>) -> String {
        EventsGap { node: &self.config.node_name, missing }.to_json()
    }

    /// Notifies the sessions that missed events. A session whose queue is still full is retried on the next call.
    pub(crate) fn notify_missed(&self) {
        let missed = std::mem::take(&mut *self.delivery.missed_events.lock());
        if missed.is_empty() {
            return;
        }

        let message = Arc::new(event_message(EventsGap::TOPIC, self.gap_json(None)));
        let now = self.lease.now();
        let mut wanted =
            self.subscriptions.matching_sessions(&message, &IgnoreConditions, None, &NodeDelivery::plain()).sessions;
        wanted.extend(self.subscriptions.all_members(EventsGap::TOPIC));
        merge_by_session(&mut wanted);

        for MatchedSession { session, qos, subscription_ids, .. } in wanted {
            if missed.contains(&session.number) {
                let delivery = Delivery { subscription_ids, ..Delivery::new(message.clone(), qos, now) };
                self.delivery.charge_and_enqueue(&session, delivery, now, &mut Backpressure::default());
            }
        }
    }
}
