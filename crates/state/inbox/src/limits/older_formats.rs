//! Keeps broadcasts and devices that do not return from filling an inbox group, in storage formats 8 to 10.
//!
//! Broadcasts have a budget of a quarter of the group's byte limit. The second half of the budget is for short queues,
//! so that devices that never return leave space for those that are offline briefly. Beyond the budget, an offline
//! device has only its even share.
//!
//! Abandoned devices use the pool only until messages fill 8/15 of what the sessions leave of it. Before storage format
//! 10, that level is two fifths of the group for any number of sessions.

use rollcall_filters::filter_matches;

use crate::command::InboxLimits;
use crate::limits::{Allowance, Budget};
use crate::parts::delivery::DELIVERY_BYTES;
use crate::parts::inbox::Inbox;
use crate::parts::needed::BROADCAST_INBOXES_MIN;
use crate::parts::subscribed::StoredSubscription;

/// The default byte limit of a persistent queue before storage format 11.
pub const DEFAULT_QUEUE_BYTES: u64 = 256 << 20;
const ABANDONED_AFTER_MS: u64 = 3_600_000;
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

    /// Returns the group's usage above which this inbox has only its even share.
    pub(crate) fn pool_bytes_for(&self, inbox: &Inbox) -> u64 {
        let pool = self.pool_bytes();
        let used = self.group_bytes();
        let sessions = if self.stored.has_format_10() { self.session_bytes().min(pool) } else { 0 };

        let is_abandoned = self.stored.has_format_8()
            && used > pool / 2
            && self.is_long_offline(inbox)
            // A queue that holds most of the queued bytes is treated as a backend's, whatever its filters.
            && inbox.usage().1 <= (used - sessions) / 2
            && self.has_default_limits(inbox)
            && !inbox.subscriptions.iter().any(|one| self.is_backend_subscription(inbox, one));

        if !is_abandoned {
            return pool;
        }
        if !self.stored.has_format_10() {
            return self.stored.limits.group_bytes / 5 * 2;
        }

        sessions + (pool - sessions) / 15 * 8
    }

    fn is_long_offline(&self, inbox: &Inbox) -> bool {
        inbox.connection.is_none() && self.stored.time.since(inbox.active_at()) >= ABANDONED_AFTER_MS
    }

    fn has_default_limits(&self, inbox: &Inbox) -> bool {
        let of_user = self.stored.user_limits.as_ref().map(|(_, users)| users.of(inbox.login.username()));
        let configured = self.stored.limits_without_overrides();

        (configured.messages, configured.bytes) == (u32::MAX, DEFAULT_QUEUE_BYTES)
            && of_user.is_none_or(|limit| limit.queue_messages.is_none() && limit.queue_bytes.is_none())
    }

    /// A device's wildcard filter either names the device, or is the same for many devices.
    fn is_backend_subscription(&self, inbox: &Inbox, subscription: &StoredSubscription) -> bool {
        let filter = subscription.filter();
        let names = [inbox.client_id.as_str(), inbox.login.username()];
        let names_client = || filter.split('/').any(|level| !level.is_empty() && names.contains(&level));
        subscription.is_shared() || filter.contains(['+', '#']) && !names_client() && !self.is_common_filter(filter)
    }
}
