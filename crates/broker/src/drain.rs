//! A planned stop: close the clients in waves, release their claims, wait for both, and for the sessions that go along with
//! their clients.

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

/// The share of the budget in which the waves go out; the rest is for closing and releasing.
const WAVES_SHARE: f64 = 0.5;
/// Longest wait behind the last wave for clients to finish their QoS 2 handshakes. An election fits in.
const HANDSHAKES_WITHIN: Duration = Duration::from_secs(2);
/// The share of the budget that this wait may take.
const HANDSHAKES_SHARE: f64 = 0.2;
/// The share of the budget by which sockets that did not close by themselves are dropped.
const PATIENCE_SHARE: f64 = 0.8;
/// So long those who had to go may take to come for their sessions at another node.
const SESSIONS_FETCHED_WITHIN: Duration = Duration::from_millis(3000);

/// What a drain came to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DrainReport {
    /// Connections that were told to go.
    pub notified: usize,
    /// Sockets still open at the end.
    pub left: usize,
    /// Every release was applied.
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

    /// CONNECTs are let in again after a drain.
    pub fn serve_again(&self) {
        self.session_tasks.reopen();
        self.publish_tasks.reopen();
        *self.elsewhere.lock() = None;
        self.sockets.set_draining(false);
    }

    /// Refuses new CONNECTs, closes all connections in waves, waits until no socket is open, every release is applied and the
    /// clients have fetched their sessions, at most `budget`. The waves spread the clients' return over time. `order`
    /// is [`Order::Shutdown`] for a stop (MQTT 5: DISCONNECT 0x8B), [`Order::Drained`] for a while (0x9C) and [`Order::Moved`]
    /// for good (0x9D); `elsewhere` goes with it as Server Reference.
    pub async fn drain(&self, budget: Duration, order: Order, elsewhere: Option<Arc<str>>) -> DrainReport {
        let start = Instant::now();
        *self.elsewhere.lock() = elsewhere;
        self.sockets.set_draining(true);
        self.sockets.close_pending();
        let mut connections = self.registry.connections();
        // The oldest first.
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
            tracing::warn!(left = self.sockets.count(), "connections did not close in time and are dropped");
            self.close_all(DisconnectReason::NodeLost);
        }
        let closed = timeout_at(start + budget, self.sockets.none_left()).await.is_ok();
        // Sessions that were on their way here: their claims are released behind them.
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

    /// Ends every connection, claims or not. Sockets close as fast as their tasks run; see [`Drainer::all_closed`].
    /// With [`DisconnectReason::NodeLost`] not a packet is sent, just the close.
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

    /// Waits until no socket is open, at most `budget`. True when none was.
    pub async fn all_closed(&self, budget: Duration) -> bool {
        tokio::time::timeout(budget, self.sockets.none_left()).await.is_ok()
    }

    /// Where clients of a drain are pointed to; `None` when nobody else is known.
    #[must_use]
    pub fn elsewhere(&self) -> Option<Arc<str>> {
        self.elsewhere.lock().clone()
    }
}
