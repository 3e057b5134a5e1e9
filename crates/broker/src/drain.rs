//! A planned stop: close the clients in waves, release their claims, wait for both, and for the sessions that go along with
//! their clients.

use crate::{Broker, client_session::ClientSession};
use rollcall_session::Order;
use rollcall_types::DisconnectReason;
use std::{
    pin::pin,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio::time::{Instant, sleep, timeout, timeout_at};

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

impl Broker {
    /// CONNECTs are let in again after a drain.
    pub fn serve_again(&self) {
        self.handovers.reopen();
        self.publishes.reopen();
        *self.elsewhere.lock() = None;
        self.draining.store(false, Ordering::SeqCst);
    }

    /// Refuses new CONNECTs, closes all connections in waves, waits until no socket is open, every release is applied and the
    /// clients have fetched their sessions, at most `budget`. The waves spread the clients' return over time. `order`
    /// is [`Order::Shutdown`] for a stop (MQTT 5: DISCONNECT 0x8B), [`Order::Drained`] for a while (0x9C) and [`Order::Moved`]
    /// for good (0x9D); `elsewhere` goes with it as Server Reference.
    pub async fn drain(&self, budget: Duration, order: Order, elsewhere: Option<Arc<str>>) -> DrainReport {
        let start = Instant::now();
        *self.elsewhere.lock() = elsewhere;
        self.draining.store(true, Ordering::SeqCst);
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
            tracing::warn!(left = self.connections(), "connections did not close in time and are dropped");
            self.close_all(DisconnectReason::NodeLost);
        }
        let closed = timeout_at(start + budget, self.sockets.none_left()).await.is_ok();
        // Sessions that were on their way here: their claims are released behind them.
        self.handovers.close();
        let _ = timeout_at(start + budget, self.handovers.wait()).await;
        self.publishes.close();
        let _ = timeout_at(start + budget, self.publishes.wait()).await;
        let rest = (start + budget).saturating_duration_since(Instant::now());
        let released = self.store.released(rest).await;
        let fetched_by = (start + budget).min(Instant::now() + SESSIONS_FETCHED_WITHIN);
        let _ = timeout_at(fetched_by, self.sessions_over(sessions)).await;
        DrainReport { notified, left: if closed { 0 } else { self.connections() }, released }
    }

    /// Returns once none of the sessions is here any more: they have ended, or have moved.
    async fn sessions_over(&self, mut sessions: Vec<Arc<ClientSession>>) {
        loop {
            let mut moved = pin!(self.moved_away.notified());
            // Before the look, so that what moves right after it is heard of.
            moved.as_mut().enable();
            while sessions.pop_if(|session| session.is_over()).is_some() {}
            if sessions.is_empty() {
                return;
            }
            moved.await;
        }
    }
}
