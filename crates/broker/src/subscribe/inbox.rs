//! Writes the subscriptions of a persistent session to its inbox group before the SUBACK is sent.

use crate::{
    connection::Connection,
    subscribe::{SubscribeHandler, request::SubscribeRequest},
    subscriptions::PathChange,
};
use rollcall_contracts::RoutePropagation;
use rollcall_inbox::{RetainedOffset, Subscription};
use rollcall_session::SubscribeResult;
use rollcall_types::QoS;
use std::sync::Arc;

impl SubscribeHandler {
    /// Writes the granted subscriptions to the inbox. Returns `None` if the session has no inbox or nothing was
    /// granted.
    pub(super) fn write_subscriptions(
        self: &Arc<Self>,
        connection: &Connection,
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
            return Some(self.subscribe_with_path_change(connection.session.clone(), granted, paths));
        }
        Some(self.subscriptions.with_suspensions(&connection.session, granted, |all| self.inboxes.subscribe(link, all)))
    }
}
