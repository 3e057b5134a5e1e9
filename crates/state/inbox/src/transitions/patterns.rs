//! Switches pattern routes on and off, and determines which route changes a SUBACK must wait for.
//!
//! Folding changes only the announced routes. The group still matches each message against the real filters.

use rollcall_types::{LogIndex, QoS, split_shared};

use crate::command::Subscription;
use crate::parts::announcements::Announcements;
use crate::parts::inbox::Slot;
use crate::parts::patterns::PatternIndex;
use crate::query::SubscriptionRouting;
use crate::state::InboxState;

impl InboxState {
    /// See [`crate::InboxMaintenance::SetPatternRoutes`].
    #[must_use]
    pub fn has_pattern_routes(&self) -> bool {
        self.stored.announcements.is_some()
    }

    /// Returns the index for the next [`crate::InboxMaintenance::RoutesConfirmed`], or `None` if none is needed.
    #[must_use]
    pub fn routes_to_confirm(&self) -> Option<LogIndex> {
        self.stored.announcements.as_ref()?.has_unconfirmed().then_some(self.stored.routes_changed_at)
    }

    #[must_use]
    pub fn subscription_routing(&self) -> SubscriptionRouting {
        let folded = self.filters.patterns.folded_count();
        SubscriptionRouting { folded, broadcast: self.filters.routed_subscriptions.saturating_sub(folded) }
    }

    pub(crate) fn set_pattern_routes(&mut self, is_on: bool) {
        if is_on == self.has_pattern_routes() || (is_on && self.queues_qos_0()) {
            return;
        }
        self.record_route_changes();
        self.stored.announcements = is_on.then(|| Announcements::new(self.stored.routes_changed_at));
        if is_on {
            self.index_patterns(true);
        } else {
            self.filters.unfold_all();
        }
    }

    /// Counts all subscriptions by pattern. A state that is loaded from a snapshot must announce no further pattern,
    /// because the other replicas do not.
    pub(crate) fn index_patterns(&mut self, may_announce: bool) {
        let Some(announcements) = &self.stored.announcements else { return };
        self.filters.patterns = PatternIndex::with_announced(&announcements.patterns);
        for inbox in self.stored.inboxes.all().filter_map(|slot| self.stored.inboxes.get(slot)) {
            for subscribed in inbox.subscriptions.iter().filter(|one| one.may_fold()) {
                let filter = &subscribed.joined;
                let Some(pattern) = self.filters.patterns.pattern_of(&inbox.client_id, filter) else { continue };
                if self.filters.patterns.count(&pattern, filter, 1) {
                    let removal = self.filters.fold(filter);
                    self.filters.changes.extend(removal.filter(|_| may_announce));
                } else if may_announce {
                    self.filters.update_pattern_route(&pattern);
                }
            }
        }
    }

    pub(crate) fn confirm_routes(&mut self, through: LogIndex) {
        if let Some(announcements) = &mut self.stored.announcements {
            announcements.confirm(through);
        }
    }

    /// Returns the index up to which a node must apply route changes to serve these stored subscriptions, or `None` if
    /// it must apply all of them. A caller that passes no subscription waits for all changes.
    pub(super) fn required_routes_index(&self, slot: Slot, subscriptions: &[Subscription]) -> Option<LogIndex> {
        let announcements = self.stored.announcements.as_ref().filter(|_| !subscriptions.is_empty())?;
        let (client_id, patterns) = (&self.stored.inboxes.get(slot)?.client_id, &self.filters.patterns);
        let mut required = LogIndex(0);
        for subscription in subscriptions {
            let filter = subscription.unmarked_filter();
            if subscription.has_condition() || split_shared(filter).is_some() {
                return None;
            }
            if subscription.qos != QoS::AtMostOnce {
                let pattern = patterns.pattern_of(client_id, filter).filter(|pattern| patterns.is_announced(pattern));
                required = required.max(announcements.required_index(pattern.as_deref().unwrap_or(filter)));
            }
        }
        Some(required)
    }
}
