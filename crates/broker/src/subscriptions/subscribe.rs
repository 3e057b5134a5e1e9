//! Subscribing and unsubscribing: what a client asks for is authorised, stored, announced, and answered. What is kept is in
//! `mod.rs`.

use crate::{
    Broker, Connection, Subscribed,
    publish::rate_wait::wait_ms,
    subscriptions::{Entered, Granted, Most, NotAdded, PathChange, announce::LaterAnswers},
};
use rollcall_contracts::{CapacityLimit, Rated, SubscriptionChange};
use rollcall_inbox::Operation;
use rollcall_routing::split_shared;
use rollcall_session::{ReasonCode, RequestedSubscription, SubscribeAnswer, UnsubscribeAnswer};
use std::{num::NonZeroU32, sync::Arc};

/// Too many UNSUBSCRIBE packets in this second.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OverRate {
    /// Milliseconds to wait, at least 1.
    pub retry_after_ms: u64,
}

impl Broker {
    /// Subscribes, and waits until the other nodes know. Each filter gets an answer in its place; those with a code are
    /// refused already.
    pub fn subscribe(
        self: &Arc<Self>,
        connection: &Arc<Connection>,
        subscription_id: Option<NonZeroU32>,
        user: &[(String, String)],
        filters: &[(RequestedSubscription, Option<ReasonCode>)],
    ) -> Subscribed {
        self.limits.ask(CapacityLimit::Subscriptions, filters.len());
        if self.admission.admit(Rated::Subscribes).is_err() {
            let refuse =
                |(_, refused): &(_, Option<_>)| SubscribeAnswer::Refused(refused.unwrap_or(ReasonCode::QuotaExceeded));
            return Subscribed::Now(filters.iter().map(refuse).collect());
        }
        let joined = self.shares_to_join(connection, filters);
        if joined.is_empty() {
            return self.add_subscriptions(connection, subscription_id, user, filters);
        }
        let (broker, connection, user, filters) = (self.clone(), connection.clone(), user.to_vec(), filters.to_vec());
        Subscribed::Later(LaterAnswers(Box::pin(async move {
            broker.await_ended_shares(&connection, &joined).await;
            match broker.add_subscriptions(&connection, subscription_id, &user, &filters) {
                Subscribed::Now(answers) => answers,
                Subscribed::Later(answers) => answers.await,
            }
        })))
    }

    /// The shared subscriptions that the session is about to join, if the cluster can hold parked messages for them.
    fn shares_to_join(
        &self,
        connection: &Connection,
        filters: &[(RequestedSubscription, Option<ReasonCode>)],
    ) -> Vec<Arc<str>> {
        let joins = |(requested, refused): &&(RequestedSubscription, Option<ReasonCode>)| {
            refused.is_none()
                && split_shared(&requested.filter).is_some()
                && self.inbox_log().is_some_and(|log| log.has_format_7())
                && !self.subscriptions.contains(&connection.session, &requested.filter)
                && self.refuse_subscription(connection, requested).is_none()
        };
        filters.iter().filter(joins).map(|(requested, _)| requested.filter.as_str().into()).collect()
    }

    fn add_subscriptions(
        self: &Arc<Self>,
        connection: &Arc<Connection>,
        subscription_id: Option<NonZeroU32>,
        user: &[(String, String)],
        filters: &[(RequestedSubscription, Option<ReasonCode>)],
    ) -> Subscribed {
        let access_version = self.admission.access_version();
        let most = Most { of_client: self.config.client_filters, in_all: self.subscriptions_here_max() };
        let mut paths = PathChange::default();
        let answer = |(requested, refused): &(RequestedSubscription, Option<ReasonCode>)| {
            let refused = refused.or_else(|| self.refuse_subscription(connection, requested));
            if let Some(code) = refused {
                return SubscribeAnswer::Refused(code);
            }
            match self.subscriptions.add(connection, requested, subscription_id, most) {
                Ok(Entered { is_new, path }) => {
                    paths.into_inbox |= path.into_inbox;
                    paths.out_of_inbox |= path.out_of_inbox;
                    let granted = Granted { qos: requested.qos, subscription_id };
                    let filter = requested.filter.as_str();
                    self.subscription_changed(connection, SubscriptionChange::Subscribed, filter, granted, user);
                    SubscribeAnswer::Granted { qos: requested.qos, is_new }
                }
                Err(NotAdded::NotHeld) => SubscribeAnswer::Refused(ReasonCode::UnspecifiedError),
                Err(NotAdded::TooMany(limit)) => {
                    self.metrics.limited(limit);
                    SubscribeAnswer::Refused(ReasonCode::QuotaExceeded)
                }
            }
        };
        let answers: Vec<_> = filters.iter().map(answer).collect();
        let written = self.write_subscriptions(connection, subscription_id, filters, &answers, paths);
        // Whoever looked through the subscriptions meanwhile may not have seen these.
        if self.admission.access_version() != access_version {
            self.recheck(connection);
            // One that was taken away before it was written is in the inbox again.
            for (requested, _) in filters
                .iter()
                .filter(|(one, _)| written.is_some() && self.refuse_subscription(connection, one).is_some())
            {
                self.take_subscription(connection, &requested.filter, &[]);
            }
        }
        self.count_subscriptions();
        self.announced(connection, filters, answers, written)
    }

    /// Unsubscribes.
    ///
    /// # Errors
    /// When there are too many in this second. Nothing has changed.
    pub fn unsubscribe(
        self: &Arc<Self>,
        connection: &Arc<Connection>,
        filters: &[String],
        user: &[(String, String)],
    ) -> Result<Vec<UnsubscribeAnswer>, OverRate> {
        let over = |refusal| OverRate { retry_after_ms: wait_ms(refusal) };
        self.admission.admit(Rated::Unsubscribes).map_err(over)?;
        Ok(self.unsubscribe_again(connection, filters, user))
    }

    /// Unsubscribes after [`Broker::room_to_unsubscribe`].
    pub fn unsubscribe_again(
        self: &Arc<Self>,
        connection: &Arc<Connection>,
        filters: &[String],
        user: &[(String, String)],
    ) -> Vec<UnsubscribeAnswer> {
        let mut out_of_inbox = false;
        let remove = |filter: &String| match self.remove_from_table(connection, filter, user) {
            Some(Granted { qos, .. }) => {
                out_of_inbox |=
                    connection.session.reads_from_inbox(qos) && connection.session.may_overlap_qos_0(filter);
                UnsubscribeAnswer::Removed
            }
            None => UnsubscribeAnswer::NoneThere,
        };
        let answers = filters.iter().map(remove).collect();
        self.write_unsubscribe(&connection.session, filters.to_vec(), out_of_inbox);
        self.count_subscriptions();
        answers
    }

    /// Removes one subscription and reports it; false if there was none.
    pub(crate) fn take_subscription(&self, connection: &Connection, filter: &str, user: &[(String, String)]) -> bool {
        let removed = self.remove_from_table(connection, filter, user);
        if let Some(link) = &connection.session.inbox {
            drop(link.propose(Operation::Unsubscribe(link.attachment, vec![filter.to_owned()])));
        }
        removed.is_some()
    }

    fn remove_from_table(&self, connection: &Connection, filter: &str, user: &[(String, String)]) -> Option<Granted> {
        let granted = self.subscriptions.remove(connection, filter)?;
        self.subscription_changed(connection, SubscriptionChange::Unsubscribed, filter, granted, user);
        Some(granted)
    }

    fn refuse_subscription(&self, connection: &Connection, requested: &RequestedSubscription) -> Option<ReasonCode> {
        if self.config.refused_filter == Some(requested.filter.as_str()) {
            return Some(ReasonCode::UnspecifiedError);
        }
        let client_id = &connection.client_id;
        let allowed =
            self.may_read(&connection.account, client_id, &requested.filter, requested.qos, connection.source);
        (!allowed).then_some(ReasonCode::NotAuthorized)
    }

    pub(crate) fn count_subscriptions(&self) {
        #[allow(clippy::cast_precision_loss)] // far below 2^52
        self.metrics.subscriptions.set((self.subscriptions.count() + self.away.subscriptions()) as f64);
    }
}
