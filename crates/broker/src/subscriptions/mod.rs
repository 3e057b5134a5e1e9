//! Stores the subscriptions of this node's sessions and announces their routes to the other nodes. `matching.rs`
//! matches messages against them, and `subscribe/mod.rs` handles SUBSCRIBE packets.

pub(crate) mod matching;
pub(crate) mod options;
pub(crate) mod shared;

use crate::{
    client_session::ClientSession,
    connection::Connection,
    peers::wire::WireSubscription,
    subscriptions::{
        options::{InboxSwitch, SubscriptionOptions},
        shared::{JoinOutcome, SharedGroups},
    },
};
use parking_lot::RwLock;
use rollcall_contracts::{RouteAnnouncer, RoutePropagation};
use rollcall_routing::{AddOutcome, Strategy, SubscriptionTable, split_shared};
use rollcall_session::RequestedSubscription;
use rollcall_types::QoS;
use std::{
    cmp::Ordering,
    fmt,
    num::NonZeroU32,
    sync::{Arc, atomic},
};

/// The subscription table of this node.
#[derive(Debug, Default)]
pub(crate) struct Subscriptions {
    inner: RwLock<Inner>,
    routes: Routes,
}

/// Announces routes to the other nodes. Called under the subscription lock, to keep changes in order.
#[derive(Default)]
struct Routes(Option<Arc<dyn RouteAnnouncer>>);

#[derive(Debug, Default)]
struct Inner {
    table: SubscriptionTable<Subscriber, SubscriptionOptions>,
    /// The filter of each shared subscription, keyed by group number.
    shared: SubscriptionTable<u64, ()>,
    groups: SharedGroups,
}

/// A session as a key in the subscription table, compared by session number.
#[derive(Clone, Debug)]
struct Subscriber(Arc<ClientSession>);

#[derive(Clone, Copy)]
pub(crate) struct SubscriptionLimits {
    /// The maximum number of subscriptions per client, or 0 for no limit.
    pub(crate) per_client: usize,
    pub(crate) total: usize,
}

/// The effect of adding or replacing one subscription.
#[derive(Clone, Copy)]
pub(crate) struct AddedSubscription {
    pub(crate) is_new: bool,
    pub(crate) path: PathChange,
}

/// Indicates whether a subscription change may switch QoS 1 and 2 messages between direct delivery and the inbox.
#[derive(Clone, Copy, Default)]
pub(crate) struct PathChange {
    /// If true, the caller must call [`Subscriptions::finish_switch_to_inbox`] once the inbox has the subscription.
    pub(crate) into_inbox: bool,
    pub(crate) out_of_inbox: bool,
}

pub(crate) enum AddSubscriptionError {
    /// The connection is no longer attached to its session.
    NotAttached,
    /// A subscription limit is reached. The string names the limit.
    LimitReached(&'static str),
}

/// The QoS and Subscription Identifier of an existing subscription.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct GrantedSubscription {
    pub(crate) qos: QoS,
    pub(crate) subscription_id: Option<NonZeroU32>,
}

impl Subscriptions {
    pub(crate) fn new(strategy: Strategy, routes: Option<Arc<dyn RouteAnnouncer>>) -> Self {
        let groups = SharedGroups::new(strategy);
        Subscriptions { inner: RwLock::new(Inner { groups, ..Inner::default() }), routes: Routes(routes) }
    }

    /// Returns a future that resolves when the other nodes know all current routes, or `None` if there is nothing to
    /// wait for.
    pub(crate) fn announce(&self) -> Option<RoutePropagation> {
        self.routes.0.as_ref()?.announce()
    }

    pub(crate) fn route_announcer(&self) -> Option<Arc<dyn RouteAnnouncer>> {
        self.routes.0.clone()
    }

    /// Adds or replaces a subscription and announces its route. Returns true if the subscription is new.
    fn add_locked(
        &self,
        inner: &mut Inner,
        session: &Arc<ClientSession>,
        filter: &str,
        options: SubscriptionOptions,
    ) -> bool {
        let before = inner.uses_inbox(session, filter);
        let qos_0_only = session.reads_from_inbox(options.matched_qos());
        if let Some(link) = session.inbox.as_ref().filter(|_| !qos_0_only && split_shared(filter).is_none()) {
            link.has_qos_0.store(true, atomic::Ordering::Relaxed);
        }
        inner.add(session, filter, options);
        if before != Some(qos_0_only) {
            self.routes.announce_change(&inner.groups, filter, true, qos_0_only);
            if let Some(before) = before {
                self.routes.announce_change(&inner.groups, filter, false, before);
            }
        }
        before.is_none()
    }

    /// Removes a subscription and announces the removal of its route.
    fn remove_locked(
        &self,
        inner: &mut Inner,
        session: &Arc<ClientSession>,
        filter: &str,
    ) -> Option<GrantedSubscription> {
        let options = inner.options(session, filter)?;
        inner.remove(session, filter);
        self.routes.announce_change(&inner.groups, filter, false, session.reads_from_inbox(options.matched_qos()));
        Some(GrantedSubscription { qos: options.qos, subscription_id: options.subscription_id })
    }

    /// Records that the inbox now receives the QoS 1 and 2 messages of these subscriptions.
    pub(crate) fn finish_switch_to_inbox(&self, session: &Arc<ClientSession>, filters: &[String]) {
        let mut inner = self.inner.write();
        for filter in filters {
            if let Some(options) =
                inner.options(session, filter).filter(|one| one.inbox_switch != InboxSwitch::NotPending)
            {
                self.add_locked(
                    &mut inner,
                    session,
                    filter,
                    SubscriptionOptions { inbox_switch: InboxSwitch::NotPending, ..options },
                );
            }
        }
    }

    /// Returns the offline in-memory sessions that have at least one subscription.
    pub(crate) fn offline_sessions(&self) -> Vec<Arc<ClientSession>> {
        let inner = self.inner.read();
        let own = inner.table.sessions().map(|subscriber| subscriber.0.clone());
        let mut away: Vec<Arc<ClientSession>> = own.collect();
        away.extend(inner.groups.all_members().map(|(_, member)| member.clone()));
        drop(inner);
        away.retain(|session| !session.is_connected() && !session.has_inbox());
        away.sort_unstable_by_key(|session| session.number);
        away.dedup_by_key(|session| session.number);
        away
    }

    /// Removes a subscription from an offline session. Returns false if the session is connected or has no such
    /// subscription.
    pub(crate) fn remove_if_offline(&self, session: &Arc<ClientSession>, filter: &str) -> bool {
        let mut inner = self.inner.write();
        !session.is_connected() && self.remove_locked(&mut inner, session, filter).is_some()
    }

    /// Returns true if the session is subscribed to exactly this filter.
    pub(crate) fn contains(&self, session: &Arc<ClientSession>, filter: &str) -> bool {
        self.inner.read().options(session, filter).is_some()
    }

    pub(crate) fn count(&self) -> usize {
        let inner = self.inner.read();
        inner.table.len() + inner.groups.len()
    }

    /// Adds or replaces a subscription of the connection's session.
    pub(crate) fn add(
        &self,
        connection: &Connection,
        requested: &RequestedSubscription,
        subscription_id: Option<NonZeroU32>,
        max: SubscriptionLimits,
    ) -> Result<AddedSubscription, AddSubscriptionError> {
        let session = &connection.session;
        let filter = requested.filter.as_str();
        let subscriber = Subscriber(session.clone());
        let mut inner = self.inner.write();
        // Check under the table lock, so that a session that ends concurrently leaves no subscription behind.
        if !session.is_attached_to(connection.number) {
            return Err(AddSubscriptionError::NotAttached);
        }
        let shared = inner.groups.filters_of(session.number);
        let count = inner.table.count_of(&subscriber) + shared.len();
        let has = inner.table.has(&subscriber, filter) || shared.iter().any(|present| **present == *filter);
        if max.per_client > 0 && count >= max.per_client && !has {
            return Err(AddSubscriptionError::LimitReached("client_filters"));
        }
        if inner.table.len() + inner.groups.len() >= max.total && !has {
            return Err(AddSubscriptionError::LimitReached("subscriptions"));
        }
        let RequestedSubscription { qos, no_local, retain_as_published, .. } = *requested;
        let (used_inbox, uses_inbox) = (inner.uses_inbox(session, filter), session.reads_from_inbox(qos));
        let inbox_switch = match used_inbox {
            Some(false) if uses_inbox => InboxSwitch::Upgrading,
            None if uses_inbox && session.may_overlap_qos_0(filter) => InboxSwitch::Adding,
            _ => InboxSwitch::NotPending,
        };
        let options = SubscriptionOptions { qos, no_local, retain_as_published, subscription_id, inbox_switch };
        let path = PathChange {
            into_inbox: inbox_switch != InboxSwitch::NotPending,
            out_of_inbox: used_inbox == Some(true) && !uses_inbox,
        };
        Ok(AddedSubscription { is_new: self.add_locked(&mut inner, session, filter, options), path })
    }

    /// Removes a subscription and returns its granted options, or `None` if nothing was removed.
    pub(crate) fn remove(&self, connection: &Connection, filter: &str) -> Option<GrantedSubscription> {
        let mut inner = self.inner.write();
        // A connection whose session was taken over must not change the subscriptions.
        let held = connection.session.is_attached_to(connection.number);
        held.then(|| self.remove_locked(&mut inner, &connection.session, filter))?
    }

    /// Returns a session's subscriptions in the form sent to other nodes.
    pub(crate) fn export(&self, session: &Arc<ClientSession>) -> Vec<WireSubscription> {
        let inner = self.inner.read();
        let subscriber = Subscriber(session.clone());
        let own = inner.table.filters_of(&subscriber).filter_map(|filter| {
            let options = *inner.table.options_of(&subscriber, &filter)?;
            Some((filter, options))
        });
        let shared = inner.groups.options_of(session.number).map(|(filter, options)| (filter.to_owned(), *options));
        own.chain(shared).map(|(filter, options)| options.into_wire(filter)).collect()
    }

    /// Adds the subscriptions that a session had on another node.
    pub(crate) fn import(&self, session: &Arc<ClientSession>, moved: Vec<WireSubscription>) {
        let mut inner = self.inner.write();
        for one in moved {
            let options = SubscriptionOptions {
                qos: one.qos,
                no_local: one.no_local,
                retain_as_published: one.retain_as_published,
                subscription_id: one.subscription_id,
                inbox_switch: InboxSwitch::NotPending,
            };
            self.add_locked(&mut inner, session, &one.filter, options);
        }
    }

    /// Announces the session's shared subscriptions again after it connects or disconnects, because other nodes prefer
    /// connected members.
    pub(crate) fn announce_online_change(&self, session: &ClientSession) {
        if self.inner.read().groups.filters_of(session.number).is_empty() {
            return;
        }
        // The write lock serializes this announcement with other changes to the same groups.
        let inner = self.inner.write();
        for group in inner.groups.filters_of(session.number) {
            self.routes.announce_change(&inner.groups, group, true, false);
        }
    }

    /// Removes all subscriptions of a session and returns their number.
    pub(crate) fn remove_all(&self, session: &Arc<ClientSession>) -> usize {
        let subscriber = Subscriber(session.clone());
        // Most devices have no subscriptions, so check before taking the write lock, which blocks all deliveries.
        let has_any = {
            let inner = self.inner.read();
            inner.table.count_of(&subscriber) > 0 || !inner.groups.filters_of(session.number).is_empty()
        };
        if !has_any {
            return 0;
        }
        let mut inner = self.inner.write();
        let plain: Vec<String> = inner.table.filters_of(&subscriber).collect();
        for filter in &plain {
            let qos_0_only = session.has_inbox() && inner.uses_inbox(session, filter) == Some(true);
            self.routes.announce_change(&inner.groups, filter, false, qos_0_only);
        }
        inner.table.remove_all(&subscriber);
        let shared = inner.groups.filters_of(session.number).to_vec();
        for filter in &shared {
            self.remove_locked(&mut inner, session, filter);
        }
        plain.len() + shared.len()
    }

    /// Returns one page of the routes announced to the other nodes.
    pub(crate) fn announced_routes(&self, prefix: &str, after: &str, max: usize) -> Vec<(String, u32)> {
        self.routes.0.as_ref().map(|routes| routes.announced_routes(prefix, after, max)).unwrap_or_default()
    }

    /// Returns the members of one shared subscription, up to the given limit.
    pub(crate) fn members_of(&self, whole: &str, max: usize) -> Vec<Arc<ClientSession>> {
        self.inner.read().groups.sessions_of(whole).take(max).cloned().collect()
    }

    /// Returns the members of all shared subscriptions, each with its full filter.
    pub(crate) fn members(&self) -> Vec<(Arc<str>, Arc<ClientSession>)> {
        self.inner.read().groups.all_members().map(|(group, member)| (group.clone(), member.clone())).collect()
    }
}

impl SubscriptionOptions {
    fn into_wire(self, filter: String) -> WireSubscription {
        let SubscriptionOptions { qos, no_local, retain_as_published, subscription_id, .. } = self;
        WireSubscription { filter, qos, no_local, retain_as_published, subscription_id }
    }
}

impl Routes {
    /// For a shared subscription, announce its current members to the other nodes instead of the single change.
    fn announce_change(&self, groups: &SharedGroups, filter: &str, added: bool, qos_0_only: bool) {
        let Some(routes) = self.0.as_ref() else { return };
        if split_shared(filter).is_some() {
            let (count, away, with_inbox) = groups.member_counts(filter);
            routes.set_member_count(filter, count, away, with_inbox);
        } else if added {
            routes.route_added(filter, qos_0_only);
        } else {
            routes.route_removed(filter, qos_0_only);
        }
    }
}

impl fmt::Debug for Routes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Routes")
    }
}

impl Inner {
    /// Returns true if the subscription is new.
    fn add(&mut self, session: &Arc<ClientSession>, filter: &str, options: SubscriptionOptions) -> bool {
        let Some((_, bare)) = split_shared(filter) else {
            return self.table.add(Subscriber(session.clone()), filter, options) == AddOutcome::New;
        };
        let JoinOutcome { group, is_new_group, is_new_member } = self.groups.join(session, filter, options);
        if is_new_group {
            self.shared.add(group, bare, ());
        }
        is_new_member
    }

    /// Returns whether the subscription's QoS 1 and 2 messages come from the inbox, or `None` if the subscription does
    /// not exist.
    fn uses_inbox(&self, session: &Arc<ClientSession>, filter: &str) -> Option<bool> {
        self.options(session, filter).map(|options| session.reads_from_inbox(options.matched_qos()))
    }

    fn options(&self, session: &Arc<ClientSession>, filter: &str) -> Option<SubscriptionOptions> {
        if split_shared(filter).is_some() {
            self.groups.options_of(session.number).find(|(whole, _)| *whole == filter).map(|(_, options)| *options)
        } else {
            self.table.options_of(&Subscriber(session.clone()), filter).copied()
        }
    }

    fn remove(&mut self, session: &Arc<ClientSession>, filter: &str) -> bool {
        let Some((_, bare)) = split_shared(filter) else {
            return self.table.remove(&Subscriber(session.clone()), filter);
        };
        match self.groups.leave(session.number, filter) {
            None => false,
            Some(None) => true,
            Some(Some(emptied)) => {
                self.shared.remove(&emptied, bare);
                true
            }
        }
    }
}

impl PartialEq for Subscriber {
    fn eq(&self, other: &Self) -> bool {
        self.0.number == other.0.number
    }
}

impl Eq for Subscriber {}

impl PartialOrd for Subscriber {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Subscriber {
    fn cmp(&self, other: &Self) -> Ordering {
        self.0.number.cmp(&other.0.number)
    }
}
