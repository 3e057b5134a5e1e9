//! Keeps a new subscription from receiving a will but not the "online" that replaced it.
//!
//! A reconnect waits only for the routes that it knows. A SUBSCRIBE that adds one therefore lets its node
//! (`catch_up.rs`) and its inbox group (`inbox_catch_up.rs`) pass the wills that are already due. A matching will that
//! becomes due during the SUBSCRIBE counts as in flight until the SUBACK, when every node knows the route.

use crate::{
    inboxes::Inboxes,
    resources::Resources,
    retained::Retained,
    subscriptions::Subscriptions,
    wills::{
        catch_up::FeedCatchUp,
        in_flight::{InFlightGuard, InFlightWills},
        inbox_catch_up::InboxCatchUp,
    },
};
use futures_util::future::OptionFuture;
use parking_lot::Mutex;
use rollcall_contracts::{RouteAnnouncer, mutants::Mutant};
use rollcall_routing::SubscriptionTable;
use rollcall_types::{ClientId, IdPattern, InboxGroup, Subscription};
use std::{
    collections::BTreeMap,
    hash::{BuildHasher as _, RandomState},
    sync::Arc,
};

pub(crate) struct NewRoutes {
    subscriptions: Arc<Subscriptions>,
    inboxes: Arc<Inboxes>,
    retained: Arc<Retained>,
    in_flight: InFlightWills,
    feed_catch_up: Arc<FeedCatchUp>,
    inbox_catch_up: InboxCatchUp,
    pending: Mutex<Pending>,
}

/// The SUBSCRIBEs in progress, by number. Their timeouts bound the guards.
struct Pending {
    last_number: u64,
    filters: SubscriptionTable<u64, ()>,
    /// The filters that enter that table with the next will. Most SUBSCRIBEs end before one.
    unindexed: BTreeMap<u64, Arc<[String]>>,
    wills: BTreeMap<u64, Vec<InFlightGuard>>,
}

/// One SUBSCRIBE. Keep it until its routes are known or it has failed.
pub(crate) struct PendingRoutes {
    owner: Arc<NewRoutes>,
    number: u64,
    filters: Arc<[String]>,
    /// Set if one of the filters is new in the session's inbox group.
    group: Option<InboxGroup>,
    /// Set once the filters are announced ahead of their subscriptions.
    announcer: Option<(Arc<dyn RouteAnnouncer>, bool)>,
}

impl NewRoutes {
    pub(super) fn new(
        resources: &Resources,
        inboxes: &Arc<Inboxes>,
        retained: &Arc<Retained>,
        in_flight: &InFlightWills,
        feed_catch_up: &Arc<FeedCatchUp>,
    ) -> Arc<Self> {
        let filters = SubscriptionTable::with_seed(RandomState::new().hash_one(()));
        Arc::new(NewRoutes {
            subscriptions: resources.subscriptions.clone(),
            inboxes: inboxes.clone(),
            retained: retained.clone(),
            in_flight: in_flight.clone(),
            feed_catch_up: feed_catch_up.clone(),
            inbox_catch_up: InboxCatchUp::new(resources, inboxes),
            pending: Mutex::new(Pending {
                last_number: 0,
                filters,
                unindexed: BTreeMap::new(),
                wills: BTreeMap::new(),
            }),
        })
    }

    pub(super) fn record_will(&self, client_id: &ClientId, topic: &str) {
        self.inbox_catch_up.outdate_lookups();

        let Pending { filters, unindexed, wills, .. } = &mut *self.pending.lock();
        while let Some((number, new_filters)) = unindexed.pop_first() {
            for filter in new_filters.iter() {
                filters.add(number, filter, ());
            }
        }

        filters.for_each_match(topic, |number, ()| {
            wills.entry(*number).or_default().push(self.in_flight.begin(client_id))
        });
    }

    pub(super) fn record_unread(&self) {
        self.inbox_catch_up.outdate_lookups();
    }

    /// Registers the filters of a SUBSCRIBE that add a route. Returns `None` if reconnects already wait for all these
    /// subscriptions, as they do for a device's pattern.
    pub(crate) fn begin<'a>(
        self: &Arc<Self>,
        client_id: &ClientId,
        inbox_group: Option<InboxGroup>,
        subscriptions: impl IntoIterator<Item = &'a Subscription>,
        is_allowed: impl Fn(&Subscription) -> bool,
    ) -> Option<PendingRoutes> {
        let mut filters = Vec::new();
        let mut group = None;
        for subscription in subscriptions {
            if subscription.filter.starts_with('$') {
                continue;
            }

            let is_new_in_inbox =
                inbox_group.is_some_and(|group| self.inbox_catch_up.is_needed(group, client_id, subscription));
            let is_new = is_new_in_inbox || !self.is_awaited(client_id, &subscription.filter);
            if is_new && is_allowed(subscription) {
                filters.push(subscription.filter.clone());
                if is_new_in_inbox {
                    group = inbox_group;
                }
            }
        }

        if filters.is_empty() || Mutant::SubscribesBehindFeed.is_on() {
            return None;
        }

        let filters = Arc::<[String]>::from(filters);
        let mut pending = self.pending.lock();
        pending.last_number += 1;
        let number = pending.last_number;
        pending.unindexed.insert(number, filters.clone());

        Some(PendingRoutes { owner: self.clone(), number, filters, group, announcer: None })
    }

    /// Returns true if all nodes know this filter's route, so that a reconnecting client waits until this node has
    /// delivered its matching will.
    fn is_awaited(&self, client_id: &ClientId, filter: &str) -> bool {
        let Some(announcer) = self.subscriptions.route_announcer() else { return true };
        if !self.feed_catch_up.is_needed() {
            return announcer.is_acknowledged(filter, None);
        }

        // A route that is not a pattern may have been added without a catch-up, for example by a resumed session. It
        // counts only after a catch-up has covered it.
        let pattern = IdPattern::of(client_id.as_str(), filter);
        announcer.is_acknowledged(filter, pattern.as_ref())
            && (pattern.is_some() || self.feed_catch_up.covers_all_routes())
    }
}

impl PendingRoutes {
    pub(crate) fn must_catch_up(&self) -> bool {
        self.group.is_some() || self.owner.feed_catch_up.is_needed()
    }

    /// Waits until this node and the session's inbox group have read past the wills that are already due. The error is
    /// the cause of a timeout.
    pub(crate) async fn catch_up(&mut self) -> Result<(), &'static str> {
        let new_routes = self.owner.clone();

        // First this node catches up. `limit_change` adds the timeout for subscription changes to each wait.
        if new_routes.feed_catch_up.is_needed() {
            if new_routes.inboxes.limit_change(self.announce()).await != Ok(true) {
                return Err("it could not be announced to every node");
            }

            if new_routes.inboxes.limit_change(new_routes.feed_catch_up.clone().read_due_wills()).await.is_err() {
                return Err("this node lags behind a partition's feed");
            }

            new_routes.retained.peer_flush.include_skipped_wills();
        }

        // Then the session's inbox group catches up, if a filter is new there.
        let Some(group) = self.group else { return Ok(()) };
        let inbox_result = new_routes.inboxes.limit_change(new_routes.inbox_catch_up.wait(group, &self.filters)).await;
        inbox_result.map_err(|_| "its inbox group is unavailable or lags behind a feed")
    }

    /// Announces the filters ahead of their subscriptions, and returns false if that fails. With filtered feeds, only a
    /// route makes this node read the matching wills, and makes reconnects wait for it.
    async fn announce(&mut self) -> bool {
        let Some(routes) = self.owner.subscriptions.route_announcer() else { return true };
        let are_known = |filters: &[String]| filters.iter().all(|filter| routes.is_acknowledged(filter, None));

        // A route that is already known only needs another reference, in case its other subscribers leave. A QoS 0
        // reference never widens it, so it needs no announcement.
        let qos_0_only = self.group.is_none() && are_known(&self.filters);
        self.filters.iter().for_each(|filter| routes.route_added(filter, qos_0_only));
        self.announcer = Some((routes.clone(), qos_0_only));
        if are_known(&self.filters) {
            return true;
        }

        // Other subscribers must not rely on these routes before a catch-up that follows their acknowledgement.
        self.owner.feed_catch_up.record_early_routes();
        let is_known = OptionFuture::from(routes.announce()).await != Some(false);
        self.owner.feed_catch_up.record_early_routes();
        is_known
    }
}

impl Drop for PendingRoutes {
    fn drop(&mut self) {
        if let Some((routes, qos_0_only)) = &self.announcer {
            self.filters.iter().for_each(|filter| routes.route_removed(filter, *qos_0_only));
        }
        let mut pending = self.owner.pending.lock();
        if pending.unindexed.remove(&self.number).is_none() {
            pending.filters.remove_all(&self.number);
            pending.wills.remove(&self.number);
        }
    }
}
