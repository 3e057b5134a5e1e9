//! Proposes subscriptions and messages to the inbox groups.

use crate::{client_session::inbox_link::InboxLink, inboxes::Inboxes};
use futures_util::future::OptionFuture;
use rollcall_contracts::{Announced, Proposed, Room};
use rollcall_inbox::{Choice, Operation, Outcome, Publish, Recipients, Subscription};
use rollcall_types::{InboxGroup, Incarnation, Message};
use std::{sync::Arc, time::Duration};
use tokio::time::timeout;

/// Maximum wait for in-flight messages when a subscription switches between direct delivery and the inbox. They have
/// QoS 0 before or after the switch, so an unresponsive node need not block it.
pub(crate) const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum time that a message waits for capacity in the proposal queue of an inbox group.
pub(crate) const ROOM_WITHIN: Duration = Duration::from_secs(10);

impl Inboxes {
    /// Waits until the messages that this node has accepted so far are in their inbox groups, at most
    /// [`FLUSH_TIMEOUT`].
    pub(crate) async fn flush_inbox_writes(&self) {
        if let Some(log) = self.inbox_log() {
            let _ = timeout(FLUSH_TIMEOUT, log.flush()).await;
        }
    }

    /// Resolves once the subscriptions are committed and every node with a lease knows them.
    pub(crate) fn subscribe_inbox(&self, link: &InboxLink, subscriptions: Vec<Subscription>) -> Announced {
        let proposed = link.propose(Operation::Subscribe(link.attachment, subscriptions));
        let (routes, group) = (self.subscriptions.route_board(), link.group.id);
        Box::pin(async move {
            let Ok(Outcome::Subscribed(index)) = proposed.await else { return false };
            match routes {
                Some(routes) => routes.inbox_routes_known(group, index).await,
                None => true,
            }
        })
    }

    /// Returns a future that waits for the first full proposal queue among these groups, or `None` if all have
    /// capacity.
    pub(crate) fn inbox_room(&self, mut groups: impl Iterator<Item = InboxGroup>) -> Option<Room> {
        let log = self.log.as_ref()?;
        groups.find_map(|group| log.room(group))
    }

    pub(crate) fn propose_publish(
        &self,
        group: InboxGroup,
        incarnation: Incarnation,
        publish: Publish,
    ) -> OptionFuture<Proposed> {
        self.log.as_ref().map(|log| log.propose(group, incarnation, Operation::Publish(publish))).into()
    }

    /// Offers a message to the members of a shared subscription in one inbox group. Returns false if no member accepted
    /// it.
    pub(crate) async fn offer_to_members(
        &self,
        group: InboxGroup,
        message: &Arc<Message>,
        filter: &Arc<str>,
        choice: Choice,
    ) -> bool {
        if let Some(room) = self.inbox_room([group].into_iter())
            && timeout(ROOM_WITHIN, room).await.is_err()
        {
            return false;
        }
        let Some(incarnation) = self.lease.serving() else { return false };
        let to = Recipients { plain: false, shared: vec![filter.clone()], choice };
        let publish = Publish { message: message.clone(), publisher: None, id: 0, to };
        let outcome = self.propose_publish(group, incarnation, publish).await;
        matches!(outcome, Some(Ok(Outcome::Queued(queued))) if queued.unserved.is_empty())
    }
}
