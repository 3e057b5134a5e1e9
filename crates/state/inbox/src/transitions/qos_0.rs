//! Queues QoS 0 messages for offline clients. A connected client receives them directly from the publisher's node.

use rollcall_types::LogIndex;

use crate::parts::inbox::Slot;
use crate::state::InboxState;

impl InboxState {
    /// Returns true if QoS 0 messages are queued for offline clients.
    #[must_use]
    pub fn queues_qos_0(&self) -> bool {
        self.stored.detached_at.is_some()
    }

    pub(crate) fn set_queue_qos_0(&mut self, is_on: bool) {
        if is_on != self.queues_qos_0() {
            self.set_pattern_routes(false);
            self.stored.detached_at = is_on.then(Default::default);
            self.filters.set_routes_qos_0(is_on);
        }
    }

    pub(super) fn record_detach(&mut self, slot: Slot) {
        if let Some(detached_at) = &mut self.stored.detached_at {
            detached_at.insert(slot, self.stored.index);
        }
    }

    pub(super) fn forget_detach(&mut self, slot: Slot) {
        if let Some(detached_at) = &mut self.stored.detached_at {
            detached_at.remove(&slot);
        }
    }

    /// Returns true if the inbox queues a QoS 0 message whose proposer knew the routes up to `routes_index`. A proposer
    /// that did not know of the detach may also have delivered the message directly.
    pub(crate) fn accepts_qos_0(&self, slot: Slot, routes_index: LogIndex) -> bool {
        self.stored.detached_at.as_ref().is_some_and(|detached_at| {
            self.stored.inboxes.get(slot).is_some_and(|inbox| inbox.connection.is_none())
                && detached_at.get(&slot).is_none_or(|index| *index <= routes_index)
        })
    }
}
