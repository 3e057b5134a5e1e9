//! Drains the node for a planned stop: disconnects the clients in batches, then waits until their claims are released
//! and their sessions have moved to other nodes.

use crate::{
    config::BrokerConfig,
    connection::{registry::Registry, sockets::Sockets},
    handover::Handover,
    resources::Resources,
};
use parking_lot::Mutex;
use rollcall_contracts::PresenceStore;
use rollcall_session::CloseReason;
use rollcall_types::DisconnectReason;
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_util::task::TaskTracker;

/// Fraction of the drain's time budget over which the client disconnects are spread. The rest is for closing sockets
/// and releasing claims.
const WAVES_FRACTION: f64 = 0.5;
/// Maximum wait for clients to finish their QoS 2 handshakes after the last connections were asked to close. It is long
/// enough for a Raft election.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum fraction of the time budget spent waiting for QoS 2 handshakes.
const HANDSHAKE_FRACTION: f64 = 0.2;
/// Fraction of the time budget after which the remaining sockets are closed by force.
const FORCE_CLOSE_FRACTION: f64 = 0.8;
/// Maximum wait for disconnected clients to reconnect to another node, which then fetches their sessions.
const SESSION_HANDOVER_TIMEOUT: Duration = Duration::from_millis(3000);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DrainReport {
    /// Number of connections that the drain asked to close.
    pub notified: usize,
    /// Number of sockets still open when the drain ended.
    pub still_open: usize,
    /// True if all claim releases were applied.
    pub all_released: bool,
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
    server_reference: Mutex<Option<Arc<str>>>,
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
            server_reference: Mutex::default(),
        })
    }

    /// Accepts CONNECTs again after a drain.
    pub fn resume_serving(&self) {
        self.session_tasks.reopen();
        self.publish_tasks.reopen();
        *self.server_reference.lock() = None;
        self.sockets.set_draining(false);
    }

    /// Rejects new CONNECTs and closes all connections in waves, which spreads the reconnects over time. Then waits
    /// until all sockets are closed, all releases are applied and other nodes have fetched the sessions. Takes at most
    /// `budget`.
    ///
    /// `order` is [`CloseReason::Shutdown`] for a stop (MQTT 5 DISCONNECT 0x8B), [`CloseReason::Drained`] for a temporary redirect
    /// (0x9C) or [`CloseReason::Moved`] for a permanent one (0x9D). The last argument is sent as the Server Reference.
    pub async fn drain(&self, budget: Duration, order: CloseReason, elsewhere: Option<Arc<str>>) -> DrainReport {
        let start = Instant::now();
        *self.server_reference.lock() = elsewhere;
        self.sockets.set_draining(true);
        self.sockets.close_pending();
        let mut connections = self.registry.connections();
        // Close the oldest connections first.
        connections.sort_unstable_by_key(|connection| connection.number);
        let notified = connections.len();
        let waves = self.config.drain_waves.max(1);
        let wave_size = notified.div_ceil(usize::try_from(waves).unwrap_or(1)).max(1);
        let pause = budget.mul_f64(WAVES_FRACTION) / waves;
        for (place, wave) in connections.chunks(wave_size).enumerate() {
            if place > 0 {
                sleep(pause).await;
            }
            for connection in wave {
                connection.close_after_handshakes(order);
            }
        }
        let _ =
            timeout(HANDSHAKE_TIMEOUT.min(budget.mul_f64(HANDSHAKE_FRACTION)), self.sockets.wait_all_closed()).await;
        for connection in &connections {
            connection.request_close(order);
        }
        let sessions = connections.into_iter().map(|connection| connection.session.clone()).collect();
        if timeout_at(start + budget.mul_f64(FORCE_CLOSE_FRACTION), self.sockets.wait_all_closed()).await.is_err() {
            tracing::warn!(
                left = self.sockets.count(),
                "drain timed out waiting for connections to close; closing them by force"
            );
            self.close_all(DisconnectReason::NodeLost);
        }
        let closed = timeout_at(start + budget, self.sockets.wait_all_closed()).await.is_ok();
        // Wait for session handovers to this node that are in progress, because their claims are released afterwards.
        self.session_tasks.close();
        let _ = timeout_at(start + budget, self.session_tasks.wait()).await;
        self.publish_tasks.close();
        let _ = timeout_at(start + budget, self.publish_tasks.wait()).await;
        let rest = (start + budget).saturating_duration_since(Instant::now());
        let all_released = self.store.wait_for_releases(rest).await;
        let fetched_by = (start + budget).min(Instant::now() + SESSION_HANDOVER_TIMEOUT);
        let _ = timeout_at(fetched_by, self.handover.wait_until_sessions_gone(sessions)).await;
        DrainReport { notified, still_open: if closed { 0 } else { self.sockets.count() }, all_released }
    }

    /// Signals every connection to close, with or without a claim, and does not wait; see [`Drainer::wait_all_closed`]. With
    /// [`DisconnectReason::NodeLost`] the sockets close without a final packet.
    pub fn close_all(&self, reason: DisconnectReason) {
        let order = match reason {
            DisconnectReason::Kicked => CloseReason::Kick,
            DisconnectReason::ServerShutdown => CloseReason::Shutdown,
            DisconnectReason::NotAuthorized => CloseReason::NotAuthorized,
            DisconnectReason::QuotaExceeded => CloseReason::QuotaExceeded,
            _ => CloseReason::NodeLost,
        };
        self.sockets.close_pending();
        for connection in self.registry.connections() {
            connection.request_close(order);
        }
    }

    /// Waits until all sockets are closed. Returns false if `budget` elapses first.
    pub async fn wait_all_closed(&self, budget: Duration) -> bool {
        tokio::time::timeout(budget, self.sockets.wait_all_closed()).await.is_ok()
    }

    /// Returns the address that drained clients are redirected to, or `None` if no other node is known.
    #[must_use]
    pub fn server_reference(&self) -> Option<Arc<str>> {
        self.server_reference.lock().clone()
    }
}
