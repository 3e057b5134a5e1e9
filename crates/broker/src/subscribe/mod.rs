//! Handles SUBSCRIBE and UNSUBSCRIBE: authorizes each filter, stores it, announces it to the other nodes and returns
//! the results. The subscription table is in `subscriptions/mod.rs`.

pub(crate) mod announce;
pub(crate) mod ended_shares;
pub(crate) mod inbox;
pub(crate) mod path_change;

use crate::{
    access::AccessEnforcer,
    config::BrokerConfig,
    connection::Connection,
    inboxes::Inboxes,
    instance_limits::InstanceLimits,
    metrics::Metrics,
    peers::PeerClient,
    permissions::Permissions,
    publish::rate_wait::{charge_in_order, retry_delay_ms},
    resources::Resources,
    session_events::SessionEvents,
    sessions::Sessions,
    subscribe::{
        announce::{PendingSubscribeResults, SubscribeProgress},
        ended_shares::ShareCleanup,
    },
    subscriptions::{
        AddSubscriptionError, AddedSubscription, GrantedSubscription, PathChange, SubscriptionLimits, Subscriptions,
    },
};
use rollcall_contracts::{Admission, CapacityLimit, LeaseGate, RateLimitedPacket, SubscriptionChange};
use rollcall_routing::split_shared;
use rollcall_session::{ReasonCode, RequestedSubscription, SubscribeResult, UnsubscribeResult};
use std::{num::NonZeroU32, sync::Arc};
use tokio_util::task::TaskTracker;

/// The error for an UNSUBSCRIBE that exceeds the rate limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct UnsubscribeRateLimited {
    /// Always at least 1.
    pub retry_after_ms: u64,
}

/// Handles SUBSCRIBE and UNSUBSCRIBE.
pub struct SubscribeHandler {
    config: Arc<BrokerConfig>,
    metrics: Arc<Metrics>,
    lease: Arc<dyn LeaseGate>,
    admission: Arc<dyn Admission>,
    peer_client: PeerClient,
    subscriptions: Arc<Subscriptions>,
    session_tasks: TaskTracker,
    session_events: Arc<SessionEvents>,
    inboxes: Arc<Inboxes>,
    limits: Arc<InstanceLimits>,
    sessions: Arc<Sessions>,
    access: Arc<AccessEnforcer>,
    share_cleanup: Arc<ShareCleanup>,
    /// Queues the MQTT 3 clients whose UNSUBSCRIBE waits for quota.
    rate_waiters: tokio::sync::Mutex<()>,
}

impl SubscribeHandler {
    pub(crate) fn new(
        resources: &Resources,
        session_events: &Arc<SessionEvents>,
        inboxes: &Arc<Inboxes>,
        limits: &Arc<InstanceLimits>,
        sessions: &Arc<Sessions>,
        access: &Arc<AccessEnforcer>,
        share_cleanup: &Arc<ShareCleanup>,
    ) -> Arc<Self> {
        Arc::new(SubscribeHandler {
            config: resources.config.clone(),
            metrics: resources.metrics.clone(),
            lease: resources.lease.clone(),
            admission: resources.admission.clone(),
            peer_client: resources.peer_client.clone(),
            subscriptions: resources.subscriptions.clone(),
            session_tasks: resources.session_tasks.clone(),
            session_events: session_events.clone(),
            inboxes: inboxes.clone(),
            limits: limits.clone(),
            sessions: sessions.clone(),
            access: access.clone(),
            share_cleanup: share_cleanup.clone(),
            rate_waiters: tokio::sync::Mutex::default(),
        })
    }

    /// Waits for quota and charges it, for an UNSUBSCRIBE that [`SubscribeHandler::unsubscribe`] refused. The caller
    /// then calls [`SubscribeHandler::unsubscribe_admitted`].
    pub async fn wait_for_unsubscribe_quota(self: Arc<Self>, retry_after_ms: u64) {
        let admit = || self.admission.admit(RateLimitedPacket::Unsubscribes);
        charge_in_order(&self.rate_waiters, Some(retry_after_ms), admit, || {}).await;
    }

    /// Adds the subscriptions and announces them to the other nodes. Returns one result per filter, in order. A filter
    /// that is passed with a reason code is refused with that code.
    pub fn subscribe(
        self: &Arc<Self>,
        connection: &Arc<Connection>,
        subscription_id: Option<NonZeroU32>,
        user: &[(String, String)],
        filters: &[(RequestedSubscription, Option<ReasonCode>)],
    ) -> SubscribeProgress {
        self.limits.record_demand(CapacityLimit::Subscriptions, filters.len());
        if self.admission.admit(RateLimitedPacket::Subscribes).is_err() {
            let refuse =
                |(_, refused): &(_, Option<_>)| SubscribeResult::Refused(refused.unwrap_or(ReasonCode::QuotaExceeded));
            return SubscribeProgress::Now(filters.iter().map(refuse).collect());
        }
        let joined = self.shares_to_join(connection, filters);
        if joined.is_empty() {
            return self.add_subscriptions(connection, subscription_id, user, filters);
        }
        let (this, connection, user, filters) = (self.clone(), connection.clone(), user.to_vec(), filters.to_vec());
        SubscribeProgress::Later(PendingSubscribeResults(Box::pin(async move {
            this.share_cleanup.wait_until_done(&connection, &joined).await;
            match this.add_subscriptions(&connection, subscription_id, &user, &filters) {
                SubscribeProgress::Now(answers) => answers,
                SubscribeProgress::Later(answers) => answers.await,
            }
        })))
    }

    /// Returns the shared subscriptions that the session is about to join, if the cluster supports parked messages.
    fn shares_to_join(
        &self,
        connection: &Connection,
        filters: &[(RequestedSubscription, Option<ReasonCode>)],
    ) -> Vec<Arc<str>> {
        let joins = |(requested, refused): &&(RequestedSubscription, Option<ReasonCode>)| {
            refused.is_none()
                && split_shared(&requested.filter).is_some()
                && self.inboxes.bootstrapped_log().is_some_and(|log| log.has_format_7())
                && !self.subscriptions.contains(&connection.session, &requested.filter)
                && self.refusal_code(connection, requested).is_none()
        };
        filters.iter().filter(joins).map(|(requested, _)| requested.filter.as_str().into()).collect()
    }

    fn add_subscriptions(
        self: &Arc<Self>,
        connection: &Arc<Connection>,
        subscription_id: Option<NonZeroU32>,
        user: &[(String, String)],
        filters: &[(RequestedSubscription, Option<ReasonCode>)],
    ) -> SubscribeProgress {
        let access_version = self.admission.access_version();
        let max =
            SubscriptionLimits { per_client: self.config.client_filters, total: self.limits.local_subscriptions_max() };
        let mut paths = PathChange::default();
        let answer = |(requested, refused): &(RequestedSubscription, Option<ReasonCode>)| {
            let refused = refused.or_else(|| self.refusal_code(connection, requested));
            if let Some(code) = refused {
                return SubscribeResult::Refused(code);
            }
            match self.subscriptions.add(connection, requested, subscription_id, max) {
                Ok(AddedSubscription { is_new, path }) => {
                    paths.into_inbox |= path.into_inbox;
                    paths.out_of_inbox |= path.out_of_inbox;
                    let granted = GrantedSubscription { qos: requested.qos, subscription_id };
                    let filter = requested.filter.as_str();
                    self.session_events.report_subscription_change(
                        connection,
                        SubscriptionChange::Subscribed,
                        filter,
                        granted,
                        user,
                    );
                    SubscribeResult::Granted { qos: requested.qos, is_new }
                }
                Err(AddSubscriptionError::NotAttached) => SubscribeResult::Refused(ReasonCode::UnspecifiedError),
                Err(AddSubscriptionError::LimitReached(limit)) => {
                    self.metrics.record_limit_hit(limit);
                    SubscribeResult::Refused(ReasonCode::QuotaExceeded)
                }
            }
        };
        let answers: Vec<_> = filters.iter().map(answer).collect();
        let written = self.write_subscriptions(connection, subscription_id, filters, &answers, paths);
        // If users or policies changed during this SUBSCRIBE, the resulting permission check may have missed the new
        // subscriptions, so check again.
        if self.admission.access_version() != access_version {
            self.access.recheck(connection);
            // The inbox write above may have stored a subscription that was already revoked, so remove such
            // subscriptions again.
            for (requested, _) in
                filters.iter().filter(|(one, _)| written.is_some() && self.refusal_code(connection, one).is_some())
            {
                self.sessions.unsubscribe(connection, &requested.filter, &[]);
            }
        }
        self.limits.update_subscription_gauge();
        self.respond_after_announcement(connection, filters, answers, written)
    }

    /// Removes the subscriptions and returns one result per filter. Fails without changing anything if the UNSUBSCRIBE
    /// rate limit is exceeded.
    pub fn unsubscribe(
        self: &Arc<Self>,
        connection: &Arc<Connection>,
        filters: &[String],
        user: &[(String, String)],
    ) -> Result<Vec<UnsubscribeResult>, UnsubscribeRateLimited> {
        let over = |refusal| UnsubscribeRateLimited { retry_after_ms: retry_delay_ms(refusal) };
        self.admission.admit(RateLimitedPacket::Unsubscribes).map_err(over)?;
        Ok(self.unsubscribe_admitted(connection, filters, user))
    }

    /// Removes the subscriptions without charging the rate limit. Call it after
    /// [`SubscribeHandler::wait_for_unsubscribe_quota`].
    pub fn unsubscribe_admitted(
        self: &Arc<Self>,
        connection: &Arc<Connection>,
        filters: &[String],
        user: &[(String, String)],
    ) -> Vec<UnsubscribeResult> {
        let mut out_of_inbox = false;
        let remove = |filter: &String| match self.sessions.remove_from_table(connection, filter, user) {
            Some(GrantedSubscription { qos, .. }) => {
                out_of_inbox |=
                    connection.session.reads_from_inbox(qos) && connection.session.may_overlap_qos_0(filter);
                UnsubscribeResult::Removed
            }
            None => UnsubscribeResult::NotSubscribed,
        };
        let answers = filters.iter().map(remove).collect();
        self.write_unsubscribe(&connection.session, filters.to_vec(), out_of_inbox);
        self.limits.update_subscription_gauge();
        answers
    }

    fn refusal_code(&self, connection: &Connection, requested: &RequestedSubscription) -> Option<ReasonCode> {
        if self.config.refused_filter == Some(requested.filter.as_str()) {
            return Some(ReasonCode::UnspecifiedError);
        }
        let client_id = &connection.client_id;
        let allowed = self.admission.may_subscribe(
            &connection.account,
            client_id,
            &requested.filter,
            requested.qos,
            connection.source,
        );
        (!allowed).then_some(ReasonCode::NotAuthorized)
    }
}
