//! Changes subscriptions, and with them the group's routes: the topic filters that tell the nodes which messages to
//! send to the group. Messages that a removed subscription has already queued stay in the inbox.

use rollcall_filters::filter_matches;
use rollcall_types::{LogIndex, NodeId, QoS, split_condition, split_shared};
use std::collections::BTreeMap;
use xxhash_rust::xxh3::xxh3_64;

use crate::command::{Subscription, SuspensionChange};
use crate::outcome::Outcome;
use crate::parts::announcements::Announcements;
use crate::parts::filter_index::FilterIndex;
use crate::parts::inbox::{Inbox, Slot, Slots};
use crate::parts::patterns::PatternIndex;
use crate::parts::subscribed::{StoredSubscription, Suspension};
use crate::parts::window::ChangeWindow;
use crate::query::Route;
use crate::snapshot::Snapshot;

/// While retained messages are copied for a subscription, topics that get a newer retained message are remembered and
/// skipped. These two constants limit the number of such topics per subscription and per group. If either is exceeded,
/// the subscription's remaining retained messages are dropped.
const SUPERSEDED_MAX: usize = 65_536;
const GROUP_SUPERSEDED_MAX: usize = 1 << 20;
/// Maximum total size of the topic filters in the list of recent route changes.
const WINDOW_BYTES_MAX: usize = 4 << 20;

/// The indexes over the subscriptions of a [`Snapshot`]. Its methods change both together.
#[derive(Clone, Debug, Default)]
pub(crate) struct Routing {
    pub(crate) filters: FilterIndex,
    /// The number of topics, over all subscriptions, to skip when copying retained messages because a newer retained
    /// message was published.
    pub(crate) superseded_count: usize,
    pub(crate) route_window: ChangeWindow<Route>,
    pub(crate) route_window_bytes: usize,
}

impl Routing {
    pub(crate) fn subscribe(
        &mut self,
        stored: &mut Snapshot,
        slot: Slot,
        subscriptions: &[Subscription],
    ) -> Option<Outcome> {
        let has_format_11 = stored.has_format_11();
        let inbox = stored.inboxes.get_mut(slot)?;
        let away_from = inbox.last_node_if_offline();
        let earlier_changes = self.filters.changes.len();

        let mut added = BTreeMap::<Box<str>, StoredSubscription>::new();
        for mut new in subscriptions.iter().map(StoredSubscription::new) {
            self.filters.intern(&mut new.joined);
            let existing = match inbox.position_of(new.filter()) {
                Ok(at) => inbox.subscriptions.get_mut(at),
                Err(_) => added.get_mut(new.filter()),
            };

            match existing {
                Some(old) => {
                    if new.is_suspended() {
                        new.suspension = old.suspension_at(new.qos, has_format_11);
                    }

                    new.retained_copy = new.retained_copy.or_else(|| old.retained_copy.take());
                    self.superseded_count -= old.superseded_count();

                    let is_routed = self.filters.conditional.has_route(&new) && self.filters.changes.is_empty();
                    new.remember_replaced(old, if is_routed { stored.routes_changed_at } else { stored.index });

                    if new.key() == old.key() {
                        self.filters.replace(slot, &inbox.client_id, Some((old, away_from)), Some((&new, away_from)));
                    } else {
                        // Another condition makes it another shared subscription.
                        self.filters.replace(slot, &inbox.client_id, None, Some((&new, away_from)));
                        self.filters.replace(slot, &inbox.client_id, Some((old, away_from)), None);
                    }

                    *old = new;
                }
                None => {
                    self.filters.replace(slot, &inbox.client_id, None, Some((&new, away_from)));
                    added.insert(new.filter().into(), new);
                }
            }
        }
        inbox.add_subscriptions(added.into_values());

        // If the routes already existed, SUBACK need not wait for this entry to reach other nodes.
        let is_unchanged = self.filters.changes.len() == earlier_changes;
        self.record_route_changes(stored);

        let required = self.required_routes_index(stored, slot, subscriptions).filter(|_| is_unchanged);
        Some(Outcome::Subscribed(required.unwrap_or(stored.routes_changed_at)))
    }

    /// Returns the index that [`Self::subscribe`] would report, if it would change nothing.
    pub(crate) fn routes_index_if_stored(
        &self,
        stored: &Snapshot,
        slot: Slot,
        subscriptions: &[Subscription],
    ) -> Option<LogIndex> {
        let inbox = stored.inboxes.get(slot)?;
        for new in subscriptions {
            let old = &inbox.subscriptions[inbox.position_of(split_condition(&new.filter).0).ok()?];
            if old.is_suspended() || old.subscription() != *new {
                return None;
            }
        }

        Some(self.required_routes_index(stored, slot, subscriptions).unwrap_or(stored.routes_changed_at))
    }

    pub(crate) fn unsubscribe(
        &mut self,
        inboxes: &mut Slots,
        slot: Slot,
        filters: &[impl AsRef<str>],
    ) -> Option<Outcome> {
        let inbox = inboxes.get_mut(slot)?;
        for filter in filters {
            let Ok(at) = inbox.position_of(filter.as_ref()) else { continue };
            let old = inbox.remove_subscription(at);
            self.unindex(slot, inbox, &old);
        }
        Some(Outcome::Done)
    }

    /// A suspended subscription keeps its options and its queued messages. Subscribing to its filter again also resumes it.
    pub(crate) fn change_suspensions(
        &mut self,
        stored: &mut Snapshot,
        slot: Slot,
        change: &SuspensionChange,
    ) -> Option<Outcome> {
        let has_format_11 = stored.has_format_11();
        let inbox = stored.inboxes.get_mut(slot)?;
        let last_node = inbox.last_node_if_offline();
        for (filters, is_suspended) in [(&change.resume, false), (&change.suspend, true)] {
            for filter in filters {
                let Ok(at) = inbox.position_of(filter) else { continue };
                let subscribed = &mut inbox.subscriptions[at];
                if subscribed.is_suspended() != is_suspended {
                    let old = subscribed.clone();
                    subscribed.suspension =
                        if is_suspended { old.suspension_at(old.qos, has_format_11) } else { Suspension::Active };
                    self.filters.replace(
                        slot,
                        &inbox.client_id,
                        Some((&old, last_node)),
                        Some((subscribed, last_node)),
                    );
                }
            }
        }

        Some(Outcome::Done)
    }

    pub(crate) fn mark_superseded(&mut self, inboxes: &mut Slots, slot: Slot, topic: &str) {
        let Some(inbox) = inboxes.get_mut(slot) else { return };
        for subscribed in &mut inbox.subscriptions {
            if subscribed.retained_copy.is_some()
                && filter_matches(subscribed.filter(), topic)
                && let Some(copying) = &mut subscribed.retained_copy
                && let Some(topics) = &mut copying.superseded_topics
            {
                self.superseded_count += usize::from(topics.insert(xxh3_64(topic.as_bytes())));
                if topics.len() > SUPERSEDED_MAX || self.superseded_count > GROUP_SUPERSEDED_MAX {
                    self.superseded_count -= topics.len();
                    copying.superseded_topics = None;
                }
            }
        }
    }

    pub(crate) fn record_route_changes(&mut self, stored: &mut Snapshot) {
        for route in std::mem::take(&mut self.filters.changes) {
            stored.routes_changed_at = stored.index;
            if let Some(announcements) = &mut stored.announcements {
                announcements.record(&route, stored.index);
            }

            if route.count == 0 {
                stored.round_robin_cursors.remove(split_condition(&route.filter).0);
            }

            self.route_window_bytes += route.filter.len();
            if let Some(oldest) = self.route_window.push(stored.index, route) {
                self.route_window_bytes -= oldest.filter.len();
            }

            while self.route_window_bytes > WINDOW_BYTES_MAX
                && let Some(oldest) = self.route_window.pop()
            {
                self.route_window_bytes -= oldest.filter.len();
            }
        }
    }

    /// `old` and `new` are the node of the last connection while the client is offline, and `None` while it is not.
    pub(crate) fn change_presence(&mut self, slot: Slot, inbox: &Inbox, old: Option<NodeId>, new: Option<NodeId>) {
        for subscribed in &inbox.subscriptions {
            self.filters.replace(slot, &inbox.client_id, Some((subscribed, old)), Some((subscribed, new)));
        }
    }

    /// Folding changes only the announced routes. The group still matches each message against the real filters.
    pub(crate) fn set_pattern_routes(&mut self, stored: &mut Snapshot, is_on: bool) {
        if is_on == stored.announcements.is_some() || (is_on && stored.detached_at.is_some()) {
            return;
        }

        self.record_route_changes(stored);
        stored.announcements = is_on.then(|| Announcements::new(stored.routes_changed_at));

        if is_on {
            self.index_patterns(stored, true);
        } else {
            self.filters.unfold_all();
        }
    }

    /// Counts all subscriptions by pattern. A state that is loaded from a snapshot must announce no further pattern,
    /// because the other replicas do not.
    pub(crate) fn index_patterns(&mut self, stored: &Snapshot, may_announce: bool) {
        let Some(announcements) = &stored.announcements else { return };
        self.filters.patterns = PatternIndex::with_announced(&announcements.patterns);

        for inbox in stored.inboxes.all().filter_map(|slot| stored.inboxes.get(slot)) {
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

    /// Returns the index up to which a node must apply route changes to serve these stored subscriptions, or `None` if
    /// it must apply all of them. A caller that passes no subscription waits for all changes.
    fn required_routes_index(&self, stored: &Snapshot, slot: Slot, subscriptions: &[Subscription]) -> Option<LogIndex> {
        let announcements = stored.announcements.as_ref().filter(|_| !subscriptions.is_empty())?;
        let client_id = &stored.inboxes.get(slot)?.client_id;
        let patterns = &self.filters.patterns;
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

    /// Affects only offline clients. A connected client receives QoS 0 messages directly from the publisher's node.
    pub(crate) fn set_queue_qos_0(&mut self, stored: &mut Snapshot, is_on: bool) {
        if is_on != stored.detached_at.is_some() {
            self.set_pattern_routes(stored, false);
            stored.detached_at = is_on.then(Default::default);
            self.filters.set_routes_qos_0(is_on);
        }
    }

    pub(crate) fn unindex(&mut self, slot: Slot, inbox: &Inbox, removed: &StoredSubscription) {
        self.superseded_count -= removed.superseded_count();
        self.filters.replace(slot, &inbox.client_id, Some((removed, inbox.last_node_if_offline())), None);
    }
}
