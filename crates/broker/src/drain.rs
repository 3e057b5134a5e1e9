//! Drains the node for a planned stop: disconnects the clients in waves, then waits until their claims are released and
//! their sessions have moved to other nodes.

use crate::{
    config::BrokerConfig,
    connection::{registry::Registry, sockets::Sockets},
    handover::Handover,
    resources::Resources,
};
use parking_lot::Mutex;
use rollcall_contracts::PresenceStore;
use rollcall_session::Order;
use rollcall_types::DisconnectReason;
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_util::task::TaskTracker;

/// Fraction of the drain's time budget used for the waves. The rest is for closing sockets and releasing claims.
const WAVES_SHARE: f64 = 0.5;
/// Maximum wait after the last wave for clients to finish their QoS 2 handshakes. It is long enough for a Raft
/// election.
const HANDSHAKES_WITHIN: Duration = Duration::from_secs(2);
/// Maximum fraction of the time budget spent waiting for QoS 2 handshakes.
const HANDSHAKES_SHARE: f64 = 0.2;
/// Fraction of the time budget after which the remaining sockets are closed by force.
const PATIENCE_SHARE: f64 = 0.8;
/// Maximum wait for disconnected clients to reconnect to another node, which then fetches their sessions.
const SESSIONS_FETCHED_WITHIN: Duration = Duration::from_millis(3000);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DrainReport {
    /// Number of connections that the drain asked to close.
    pub notified: usize,
    /// Number of sockets still open when the drain ended.
    pub left: usize,
    /// True if all claim releases were applied.
    pub released: bool,
}

/// Closes the connections of this node.
pub struct Drainer {
    config: Arc<BrokerConfig>,
    store: Arc<dyn PresenceStore>,
    registry: Arc<Registry>,
    sockets: Arc<Sockets>,
    session_tasks: TaskTracker,
    publish_tasks: TaskTracker,
    handover: Arc<Handover>,
    /// The Server Reference that drained clients receive.
    elsewhere: Mutex<Option<Arc<str>>>,
}

impl Drainer {
    pub(crate) fn new(resources: &Resources, handover: &Arc<Handover>) -> Arc<Self> {
        Arc::new(Drainer {
            config: resources.config.clone(),
            store: resources.store.clone(),
            registry: resources.registry.clone(),
            sockets: resources.sockets.clone(),
            session_tasks: resources.session_tasks.clone(),
            publish_tasks: resources.publish_tasks.clone(),
            handover: handover.clone(),
            elsewhere: Mutex::default(),
        })
    }

    /// Accepts CONNECTs again after a drain.
    pub fn serve_again(&self) {
        self.session_tasks.reopen();
        self.publish_tasks.reopen();
        *self.elsewhere.lock() = None;
        self.sockets.set_draining(false);
    }

    /// Rejects new CONNECTs and closes all connections in waves, which spreads the reconnects over time. Then waits
    /// until all sockets are closed, all releases are applied and other nodes have fetched the sessions. Takes at most
    /// `budget`.
    ///
    /// `order` is [`Order::Shutdown`] for a stop (MQTT 5 DISCONNECT 0x8B), [`Order::Drained`] for a temporary redirect
    /// (0x9C) or [`Order::Moved`] for a permanent one (0x9D). The last argument is sent as the Server Reference.
    pub async fn drain(&self, budget: Duration, order: Order, elsewhere: Option<Arc<str>>) -> DrainReport {
        let start = Instant::now();
        *self.elsewhere.lock() = elsewhere;
        self.sockets.set_draining(true);
        self.sockets.close_pending();
        let mut connections = self.registry.connections();
        // Close the oldest connections first.
        connections.sort_unstable_by_key(|connection| connection.number);
        let notified = connections.len();
        let waves = self.config.drain_waves.max(1);
        let wave_size = notified.div_ceil(usize::try_from(waves).unwrap_or(1)).max(1);
        let pause = budget.mul_f64(WAVES_SHARE) / waves;
        for (place, wave) in connections.chunks(wave_size).enumerate() {
            if place > 0 {
                sleep(pause).await;
            }
            for connection in wave {
                connection.order_after_handshakes(order);
            }
        }
        let _ = timeout(HANDSHAKES_WITHIN.min(budget.mul_f64(HANDSHAKES_SHARE)), self.sockets.none_left()).await;
        for connection in &connections {
            connection.order(order);
        }
        let sessions = connections.into_iter().map(|connection| connection.session.clone()).collect();
        if timeout_at(start + budget.mul_f64(PATIENCE_SHARE), self.sockets.none_left()).await.is_err() {
            tracing::warn!(
                left = self.sockets.count(),
                "drain timed out waiting for connections to close; closing them by force"
            );
            self.close_all(DisconnectReason::NodeLost);
        }
        let closed = timeout_at(start + budget, self.sockets.none_left()).await.is_ok();
        // Wait for session handovers to this node that are in progress, because their claims are released afterwards.
        self.session_tasks.close();
        let _ = timeout_at(start + budget, self.session_tasks.wait()).await;
        self.publish_tasks.close();
        let _ = timeout_at(start + budget, self.publish_tasks.wait()).await;
        let rest = (start + budget).saturating_duration_since(Instant::now());
        let released = self.store.released(rest).await;
        let fetched_by = (start + budget).min(Instant::now() + SESSIONS_FETCHED_WITHIN);
        let _ = timeout_at(fetched_by, self.handover.sessions_over(sessions)).await;
        DrainReport { notified, left: if closed { 0 } else { self.sockets.count() }, released }
    }

    /// Signals every connection to close, with or without a claim, and does not wait; see [`Drainer::all_closed`]. With
    /// [`DisconnectReason::NodeLost`] the sockets close without a final packet.
    pub fn close_all(&self, reason: DisconnectReason) {
        let order = match reason {
            DisconnectReason::Kicked => Order::Kick,
            DisconnectReason::ServerShutdown => Order::Shutdown,
            DisconnectReason::NotAuthorized => Order::NotAuthorized,
            DisconnectReason::QuotaExceeded => Order::QuotaExceeded,
            _ => Order::NodeLost,
        };
        self.sockets.close_pending();
        for connection in self.registry.connections() {
            connection.order(order);
        }
    }

    /// Waits until all sockets are closed. Returns false if `budget` elapses first.
    pub async fn all_closed(&self, budget: Duration) -> bool {
        tokio::time::timeout(budget, self.sockets.none_left()).await.is_ok()
    }

    /// Returns the address that drained clients are redirected to, or `None` if no other node is known.
    #[must_use]
    pub fn elsewhere(&self) -> Option<Arc<str>> {
        self.elsewhere.lock().clone()
    }
}
