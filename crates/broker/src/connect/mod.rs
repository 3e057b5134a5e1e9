//! The way of a CONNECT on its node: admission, turn, claim, and is it still so?

pub(crate) mod connection;
mod deleted_users;
pub(crate) mod disconnect_order;
pub(crate) mod displaced_wills;
pub(crate) mod enhanced;
pub(crate) mod expiry;
pub(crate) mod flapping;
pub(crate) mod held_claim;
pub(crate) mod peer;
pub(crate) mod pending_sockets;
pub(crate) mod registry;
pub(crate) mod sockets;
mod untaken_wills;
mod will_permission;

use crate::{
    Broker, Connection, HeldClaim, Peer,
    client_session::{ClientSession, Served},
    connect::{
        connection::Identity,
        enhanced::Proved,
        registry::{ConnectLock, NotEntered},
    },
    handover::fetch::{Before, FreshClaim, Here},
    inboxes::attach::BEGAN_ELSEWHERE,
    metrics::{DropReason, Metrics},
    publish::is_reserved,
    sessions::SessionRequest,
};
use rollcall_contracts::{
    Account, AuthError, CapacityLimit, ClaimError, ClaimGranted, ConnectPermission, Presented, Rated, name_tried, trace,
};
use rollcall_presence::ClaimDetails;
use rollcall_session::{ConnectRefusal, ConnectRequest, Order};
use rollcall_types::{ClientId, DisconnectReason, Incarnation, PartitionId, Will};
use std::{
    net::SocketAddr,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tracing::Instrument as _;

impl Broker {
    /// Admits a valid CONNECT and claims its client id. Dropping the future (the socket closed) gives everything up;
    /// the store releases a claim under way by itself.
    ///
    /// After `Ok` the caller looks at its socket again, then at the gate at each write.
    ///
    /// # Errors
    /// The refusal for the client, if the connection is not admitted.
    pub async fn connect(
        self: &Arc<Self>,
        request: ConnectRequest,
        peer: impl Into<Peer>,
    ) -> Result<HeldClaim, ConnectRefusal> {
        self.connect_as(request, peer, None).await
    }

    /// The same for a client whose account an exchange has proved, where there is one; the rate was charged before it.
    ///
    /// # Errors
    /// The refusal for the client, if the connection is not admitted.
    pub async fn connect_as(
        self: &Arc<Self>,
        request: ConnectRequest,
        peer: impl Into<Peer>,
        proved: Option<Proved>,
    ) -> Result<HeldClaim, ConnectRefusal> {
        let peer = peer.into();
        let deadline = Duration::from_millis(self.config.connect_deadline_ms);
        let span = trace::begin(None, || {
            let client = request.client_id.as_str();
            let result = tracing::field::Empty;
            tracing::info_span!(target: trace::TRACE, "CONNECT", otel.kind = "server", messaging.client.id = client, result)
        });
        let admitted = self.admit_and_claim(request, &peer, proved).instrument(span.clone());
        let result = match tokio::time::timeout(deadline, admitted).await {
            Ok(result) => result,
            Err(_elapsed) => Err(ConnectRefusal::Unavailable),
        };
        span.record("result", result.as_ref().map_or_else(|refusal| refusal.name(), |_| "accepted"));
        match &result {
            Ok(_) => self.metrics.connected.increment(1),
            Err(refusal) => Metrics::refused(refusal.name()),
        }
        result
    }

    async fn admit_and_claim(
        self: &Arc<Self>,
        mut request: ConnectRequest,
        from: &Peer,
        proved: Option<Proved>,
    ) -> Result<HeldClaim, ConnectRefusal> {
        let peer = from.address;
        self.leave_out_reserved_will(&mut request);
        if self.is_draining() {
            return Err(ConnectRefusal::ShuttingDown);
        }
        let incarnation = self.lease.serving().ok_or(ConnectRefusal::NotServing)?;
        let access_version = self.admission.access_version();
        let (account, _under_way) = self.admit(&request, from, proved).await?;
        let turn = self.registry.take_turn(&request.client_id, self.config.client_connects_waiting).await;
        let turn = turn.map_err(|_| ConnectRefusal::Busy)?;
        let (client_id, keep_alive_s) = (request.client_id.clone(), request.keep_alive_s);
        // With the turn, so that no two of them see the same count. Only the claim reveals a holder on another node.
        let takeovers_max = self.config.client_takeovers_per_minute;
        if self.takeovers.is_used_up(&client_id, takeovers_max, self.lease.now()) {
            self.metrics.limited("client_takeovers_per_minute");
            self.log_contention(&client_id, peer);
            return Err(ConnectRefusal::Flapping);
        }
        let mut session_request = SessionRequest::of(&request, &account, peer.ip());
        let before = self.look_before(&session_request).await?;
        let granted = self.claim(&client_id, || self.details(&request, &account, peer)).await.map_err(refusal)?;
        drop(request);
        if granted.displaced.is_some() {
            self.takeovers.admit(&client_id, takeovers_max, self.lease.now());
        }
        let fresh = FreshClaim::new(self, client_id.clone(), granted.epoch);
        let began = granted.session.filter(|_| self.inbox_log().is_some());
        if began.is_some_and(|began| began != granted.epoch)
            && self.admission.last_deletion(&account.username).is_some()
        {
            Box::pin(self.delete_inbox_of_deleted_user(&client_id)).await?;
        }
        let (turn, inbox) = match began {
            Some(_) => self.open_inbox(&session_request, &before, (granted, incarnation), turn).await?,
            None => (turn, None),
        };
        let (turn, resumable) = match (&inbox, began) {
            (Some(inbox), _) => (turn, Some(inbox.session.clone())),
            (None, None | Some(BEGAN_ELSEWHERE)) => {
                self.session_to_resume(&session_request, before, &granted, turn).await?
            }
            (None, Some(_)) => {
                session_request.terms.session_expiry_s = 0;
                (turn, None)
            }
        };
        self.await_displaced_will(&client_id, &granted).await;
        fresh.entered();
        // From here to the end nothing waits, so that a dropped future cannot leave a claim behind.
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        let served = Served { epoch: granted.epoch, incarnation };
        let (session, goes_on) = self.session_for(session_request, resumable, number, served);
        let session_present = goes_on && inbox.as_ref().is_none_or(|inbox| inbox.resumed);
        let connection = Arc::new(Connection::new(
            Identity {
                number,
                client_id,
                epoch: granted.epoch,
                incarnation,
                account,
                source: peer.ip(),
                session,
                keep_alive_s,
            },
            self,
        ));
        let displaced = match turn.enter(&connection, self.limits.connections()) {
            Ok(displaced) => displaced,
            Err(NotEntered::AlreadyEnded) => {
                self.leave_session(&connection);
                return Err(ConnectRefusal::Displaced);
            }
            Err(NotEntered::TooMany) => {
                self.metrics.limited("connections");
                self.leave_session(&connection);
                drop(self.store.release(connection.client_id.clone(), granted.epoch, DisconnectReason::QuotaExceeded));
                return Err(ConnectRefusal::TooManyConnections);
            }
        };
        self.count_sessions();
        self.expiries.watch(&connection, &connection.account);
        drop(turn);
        notify_displaced(displaced);
        // What was allowed when the session last had a connection, or when this one was let in, may be no more.
        if session_present || self.admission.access_version() != access_version {
            self.recheck(&connection);
        }
        if let Some(inbox) = inbox {
            self.go_on_with(&connection, &inbox);
        }
        self.still_ours(connection, session_present, &granted, incarnation)
    }

    /// Rates, limits, credentials and permissions: everything that this node decides alone.
    async fn admit(
        &self,
        request: &ConnectRequest,
        from: &Peer,
        proved: Option<Proved>,
    ) -> Result<(Arc<Account>, UnderWay<'_>), ConnectRefusal> {
        // Rate before credentials: a storm must not cost a hash each. An address that failed too often costs none, and
        // must not use up the rate of the others: of it only those are charged that come in all the same.
        let is_charged = proved.is_some();
        let name = name_tried(request.username.as_deref(), request.client_id.as_str());
        let is_blocked = !is_charged && self.admission.is_blocked(from.address.ip(), name);
        if !is_blocked {
            self.charge_connect(request, is_charged)?;
        }
        // Before anything is spent on it; what comes at the same moment is counted when it enters.
        let replaces = self.registry.connection_of(&request.client_id).is_some();
        if !replaces {
            self.limits.ask(CapacityLimit::Connections, 1);
        }
        if !replaces && self.registry.online() >= self.limits.connections() {
            self.metrics.limited("connections");
            return Err(ConnectRefusal::TooManyConnections);
        }
        let under_way = UnderWay::enter(self)?;
        let account = self.authorize(request, from, proved).await?;
        if is_blocked {
            self.charge_connect(request, is_charged)?;
        }
        // Counted for who may connect as this client alone: nobody else can keep it out by its id.
        if !self.flapping.admit(&request.client_id, self.config.client_connects_per_minute, self.lease.now()) {
            self.metrics.limited("client_connects_per_minute");
            return Err(ConnectRefusal::Flapping);
        }
        Ok((account, under_way))
    }

    /// Only the broker publishes under its own topics, so a will there is dropped as a message would be. Its client comes in:
    /// bridges of other brokers bring one for `$SYS` by default.
    fn leave_out_reserved_will(&self, request: &mut ConnectRequest) {
        if let Some(will) = request.will.take_if(|will| is_reserved(&will.message.topic)) {
            tracing::debug!(client_id = %request.client_id, topic = %will.message.topic, "a will for a reserved topic is left out");
            self.metrics.dropped(DropReason::NotAuthorized);
        }
    }

    /// Says once a minute that a client id goes to and fro, and between whom.
    fn log_contention(&self, client_id: &ClientId, comes: SocketAddr) {
        if self.contention_log_limit.admit(client_id, 1, self.lease.now()) {
            let holds = self.registry.connection_of(client_id).map(|present| present.source.to_string());
            let holds = holds.unwrap_or_else(|| "another node's client".to_owned());
            tracing::warn!(%client_id, %comes, holds, "two devices seem to have one client id: they push each other out");
        }
    }

    /// Charges a CONNECT to the instance's rates; that of all of them may have been charged before.
    fn charge_connect(&self, request: &ConnectRequest, is_charged: bool) -> Result<(), ConnectRefusal> {
        let will = request.will.is_some().then_some(Rated::WillConnects);
        for rated in (!is_charged).then_some(Rated::Connects).into_iter().chain(will) {
            self.admission.admit(rated).map_err(|_| ConnectRefusal::RateExceeded)?;
        }
        Ok(())
    }

    /// What is known before the claim of the session that this CONNECT may resume.
    async fn look_before(&self, session_request: &SessionRequest) -> Result<Before, ConnectRefusal> {
        let here = self.session_here(session_request).await?;
        if session_request.clean_start || (here.is_none() && !self.has_others()) {
            return Ok(Before { here, last: None, partition: PartitionId::default() });
        }
        let on_record =
            self.store.status(session_request.client_id.clone()).await.map_err(|_| ConnectRefusal::Unavailable)?;
        let (last, partition) = (on_record.epoch, on_record.partition);
        let is_elsewhere = last > here.as_ref().map(|(_, served_under)| *served_under);
        let is_kept = session_request.terms.session_expiry_s > 0;
        if is_elsewhere
            && is_kept
            && self.inbox_log().is_none()
            && self.may_be_out_of_reach(&session_request.client_id).await
        {
            return Err(ConnectRefusal::SessionsUnavailable);
        }
        Ok(Before { here, last, partition })
    }

    /// The session of this node that a CONNECT may resume, with the epoch it was last served under. One of another account
    /// is neither resumed nor, where accounts are bound, discarded. One whose client is connected, on whichever
    /// node, is guarded by its claim.
    async fn session_here(&self, session_request: &SessionRequest) -> Result<Here, ConnectRefusal> {
        let is_bound = self.admission.bind_account();
        if session_request.clean_start && !is_bound {
            return Ok(None);
        }
        let session = match self.held_or_kept(&session_request.client_id).await {
            Ok(session) => session,
            // Whoever begins anew is not kept out by a store that cannot be read.
            Err(_) if session_request.clean_start => None,
            Err(_) => return Err(ConnectRefusal::SessionsUnavailable),
        };
        let (serving, now) = (self.lease.serving(), self.lease.now());
        let here = session.and_then(|session| session.resumable(serving, now).map(|epoch| (session, epoch)));
        if is_bound && here.as_ref().is_some_and(|(session, _)| session.username != session_request.username) {
            return Err(ConnectRefusal::OtherAccount);
        }
        Ok(here.filter(|(session, _)| !session_request.clean_start && session.username == session_request.username))
    }

    /// The session that was served under the claim before this one, here or from another node: any other is out of date.
    pub(crate) async fn session_to_resume(
        self: &Arc<Self>,
        session_request: &SessionRequest,
        Before { here, last, partition }: Before,
        granted: &ClaimGranted,
        turn: ConnectLock,
    ) -> Result<(ConnectLock, Option<Arc<ClientSession>>), ConnectRefusal> {
        let last = last.max(granted.displaced.map(|displaced| displaced.epoch));
        match (here, last) {
            _ if session_request.clean_start => {
                self.discard_elsewhere(&session_request.client_id, granted);
                Ok((turn, None))
            }
            (Some((session, served_under)), last) if last.is_none_or(|last| last <= served_under) => {
                Ok((turn, Some(session)))
            }
            (here, Some(last)) => self.fetch_session(session_request, here, (last, partition), granted, turn).await,
            (_, None) => Ok((turn, None)),
        }
    }

    /// The claim is committed and entered: is the lease still the one it was made under?
    fn still_ours(
        self: &Arc<Self>,
        connection: Arc<Connection>,
        session_present: bool,
        granted: &ClaimGranted,
        incarnation: Incarnation,
    ) -> Result<HeldClaim, ConnectRefusal> {
        tracing::debug!(client_id = %connection.client_id, epoch = %granted.epoch, "claim granted");
        let held = HeldClaim::new(self.clone(), connection, session_present);
        if !self.lease.may_serve(incarnation) {
            held.release(DisconnectReason::NodeLost);
            return Err(ConnectRefusal::LeaseLost);
        }
        if self.is_draining() {
            held.release(DisconnectReason::ServerShutdown);
            return Err(ConnectRefusal::ShuttingDown);
        }
        Ok(held)
    }

    async fn authorize(
        &self,
        request: &ConnectRequest,
        from: &Peer,
        proved: Option<Proved>,
    ) -> Result<Arc<Account>, ConnectRefusal> {
        let peer = from.address;
        let account = match proved {
            Some(Proved(account)) => account.with_certificate(from.certificate.as_ref()),
            None => self.authenticate(request, from).await?,
        };
        let client_id = request.client_id.as_str();
        let permission = self.admission.may_connect(&account, Some(client_id), peer.ip());
        match permission {
            ConnectPermission::Allowed => {}
            ConnectPermission::Denied => return Err(ConnectRefusal::NotAuthorized),
            ConnectPermission::Blocked => return Err(ConnectRefusal::Blocked),
        }
        if let Some(Will { message, .. }) = &request.will
            && !self.may_publish(&account, client_id, message, peer.ip())
        {
            return Err(ConnectRefusal::NotAuthorized);
        }
        Ok(account)
    }

    async fn authenticate(&self, request: &ConnectRequest, from: &Peer) -> Result<Arc<Account>, ConnectRefusal> {
        let presented = Presented {
            client_id: request.client_id.as_str(),
            username: request.username.as_deref(),
            password: request.password.as_ref().map(|password| password.0.as_slice()),
            source: from.address.ip(),
            certificate: from.certificate.as_ref(),
            user_properties: &request.user_properties,
        };
        self.admission.authenticate_mqtt(&presented).await.map_err(|error| match error {
            AuthError::Rejected => ConnectRefusal::BadCredentials,
            AuthError::Expired => ConnectRefusal::ExpiredCredentials,
            AuthError::TooManyFailures { .. } => ConnectRefusal::TooManyFailures,
            AuthError::Unavailable => ConnectRefusal::AccountsUnavailable,
        })
    }

    fn details(&self, request: &ConnectRequest, account: &Account, peer: SocketAddr) -> ClaimDetails {
        let will = request.will.clone().map(|will| self.will_to_store(will, &request.client_id, account, peer.ip()));
        ClaimDetails {
            client_id: request.client_id.clone(),
            username: account.username.clone(),
            protocol: request.protocol,
            clean_start: request.clean_start,
            keep_alive_s: request.keep_alive_s,
            session_expiry_s: request.session_expiry_s,
            peer: peer.to_string(),
            bind_account: self.admission.bind_account(),
            will,
        }
    }
}

/// The displaced connection of this node is notified at once; a displaced one elsewhere learns it from the store.
fn notify_displaced(displaced: Option<Arc<Connection>>) {
    if let Some(displaced) = displaced {
        displaced.claim_is_over();
        displaced.order(Order::Takeover);
    }
}

fn refusal(error: ClaimError) -> ConnectRefusal {
    match error {
        ClaimError::Unavailable => ConnectRefusal::Unavailable,
        ClaimError::NotServing => ConnectRefusal::NotServing,
        ClaimError::Displaced => ConnectRefusal::Displaced,
        ClaimError::OtherAccount => ConnectRefusal::OtherAccount,
        ClaimError::Busy => ConnectRefusal::Busy,
        ClaimError::TooLarge => ConnectRefusal::WillTooLarge,
    }
}

/// Counts one CONNECT under way, whatever becomes of it.
struct UnderWay<'a>(&'a Broker);

impl<'a> UnderWay<'a> {
    fn enter(broker: &'a Broker) -> Result<Self, ConnectRefusal> {
        let guard = UnderWay(broker);
        let before = broker.connects_under_way.fetch_add(1, Ordering::SeqCst);
        if before >= broker.config.connects_waiting { Err(ConnectRefusal::Busy) } else { Ok(guard) }
    }
}

impl Drop for UnderWay<'_> {
    fn drop(&mut self) {
        self.0.connects_under_way.fetch_sub(1, Ordering::SeqCst);
    }
}
