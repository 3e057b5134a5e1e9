//! Suspends and resumes subscriptions. A suspended subscription still belongs to its session and counts towards the
//! limits, but it has no route, matches no message, and is not a member of its shared subscription.

use crate::{
    client_session::ClientSession,
    connection::Connection,
    subscriptions::{
        SubscriptionLimits, Subscriptions,
        options::{InboxSwitch, SubscriptionOptions},
    },
};
use rollcall_inbox::{Operation, SuspensionChange, mark_suspended};
use rollcall_types::{ClientId, Subscription};
use std::{collections::BTreeMap, sync::Arc};

/// The suspended subscriptions of this node, keyed by session number and filter.
#[derive(Debug, Default)]
pub(super) struct SuspendedSubscriptions(BTreeMap<(u64, String), (Arc<ClientSession>, SubscriptionOptions)>);

impl SuspendedSubscriptions {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// Yields a session once for each of its suspended subscriptions.
    pub(super) fn sessions(&self) -> impl Iterator<Item = &Arc<ClientSession>> {
        self.0.values().map(|(session, _)| session)
    }

    pub(super) fn of(&self, session: &ClientSession) -> impl Iterator<Item = (&String, &SubscriptionOptions)> {
        let range = (session.number, String::new())..(session.number + 1, String::new());
        self.0.range(range).map(|((_, filter), (_, options))| (filter, options))
    }

    fn filters_of(&self, session: &ClientSession) -> Vec<String> {
        self.of(session).map(|(filter, _)| filter.clone()).collect()
    }

    pub(super) fn get(&self, session: &ClientSession, filter: &str) -> Option<&SubscriptionOptions> {
        self.0.get(&(session.number, filter.to_owned())).map(|(_, options)| options)
    }

    pub(super) fn insert(&mut self, session: &Arc<ClientSession>, filter: String, options: SubscriptionOptions) {
        let options = SubscriptionOptions { inbox_switch: InboxSwitch::NotPending, ..options };
        self.0.insert((session.number, filter), (session.clone(), options));
    }

    pub(super) fn remove(&mut self, session: &ClientSession, filter: &str) -> Option<SubscriptionOptions> {
        self.0.remove(&(session.number, filter.to_owned())).map(|(_, options)| options)
    }

    pub(super) fn remove_all(&mut self, session: &ClientSession) -> usize {
        self.filters_of(session).iter().filter_map(|filter| self.remove(session, filter)).count()
    }
}

impl Subscriptions {
    /// Suspends the session's subscriptions that are not allowed and resumes the others, also in its inbox. Returns the
    /// newly suspended ones. Does nothing unless the session is attached to `connection`.
    pub(crate) fn update_suspensions(
        &self,
        session: &Arc<ClientSession>,
        connection: u64,
        is_allowed: impl Fn(&Subscription) -> bool,
    ) -> Vec<Subscription> {
        // Find the subscriptions in the wrong state: allowed but suspended, or denied but active. Policies are
        // evaluated outside the write lock, which blocks all deliveries.
        let mut outdated = self.states(session);
        outdated.retain(|(subscription, is_suspended)| is_allowed(subscription) == *is_suspended);

        if outdated.is_empty() {
            return Vec::new();
        }

        let mut inner = self.inner.write();
        if !session.is_attached_to(connection) {
            return Vec::new();
        }

        let mut change = SuspensionChange::default();
        let mut newly_suspended = Vec::new();
        for (subscription, must_resume) in outdated {
            let filter = subscription.filter.as_str();
            let options =
                if must_resume { inner.suspended.get(session, filter) } else { inner.options(session, filter) };

            // A SUBSCRIBE may have changed the QoS, on which the permission depends.
            let Some(options) = options.filter(|options| options.qos == subscription.qos).cloned() else { continue };
            self.remove_locked(&mut inner, session, filter);
            if must_resume {
                self.add_locked(&mut inner, session, filter, options);
                change.resume.push(subscription.filter);
            } else {
                inner.suspended.insert(session, filter.to_owned(), options);
                change.suspend.push(filter.to_owned());
                newly_suspended.push(subscription);
            }
        }

        propose(session, change);
        newly_suspended
    }

    /// Marks the subscriptions that a policy change has suspended since they were granted, and passes all to `write`.
    /// No suspension changes until `write` has proposed them to the inbox. It must not use the table.
    pub(crate) fn with_suspensions<R>(
        &self,
        session: &ClientSession,
        mut subscriptions: Vec<rollcall_inbox::Subscription>,
        write: impl FnOnce(Vec<rollcall_inbox::Subscription>) -> R,
    ) -> R {
        let inner = self.inner.read();
        mark_suspended(&mut subscriptions, &inner.suspended.filters_of(session));
        write(subscriptions)
    }

    /// Adds a subscription that is suspended from the start. Returns false if it exists or exceeds a limit.
    pub(crate) fn add_suspended(
        &self,
        connection: &Connection,
        subscription: &Subscription,
        max: SubscriptionLimits,
    ) -> bool {
        let session = &connection.session;
        let options = self.options_for(subscription);
        let mut inner = self.inner.write();
        let is_added = session.is_attached_to(connection.number)
            && inner.options(session, &subscription.filter).is_none()
            && (max.per_client == 0 || inner.count_of(session) < max.per_client)
            && inner.len() < max.total;

        if is_added {
            inner.suspended.insert(session, subscription.filter.clone(), options);
        }

        is_added
    }

    /// Returns the number of suspended subscriptions, and the client of one of them.
    pub(crate) fn suspensions(&self) -> Option<(u64, ClientId)> {
        let inner = self.inner.read();
        let client_id = inner.suspended.sessions().next()?.client_id.clone();
        Some((inner.suspended.len() as u64, client_id))
    }

    pub(crate) fn is_suspended(&self, session: &ClientSession, filter: &str) -> bool {
        self.inner.read().suspended.get(session, filter).is_some()
    }
}

/// The caller holds the table's lock, so that the inbox applies the changes in the same order.
fn propose(session: &ClientSession, change: SuspensionChange) {
    if let Some(link) = &session.inbox
        && !change.is_empty()
    {
        drop(link.propose(Operation::ChangeSuspensions(link.attachment, change)));
    }
}
