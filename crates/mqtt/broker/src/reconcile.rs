//! Periodically compares this node's sockets with its claims. A claim without a socket is released. A socket whose
//! epoch is not current is closed; its claim is never proposed again.

use crate::{
    config::BrokerConfig,
    connection::{Connection, registry::Registry},
    events::Events,
    metrics::Metrics,
    resources::Resources,
};
use parking_lot::Mutex;
use rollcall_contracts::{LeaseGate, PresenceStore};
use rollcall_session::CloseReason;
use rollcall_types::{BootTime, ClientId, DisconnectReason, Epoch};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

#[derive(Debug, Default)]
struct MismatchTimes {
    claims: BTreeMap<(ClientId, Epoch), BootTime>,
    sockets: BTreeMap<(ClientId, Epoch), BootTime>,
}

/// The result of one reconciliation pass.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ReconcileReport {
    /// Number of claims without a socket plus sockets without a claim, including those still in the grace period.
    pub mismatched: usize,
    /// Number of claims released.
    pub released: usize,
    /// Number of sockets asked to close.
    pub closed: usize,
}

/// Compares this node's sockets with its claims.
pub struct Reconciler {
    config: Arc<BrokerConfig>,
    metrics: Arc<Metrics>,
    store: Arc<dyn PresenceStore>,
    lease: Arc<dyn LeaseGate>,
    registry: Arc<Registry>,
    events: Arc<Events>,
    /// When each claim without a socket, or socket without a claim, was first seen. Such a mismatch is corrected only
    /// if it outlasts the grace period.
    first_seen: Mutex<MismatchTimes>,
    /// The clients that had a CONNECT in progress during the last pass.
    connecting: Mutex<BTreeSet<ClientId>>,
}

impl Reconciler {
    pub(crate) fn new(resources: &Resources, events: &Arc<Events>) -> Arc<Self> {
        Arc::new(Reconciler {
            config: resources.config.clone(),
            metrics: resources.metrics.clone(),
            store: resources.store.clone(),
            lease: resources.lease.clone(),
            registry: resources.registry.clone(),
            events: events.clone(),
            first_seen: Mutex::default(),
            connecting: Mutex::default(),
        })
    }

    /// Returns the clients that have a connection or a CONNECT in progress on this node, sorted.
    #[must_use]
    pub fn client_ids(&self) -> Vec<ClientId> {
        let mut client_ids = self.registry.active_client_ids();
        // The order keeps the simulation deterministic.
        client_ids.sort_unstable();
        client_ids
    }

    /// Returns the epoch of the client's connection on this node.
    #[must_use]
    pub fn epoch_of(&self, client_id: &ClientId) -> Option<Epoch> {
        self.registry.slot_status(client_id).0
    }

    /// Returns the clients that the next pass must check again, because the last one found a mismatch or a CONNECT in
    /// progress.
    #[must_use]
    pub fn unsettled(&self) -> BTreeSet<ClientId> {
        let mut unsettled = self.connecting.lock().clone();
        let seen = self.first_seen.lock();
        unsettled.extend(seen.claims.keys().chain(seen.sockets.keys()).map(|(client_id, _)| client_id.clone()));
        unsettled
    }

    /// Checks that the sockets of the `checked` clients are among `claims`, and that all `claims` have a socket. The
    /// caller has read the claims for the serving incarnation. Also notifies subscribers that
    /// missed events. Call it every few seconds.
    pub fn reconcile(&self, checked: Vec<ClientId>, claims: Vec<(ClientId, Epoch)>) -> ReconcileReport {
        self.events.notify_missed();
        let now = self.lease.now();
        let claims = BTreeSet::from_iter(claims);
        let mut lone_claims = Vec::new();
        let mut lone_sockets = Vec::new();

        let mut connecting = BTreeSet::new();
        for (client_id, epoch) in &claims {
            let (present, is_connecting) = self.registry.slot_status(client_id);
            if is_connecting {
                connecting.insert(client_id.clone());
            } else if present != Some(*epoch) {
                lone_claims.push((client_id.clone(), *epoch));
            }
        }

        for client_id in BTreeSet::from_iter(checked) {
            // The claim of a CONNECT in progress may have ended within a gap in the feed.
            if self.registry.slot_status(&client_id).1 {
                connecting.insert(client_id.clone());
            }
            let socket = self.registry.connection_of(&client_id);
            lone_sockets.extend(socket.filter(|socket| !claims.contains(&(client_id, socket.epoch))));
        }

        *self.connecting.lock() = connecting;
        let mismatched = lone_claims.len() + lone_sockets.len();
        #[allow(clippy::cast_precision_loss)] // far below 2^52
        self.metrics.mismatch.set(mismatched as f64);

        let (overdue_claims, overdue_sockets) = self.overdue_mismatches(&lone_claims, &lone_sockets, now);
        let released = overdue_claims.len();
        let closed = overdue_sockets.len();
        if released + closed > 0 {
            tracing::warn!(
                released,
                closed,
                "reconciliation released claims without a socket or closed sockets without a claim"
            );
        }

        for (client_id, epoch) in overdue_claims {
            drop(self.store.release(client_id, epoch, DisconnectReason::ConnectionLost));
        }

        for connection in overdue_sockets {
            connection.request_close(CloseReason::Takeover);
        }

        ReconcileReport { mismatched, released, closed }
    }

    fn overdue_mismatches(
        &self,
        lone_claims: &[(ClientId, Epoch)],
        lone_sockets: &[Arc<Connection>],
        now: BootTime,
    ) -> (Vec<(ClientId, Epoch)>, Vec<Arc<Connection>>) {
        let grace_ms = self.config.reconcile_grace_ms;
        let mut seen = self.first_seen.lock();
        let MismatchTimes { claims, sockets } = &mut *seen;
        let claims_now: BTreeMap<_, _> =
            lone_claims.iter().map(|lone| (lone.clone(), claims.get(lone).copied().unwrap_or(now))).collect();

        let key = |connection: &Connection| (connection.client_id.clone(), connection.epoch);
        let sockets_now: BTreeMap<_, _> =
            lone_sockets.iter().map(|lone| (key(lone), sockets.get(&key(lone)).copied().unwrap_or(now))).collect();

        let is_over = |since: &BootTime| now.since(*since) >= grace_ms;
        let overdue_claims = claims_now.iter().filter(|(_, since)| is_over(since)).map(|(lone, _)| lone.clone());
        let overdue_claims = overdue_claims.collect();
        let overdue_sockets =
            lone_sockets.iter().filter(|lone| sockets_now.get(&key(lone)).is_some_and(is_over)).cloned().collect();
        *seen = MismatchTimes { claims: claims_now, sockets: sockets_now };
        (overdue_claims, overdue_sockets)
    }
}
