//! Writes the subscriptions of a persistent session to its inbox group before the SUBACK is sent.

use crate::{connection::Connection, subscribe::SubscribeHandler, subscriptions::PathChange};
use rollcall_contracts::RoutePropagation;
use rollcall_inbox::{RetainedOffset, Subscription};
use rollcall_session::{ReasonCode, RequestedSubscription, SubscribeResult};
use rollcall_types::QoS;
use std::{num::NonZeroU32, sync::Arc};

impl SubscribeHandler {
    /// Writes the granted subscriptions to the inbox. Returns `None` if the session has no inbox or nothing was
    /// granted.
    pub(super) fn write_subscriptions(
        self: &Arc<Self>,
        connection: &Connection,
        subscription_id: Option<NonZeroU32>,
        filters: &[(RequestedSubscription, Option<ReasonCode>)],
        answers: &[SubscribeResult],
        paths: PathChange,
    ) -> Option<RoutePropagation> {
        let link = connection.session.inbox.as_ref()?;
        let mut granted = Vec::new();
        for ((requested, _), answer) in filters.iter().zip(answers) {
            let SubscribeResult::Granted { qos, .. } = *answer else { continue };
            let RequestedSubscription { filter, no_local, retain_as_published, .. } = requested.clone();
            let retained = (qos > QoS::AtMostOnce && requested.gets_retained(answer)).then(RetainedOffset::default);
            if retained.is_some() {
                link.begin_retained_copy(&filter);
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
        Some(self.inboxes.subscribe(link, granted))
    }
}
