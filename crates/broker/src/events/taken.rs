//! Wills and events as an inbox group takes them from the feeds. Reading the feeds does not belong here.

use crate::{events::Events, session_events::event};
use rollcall_contracts::{EventsGap, MissingEvents};
use rollcall_inbox::{Publish, Recipients};
use rollcall_types::{ClientId, InboxGroup};
use std::sync::Arc;

impl Events {
    /// Waits, within a bound, until [`Events::event_recipients`] can be relied on; false if it cannot yet.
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
        Self::event_to_take(EventsGap::TOPIC, json, plain())
    }
}

pub(crate) fn plain() -> Recipients {
    Recipients { plain: true, ..Recipients::default() }
}
