//! Handles SUBSCRIBE and UNSUBSCRIBE. A SUBSCRIBE takes these steps:
//!
//! 1. Charge the rate limit, and apply the login's rules that rewrite filters.
//! 2. Wait for what must precede the subscriptions, such as old wills and messages in flight. Usually nothing does.
//! 3. Authorize each filter, and add it to the subscription table (`subscriptions/mod.rs`).
//! 4. Write the subscriptions of a persistent session to its inbox (`inbox.rs`).
//! 5. Return the results once every other node knows the new routes (`announce.rs`).
//!
//! The retained messages follow the SUBACK (`retained/delivery.rs`).
//!
//! A *route* tells the other nodes which messages to forward to this node or to an inbox group. A *condition* is the
//! `$where` expression that a message must satisfy in addition to the topic filter. Most waits are wrapped in
//! `Inboxes::limit_change`, which is the timeout for one phase of a subscription change.
//!
//! A persistent session receives a message on one of two *delivery paths*: through its inbox, or directly from its node
//! (`path_change.rs`). A *suspended* subscription is kept although a policy denies it, and receives nothing.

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
    order_timeouts::OrderWait,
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
        request::{PreparedSubscribe, ResultPlan, SubscribeRequest, results_of_packets, share_key_of},
    },
    subscriptions::{
        AddSubscriptionError, AddedSubscription, GrantedSubscription, PathChange, SubscriptionLimits, Subscriptions,
    },
    wills::new_routes::{NewRoutes, PendingRoutes},
};
use futures_util::future::{BoxFuture, OptionFuture};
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
        user_properties: &[(String, String)],
        filters: &[(RequestedSubscription, Option<ReasonCode>)],
    ) -> SubscribeProgress {
        self.subscribe_all(connection, vec![self.prepare(connection, subscription_id, user_properties, filters)])
    }

    /// The first step of [`Self::subscribe`].
    pub fn prepare(
        &self,
        connection: &Connection,
        subscription_id: Option<NonZeroU32>,
        user_properties: &[(String, String)],
        filters: &[(RequestedSubscription, Option<ReasonCode>)],
    ) -> PreparedSubscribe {
        if !self.charge_subscribe() {
            let results = ResultPlan::Rejected(self.reject_over_rate(connection, filters));
            return PreparedSubscribe { requests: Vec::new(), results };
        }

        // Modifiers are the login's rules that rewrite filters. Without any, the filters are used as they are.
        let Some(modifiers) = Modifiers::of(&connection.account, &connection.client_id, connection.source) else {
            let requests = SubscribeRequest::from_packet(subscription_id, user_properties, filters);
            return PreparedSubscribe { requests, results: ResultPlan::Direct(filters.len()) };
        };

        // A modifier may replace one filter with several. The SUBACK still needs one result for each original filter.
        let mut rewritten = Vec::new();
        let mut replacement_counts = Vec::new();
        for (requested, refused) in filters {
            let replacements = modifiers.rewrite_subscription(requested);
            replacement_counts.push(replacements.len());
            rewritten.extend(replacements.into_iter().map(|replacement| (replacement, *refused)));
        }

        let requests = SubscribeRequest::from_packet(subscription_id, user_properties, &rewritten);
        PreparedSubscribe { requests, results: ResultPlan::Rewritten(replacement_counts) }
    }

    /// Handles consecutive SUBSCRIBE packets as one, so that they share their waits and their commit.
    pub fn subscribe_all(
        self: &Arc<Self>,
        connection: &Arc<Connection>,
        packets: Vec<PreparedSubscribe>,
    ) -> SubscribeProgress {
        let (requests, plans): (Vec<_>, Vec<_>) = packets.into_iter().map(|one| (one.requests, one.results)).unzip();
        let requests = Vec::from_iter(requests.into_iter().flatten());
        if requests.is_empty() {
            return SubscribeProgress::Now(results_of_packets(plans, Vec::new()));
        }

        match self.subscribe_admitted(connection, requests) {
            SubscribeProgress::Now(results) => SubscribeProgress::Now(results_of_packets(plans, results)),
            SubscribeProgress::Later(results) => {
                let results = async move { results_of_packets(plans, results.await) };
                SubscribeProgress::Later(PendingSubscribeResults(Box::pin(results)))
            }
        }
    }

    /// Rejects every filter of a SUBSCRIBE that exceeds the rate limit. One that was already refused keeps its code.
    fn reject_over_rate(
        &self,
        connection: &Connection,
        filters: &[(RequestedSubscription, Option<ReasonCode>)],
    ) -> Vec<SubscribeResult> {
        // Rejected filters also count toward the demand, from which the leader computes this node's share of the
        // cluster-wide subscription limit.
        self.limits.record_demand(CapacityLimit::Subscriptions, filters.len());

        // The refusal log gets one entry for the packet, under its first filter.
        if let Some((first, _)) = filters.first() {
            self.record_failure(connection, &first.filter, "rate_exceeded", "too many subscribes per second");
        }

        filters
            .iter()
            .map(|(_, refused)| SubscribeResult::Refused(refused.unwrap_or(ReasonCode::QuotaExceeded)))
            .collect()
    }

    /// Charges one SUBSCRIBE to the rate limit. Returns false if the limit is exceeded.
    pub(crate) fn charge_subscribe(&self) -> bool {
        self.admission.admit(RateLimitedPacket::Subscribes).is_ok()
    }

    /// Handles a SUBSCRIBE that has passed the rate limit. It first collects the five kinds of wait that may have to
    /// precede the subscriptions. If there is none, it adds the subscriptions at once.
    pub(super) fn subscribe_admitted(
        self: &Arc<Self>,
        connection: &Arc<Connection>,
        mut requests: Vec<SubscribeRequest>,
    ) -> SubscribeProgress {
        // The leader uses the demand to compute this node's share of the cluster-wide subscription limit.
        self.limits.record_demand(CapacityLimit::Subscriptions, requests.len());
        self.refuse_invalid_conditions(&mut requests);

        // Wait 1: The session may join a shared subscription whose last member left recently. The old backlog must be
        // dropped first, so that the new member does not receive it.
        let joining_shares = self.shares_to_join(connection, &requests);

        // Wait 2: Replacing a condition, or switching between the inbox and direct delivery, affects messages in
        // flight. Each future in `flushes` waits for those messages.
        let flushes = self.prepare_flushes(connection, &requests);

        // Wait 3: A new subscription must not receive the old will of a client that has already reconnected. This node
        // and the inbox group may therefore have to process the wills that are due before the route is added. The
        // routes stay registered while `pending_routes` exists, so `holding` keeps it until the results are available.
        let mut pending_routes = self.register_new_routes(connection, &requests);
        let must_catch_up_with_wills = pending_routes.as_ref().is_some_and(PendingRoutes::must_catch_up);

        // Wait 4: The client's own earlier messages must be routed first. Otherwise a retained one would reach the new
        // subscription as a live message, instead of from the store with the retain flag.
        let own_message_routing = self.unrouted.pending(Some(&connection.client_id));

        // Wait 5: If a resumed session only repeats its subscriptions, this check finds out whether the write to the
        // inbox can be skipped.
        let repeat_check = self.prepare_repeat_check(connection, &requests);

        let has_nothing_to_wait_for = joining_shares.is_empty()
            && flushes.is_empty()
            && !must_catch_up_with_wills
            && own_message_routing.is_none()
            && repeat_check.is_none();
        if has_nothing_to_wait_for {
            let is_repeat = false;
            return self.add_subscriptions(connection, &requests, is_repeat).holding(pending_routes);
        }

        let this = self.clone();
        let connection = connection.clone();
        SubscribeProgress::Later(PendingSubscribeResults(Box::pin(async move {
            // The waits are awaited in the order 1, 4, 3, 2, 5.
            if !joining_shares.is_empty() {
                this.share_cleanup.wait_until_done(&connection, &joining_shares).await;
            }

            // `limit_change` yields `Err` if the client's own messages are not routed in time. The SUBSCRIBE then
            // continues, and the timeout is counted.
            if let Some(routing) = own_message_routing
                && this.inboxes.limit_change(routing).await.is_err()
            {
                OrderWait::PublishBeforeSubscribe.record_timeout();
            }

            if let Some(pending_routes) = &mut pending_routes
                && let Err(cause) = pending_routes.catch_up().await
            {
                tracing::warn!("refused a SUBSCRIBE because {cause}");
                return vec![SubscribeResult::Refused(ReasonCode::UnspecifiedError); requests.len()];
            }

            for flush in flushes {
                if !flush.await {
                    tracing::warn!("refused a SUBSCRIBE because not every node confirmed its messages in flight");
                    return vec![SubscribeResult::Refused(ReasonCode::UnspecifiedError); requests.len()];
                }
            }

            let is_repeat = OptionFuture::from(repeat_check).await == Some(true);
            this.add_subscriptions(&connection, &requests, is_repeat).holding(pending_routes).results().await
        })))
    }

    /// Marks each request whose `$where` condition does not parse as refused.
    fn refuse_invalid_conditions(&self, requests: &mut [SubscribeRequest]) {
        for request in requests {
            if request.refusal.is_none()
                && let Some(condition) = &request.subscription.condition
            {
                request.refusal = self.check_condition(condition);
            }
        }
    }

    /// Returns the result that rejects the condition, if any.
    fn check_condition(&self, text: &str) -> Option<SubscribeResult> {
        let error = *self.subscriptions.compile(text).parsed.as_ref().err()?;
        Some(SubscribeResult::InvalidCondition { position: error.position, problem: error.problem })
    }

    /// Returns the waits for the messages in flight that these requests affect. Each yields false on timeout.
    fn prepare_flushes(
        self: &Arc<Self>,
        connection: &Connection,
        requests: &[SubscribeRequest],
    ) -> Vec<BoxFuture<'static, bool>> {
        let changes =
            requests.iter().map(|request| (request.subscription.filter.as_str(), Some(&request.subscription)));
        let path_change = self.prepare_path_change(&connection.session, changes);
        let condition_change = self.prepare_condition_change(connection, requests);
        condition_change.into_iter().chain(path_change).collect()
    }

    /// Registers the routes that the allowed requests are about to add, so that wills can be ordered with them
    /// (`wills/new_routes.rs`). Returns `None` if no route needs that.
    fn register_new_routes(&self, connection: &Connection, requests: &[SubscribeRequest]) -> Option<PendingRoutes> {
        let inbox_group = connection.session.inbox.as_ref().map(|link| link.group.id);
        let candidates =
            requests.iter().filter(|request| request.refusal.is_none()).map(|request| &request.subscription);
        let is_allowed = |subscription: &Subscription| self.refusal_code(connection, subscription).is_none();
        self.new_routes.begin(&connection.client_id, inbox_group, candidates, is_allowed)
    }

    /// Returns the keys of the shared subscriptions that the session is allowed to join and is not yet a member of. The
    /// list is empty if the broker has no inbox groups, because only those keep an old backlog.
    fn shares_to_join(&self, connection: &Connection, requests: &[SubscribeRequest]) -> Vec<Arc<str>> {
        let mut keys = Vec::new();
        for SubscribeRequest { subscription, refusal, .. } in requests {
            if let Some(key) = share_key_of(subscription)
                && refusal.is_none()
                && self.inboxes.log().is_some()
                && !self.subscriptions.is_member(&connection.session, &key)
                && self.refusal_code(connection, subscription).is_none()
            {
                keys.push(key);
            }
        }

        keys
    }

    /// Authorizes the requests, adds them to the table and the inbox, and delays the results until all nodes know the
    /// routes. `is_repeat` is true if `prepare_repeat_check` has found that the inbox already has these subscriptions.
    fn add_subscriptions(
        self: &Arc<Self>,
        connection: &Arc<Connection>,
        requests: &[SubscribeRequest],
        is_repeat: bool,
    ) -> SubscribeProgress {
        let access_version_before = connection.access_version(&*self.admission);
        let table_limits =
            SubscriptionLimits { per_client: self.config.client_filters, total: self.limits.local_subscriptions_max() };
        let mut path_change = PathChange::default();
        let results: Vec<_> = requests
            .iter()
            .map(|request| self.add_subscription(connection, request, table_limits, &mut path_change))
            .collect();

        let inbox_write = self.write_subscriptions(connection, requests, &results, path_change, is_repeat);

        // A change of users or policies triggers a check of all subscriptions. If that happened during this SUBSCRIBE,
        // the check may have missed the new subscriptions, so repeat it for this connection.
        if connection.access_version(&*self.admission) != access_version_before {
            self.access.recheck(connection);

            // An access check may have removed a denied subscription from the table, but `inbox_write` still adds it to
            // the inbox. Remove it there too.
            for SubscribeRequest { subscription, .. } in requests {
                if inbox_write.is_some() && !self.subscriptions.contains(&connection.session, &subscription.filter) {
                    self.sessions.unsubscribe(connection, &subscription.filter, &[]);
                }
            }
        }

        self.limits.update_subscription_gauge();
        self.respond_after_announcement(connection, requests, results, inbox_write)
    }

    /// Authorizes one filter and adds it to the table. If that switches a delivery path, it sets the flags in
    /// `path_change`, which accumulates them for the whole SUBSCRIBE.
    fn add_subscription(
        &self,
        connection: &Arc<Connection>,
        request: &SubscribeRequest,
        table_limits: SubscriptionLimits,
        path_change: &mut PathChange,
    ) -> SubscribeResult {
        let subscription = &request.subscription;
        let refusal =
            request.refusal.or_else(|| self.refusal_code(connection, subscription).map(SubscribeResult::Refused));
        if let Some(refusal) = refusal {
            // A subscription that the broker adds for the client may be kept although it is denied. It stays suspended
            // until a policy allows it.
            if request.may_suspend
                && refusal == SubscribeResult::Refused(ReasonCode::NotAuthorized)
                && self.subscriptions.add_suspended(connection, subscription, table_limits)
            {
                return SubscribeResult::Granted { qos: subscription.qos, is_new: true };
            }

            self.record_refusal(connection, subscription, refusal);
            return refusal;
        }

        match self.subscriptions.add(connection, subscription, table_limits) {
            Ok(AddedSubscription { is_new, path }) => {
                path_change.into_inbox |= path.into_inbox;
                path_change.out_of_inbox |= path.out_of_inbox;

                let Subscription { ref filter, qos, subscription_id, .. } = *subscription;
                self.filter_warnings.check(filter);
                self.session_events.report_subscription_change(
                    connection,
                    SubscriptionChange::Subscribed,
                    filter,
                    GrantedSubscription { qos, subscription_id },
                    &request.user_properties,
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
    }

    /// Removes the subscriptions and returns one result per filter. Fails without changing anything if the UNSUBSCRIBE
    /// rate limit is exceeded. [`Connection::wait_committed`] stores the change.
    pub fn unsubscribe(
        self: &Arc<Self>,
        connection: &Arc<Connection>,
        filters: &[String],
        user_properties: &[(String, String)],
    ) -> Result<Vec<UnsubscribeResult>, UnsubscribeRateLimited> {
        let rate_limited = |refusal| UnsubscribeRateLimited { retry_after_ms: retry_delay_ms(refusal) };
        self.admission.admit(RateLimitedPacket::Unsubscribes).map_err(rate_limited)?;
        Ok(self.unsubscribe_admitted(connection, filters, user_properties))
    }

    /// Removes the subscriptions without charging the rate limit. Call it after
    /// [`SubscribeHandler::wait_for_unsubscribe_quota`].
    pub fn unsubscribe_admitted(
        self: &Arc<Self>,
        connection: &Arc<Connection>,
        filters: &[String],
        user_properties: &[(String, String)],
    ) -> Vec<UnsubscribeResult> {
        // Becomes true if a removed subscription used the inbox, and a QoS 0 subscription may match its messages from
        // now on. Those messages then switch to direct delivery (`path_change.rs`).
        let mut out_of_inbox = false;
        let remove = |filter: &String| match self.sessions.remove_from_table(connection, filter, user_properties) {
            Some(GrantedSubscription { qos, .. }) => {
                out_of_inbox |=
                    connection.session.reads_from_inbox(qos) && connection.session.may_overlap_qos_0(filter);
                UnsubscribeResult::Removed
            }
            None => UnsubscribeResult::NotSubscribed,
        };

        let results = filters.iter().map(remove).collect();
        self.write_unsubscribe(connection, filters.to_vec(), out_of_inbox);
        self.limits.update_subscription_gauge();
        results
    }

    /// Adds the reason why a filter was refused to the refusal log, which operators can query.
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

    /// Returns the reason code if the client may not make this subscription.
    fn refusal_code(&self, connection: &Connection, requested: &Subscription) -> Option<ReasonCode> {
        if self.config.refused_filter == Some(requested.filter.as_str()) {
            return Some(ReasonCode::UnspecifiedError);
        }
        let allowed = connection.may_subscribe(&self.admission, &requested.filter, requested.qos);
        if allowed { None } else { Some(ReasonCode::NotAuthorized) }
    }
}
