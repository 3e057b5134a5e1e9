//! Suspends and resumes subscriptions. A suspended subscription keeps its options and its queued messages, but matches
//! no new message. Subscribing to its filter again also resumes it.

use rollcall_types::{ClientId, Epoch, QoS};

use crate::command::SuspensionChange;
use crate::loss_reason::LossReason;
use crate::losses::Loss;
use crate::outcome::Outcome;
use crate::parts::inbox::Slot;
use crate::state::InboxState;

impl InboxState {
    /// Returns the sorted filters of the client's suspended subscriptions.
    #[must_use]
    pub fn suspended_filters(&self, client_id: &ClientId) -> Vec<String> {
        self.inbox_of(client_id).map(|(_, inbox)| inbox.suspended_filters()).unwrap_or_default()
    }

    /// Returns the number of suspended subscriptions of offline sessions, and the client of one of them.
    #[must_use]
    pub fn offline_suspensions(&self) -> Option<(u64, ClientId)> {
        let count = Some(self.filters.offline_suspended).filter(|count| *count > 0)?;
        let mut inboxes = self.stored.inboxes.all().filter_map(|slot| self.stored.inboxes.get(slot));
        let first = inboxes
            .find(|inbox| inbox.connection.is_none() && inbox.subscriptions.iter().any(|one| one.is_suspended))?;
        Some((count, first.client_id.clone()))
    }

    pub(crate) fn change_suspensions(&mut self, slot: Slot, change: &SuspensionChange) -> Option<Outcome> {
        let inbox = self.stored.inboxes.get_mut(slot)?;
        let last_node = inbox.last_node_if_offline();
        for (filters, is_suspended) in [(&change.resume, false), (&change.suspend, true)] {
            for filter in filters {
                let Ok(at) = inbox.position_of(filter) else { continue };
                let subscribed = &mut inbox.subscriptions[at];
                if subscribed.is_suspended != is_suspended {
                    self.filters.replace(slot, &inbox.client_id, Some((subscribed, last_node)), None);
                    subscribed.is_suspended = is_suspended;
                    if is_suspended && subscribed.qos != QoS::AtMostOnce {
                        self.losses.add(Loss::of_client(LossReason::SubscriptionSuspended, &inbox.client_id), 1);
                    }
                    self.filters.replace(slot, &inbox.client_id, None, Some((subscribed, last_node)));
                }
            }
        }
        Some(Outcome::Done)
    }

    pub(crate) fn change_offline_suspensions(
        &mut self,
        client_id: &ClientId,
        epoch: Epoch,
        change: &SuspensionChange,
    ) -> Option<Outcome> {
        let (slot, _) =
            self.inbox_of(client_id).filter(|(_, inbox)| inbox.connection.is_none() && inbox.epoch == epoch)?;
        self.change_suspensions(slot, change)
    }
}
