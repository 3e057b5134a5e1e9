//! Writes the subscriptions of a persistent session to its inbox group before the SUBACK is sent.

use crate::{
    connection::Connection,
    subscribe::{SubscribeHandler, request::SubscribeRequest},
    subscriptions::PathChange,
};
use futures_util::future::BoxFuture;
use rollcall_contracts::RoutePropagation;
use rollcall_inbox::{RetainedOffset, Subscription};
use rollcall_session::SubscribeResult;
use rollcall_types::{QoS, split_shared};
use std::sync::Arc;
use tokio::time::timeout;

impl SubscribeHandler {
    /// If a request replaces a condition, returns a future that yields true once no message that was routed under an
    /// even earlier condition is in flight. The inbox remembers only one replaced condition, and would drop it.
    pub(super) fn prepare_condition_change(
        self: &Arc<Self>,
        connection: &Connection,
        requests: &[SubscribeRequest],
    ) -> Option<BoxFuture<'static, bool>> {
        let link = connection.session.inbox.as_ref()?;
        let is_change = |SubscribeRequest { subscription, refusal, .. }: &SubscribeRequest| {
            refusal.is_none()
                && subscription.condition.is_some()
                && self
                    .subscriptions
                    .condition_of(&connection.session, &subscription.filter)
                    .is_some_and(|old| replaces_condition(subscription, &old.text))
        };
        if !requests.iter().any(is_change) {
            return None;
        }
        // The previous change has not reached every node if its SUBSCRIBE failed or its connection closed.
        let routes_known = self.inboxes.subscribe(link, Vec::new());
        let (this, group) = (self.clone(), link.group.id);
        Some(Box::pin(async move {
            let limit = this.inboxes.change_timeout();
            matches!(timeout(limit, routes_known).await, Ok(true))
                && timeout(limit, this.flusher().flush_inbox(group)).await.is_ok()
        }))
    }

    /// Writes the granted subscriptions to the inbox. Returns `None` if the session has no inbox or nothing was
    /// granted.
    pub(super) fn write_subscriptions(
        self: &Arc<Self>,
        connection: &Arc<Connection>,
        requests: &[SubscribeRequest],
        answers: &[SubscribeResult],
        paths: PathChange,
    ) -> Option<RoutePropagation> {
        let link = connection.session.inbox.as_ref()?;
        let mut granted = Vec::new();
        for (SubscribeRequest { subscription, retain_handling, .. }, answer) in requests.iter().zip(answers) {
            let SubscribeResult::Granted { qos, .. } = *answer else { continue };
            let copies = qos > QoS::AtMostOnce && retain_handling.sends_retained(&subscription.filter, answer);
            if copies {
                link.begin_retained_copy(&subscription.filter);
            }
            granted.push(Subscription::new(subscription, copies.then(RetainedOffset::default)));
        }
        if granted.is_empty() {
            return None;
        }
        connection.session.pause_reading();
        if paths.into_inbox || paths.out_of_inbox {
            return Some(self.subscribe_with_path_change(connection.clone(), granted, paths));
        }
        Some(self.subscriptions.with_suspensions(&connection.session, granted, |all| self.inboxes.subscribe(link, all)))
    }
}

/// Returns true if the inbox will record `old` as the subscription's replaced condition.
pub(super) fn replaces_condition(new: &rollcall_types::Subscription, old: &str) -> bool {
    new.qos > QoS::AtMostOnce
        && split_shared(&new.filter).is_none()
        && new.condition.as_deref().is_some_and(|text| text != old)
}
