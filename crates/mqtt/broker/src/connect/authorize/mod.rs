//! The checks of a CONNECT that run before this node claims the client id, and the check of a device identity after
//! the claim.

pub(crate) mod client_id;
pub(crate) mod enhanced;

use crate::{
    config::BrokerConfig,
    connect::{
        authorize::{client_id::ClientIdSelector, enhanced::VerifiedAccount},
        flapping::FlappingLimit,
    },
    connection::{expiry::CredentialExpiries, peer::Peer, registry::Registry, sockets::Sockets},
    diagnostics::{
        denials::{Denial, Requester, reserved_topic},
        refusals::{DeniedClient, RefusalLog},
    },
    instance_limits::InstanceLimits,
    metrics::{DropReason, Metrics},
    permissions::{Permissions, is_reserved},
    resources::Resources,
};
use rollcall_contracts::{
    Account, Admission, AuthError, CapacityLimit, ClientIdDenial, ClientIdUsage, ConnectPermission, DeviceIdentities,
    EnhancedAuthenticator, LeaseGate, PresenceStore, PresentedCredentials, RateLimitedPacket, RefusedAction,
    RejectionReason, Role, attempted_name,
};
use rollcall_session::{ConnectRefusal, ConnectRequest};
use rollcall_types::{ClientId, Epoch, Will};
use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

/// Counts one CONNECT as in flight until it is dropped.
pub(super) struct InFlightConnect<'a>(&'a ConnectAuthorizer);

/// What the claim needs to know of the client id's device identity.
#[derive(Clone, Copy)]
pub(super) struct IdentityCheck {
    pub(super) has_identity: bool,
    /// True if another user's connection or session makes the claim fail.
    pub(super) is_bound: bool,
}

/// Checks the rate limits, credentials and permissions of a CONNECT.
pub struct ConnectAuthorizer {
    pub client_ids: ClientIdSelector,
    config: Arc<BrokerConfig>,
    metrics: Arc<Metrics>,
    lease: Arc<dyn LeaseGate>,
    admission: Arc<dyn Admission>,
    store: Arc<dyn PresenceStore>,
    registry: Arc<Registry>,
    sockets: Arc<Sockets>,
    expiries: Arc<CredentialExpiries>,
    limits: Arc<InstanceLimits>,
    refusals: Arc<RefusalLog>,
    authenticators: Vec<Arc<dyn EnhancedAuthenticator>>,
    identities: Option<Arc<dyn DeviceIdentities>>,
    flapping: FlappingLimit,
    connects_in_flight: AtomicUsize,
}

impl ConnectAuthorizer {
    pub(crate) fn new(
        resources: &Resources,
        limits: &Arc<InstanceLimits>,
        authenticators: Vec<Arc<dyn EnhancedAuthenticator>>,
        identities: Option<Arc<dyn DeviceIdentities>>,
        client_ids: ClientIdSelector,
    ) -> Arc<Self> {
        Arc::new(ConnectAuthorizer {
            client_ids,
            config: resources.config.clone(),
            metrics: resources.metrics.clone(),
            lease: resources.lease.clone(),
            admission: resources.admission.clone(),
            store: resources.store.clone(),
            registry: resources.registry.clone(),
            sockets: resources.sockets.clone(),
            expiries: resources.expiries.clone(),
            limits: limits.clone(),
            refusals: resources.refusals.clone(),
            authenticators,
            identities,
            flapping: FlappingLimit::default(),
            connects_in_flight: AtomicUsize::default(),
        })
    }

    /// Runs all checks before the claim: rate limits, connection limits, credentials and permissions. A client id
    /// rule may change the request's client id.
    pub(super) async fn admit(
        &self,
        request: &mut ConnectRequest,
        from: &Peer,
        verified: Option<VerifiedAccount>,
        rejection: &RejectionReason,
    ) -> Result<(Arc<Account>, IdentityCheck, InFlightConnect<'_>), ConnectRefusal> {
        // Apply the connect rate limit before checking credentials, so that a connect storm does not cost one password
        // hash per attempt. A CONNECT from a blocked IP address costs no hash and must not use up the limit, so it
        // counts only if it authenticates.
        // Enhanced authentication, which sets `verified`, has already charged the limit.
        let is_already_charged = verified.is_some();
        let login_name = attempted_name(request.username.as_deref(), request.client_id.as_str());
        let is_blocked = !is_already_charged && self.admission.is_blocked(from.address.ip(), login_name);
        if !is_blocked {
            self.charge_connect(request, is_already_charged)?;
        }

        // Check the connection limit early to avoid wasted work. It is checked again at registration, which catches
        // concurrent CONNECTs.
        let is_local_takeover = self.registry.connection_of(&request.client_id).is_some();
        if !is_local_takeover {
            self.limits.record_demand(CapacityLimit::Connections, 1);
        }
        if !is_local_takeover && self.registry.online_count() >= self.limits.connections_max() {
            self.metrics.record_limit_hit("connections");
            return Err(ConnectRefusal::TooManyConnections);
        }

        let in_flight = InFlightConnect::enter(self)?;
        let account = self.authorize(request, from, verified, rejection).await?;

        // The CONNECT from a blocked address has authenticated, so it counts toward the rate limit now.
        if is_blocked {
            self.charge_connect(request, is_already_charged)?;
        }

        let identity = self.check_identity(&request.client_id, &account, rejection).await?;
        if account.role == Role::Viewer {
            Box::pin(self.check_viewer_id(&request.client_id, &account, identity.has_identity, rejection)).await?;
        }

        // Count only authorized CONNECTs, so that an attacker cannot lock a client out by using its id.
        if !self.flapping.admit(&request.client_id, self.config.client_connects_per_minute, self.lease.now()) {
            self.metrics.record_limit_hit("client_connects_per_minute");
            return Err(ConnectRefusal::Flapping);
        }

        Ok((account, identity, in_flight))
    }

    /// Checks the client id's device identity. This runs before the claim, which would disconnect the device or end its
    /// session.
    async fn check_identity(
        &self,
        client_id: &ClientId,
        account: &Account,
        rejection: &RejectionReason,
    ) -> Result<IdentityCheck, ConnectRefusal> {
        let rules = self.admission.client_id_rules();

        // A client that has logged in with its device identity has just been checked by the authenticator.
        let has_token = account.device_properties.is_some();
        let Some(identities) = self.identities.as_ref().filter(|_| !has_token) else {
            return Ok(IdentityCheck { has_identity: has_token, is_bound: rules.binds(account, None) });
        };

        let usage = |identity: Result<_, _>| {
            Ok(ClientIdUsage { identity: identity.map_err(|_| ConnectRefusal::AccountsUnavailable)?, holder: None })
        };

        // The weaker read may miss a recent change, so it decides neither a reservation nor a rejection.
        let recent =
            if rules.identities_reserve { None } else { Some(usage(identities.get_before_claim(client_id).await)?) };
        let usage = match recent.filter(|recent| rules.check(account, recent).is_ok()) {
            Some(recent) => recent,
            None => usage(identities.get(client_id).await)?,
        };

        self.check_client_id(account, &usage, rejection)?;
        let identity = usage.identity.as_ref();
        Ok(IdentityCheck { has_identity: identity.is_some(), is_bound: rules.binds(account, identity) })
    }

    /// Keeps a viewer from a device's client id, where its connection would change the device's status.
    async fn check_viewer_id(
        &self,
        client_id: &ClientId,
        account: &Account,
        has_identity: bool,
        rejection: &RejectionReason,
    ) -> Result<(), ConnectRefusal> {
        let last_claim = self.store.last_claim(client_id.clone()).await;
        let last_claim = last_claim.map_err(|_| ConnectRefusal::AccountsUnavailable)?;

        // A device that has never connected is often named like its user.
        let names_other_user = client_id.as_str() != account.username && self.admission.has_user(client_id.as_str());
        if !has_identity && !names_other_user && last_claim.is_none_or(|claim| *claim.username == account.username) {
            return Ok(());
        }

        let refusal = ConnectRefusal::OtherAccount;
        let cause = "a viewer cannot use the client id of a device identity or of another user; choose another id";
        let Denial { why, detail } = Denial::new(RefusedAction::Connect, refusal.name(), None, cause.to_owned());
        rejection.set_denied(why, detail);
        Err(refusal)
    }

    /// Checks that the user may use the client id, and records the reason in `rejection` if not.
    fn check_client_id(
        &self,
        account: &Account,
        usage: &ClientIdUsage,
        rejection: &RejectionReason,
    ) -> Result<(), ConnectRefusal> {
        self.admission.client_id_rules().check(account, usage).map_err(|denial| {
            let refusal = match denial {
                ClientIdDenial::Disabled => ConnectRefusal::NotAuthorized,
                ClientIdDenial::Reserved | ClientIdDenial::Assigned | ClientIdDenial::OtherUser => {
                    ConnectRefusal::OtherAccount
                }
            };

            let Denial { why, detail } =
                Denial::new(RefusedAction::Connect, refusal.name(), None, denial.description().to_owned());
            rejection.set_denied(why, detail);
            refusal
        })
    }

    /// Checks the client's device identity again, after the claim. Disabling an identity ends the device's claim, but a
    /// change between the login and the claim finds no claim to end.
    pub(super) async fn confirm_identity(
        &self,
        client_id: &ClientId,
        claim_epoch: Epoch,
        account: &Account,
        had_identity: bool,
        rejection: &RejectionReason,
    ) -> Result<(), ConnectRefusal> {
        let Some(identities) = &self.identities else { return Ok(()) };
        let identity = if had_identity {
            identities.get_after_claim(client_id, claim_epoch).await
        } else {
            // An identity may have been created while the login waited. This weaker read finds it, without making every
            // CONNACK wait for a replica.
            identities.get_before_claim(client_id).await
        };
        let identity = identity.map_err(|_| ConnectRefusal::AccountsUnavailable)?;

        let logged_in_as_device = account.device_properties.is_some();
        let is_enabled = identity.as_ref().is_some_and(|identity| identity.enabled);
        if logged_in_as_device && !is_enabled {
            rejection.set("the device identity was disabled or deleted during the login");
            return Err(ConnectRefusal::BadCredentials);
        }

        if account.has_lost_device_key(identity.as_ref()) {
            rejection.set("the key of the device identity was replaced during the login");
            return Err(ConnectRefusal::BadCredentials);
        }

        self.check_client_id(account, &ClientIdUsage { identity, holder: None }, rejection)
    }

    /// Drops a will whose topic is reserved for the broker, as a message to that topic would be dropped. The client is
    /// still accepted, because bridges of other brokers set a `$SYS` will by default.
    pub(super) fn drop_reserved_will(&self, request: &mut ConnectRequest, peer: SocketAddr) {
        if let Some(will) = request.will.take_if(|will| is_reserved(&will.message.topic)) {
            let client_id = Some(request.client_id.as_str());
            let username = request.username.as_deref();
            let denial = reserved_topic(RefusedAction::Will, "will_ignored", &will.message.topic);
            let client = DeniedClient { address: peer.to_string(), client_id, username };
            self.refusals.record(client, denial.with_consequence("the will was ignored"));
            self.metrics.record_dropped(DropReason::NotAuthorized);
        }
    }

    /// Counts a CONNECT toward the cluster-wide rate limits. `is_charged` is true if it was already counted toward the
    /// general connect limit.
    fn charge_connect(&self, request: &ConnectRequest, is_charged: bool) -> Result<(), ConnectRefusal> {
        if !is_charged {
            self.admission.admit(RateLimitedPacket::Connects).map_err(|_| ConnectRefusal::RateExceeded)?;
        }
        if request.will.is_some() {
            self.admission.admit(RateLimitedPacket::WillConnects).map_err(|_| ConnectRefusal::RateExceeded)?;
        }

        Ok(())
    }

    /// Authenticates the client unless it is already `verified`. Then checks that it may connect, and may publish its
    /// will.
    async fn authorize(
        &self,
        request: &mut ConnectRequest,
        from: &Peer,
        verified: Option<VerifiedAccount>,
        rejection: &RejectionReason,
    ) -> Result<Arc<Account>, ConnectRefusal> {
        let peer = from.address;
        let is_verified = verified.is_some();
        let mut account = match verified {
            Some(VerifiedAccount(account)) => account.with_certificate(from.certificate.as_ref()),
            None => self.authenticate(request, from, rejection).await?,
        };

        // A certificate, a token or a login's permissions can be bound to a client id, so the authenticators must also
        // accept the corrected one. Enhanced authentication does not depend on the id.
        if self.correct_client_id(&account, request, rejection)? && !is_verified {
            let confirmed = Box::pin(self.authenticate(request, from, rejection)).await?;
            if confirmed.username != account.username {
                rejection.set("the credentials belong to another user once a client id rule is applied");
                return Err(ConnectRefusal::BadCredentials);
            }

            account = confirmed;
        }

        if self.has_blocked_certificate(from) {
            return Err(ConnectRefusal::RevokedCertificate);
        }

        let client_id = request.client_id.as_str();
        let requester = Requester {
            admission: &*self.admission,
            account: &account,
            client_id,
            source: peer.ip(),
            migrated_to: None,
        };
        let deny = |refusal, Denial { why, detail }| {
            rejection.set_denied(why, detail);
            Err(refusal)
        };

        match self.admission.may_connect(&account, Some(client_id), peer.ip()) {
            ConnectPermission::Allowed => {}
            ConnectPermission::Denied => return deny(ConnectRefusal::NotAuthorized, requester.connect_denied()),
            ConnectPermission::Blocked => return deny(ConnectRefusal::Blocked, requester.connect_denied()),
        }

        if let Some(Will { message, .. }) = &request.will
            && !self.admission.may_publish(&account, client_id, message, peer.ip())
        {
            return deny(ConnectRefusal::NotAuthorized, requester.will_denied(message));
        }
        Ok(account)
    }

    /// Gives the request the client id that the rules define for its authenticated user. Returns true if it changed.
    fn correct_client_id(
        &self,
        account: &Account,
        request: &mut ConnectRequest,
        rejection: &RejectionReason,
    ) -> Result<bool, ConnectRefusal> {
        match self.client_ids.correction(account, request) {
            Ok(None) => Ok(false),
            Ok(Some(client_id)) => {
                rejection.set_client_id(&client_id);
                request.replace_client_id(client_id);
                Ok(true)
            }
            Err(why) => {
                let refusal = ConnectRefusal::NotAuthorized;
                let Denial { why, detail } = Denial::new(RefusedAction::Connect, refusal.name(), None, why.to_owned());
                rejection.set_denied(why, detail);
                Err(refusal)
            }
        }
    }

    fn has_blocked_certificate(&self, from: &Peer) -> bool {
        from.certificate.as_deref().is_some_and(|certificate| self.admission.is_certificate_blocked(certificate))
    }

    async fn authenticate(
        &self,
        request: &ConnectRequest,
        from: &Peer,
        rejection: &RejectionReason,
    ) -> Result<Arc<Account>, ConnectRefusal> {
        let presented = PresentedCredentials {
            client_id: request.client_id.as_str(),
            username: request.username.as_deref(),
            password: request.password.as_ref().map(|password| password.0.as_slice()),
            source: from.address.ip(),
            certificate: from.certificate.as_ref(),
            user_properties: &request.user_properties,
            rejection: Some(rejection),
        };

        self.admission.authenticate_mqtt(&presented).await.map_err(|error| match error {
            // The response is the same as after a correct password, so it does not confirm a guess.
            AuthError::Rejected if self.has_blocked_certificate(from) => ConnectRefusal::RevokedCertificate,
            AuthError::Rejected => ConnectRefusal::BadCredentials,
            AuthError::Expired => ConnectRefusal::ExpiredCredentials,
            AuthError::TooManyFailures { .. } => ConnectRefusal::TooManyFailures,
            AuthError::Busy => ConnectRefusal::Busy,
            AuthError::Unavailable => ConnectRefusal::AccountsUnavailable,
        })
    }
}

impl<'a> InFlightConnect<'a> {
    fn enter(authorizer: &'a ConnectAuthorizer) -> Result<Self, ConnectRefusal> {
        // The guard exists first, so that it also undoes the increment for a rejected CONNECT.
        let guard = InFlightConnect(authorizer);
        let others_in_flight = authorizer.connects_in_flight.fetch_add(1, Ordering::SeqCst);
        if others_in_flight >= authorizer.config.connects_waiting { Err(ConnectRefusal::Busy) } else { Ok(guard) }
    }
}

impl Drop for InFlightConnect<'_> {
    fn drop(&mut self) {
        self.0.connects_in_flight.fetch_sub(1, Ordering::SeqCst);
    }
}
