//! Applies changes of users, policies and block rules to this node's connections and sessions.
//!
//! A connection that is no longer allowed is closed. A subscription that is no longer allowed is suspended until it is
//! allowed again, and a persistent session keeps its messages meanwhile. No MQTT packet reports that, so at QoS 1 and 2
//! the connection is closed once. Queued messages stay, since they were allowed when they arrived;
//! `connection/read_checks.rs` has the exceptions. Under `auth.filter_at_delivery`, non-shared subscriptions stay active,
//! and each message is checked instead.
//! `access/offline.rs` checks the offline sessions in inboxes.

pub(crate) mod logins;
pub(crate) mod offline;
pub(crate) mod refresh;

use crate::{
    access::logins::Logins,
    client_session::ClientSession,
    connection::{Connection, registry::Registry},
    diagnostics::{
        denials::{ACCOUNT_GONE, CREDENTIAL_REPLACED, Denial, Requester},
        refusals::RefusalLog,
    },
    inboxes::Inboxes,
    instance_limits::InstanceLimits,
    resources::Resources,
    session_events::SessionEvents,
    sessions::Sessions,
    subscriptions::Subscriptions,
};
use rollcall_cluster::{BlockKind, BlockRule, CompiledBlockRules};
use rollcall_contracts::{Admission, ConnectPermission, LeaseGate, PresenceStore, RefusedAction};
use rollcall_session::CloseReason;
use rollcall_types::{ClientId, ClusterTime, Epoch, QoS, Subscription};
use std::{net::IpAddr, sync::Arc};
use tokio::sync::Notify;

/// Number of connections or sessions that are checked before yielding to other tasks.
const RECHECK_BATCH: usize = 64;

/// Applies changes of users and policies to existing connections and sessions.
pub struct AccessEnforcer {
    filter_at_delivery: bool,
    lease: Arc<dyn LeaseGate>,
    store: Arc<dyn PresenceStore>,
    admission: Arc<dyn Admission>,
    registry: Arc<Registry>,
    subscriptions: Arc<Subscriptions>,
    session_events: Arc<SessionEvents>,
    inboxes: Arc<Inboxes>,
    limits: Arc<InstanceLimits>,
    sessions: Arc<Sessions>,
    refusals: Arc<RefusalLog>,
    /// Wakes the task that checks the permissions of offline sessions.
    changed: Notify,
    pub(crate) logins: Logins,
}

impl AccessEnforcer {
    pub(crate) fn new(
        resources: &Resources,
        session_events: &Arc<SessionEvents>,
        inboxes: &Arc<Inboxes>,
        limits: &Arc<InstanceLimits>,
        sessions: &Arc<Sessions>,
    ) -> Arc<Self> {
        Arc::new(AccessEnforcer {
            filter_at_delivery: resources.config.filter_at_delivery,
            lease: resources.lease.clone(),
            store: resources.store.clone(),
            admission: resources.admission.clone(),
            registry: resources.registry.clone(),
            subscriptions: resources.subscriptions.clone(),
            session_events: session_events.clone(),
            inboxes: inboxes.clone(),
            limits: limits.clone(),
            sessions: sessions.clone(),
            refusals: resources.refusals.clone(),
            changed: Notify::default(),
            logins: Logins::new(resources.admission.can_reload_logins()),
        })
    }

    /// Rechecks all connections and sessions on this node. Call it after each access change, one call at a time.
    pub async fn recheck_all(&self) {
        self.changed.notify_one();
        for (done, connection) in self.registry.connections().into_iter().enumerate() {
            self.recheck(&connection);
            if done % RECHECK_BATCH == RECHECK_BATCH - 1 {
                tokio::task::yield_now().await;
            }
        }

        self.limits.update_subscription_gauge();
    }

    /// Closes the connections whose credential has ended without a change of the cluster state: through a changed CA
    /// file or key set, or at the end of an overlap. Their sessions stay, because the cause may be a mistake in one
    /// node's file.
    pub async fn close_untrusted_connections(&self) {
        self.admission.invalidate_cached_logins();

        for connection in self.registry.connections() {
            let certificate = connection.account.revocable_certificate.as_deref();
            if certificate.is_some_and(|certificate| self.admission.is_certificate_blocked(certificate))
                && connection.request_close(CloseReason::NotAuthorized)
            {
                let why = "after a change of client_ca_file, the client's certificate is untrusted or revoked";
                let denial = Denial::new(RefusedAction::Connect, "not_authorized", None, why.into());
                self.refusals.record_for(&connection, denial.with_consequence("the connection was closed"));
            }

            if self.admission.is_credential_replaced(&connection.account) {
                self.close_for_replaced_credential(&connection);
            }

            tokio::task::coop::consume_budget().await;
        }
    }

    /// The session stays, because it belongs to the user and not to the credential.
    pub(crate) fn close_for_replaced_credential(&self, connection: &Connection) {
        if connection.request_close(CloseReason::NotAuthorized) {
            let denial = Denial::new(RefusedAction::Connect, "not_authorized", None, CREDENTIAL_REPLACED.into());
            self.refusals.record_for(connection, denial.with_consequence("the connection was closed"));
        }
    }

    /// Rechecks only the connections that a new block rule matches, which costs much less than [`Self::recheck_all`].
    pub async fn recheck_blocked(&self, rule: &BlockRule) {
        if rule.kind == BlockKind::ClientId && !rule.include.contains(['*', '?']) {
            if let Some(connection) = ClientId::new(&rule.include).ok().and_then(|id| self.registry.connection_of(&id))
            {
                self.recheck(&connection);
            }
            return;
        }

        // The rule is compiled without its end, so any time serves.
        let rule = CompiledBlockRules::new([rule]);
        let now = ClusterTime(0);
        for shard in 0..self.registry.shard_count() {
            for connection in self.registry.connections_in(shard) {
                let id = Some(connection.client_id.as_str());
                let user = &connection.account.username;
                if !connection.is_allowed_from(|ip| rule.find_blocking_rule(id, user, ip.to_canonical(), now).is_none())
                {
                    self.recheck(&connection);
                }

                tokio::task::coop::consume_budget().await;
            }
        }
    }

    /// Applies the block rules and policies to the new address of a connection that has migrated.
    pub fn recheck_after_migration(&self, connection: &Arc<Connection>, address: IpAddr) {
        connection.record_migration(address);
        self.recheck(connection);
    }

    /// Closes the connection if it is no longer allowed, and otherwise suspends and resumes its subscriptions.
    pub(crate) fn recheck(&self, connection: &Arc<Connection>) {
        let account = &connection.account;
        let client_id = &connection.client_id;
        let may_connect = |source| {
            self.admission.may_connect(account, Some(client_id.as_str()), source) == ConnectPermission::Allowed
        };

        let is_known = self.admission.account_exists(account);
        let requester = Requester::of(connection, &*self.admission);
        if !is_known || !connection.is_allowed_from(may_connect) {
            if connection.request_close(CloseReason::NotAuthorized) {
                let denial = match is_known {
                    true => requester.connect_denied(),
                    false => Denial::new(RefusedAction::Connect, "not_authorized", None, ACCOUNT_GONE.into()),
                };
                self.refusals.record_for(connection, denial.with_consequence("the connection was closed"));
            }

            if !is_known && connection.session.is_attached_to(connection.number) {
                self.end_revoked_session(&connection.session, connection.epoch);
            }

            return;
        }

        if self.admission.is_credential_replaced(account) {
            self.close_for_replaced_credential(connection);
            return;
        }

        if self.update_subscriptions(connection) {
            connection.request_close(CloseReason::NotAuthorized);
        }
    }

    /// Returns true if it has suspended a QoS 1 or 2 subscription. The caller must then close the connection.
    #[must_use]
    fn update_subscriptions(&self, connection: &Connection) -> bool {
        let requester = Requester::of(connection, &*self.admission);
        let mut must_close = false;

        // A check that overlaps an access change could undo the result of a newer check, so it runs again.
        loop {
            let version = connection.access_version(&*self.admission);
            must_close |= self.recheck_subscriptions(connection, &requester);
            if connection.access_version(&*self.admission) == version {
                return must_close;
            }
        }
    }

    fn recheck_subscriptions(&self, connection: &Connection, requester: &Requester<'_>) -> bool {
        let session = &connection.session;
        let is_allowed = |one: &Subscription| connection.may_subscribe(&self.admission, &one.filter, one.qos);

        let mut must_close = false;
        for one in self.subscriptions.update_suspensions(session, connection.number, is_allowed) {
            let consequence = if one.qos == QoS::AtMostOnce {
                "the subscription was suspended"
            } else {
                must_close = true;
                "the subscription was suspended, and the connection was closed"
            };

            self.refusals.record_for(connection, requester.subscribe_denied(&one).with_consequence(consequence));
        }

        must_close
    }

    /// Ends the session of a user that no longer exists, and frees its client id.
    fn end_revoked_session(&self, session: &Arc<ClientSession>, epoch: Epoch) {
        // If this write cannot be queued, the next CONNECT frees the id (`connect/deleted_users.rs`).
        drop(self.store.record_session_expiry(&session.client_id, epoch, 0));
        self.sessions.end(session);
    }
}
