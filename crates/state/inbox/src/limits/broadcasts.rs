//! Keeps broadcasts to many devices from filling an inbox group, in storage formats 8 to 10.
//!
//! Broadcasts have a budget of a quarter of the group's byte limit. The second half of the budget is for short queues,
//! so that devices that never return leave space for those that are offline briefly. Beyond the budget, an offline
//! device has only its even share.

use rollcall_filters::filter_matches;

use crate::command::InboxLimits;
use crate::limits::{Allowance, Budget};
use crate::parts::delivery::DELIVERY_BYTES;
use crate::parts::inbox::Inbox;
use crate::parts::needed::BROADCAST_INBOXES_MIN;

/// The length of a short queue, unless a message limit is configured.
const SHORT_QUEUE_MESSAGES: u32 = 1000;

impl Budget<'_> {
    pub(crate) fn broadcast_budget(&self) -> u64 {
        if self.stored.has_format_8() && !self.stored.has_format_11() {
            self.stored.limits.group_bytes / 4
        } else {
            u64::MAX
        }
    }

    fn broadcast_bytes(&self) -> u64 {
        let (bytes, deliveries) = self.needed.broadcasts();
        bytes + DELIVERY_BYTES * deliveries
    }

    pub(crate) fn restricts_broadcasts(&self) -> bool {
        self.broadcast_bytes() > self.broadcast_budget() / 2
    }

    /// Returns the allowance for a message that matches `recipients` inboxes. A backend is not restricted. It is
    /// recognized by a raised limit, by a queue that mostly holds other messages, or by receiving the broadcast through
    /// a filter of its own, such as `#`.
    pub(crate) fn allowance(&self, inbox: &Inbox, topic: &str, recipients: usize) -> Allowance {
        let mut filters = inbox.subscriptions.iter().filter(|one| !one.is_shared()).map(|one| one.filter());
        let is_restricted = recipients >= BROADCAST_INBOXES_MIN as usize
            && self.restricts_broadcasts()
            && inbox.usage().1 / 2 <= self.needed.broadcasts().0
            && !self.has_raised_limit(inbox)
            && filters.all(|filter| !filter_matches(filter, topic) || self.is_common_filter(filter));
        if is_restricted { Allowance::Restricted } else { Allowance::Normal }
    }

    pub(crate) fn is_common_filter(&self, filter: &str) -> bool {
        self.filters.subscribers.get(filter).is_some_and(|subscribers| subscribers.all >= BROADCAST_INBOXES_MIN)
    }

    pub(crate) fn limits_under(&self, inbox: &Inbox, allowance: Allowance) -> InboxLimits {
        let limits = self.limits_of(inbox);
        if allowance == Allowance::Normal || limits.messages != u32::MAX {
            return limits;
        }
        InboxLimits { messages: SHORT_QUEUE_MESSAGES, bytes: limits.bytes.min(self.broadcast_budget() / 2), ..limits }
    }

    pub(crate) fn has_only_even_share(&self, inbox: &Inbox, allowance: Allowance) -> bool {
        allowance == Allowance::Restricted
            && inbox.connection.is_none()
            && self.broadcast_bytes() > self.broadcast_budget()
    }
}
