//! Subscriptions of a session with an inbox are written to its group before they are answered.

use std::num::NonZeroU32;
use std::sync::Arc;

use futures_util::future::{BoxFuture, OptionFuture};
use rollcall_contracts::Announced;
use rollcall_inbox::{Operation, Outcome, RetainedBookmark, Subscription};
use rollcall_session::{ReasonCode, RequestedSubscription, SubscribeAnswer};
use rollcall_types::QoS;

use super::link::InboxLink;
use crate::handover::wire::MovedSubscription;
use crate::subscriptions::PathChange;
use crate::{Broker, Connection};

impl Broker {
    /// Writes what a SUBSCRIBE was granted. `None` for a session without an inbox.
    pub(crate) fn write_subscriptions(
        self: &Arc<Self>,
        connection: &Connection,
        subscription_id: Option<NonZeroU32>,
        filters: &[(RequestedSubscription, Option<ReasonCode>)],
        answers: &[SubscribeAnswer],
        paths: PathChange,
    ) -> Option<Announced> {
        let link = connection.session.inbox.as_ref()?;
        let mut granted = Vec::new();
        for ((requested, _), answer) in filters.iter().zip(answers) {
            let SubscribeAnswer::Granted { qos, .. } = *answer else { continue };
            let RequestedSubscription { filter, no_local, retain_as_published, .. } = requested.clone();
            let retained = (qos > QoS::AtMostOnce && requested.gets_retained(answer)).then(RetainedBookmark::default);
            if retained.is_some() {
                link.begin_copies(&filter);
            }
            granted.push(Subscription { filter, qos, no_local, retain_as_published, subscription_id, retained });
        }
        if granted.is_empty() {
            return None;
        }
        connection.session.pause_reading();
        if paths.into_inbox || paths.out_of_inbox {
            return Some(self.subscribe_with_path_change(connection.session.clone(), granted, paths));
        }
        Some(self.subscribe_inbox(link, granted))
    }

    /// Resolves once the subscriptions are committed and every node with a lease knows them.
    pub(super) fn subscribe_inbox(&self, link: &InboxLink, subscriptions: Vec<Subscription>) -> Announced {
        let proposed = link.propose(Operation::Subscribe(link.attachment, subscriptions));
        let (routes, group) = (self.subscriptions.route_board(), link.group.id);
        Box::pin(async move {
            let Ok(Outcome::Subscribed(index)) = proposed.await else { return false };
            match routes {
                Some(routes) => routes.inbox_routes_known(group, index).await,
                None => true,
            }
        })
    }
}

impl Connection {
    /// Resolves once all that was done to the session so far is committed; false when the connection has lost it. `None` for a
    /// session without an inbox.
    #[must_use]
    pub fn committed(&self) -> Option<BoxFuture<'static, bool>> {
        let link = self.session.inbox.as_ref()?;
        let Some(proposed) = link.unsubscribing.lock().clone().filter(|proposed| !proposed.is_cancelled()) else {
            return Some(Box::pin(link.committed()));
        };
        let session = self.session.clone();
        Some(Box::pin(async move {
            proposed.cancelled().await;
            OptionFuture::from(session.inbox.as_deref().map(InboxLink::committed)).await.unwrap_or(false)
        }))
    }
}

impl From<Subscription> for MovedSubscription {
    fn from(Subscription { filter, qos, no_local, retain_as_published, subscription_id, .. }: Subscription) -> Self {
        MovedSubscription { filter, qos, no_local, retain_as_published, subscription_id }
    }
}

impl From<MovedSubscription> for Subscription {
    fn from(
        MovedSubscription { filter, qos, no_local, retain_as_published, subscription_id }: MovedSubscription,
    ) -> Self {
        Subscription { filter, qos, no_local, retain_as_published, subscription_id, retained: None }
    }
}
