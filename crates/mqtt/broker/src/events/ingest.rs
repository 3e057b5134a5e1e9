//! Builds the messages for events that an inbox group reads from the feeds, and chooses their recipients.

use crate::{events::Events, session_events::event_message};
use rollcall_contracts::{EventsGap, FanOut, MissingEvents};
use rollcall_inbox::{MemberChoice, Publish, Recipients};
use rollcall_types::{ClientId, InboxGroup, Message};
use std::sync::Arc;

impl Events {
    /// Waits until this node knows the routes that [`Events::recipients_in_group`] needs. Returns false on timeout.
    pub async fn wait_for_inbox_routes(&self) -> bool {
        match self.peers.inbox_routes_pending() {
            Some(caught_up) => caught_up.await,
            None => true,
        }
    }

    /// Returns the subscribers in inbox group `group` that receive an event about this client, or its will. For a
    /// shared subscription, all nodes choose the same node or inbox group to deliver an event.
    pub async fn recipients_in_group(
        &self,
        group: InboxGroup,
        message: &Arc<Message>,
        about: &ClientId,
        is_will: bool,
    ) -> Recipients {
        let mut parts = self.plan(about, message, is_will.then_some(about)).await.inboxes.into_iter();
        parts.find(|(chosen, _)| *chosen == group).map(|(_, to)| to).unwrap_or_default()
    }

    /// Returns all shared subscriptions with persistent members that match this client's will.
    pub async fn shares_of_will(&self, will: &Arc<Message>, client_id: &ClientId) -> Recipients {
        let FanOut { local, peers, inboxes, .. } = self.plan(client_id, will, Some(client_id)).await;
        let on_nodes = peers.into_iter().flat_map(|(_, part)| part.groups).chain(local.groups);
        let shared = inboxes.into_iter().flat_map(|(_, to)| to.shared).chain(on_nodes).collect();

        let choice = MemberChoice::ByHash(self.config.shared_strategy.status_hash(client_id.as_str()));
        Recipients { shared, choice, ..Recipients::default() }
    }

    /// Builds the message with which an inbox group delivers an event to its non-shared subscribers.
    #[must_use]
    pub fn message_for_inboxes(topic: &str, json: String) -> Publish {
        Publish { message: Arc::new(event_message(topic, json)), publisher: None, id: 0, to: non_shared_recipients() }
    }

    /// Builds the gap notice for a group's subscribers. `missing` is the feed range that the group did not read in time,
    /// or `None` if their queues were full.
    #[must_use]
    pub fn gap_message_for_inboxes(&self, missing: Option<MissingEvents>) -> Publish {
        Self::message_for_inboxes(EventsGap::TOPIC, self.gap_json(missing))
    }
}

pub(crate) fn non_shared_recipients() -> Recipients {
    Recipients { plain: true, ..Recipients::default() }
}
