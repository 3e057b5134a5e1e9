//! Wills and events as an inbox group takes them from the feeds. Reading the feeds does not belong here.

use crate::{Broker, events::event};
use rollcall_contracts::{EventsGap, MissingEvents};
use rollcall_inbox::{Publish, Recipients};
use rollcall_routing::hash_of_client;
use rollcall_types::{ClientId, InboxGroup, Message, QoS};
use std::sync::Arc;

impl Broker {
    /// Waits, within a bound, until [`Broker::event_recipients`] can be relied on; false if it cannot yet.
    pub async fn knows_event_recipients(&self) -> bool {
        match self.peers.inbox_routes_pending() {
            Some(caught_up) => caught_up.await,
            None => true,
        }
    }

    /// A group's part of an event about this client. Every node chooses the same home for a shared subscription.
    #[must_use]
    pub fn event_recipients(&self, group: InboxGroup, topic: &str, about: &ClientId) -> Recipients {
        let mut parts = self.peers.spread_about(topic, about).inboxes.into_iter();
        parts.find(|(chosen, _)| *chosen == group).map(|(_, to)| to).unwrap_or_default()
    }

    /// An event for these recipients.
    #[must_use]
    pub fn event_to_take(topic: &str, json: String, to: Recipients) -> Publish {
        Publish { message: Arc::new(event(topic, json)), publisher: None, id: 0, to }
    }

    /// Tells plain subscribers of a part of a feed that their group did not read in time.
    #[must_use]
    pub fn gap_to_take(&self, missing: MissingEvents) -> Publish {
        let json = EventsGap { node: &self.config.node_name, missing: Some(missing) }.to_json();
        Broker::event_to_take(EventsGap::TOPIC, json, plain())
    }

    /// A will for plain subscribers.
    #[must_use]
    pub fn will_to_take(client_id: &ClientId, will: &Message) -> Publish {
        // The id that `will_due` gives it: a session that moves into an inbox may get it both ways.
        let id = if will.qos == QoS::ExactlyOnce { hash_of_client(client_id.as_str()).max(1) } else { 0 };
        Publish { message: Arc::new(will.clone()), publisher: None, id, to: plain() }
    }
}

fn plain() -> Recipients {
    Recipients { plain: true, ..Recipients::default() }
}
