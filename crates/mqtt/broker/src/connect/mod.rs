//! The CONNECT path. A *claim* is the replicated record that gives a client id to one connection. Each new claim gets
//! a higher *epoch*, which ends the previous claim on whichever node holds it. A node may serve its claims only while
//! it holds its *lease*; an *incarnation* is one uninterrupted period in which it does.
//!
//! `Connector::admit_and_claim` runs the steps that change nothing in the cluster:
//!
//! 1. Reject the client if the node is draining, has no lease or is overloaded.
//! 2. Check the rate limits, the credentials and the permissions, and apply the client id rules (`authorize/`).
//! 3. Wait for a slot, which limits the CONNECTs that write to Raft at one time (`overload/`).
//!
//! `Connector::claim_and_register` runs the others:
//!
//! 4. Take the client id's connect lock, so that this node handles one CONNECT per id at a time.
//! 5. Commit the claim, after the previous connection has finished its packets (`takeover.rs`).
//! 6. Repeat the checks whose data may have changed since the login.
//! 7. Attach a persistent session to its *inbox*, the replicated queue of its messages (`inbox.rs`).
//! 8. Wait for the wills of the client's previous connections (`wills/reconnect.rs`).
//! 9. Create the session and the connection, register them, and close the connection that they replace.
//! 10. Check that the node still holds the same lease.
//!
//! The auto-subscriptions follow (`auto_subscribe.rs`), and then the caller sends the CONNACK. From step 5 on, a guard
//! releases the claim if a step fails or the future is dropped (`held_claim.rs`).
//!
//! Claims are stored in Raft groups called *partitions*. A partition's *feed* is the ordered stream of its changes,
//! including the wills that became due. *Read checks* are permission checks on each message that is sent to a client
//! (`read_checks.rs`). A claim's *history* lists the client's earlier claims that were revoked.

pub(crate) mod authorize;
pub(crate) mod auto_subscribe;
pub(crate) mod deleted_users;
pub(crate) mod flapping;
pub(crate) mod held_claim;
pub(crate) mod inbox;
mod read_checks;
pub(crate) mod takeover;

use crate::{
    access::AccessEnforcer,
    client_session::ClientSession,
    config::BrokerConfig,
    connect::{
        authorize::{ConnectAuthorizer, IdentityCheck, enhanced::VerifiedAccount},
        auto_subscribe::AutoSubscriber,
        flapping::FlappingLimit,
        held_claim::{HeldClaim, OwnWill, UnattachedClaim, will_discarding_reason},
        inbox::InboxAttacher,
        read_checks::ReadCheckSelector,
        takeover::TakeoverCoordinator,
    },
    connection::{
        Connection, ConnectionParams,
        expiry::{CredentialExpiries, SLEEP_MAX},
        peer::Peer,
        registry::{ConnectLock, RegisterError, Registry},
        sockets::Sockets,
    },
    delivery::{LocalDelivery, publisher_queues::PublisherQueues, shared::SharedDispatcher},
    diagnostics::closed_connections::ClosedConnections,
    enrichment::Enricher,
    inboxes::Inboxes,
    instance_limits::InstanceLimits,
    metrics::Metrics,
    modifiers::Modifiers,
    overload::OverloadControl,
    resources::Resources,
    sessions::{SessionRequest, Sessions},
    wills::Wills,
};
use rollcall_contracts::{
    Account, Admission, ClaimError, ClaimGranted, LeaseGate, PresenceStore, RejectionReason, trace,
};
use rollcall_presence::ClaimDetails;
use rollcall_routing::hash_of_topic;
use rollcall_session::{CloseReason, ConnectRefusal, ConnectRequest};
use rollcall_types::{ClientId, DisconnectReason, Incarnation};
use std::{future::pending, net::SocketAddr, sync::Arc, time::Duration};
use tokio::{
    sync::Notify,
    time::{Instant, sleep, timeout_at},
};
use tracing::Instrument as _;

/// Runs the CONNECT path, and releases the claim when the connection ends.
pub struct Connector {
    config: Arc<BrokerConfig>,
    metrics: Arc<Metrics>,
    store: Arc<dyn PresenceStore>,
    lease: Arc<dyn LeaseGate>,
    admission: Arc<dyn Admission>,
    registry: Arc<Registry>,
    sockets: Arc<Sockets>,
    expiries: Arc<CredentialExpiries>,
    inboxes: Arc<Inboxes>,
    limits: Arc<InstanceLimits>,
    overload: Arc<OverloadControl>,
    sessions: Arc<Sessions>,
    wills: Arc<Wills>,
    unrouted: Arc<PublisherQueues>,
    access: Arc<AccessEnforcer>,
    authorizer: Arc<ConnectAuthorizer>,
    attacher: Arc<InboxAttacher>,
    auto_subscriber: Arc<AutoSubscriber>,
    enricher: Arc<Enricher>,
    closed: Arc<ClosedConnections>,
    read_checks: ReadCheckSelector,
    pub(crate) coordinator: Arc<TakeoverCoordinator>,
    takeovers: FlappingLimit,
    contention_log_limit: FlappingLimit,
}

/// A CONNECT whose credentials and permissions are checked.
struct AuthorizedConnect {
    request: ConnectRequest,
    account: Arc<Account>,
    identity: IdentityCheck,
    peer: SocketAddr,
    incarnation: Incarnation,
    /// The version of the access rules before the checks.
    access_version: u64,
}

impl Connector {
    #[allow(clippy::too_many_arguments)]
    pub(crate) fn new(
        resources: &Resources,
        inboxes: &Arc<Inboxes>,
        limits: &Arc<InstanceLimits>,
        sessions: &Arc<Sessions>,
        wills: &Arc<Wills>,
        access: &Arc<AccessEnforcer>,
        authorizer: &Arc<ConnectAuthorizer>,
        attacher: &Arc<InboxAttacher>,
        auto_subscriber: &Arc<AutoSubscriber>,
        shared: &Arc<SharedDispatcher>,
        overload: &Arc<OverloadControl>,
        delivery: &LocalDelivery,
    ) -> Arc<Self> {
        Arc::new(Connector {
            config: resources.config.clone(),
            metrics: resources.metrics.clone(),
            store: resources.store.clone(),
            lease: resources.lease.clone(),
            admission: resources.admission.clone(),
            registry: resources.registry.clone(),
            sockets: resources.sockets.clone(),
            expiries: resources.expiries.clone(),
            inboxes: inboxes.clone(),
            limits: limits.clone(),
            overload: overload.clone(),
            sessions: sessions.clone(),
            wills: wills.clone(),
            unrouted: delivery.unrouted.clone(),
            access: access.clone(),
            authorizer: authorizer.clone(),
            attacher: attacher.clone(),
            auto_subscriber: auto_subscriber.clone(),
            enricher: resources.enricher.clone(),
            closed: resources.closed_connections.clone(),
            read_checks: ReadCheckSelector::new(resources, shared),
            coordinator: TakeoverCoordinator::new(resources, delivery),
            takeovers: FlappingLimit::default(),
            contention_log_limit: FlappingLimit::default(),
        })
    }

    /// Closes connections whose credentials expire, for as long as it is polled. Run only one call at a time.
    pub async fn watch_credential_expiry(self: Arc<Self>) {
        loop {
            let (expired, until_next) = self.expiries.take_expired(self.lease.now());
            for connection in expired {
                tracing::debug!(client_id = %connection.client_id, "closing a connection whose credentials have expired");
                connection.request_close(CloseReason::AuthenticationExpired);
            }

            // Expiry times use a clock that advances while the machine is suspended, but a timer might not. So one
            // sleep lasts at most `SLEEP_MAX`.
            let next_expiry = async {
                match until_next {
                    Some(until_next) => sleep(until_next.min(SLEEP_MAX)).await,
                    None => pending().await,
                }
            };

            tokio::select! {
                () = next_expiry => {}
                () = self.expiries.earliest_changed.notified() => {}
            }
        }
    }

    /// Authorizes a valid CONNECT and claims its client id, or returns the reason for rejecting the client. Drop the
    /// future to cancel when the socket closes; the store then releases a claim that is in flight.
    ///
    /// After `Ok`, the caller must check that the socket is still open, and must check [`Connection::may_send`] before
    /// each write.
    pub async fn connect(
        self: &Arc<Self>,
        request: ConnectRequest,
        peer: impl Into<Peer>,
    ) -> Result<HeldClaim, ConnectRefusal> {
        self.connect_with_account(request, peer, None, &RejectionReason::default()).await
    }

    /// Works like [`Connector::connect`]. If `verified` is set, enhanced authentication has already verified the user
    /// and charged the connect rate. `rejection` receives the cause of a failed login.
    pub async fn connect_with_account(
        self: &Arc<Self>,
        mut request: ConnectRequest,
        peer: impl Into<Peer>,
        verified: Option<VerifiedAccount>,
        rejection: &RejectionReason,
    ) -> Result<HeldClaim, ConnectRefusal> {
        let peer = peer.into();
        let username = request.username.as_deref();
        let sent_id = request.client_id.as_str();
        if let Some(expected) = self.authorizer.client_ids.expected(sent_id, username, request.password.as_ref(), &peer)
        {
            request.replace_client_id(expected);
        }

        let span = trace::begin(None, || {
            let client = request.client_id.as_str();
            // This declares the span's `result` field, which is filled in below.
            let result = tracing::field::Empty;
            tracing::info_span!(target: trace::TRACE, "CONNECT", otel.kind = "server", messaging.client.id = client, result)
        });

        let deadline = Instant::now() + Duration::from_millis(self.config.connect_deadline_ms);
        let connecting = self.admit_and_claim(request, &peer, verified, rejection, deadline).instrument(span.clone());
        let result = timeout_at(deadline, connecting).await.unwrap_or(Err(ConnectRefusal::Unavailable));

        span.record("result", result.as_ref().map_or_else(|refusal| refusal.name(), |_| "accepted"));
        match &result {
            Ok(_) => self.metrics.connects_accepted.increment(1),
            Err(refusal) => Metrics::record_refused_connect(refusal.name()),
        }
        result
    }

    /// Runs steps 1 to 3 of the module comment, and then the remaining steps in the slot.
    async fn admit_and_claim(
        self: &Arc<Self>,
        mut request: ConnectRequest,
        from: &Peer,
        verified: Option<VerifiedAccount>,
        rejection: &RejectionReason,
        deadline: Instant,
    ) -> Result<HeldClaim, ConnectRefusal> {
        let peer = from.address;
        self.authorizer.drop_reserved_will(&mut request, peer);

        // Step 1: These checks are cheap, so they come before any password is hashed.
        if self.sockets.is_draining() {
            return Err(ConnectRefusal::ShuttingDown);
        }
        let incarnation = self.lease.serving().ok_or(ConnectRefusal::NotServing)?;

        // Step 3 uses `capacity_request` to check again that this node has capacity for the client.
        let mut capacity_request = self.overload.check(&request, from).await?;

        // Step 2: Users and policies may change during the login. Step 9 compares the version of the access rules to
        // detect that.
        let access_version = self.admission.access_version();

        // An operator can have logins checked again. That check would not find this login among the connections yet, so
        // the token marks it as in progress until this function returns.
        let _login_token = self.access.logins.begin();

        // `overload.authenticate` runs the login, and gives it a short timeout if too many logins are in progress.
        let login = Box::pin(self.authorizer.admit(&mut request, from, verified, rejection));
        let (account, identity, _counted_as_in_flight) =
            self.overload.authenticate(login).await.inspect_err(|refusal| {
                if matches!(refusal, ConnectRefusal::Busy | ConnectRefusal::RateExceeded) {
                    // Count the logins that are rejected for lack of capacity, and not for their credentials.
                    self.registry.activity.record_rejected_login();
                }
            })?;

        // A client id rule may have changed the id during the login.
        capacity_request.client_id.clone_from(&request.client_id);

        // The login may carry rules that rewrite the client's messages. They also apply to its will.
        if let Some(will) = &mut request.will
            && let Some(modifiers) = Modifiers::of(&account, &request.client_id, peer.ip())
            && let Some(modified) = modifiers.rewrite_message(&will.message)
        {
            will.message = modified;
        }

        // Step 3: `overload.admit` polls the future `claim` only once this CONNECT has a slot. The large futures are
        // boxed inside it, so that a waiting CONNECT uses little memory.
        let authorized = AuthorizedConnect { request, account, identity, peer, incarnation, access_version };
        let writes_committed = Notify::new();
        let claim = async {
            // A drain may have begun during the wait for the slot.
            if self.sockets.is_draining() {
                return Err(ConnectRefusal::ShuttingDown);
            }

            let held = Box::pin(self.claim_and_register(authorized, rejection, &writes_committed)).await?;
            Box::pin(self.auto_subscriber.subscribe(held.connection())).await?;

            // The CONNECT is accepted. Until now, dropping `held` would have discarded the will. Clear that drop
            // reason, so that a lost connection publishes its will.
            Ok(held.with_drop_reason(None))
        };

        // The slot is freed early when `claim_and_register` notifies `writes_committed`.
        self.overload.admit(&capacity_request, deadline, writes_committed.notified(), claim).await
    }

    /// Runs steps 4 to 10 of the module comment. Notifies `writes_committed` after their last write to Raft, which
    /// frees the slot for another CONNECT.
    async fn claim_and_register(
        self: &Arc<Self>,
        authorized: AuthorizedConnect,
        rejection: &RejectionReason,
        writes_committed: &Notify,
    ) -> Result<HeldClaim, ConnectRefusal> {
        let AuthorizedConnect { request, account, identity, peer, incarnation, access_version } = authorized;

        // Step 4: Take the connect lock. It also keeps two CONNECTs from seeing the same count of takeovers.
        let connect_lock = self
            .registry
            .acquire_connect_lock(&request.client_id, self.config.client_connects_waiting)
            .await
            .map_err(|_| ConnectRefusal::Busy)?;
        let client_id = request.client_id.clone();
        self.check_takeover_limit(&client_id, peer)?;

        // Step 5: Commit the claim.
        let mut session_request = SessionRequest::from_connect(&request, &account, peer.ip());
        let claimed_at = self.lease.now();
        let granted = self.claim(&client_id, || self.claim_details(&request, &account, peer, identity.is_bound)).await;
        let granted = granted.map_err(refusal_for_claim_error)?;

        // Copy what the later steps need, so that the request, with its password and will payload, can be dropped.
        let is_persistent = request.session_expiry_s > 0;
        let previous_wills = self.wills.previous_wills(&client_id, &granted, request.will.as_ref(), is_persistent);
        let own_will = OwnWill::of(&request);
        let will_topic = request.will.as_ref().map(|will| hash_of_topic(&will.message.topic));
        let keep_alive_s = request.keep_alive_s;
        let protocol = request.protocol;

        // A rejected CONNECT must not publish its will. If a later step fails, releasing the claim with this reason
        // discards the will. It is `None` if there is no will to discard.
        let discard_reason = will_discarding_reason(&request);
        drop(request);

        // Count a takeover if the claim has displaced another connection. That connection may be on another node, so
        // the takeover is not known before the claim. The result of `admit` is ignored: step 4 of a later CONNECT
        // enforces the limit.
        if granted.displaced.is_some() {
            self.takeovers.admit(&client_id, self.config.client_takeovers_per_minute, self.lease.now());
        }

        // Until a connection owns the claim, this guard releases it on an error or a cancellation.
        let claim_guard = UnattachedClaim::new(&*self.store, client_id.clone(), granted.epoch, discard_reason);

        // Step 6: The device identity may have been disabled since the login. The stored session may belong to a
        // deleted user who had the same name.
        self.authorizer.confirm_identity(&client_id, granted.epoch, &account, identity.has_identity, rejection).await?;
        if continues_earlier_session(&granted) && self.admission.last_deletion(&account.username).is_some() {
            Box::pin(self.delete_inbox_of_deleted_user(&client_id)).await?;
        }

        // Step 7: Attach the inbox. This is the last write to Raft except for auto-subscriptions, so free the slot for
        // the next CONNECT.
        let inbox = self.attacher.attach(&mut session_request, &granted, incarnation).await?;
        let inbox_session = inbox.as_ref().map(|inbox| inbox.session.clone());
        writes_committed.notify_one();

        // Step 8: Subscribers must see an old "offline" will before this connection's "online" message. If the wills
        // are not published in time, the CONNECT continues, and the client's publishes wait for `late_wills` instead.
        // `will_guard` holds a publish back from any node that may still deliver an old will.
        let will_guard = previous_wills.guard();
        let late_wills = self.wills.wait_before_connack(previous_wills, &granted).await;

        // There is no await from here on, so dropping the future cannot leak the claim.
        claim_guard.mark_attached();

        // Step 9: Create the session, unless the inbox has provided one.
        let connection_number = self.registry.next_number();
        let (session, uses_inbox_session) =
            self.open_session(session_request, inbox_session, connection_number, &client_id, &granted);

        // A new inbox also provides a session, but the client must not be told that its old one is present.
        let session_present = uses_inbox_session && inbox.as_ref().is_none_or(|inbox| inbox.resumed);
        let read_checks = self.read_checks.select(&account, &session, session_present);

        // While a claim is recent, this node routes to the client without looking up its location (`locations/mod.rs`).
        // That is safe only for a claim with a history, because later claims then notify this node of a takeover.
        let claim_time = if granted.history.is_some() { Some(claimed_at) } else { None };
        let params = ConnectionParams {
            number: connection_number,
            client_id,
            epoch: granted.epoch,
            incarnation,
            account,
            address: peer,
            protocol,
            session,
            keep_alive_s,
        };

        let connection = Arc::new(
            Connection::new(params, self.lease.clone(), self.metrics.clone())
                .with_will_guard(will_guard)
                .with_will_topic(will_topic)
                .with_claim_time(claim_time)
                .with_read_checks(read_checks),
        );

        let replaced = self.register(&connect_lock, &connection, discard_reason)?;
        drop(connect_lock);
        close_replaced_connection(replaced);

        // Permissions may have changed since the session's last connection, or since this CONNECT was authorized.
        let has_changed = self.admission.access_version() != access_version;
        if session_present || has_changed || self.admission.is_credential_replaced(&connection.account) {
            self.access.recheck(&connection);
        }
        if let Some(inbox) = inbox {
            self.attacher.finish_attach(&connection, &inbox);
        }

        // Step 10: The lease may have ended, or a drain begun, during any of the waits above.
        let held = self.confirm_still_serving(connection, session_present, &granted, incarnation, discard_reason)?;
        Ok(held.with_wills(own_will, late_wills))
    }

    /// Returns the session for a new connection, and true if that is `inbox_session` and not a newly created one.
    fn open_session(
        &self,
        request: SessionRequest,
        inbox_session: Option<Arc<ClientSession>>,
        connection_number: u64,
        client_id: &ClientId,
        granted: &ClaimGranted,
    ) -> (Arc<ClientSession>, bool) {
        let ends_with_connection = request.attach_params.session_expiry_s == 0;
        let (session, uses_inbox_session) =
            self.sessions.resume_or_create(request, inbox_session, connection_number, granted.epoch);

        // A node that held the client's previous connection may not know of the takeover yet, and would not forward
        // messages here. Start to collect the confirmations of those nodes, which a SUBACK may have to wait for. For a
        // session with an inbox, step 7 has started this. A persistent session whose `inbox_session` could not be
        // resumed exists only in memory, and collects no confirmations.
        if ends_with_connection && !uses_inbox_session {
            session.revocations.start(&*self.store, client_id, granted);
        }

        (session, uses_inbox_session)
    }

    /// Rejects a client id that has been taken over too often in this minute. Call it under the id's connect lock.
    fn check_takeover_limit(&self, client_id: &ClientId, peer: SocketAddr) -> Result<(), ConnectRefusal> {
        if self.takeovers.is_exhausted(client_id, self.config.client_takeovers_per_minute, self.lease.now()) {
            self.metrics.record_limit_hit("client_takeovers_per_minute");
            self.log_contention(client_id, peer);
            return Err(ConnectRefusal::Flapping);
        }

        Ok(())
    }

    /// Makes the connection the current one of its client id on this node, and returns the one that it replaces. On
    /// failure, detaches the connection from its session and leaves no claim behind.
    fn register(
        &self,
        connect_lock: &ConnectLock,
        connection: &Arc<Connection>,
        discard_reason: Option<DisconnectReason>,
    ) -> Result<Option<Arc<Connection>>, ConnectRefusal> {
        let replaced = match connect_lock.register(connection, self.limits.connections_max()) {
            Ok(replaced) => replaced,
            Err(RegisterError::AlreadyEnded) => {
                // The claim ended while this CONNECT waited, so there is nothing to release.
                self.sessions.detach_connection(connection);
                return Err(ConnectRefusal::Displaced);
            }
            Err(RegisterError::LimitReached) => {
                self.metrics.record_limit_hit("connections");
                self.sessions.detach_connection(connection);

                // Release the claim without waiting for the commit. `discard_reason` keeps the will from being
                // published.
                let reason = discard_reason.unwrap_or(DisconnectReason::QuotaExceeded);
                drop(self.store.release(connection.client_id.clone(), connection.epoch, reason));
                return Err(ConnectRefusal::TooManyConnections);
            }
        };

        self.update_online_gauge();
        self.metrics.record_connect(self.registry.online_count());
        self.expiries.track(connection, &connection.account);
        Ok(replaced)
    }

    /// Logs the addresses that compete for a client id, at most once a minute per id.
    fn log_contention(&self, client_id: &ClientId, new_address: SocketAddr) {
        let logs_per_minute = 1;
        if !self.contention_log_limit.admit(client_id, logs_per_minute, self.lease.now()) {
            return;
        }

        let holder = match self.registry.connection_of(client_id) {
            Some(connection) => connection.source.to_string(),
            None => "a client on another node".to_owned(),
        };

        // `comes` is the address of the rejected CONNECT, and `holds` is that of the current connection.
        tracing::warn!(
            %client_id,
            comes = %new_address,
            holds = holder,
            "two devices appear to share one client id and keep disconnecting each other"
        );
    }

    /// Finishes a CONNECT whose connection is registered. Releases the claim instead if the node is draining, or the
    /// incarnation that made the claim has ended. `discard_reason` is the release reason that discards the will.
    fn confirm_still_serving(
        self: &Arc<Self>,
        connection: Arc<Connection>,
        session_present: bool,
        granted: &ClaimGranted,
        incarnation: Incarnation,
        discard_reason: Option<DisconnectReason>,
    ) -> Result<HeldClaim, ConnectRefusal> {
        tracing::debug!(client_id = %connection.client_id, epoch = %granted.epoch, "claim granted");
        let held = HeldClaim::new(self.clone(), connection, session_present);

        if self.lease.has_ended(incarnation) {
            // `discard_reason` is not used here. The cluster fences an incarnation that has ended, and that fence ends
            // all its claims as for a lost node.
            held.release(DisconnectReason::NodeLost);
            return Err(ConnectRefusal::LeaseLost);
        }
        if self.sockets.is_draining() {
            held.release(discard_reason.unwrap_or(DisconnectReason::ServerShutdown));
            return Err(ConnectRefusal::ShuttingDown);
        }

        // The auto-subscriptions can still fail the CONNECT. Dropping `held` must then discard the will.
        Ok(held.with_drop_reason(discard_reason))
    }

    /// Builds what the claim stores. It includes the will, so that another node can publish it if this one fails.
    fn claim_details(
        &self,
        request: &ConnectRequest,
        account: &Account,
        peer: SocketAddr,
        is_bound: bool,
    ) -> ClaimDetails {
        let will = request.will.clone().map(|will| {
            let will = self.enricher.enrich_will(&request.client_id, account, will);
            // Add the user's identity, so that the permission can be checked again when the will is due.
            self.wills.attach_owner(will, &request.client_id, account, peer.ip())
        });

        ClaimDetails {
            client_id: request.client_id.clone(),
            username: account.username.clone(),
            protocol: request.protocol,
            clean_start: request.clean_start,
            keep_alive_s: request.keep_alive_s,
            session_expiry_s: request.session_expiry_s,
            peer: peer.to_string(),
            // If this is true, the claim reserves the client id against other users.
            bind_account: is_bound,
            will,
        }
    }
}

/// Returns true if the claim resumes a session. A session is identified by the epoch at which it began, so a new
/// session has the epoch of this claim.
fn continues_earlier_session(granted: &ClaimGranted) -> bool {
    granted.session.is_some_and(|first_epoch| first_epoch != granted.epoch)
}

/// Closes a local connection that was taken over. A connection on another node learns of its takeover from the store.
fn close_replaced_connection(replaced: Option<Arc<Connection>>) {
    if let Some(replaced) = replaced {
        replaced.mark_claim_ended();
        replaced.request_close(CloseReason::Takeover);
    }
}

fn refusal_for_claim_error(error: ClaimError) -> ConnectRefusal {
    match error {
        // `Deferred` does not occur here, because `TakeoverCoordinator::claim` retries a deferred claim.
        ClaimError::Unavailable | ClaimError::Deferred(_) => ConnectRefusal::Unavailable,
        ClaimError::NotServing => ConnectRefusal::NotServing,
        ClaimError::Displaced => ConnectRefusal::Displaced,
        ClaimError::OtherAccount => ConnectRefusal::OtherAccount,
        ClaimError::Busy => ConnectRefusal::Busy,
        ClaimError::TooLarge => ConnectRefusal::WillTooLarge,
    }
}
