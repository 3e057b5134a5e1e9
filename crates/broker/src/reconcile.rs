//! Periodically compares this node's sockets with its claims. A claim without a socket is released. A socket whose
//! epoch is not current is closed; its claim is never proposed again.

use crate::{
    config::BrokerConfig,
    connection::{Connection, registry::Registry},
    events::Events,
    metrics::Metrics,
    resources::Resources,
    sessions::Sessions,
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
    sessions: Arc<Sessions>,
    events: Arc<Events>,
    /// When each claim without a socket, or socket without a claim, was first seen. Such a mismatch is corrected only
    /// if it outlasts the grace period.
    first_seen: Mutex<MismatchTimes>,
}

impl Reconciler {
    pub(crate) fn new(resources: &Resources, sessions: &Arc<Sessions>, events: &Arc<Events>) -> Arc<Self> {
        Arc::new(Reconciler {
            config: resources.config.clone(),
            metrics: resources.metrics.clone(),
            store: resources.store.clone(),
            lease: resources.lease.clone(),
            registry: resources.registry.clone(),
            sessions: sessions.clone(),
            events: events.clone(),
            first_seen: Mutex::default(),
        })
    }

    /// Returns the client id and epoch of every connection on this node.
    #[must_use]
    pub fn connected_claims(&self) -> Vec<(ClientId, Epoch)> {
        self.registry.connections().into_iter().map(|c| (c.client_id.clone(), c.epoch)).collect()
    }

    /// Compares this node's sockets with `claims`, which the caller has read for the serving incarnation from the local
    /// replicas or the partition leaders. Also ends expired sessions and notifies subscribers that missed events. Call
    /// it about once per second.
    pub fn reconcile(&self, claims: impl IntoIterator<Item = (ClientId, Epoch)>) -> ReconcileReport {
        self.sessions.end_expired();
        self.events.notify_missed();
        let now = self.lease.now();
        let mut claimed = BTreeSet::new();
        let mut lone_claims = Vec::new();
        for (client_id, epoch) in claims {
            let (present, connecting) = self.registry.slot_status(&client_id);
            if present != Some(epoch) && !connecting {
                lone_claims.push((client_id.clone(), epoch));
            }
            claimed.insert((client_id, epoch));
        }
        let lone_sockets: Vec<Arc<Connection>> = self
            .registry
            .connections()
            .into_iter()
            .filter(|connection| !claimed.contains(&(connection.client_id.clone(), connection.epoch)))
            .collect();
        let mismatched = lone_claims.len() + lone_sockets.len();
        #[allow(clippy::cast_precision_loss)] // far below 2^52
        self.metrics.mismatch.set(mismatched as f64);
        let (overdue_claims, overdue_sockets) = self.overdue_mismatches(&lone_claims, &lone_sockets, now);
        let (released, closed) = (overdue_claims.len(), overdue_sockets.len());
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
