//! Handles SUBSCRIBE and UNSUBSCRIBE: authorizes each filter, stores it, announces it to the other nodes and returns
//! the results. The subscription table is in `subscriptions/mod.rs`.

pub(crate) mod announce;
pub(crate) mod ended_shares;
mod filter_warnings;
mod flush;
pub(crate) mod inbox;
pub(crate) mod offline;
pub(crate) mod path_change;
pub(crate) mod request;
pub(crate) mod server_side;

use crate::{
    access::AccessEnforcer,
    config::BrokerConfig,
    connection::Connection,
    delivery::publisher_queues::PublisherQueues,
    diagnostics::{
        denials::{Denial, Requester},
        refusals::RefusalLog,
    },
    inboxes::Inboxes,
    instance_limits::InstanceLimits,
    metrics::Metrics,
    modifiers::Modifiers,
    peers::PeerClient,
    publish::rate_wait::{charge_in_order, retry_delay_ms},
    record_fields::truncated,
    resources::Resources,
    retained::Retained,
    session_events::SessionEvents,
    sessions::Sessions,
    subscribe::{
        announce::{PendingSubscribeResults, SubscribeProgress},
        ended_shares::ShareCleanup,
        filter_warnings::FilterWarnings,
        flush::{CONCURRENT_FLUSHES_MAX, Flusher},
        request::{SubscribeRequest, merge_results, share_key_of},
    },
    subscriptions::{
        AddSubscriptionError, AddedSubscription, GrantedSubscription, PathChange, SubscriptionLimits, Subscriptions,
    },
    wills::new_routes::{NewRoutes, PendingRoutes},
};
use futures_util::future::OptionFuture;
use rollcall_contracts::{
    Admission, CapacityLimit, LeaseGate, PresenceStore, RateLimitedPacket, RefusedAction, SubscriptionChange,
};
use rollcall_session::{ReasonCode, RequestedSubscription, SubscribeResult, UnsubscribeResult};
use rollcall_types::Subscription;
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
    store: Arc<dyn PresenceStore>,
    lease: Arc<dyn LeaseGate>,
    admission: Arc<dyn Admission>,
    peer_client: PeerClient,
    subscriptions: Arc<Subscriptions>,
    session_tasks: TaskTracker,
    session_events: Arc<SessionEvents>,
    inboxes: Arc<Inboxes>,
    limits: Arc<InstanceLimits>,
    sessions: Arc<Sessions>,
    retained: Arc<Retained>,
    access: Arc<AccessEnforcer>,
    share_cleanup: Arc<ShareCleanup>,
    new_routes: Arc<NewRoutes>,
    unrouted: Arc<PublisherQueues>,
    refusals: Arc<RefusalLog>,
    filter_warnings: FilterWarnings,
    /// Queues the MQTT 3 clients whose UNSUBSCRIBE waits for quota.
    rate_waiters: tokio::sync::Mutex<()>,
    flush_permits: tokio::sync::Semaphore,
}

impl SubscribeHandler {
    #[allow(clippy::too_many_arguments)]
    pub(crate) fn new(
        resources: &Resources,
        session_events: &Arc<SessionEvents>,
        inboxes: &Arc<Inboxes>,
        limits: &Arc<InstanceLimits>,
        sessions: &Arc<Sessions>,
        retained: &Arc<Retained>,
        access: &Arc<AccessEnforcer>,
        share_cleanup: &Arc<ShareCleanup>,
        new_routes: &Arc<NewRoutes>,
        unrouted: &Arc<PublisherQueues>,
    ) -> Arc<Self> {
        Arc::new(SubscribeHandler {
            config: resources.config.clone(),
            metrics: resources.metrics.clone(),
            store: resources.store.clone(),
            lease: resources.lease.clone(),
            admission: resources.admission.clone(),
            peer_client: resources.peer_client.clone(),
            subscriptions: resources.subscriptions.clone(),
            session_tasks: resources.session_tasks.clone(),
            session_events: session_events.clone(),
            inboxes: inboxes.clone(),
            limits: limits.clone(),
            sessions: sessions.clone(),
            retained: retained.clone(),
            access: access.clone(),
            share_cleanup: share_cleanup.clone(),
            new_routes: new_routes.clone(),
            unrouted: unrouted.clone(),
            refusals: resources.refusals.clone(),
            filter_warnings: FilterWarnings::default(),
            rate_waiters: tokio::sync::Mutex::default(),
            flush_permits: tokio::sync::Semaphore::new(CONCURRENT_FLUSHES_MAX),
        })
    }

    fn flusher(&self) -> Flusher<'_> {
        Flusher {
            inboxes: &self.inboxes,
            subscriptions: &self.subscriptions,
            peer_client: &self.peer_client,
            permits: &self.flush_permits,
        }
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
        if !self.charge_subscribe() {
            self.limits.record_demand(CapacityLimit::Subscriptions, filters.len());
            if let Some((first, _)) = filters.first() {
                self.record_failure(connection, &first.filter, "rate_exceeded", "too many subscribes per second");
            }
            let refuse =
                |(_, refused): &(_, Option<_>)| SubscribeResult::Refused(refused.unwrap_or(ReasonCode::QuotaExceeded));
            return SubscribeProgress::Now(filters.iter().map(refuse).collect());
        }
        let Some(modifiers) = Modifiers::of(&connection.account, &connection.client_id, connection.source) else {
            return self.subscribe_admitted(
                connection,
                user,
                SubscribeRequest::from_packet(subscription_id, user, filters),
            );
        };
        let (mut rewritten, mut counts) = (Vec::new(), Vec::new());
        for (requested, refused) in filters {
            let replacements = modifiers.rewrite_subscription(requested);
            counts.push(replacements.len());
            rewritten.extend(replacements.into_iter().map(|one| (one, *refused)));
        }
        let requests = SubscribeRequest::from_packet(subscription_id, user, &rewritten);
        match self.subscribe_admitted(connection, user, requests) {
            SubscribeProgress::Now(results) => SubscribeProgress::Now(merge_results(results, &counts)),
            SubscribeProgress::Later(results) => {
                SubscribeProgress::Later(PendingSubscribeResults(Box::pin(async move {
                    merge_results(results.await, &counts)
                })))
            }
        }
    }

    /// Charges one SUBSCRIBE to the rate limit. Returns false if the limit is exceeded.
    pub(crate) fn charge_subscribe(&self) -> bool {
        self.admission.admit(RateLimitedPacket::Subscribes).is_ok()
    }

    /// Like [`Self::subscribe`], without charging the rate limit.
    pub(super) fn subscribe_admitted(
        self: &Arc<Self>,
        connection: &Arc<Connection>,
        user: &[(String, String)],
        mut requests: Vec<SubscribeRequest>,
    ) -> SubscribeProgress {
        self.limits.record_demand(CapacityLimit::Subscriptions, requests.len());
        for request in &mut requests {
            request.refusal =
                request.refusal.or_else(|| self.check_condition(request.subscription.condition.as_ref()?));
        }
        let joined = self.shares_to_join(connection, &requests);
        let changes = requests.iter().map(|one| (one.subscription.filter.as_str(), Some(&one.subscription)));
        let path_change = self.prepare_path_change(&connection.session, changes);
        let steps: Vec<_> =
            self.prepare_condition_change(connection, &requests).into_iter().chain(path_change).collect();
        let inbox = connection.session.inbox.as_ref().map(|link| link.group.id);
        let accepted = requests.iter().filter(|one| one.refusal.is_none()).map(|one| &one.subscription);
        let is_allowed = |one: &Subscription| self.refusal_code(connection, one).is_none();
        let mut routes = self.new_routes.begin(&connection.client_id, inbox, accepted, is_allowed);
        // The client must get its own earlier message from the store, with the retain flag.
        let published = self.unrouted.pending(Some(&connection.client_id));
        let must_wait = published.is_some() || routes.as_ref().is_some_and(PendingRoutes::must_catch_up);
        let repeat_check = self.prepare_repeat_check(connection, &requests);
        if joined.is_empty() && steps.is_empty() && !must_wait && repeat_check.is_none() {
            return self.add_subscriptions(connection, user, &requests, false).holding(routes);
        }
        let (this, connection, user) = (self.clone(), connection.clone(), user.to_vec());
        SubscribeProgress::Later(PendingSubscribeResults(Box::pin(async move {
            if !joined.is_empty() {
                this.share_cleanup.wait_until_done(&connection, &joined).await;
            }
            if let Some(published) = published {
                let _ = this.inboxes.limit_change(published).await;
            }
            if let Some(routes) = &mut routes
                && let Err(cause) = routes.catch_up().await
            {
                tracing::warn!("refused a SUBSCRIBE because {cause}");
                return vec![SubscribeResult::Refused(ReasonCode::UnspecifiedError); requests.len()];
            }
            for step in steps {
                if !step.await {
                    tracing::warn!("refused a SUBSCRIBE because not every node confirmed its messages in flight");
                    return vec![SubscribeResult::Refused(ReasonCode::UnspecifiedError); requests.len()];
                }
            }
            let is_repeat = OptionFuture::from(repeat_check).await == Some(true);
            this.add_subscriptions(&connection, &user, &requests, is_repeat).holding(routes).results().await
        })))
    }

    /// Returns the result that rejects the condition, if any.
    fn check_condition(&self, text: &str) -> Option<SubscribeResult> {
        let error = *self.subscriptions.compile(text).parsed.as_ref().err()?;
        Some(SubscribeResult::InvalidCondition { position: error.position, problem: error.problem })
    }

    /// Returns the shared subscriptions that the session is about to join.
    fn shares_to_join(&self, connection: &Connection, requests: &[SubscribeRequest]) -> Vec<Arc<str>> {
        let joined = |SubscribeRequest { subscription, refusal, .. }: &SubscribeRequest| {
            share_key_of(subscription).filter(|key| {
                refusal.is_none()
                    && self.inboxes.log().is_some()
                    && !self.subscriptions.is_member(&connection.session, key)
                    && self.refusal_code(connection, subscription).is_none()
            })
        };
        requests.iter().filter_map(joined).collect()
    }

    fn add_subscriptions(
        self: &Arc<Self>,
        connection: &Arc<Connection>,
        user: &[(String, String)],
        requests: &[SubscribeRequest],
        is_repeat: bool,
    ) -> SubscribeProgress {
        let access_version = connection.access_version(&*self.admission);
        let max =
            SubscriptionLimits { per_client: self.config.client_filters, total: self.limits.local_subscriptions_max() };
        let mut paths = PathChange::default();
        let answer = |SubscribeRequest { subscription, refusal, may_suspend, .. }: &SubscribeRequest| {
            let forbidden = || self.refusal_code(connection, subscription).map(SubscribeResult::Refused);
            if let Some(refusal) = refusal.or_else(forbidden) {
                if *may_suspend
                    && refusal == SubscribeResult::Refused(ReasonCode::NotAuthorized)
                    && self.subscriptions.add_suspended(connection, subscription, max)
                {
                    return SubscribeResult::Granted { qos: subscription.qos, is_new: true };
                }
                self.record_refusal(connection, subscription, refusal);
                return refusal;
            }
            match self.subscriptions.add(connection, subscription, max) {
                Ok(AddedSubscription { is_new, path }) => {
                    paths.into_inbox |= path.into_inbox;
                    paths.out_of_inbox |= path.out_of_inbox;
                    let Subscription { ref filter, qos, subscription_id, .. } = *subscription;
                    self.filter_warnings.check(filter);
                    self.session_events.report_subscription_change(
                        connection,
                        SubscriptionChange::Subscribed,
                        filter,
                        GrantedSubscription { qos, subscription_id },
                        user,
                    );
                    SubscribeResult::Granted { qos, is_new }
                }
                Err(AddSubscriptionError::NotAttached) => SubscribeResult::Refused(ReasonCode::UnspecifiedError),
                Err(AddSubscriptionError::LimitReached(limit)) => {
                    self.metrics.record_limit_hit(limit);
                    let why = format!("limits.{limit} is reached");
                    self.record_failure(connection, &subscription.filter, "subscription_limit", &why);
                    SubscribeResult::Refused(ReasonCode::QuotaExceeded)
                }
            }
        };
        let answers: Vec<_> = requests.iter().map(answer).collect();
        let written = self.write_subscriptions(connection, requests, &answers, paths, is_repeat);
        // If users or policies changed during this SUBSCRIBE, the resulting permission check may have missed the new
        // subscriptions, so check again.
        if connection.access_version(&*self.admission) != access_version {
            self.access.recheck(connection);
            // The inbox write above may have overwritten a removal.
            for SubscribeRequest { subscription, .. } in requests {
                if written.is_some() && !self.subscriptions.contains(&connection.session, &subscription.filter) {
                    self.sessions.unsubscribe(connection, &subscription.filter, &[]);
                }
            }
        }
        self.limits.update_subscription_gauge();
        self.respond_after_announcement(connection, requests, answers, written)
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
        self.write_unsubscribe(connection, filters.to_vec(), out_of_inbox);
        self.limits.update_subscription_gauge();
        answers
    }

    fn record_refusal(&self, connection: &Connection, subscription: &Subscription, refusal: SubscribeResult) {
        let why = match refusal {
            SubscribeResult::Refused(ReasonCode::NotAuthorized) => {
                let denial = Requester::of(connection, &*self.admission).subscribe_denied(subscription);
                return self.refusals.record_for(connection, denial);
            }
            SubscribeResult::Refused(ReasonCode::TopicFilterInvalid) => {
                "the filter is malformed, is too long or has too many levels".to_owned()
            }
            SubscribeResult::Refused(code) => format!("reason code {:#04x}", code.byte()),
            SubscribeResult::InvalidCondition { position, problem } => {
                format!("the condition is invalid at position {position}: {problem}")
            }
            SubscribeResult::Granted { .. } => return,
        };
        self.record_failure(connection, &subscription.filter, "subscription_invalid", &why);
    }

    fn record_failure(&self, connection: &Connection, filter: &str, code: &str, why: &str) {
        let why = format!("cannot subscribe to {:?}: {why}", truncated(filter));
        self.refusals.record_for(connection, Denial::new(RefusedAction::Subscribe, code, Some(filter), why));
    }

    fn refusal_code(&self, connection: &Connection, requested: &Subscription) -> Option<ReasonCode> {
        if self.config.refused_filter == Some(requested.filter.as_str()) {
            return Some(ReasonCode::UnspecifiedError);
        }
        let allowed = connection.may_subscribe(&self.admission, &requested.filter, requested.qos);
        (!allowed).then_some(ReasonCode::NotAuthorized)
    }
}
