//! Keeps devices that do not return from filling an inbox group, in storage formats 8 to 10.
//!
//! They use the pool only until messages fill 8/15 of what the sessions leave of it, so sessions alone never restrict
//! them. The group is then at least two fifths full, which is above the level of its alarm. The rest of the pool is
//! for backends and other devices. Before storage format 10, the level is two fifths for any number of sessions.

use crate::limits::Budget;
use crate::parts::inbox::Inbox;
use crate::parts::subscribed::StoredSubscription;

/// The default byte limit of a persistent queue before storage format 11.
pub const DEFAULT_QUEUE_BYTES: u64 = 256 << 20;
const ABANDONED_AFTER_MS: u64 = 3_600_000;

impl Budget<'_> {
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
