//! Drains the node for a planned stop: disconnects the clients as fast as other nodes accept them, then waits until
//! their claims are released.

mod closing;
mod pacing;
pub(crate) mod reconnects;
pub(crate) mod shedding;

use crate::{
    connection::{Connection, registry::Registry, sockets::Sockets},
    resources::Resources,
};
use closing::{ClosingConnections, HANDSHAKE_TIMEOUT};
use pacing::Schedule;
use parking_lot::Mutex;
use reconnects::ReconnectTracker;
use rollcall_contracts::PresenceStore;
use rollcall_session::CloseReason;
use rollcall_types::DisconnectReason;
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_util::task::TaskTracker;

const PACING_INTERVAL: Duration = Duration::from_millis(200);
/// A client that has not reconnected after this time no longer holds up the others.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum fraction of the time budget spent waiting for QoS 2 handshakes.
const HANDSHAKE_FRACTION: f64 = 0.2;
/// Fraction of the time budget after which the remaining sockets are closed by force.
const FORCE_CLOSE_FRACTION: f64 = 0.8;
/// Maximum wait until the fleets know when the disconnected clients last published.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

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
    store: Arc<dyn PresenceStore>,
    registry: Arc<Registry>,
    sockets: Arc<Sockets>,
    session_tasks: TaskTracker,
    publish_tasks: TaskTracker,
    /// The Server Reference that drained clients receive.
    server_reference: Mutex<Option<Arc<str>>>,
}

impl Drainer {
    pub(crate) fn new(resources: &Resources) -> Arc<Self> {
        Arc::new(Drainer {
            store: resources.store.clone(),
            registry: resources.registry.clone(),
            sockets: resources.sockets.clone(),
            session_tasks: resources.session_tasks.clone(),
            publish_tasks: resources.publish_tasks.clone(),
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

    /// Starts a drain: rejects new CONNECTs, but disconnects no client yet.
    ///
    /// `reason` is [`CloseReason::Shutdown`] for a stop (MQTT 5 DISCONNECT 0x8B), [`CloseReason::Drained`] for a
    /// temporary redirect (0x9C) or [`CloseReason::Moved`] for a permanent one (0x9D).
    pub fn begin(&self, reason: CloseReason, server_reference: Option<Arc<str>>) -> Drain<'_> {
        *self.server_reference.lock() = server_reference;
        self.sockets.set_draining(true);
        self.sockets.close_pending();
        let mut remaining = self.registry.connections();
        remaining.sort_unstable_by_key(|connection| connection.number);
        let notified = remaining.len();
        Drain { drainer: self, remaining, notified, closing: ClosingConnections::new(reason) }
    }

    async fn wait_for_cleanup(&self, start: Instant, budget: Duration, notified: usize) -> DrainReport {
        if timeout_at(start + budget.mul_f64(FORCE_CLOSE_FRACTION), self.sockets.wait_all_closed()).await.is_err() {
            tracing::warn!(
                left = self.sockets.count(),
                "drain timed out waiting for connections to close; closing them by force"
            );
            self.close_all(DisconnectReason::NodeLost);
        }

        let closed = timeout_at(start + budget, self.sockets.wait_all_closed()).await.is_ok();

        // Wait for the inboxes that are still being detached.
        self.session_tasks.close();

        let _ = timeout_at(start + budget, self.session_tasks.wait()).await;
        self.publish_tasks.close();

        let _ = timeout_at(start + budget, self.publish_tasks.wait()).await;
        let rest = (start + budget).saturating_duration_since(Instant::now());
        let all_released = self.store.wait_for_releases(rest).await;
        let reported_by = (start + budget).min(Instant::now() + REPORT_TIMEOUT);
        let _ = timeout_at(reported_by, self.registry.activity.wait_until_closes_reported()).await;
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

/// A drain in progress.
#[must_use]
pub struct Drain<'a> {
    drainer: &'a Drainer,
    /// The connections that were not asked to close yet, oldest first.
    remaining: Vec<Arc<Connection>>,
    closing: ClosingConnections,
    /// The number of connections when the drain began.
    notified: usize,
}

impl Drain<'_> {
    /// Disconnects the clients as fast as they reconnect to other nodes, and faster only to finish within `time_limit`.
    /// That function is called repeatedly, so the caller can shorten the limit. This method is cancel-safe.
    pub async fn move_clients(&mut self, time_limit: impl Fn() -> Duration) {
        let mut reconnects = ReconnectTracker::new(self.drainer.store.clone(), RECONNECT_TIMEOUT);
        let mut schedule = Schedule::new(self.remaining.len(), Instant::now(), time_limit());
        loop {
            self.remaining.retain(|connection| !connection.signals.is_closing());
            let now = Instant::now();
            let remaining = self.remaining.len();
            schedule.shorten(remaining, now, time_limit());

            let count = reconnects.available().max(schedule.overdue(remaining, now)).min(remaining);
            for connection in self.remaining.drain(..count) {
                reconnects.track(connection.client_id.clone(), connection.epoch);
                self.closing.push(connection);
            }

            if self.remaining.is_empty() {
                return;
            }

            sleep(PACING_INTERVAL).await;
            self.closing.force_overdue();
            reconnects.refresh().await;
        }
    }

    /// Closes the remaining connections at once. Then waits until all sockets are closed and all releases are applied.
    /// Takes at most `budget`.
    pub async fn finish(self, budget: Duration) -> DrainReport {
        let start = Instant::now();
        let Drain { drainer, remaining, mut closing, notified } = self;
        remaining.into_iter().for_each(|connection| closing.push(connection));
        let patience = HANDSHAKE_TIMEOUT.min(budget.mul_f64(HANDSHAKE_FRACTION));
        let _ = timeout(patience, drainer.sockets.wait_all_closed()).await;
        drop(closing);
        drainer.wait_for_cleanup(start, budget, notified).await
    }

    /// Keeps the remaining connections and accepts CONNECTs again.
    pub async fn cancel(self) {
        self.drainer.resume_serving();
        self.closing.wait().await;
    }
}
