//! Limits inbound connections. At the limit, the oldest unauthenticated connections are evicted, so that a flood of
//! idle sockets cannot lock out peers.

use crate::{limits::EVICTION_GRACE_PERIOD, transport::connection::ConnectionAuth};
use parking_lot::Mutex;
use std::{
    collections::VecDeque,
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::Instant,
};
use tokio_util::sync::CancellationToken;

/// Enforces the connection limit and tracks the connections that have not authenticated.
pub(crate) struct ConnectionLimiter {
    permits: Arc<Semaphore>,
    /// The connections that have not authenticated yet, oldest first.
    unauthenticated: Mutex<VecDeque<PendingConnection>>,
}

struct PendingConnection {
    since: Instant,
    session: Weak<ConnectionAuth>,
    evict: CancellationToken,
}

impl PendingConnection {
    /// Returns true if the connection is still open and unauthenticated.
    fn is_pending(&self) -> bool {
        !self.evict.is_cancelled() && self.session.upgrade().is_some_and(|session| !session.is_accepted())
    }
}

impl ConnectionLimiter {
    pub(crate) fn with_capacity(places: usize) -> Self {
        ConnectionLimiter { permits: Arc::new(Semaphore::new(places)), unauthenticated: Mutex::default() }
    }

    /// Waits for a connection permit, evicting unauthenticated connections if necessary. Returns `None` if the
    /// semaphore is closed.
    pub(crate) async fn acquire(&self) -> Option<OwnedSemaphorePermit> {
        if let Ok(place) = Arc::clone(&self.permits).try_acquire_owned() {
            return Some(place);
        }

        let place = Arc::clone(&self.permits).acquire_owned();
        tokio::pin!(place);
        loop {
            let next_look = self.evict_oldest();
            if let Ok(place) = tokio::time::timeout(next_look, &mut place).await {
                return place.ok();
            }
        }
    }

    /// Registers a new connection. Cancelling the token closes it.
    pub(crate) fn register(&self, session: &Arc<ConnectionAuth>, evict: CancellationToken) {
        let mut unproved = self.unauthenticated.lock();
        while unproved.front().is_some_and(|one| !one.is_pending()) {
            unproved.pop_front();
        }
        unproved.push_back(PendingConnection { since: Instant::now(), session: Arc::downgrade(session), evict });
    }

    /// Evicts the oldest unauthenticated connection if its grace period is over. Returns the delay until the next
    /// check.
    fn evict_oldest(&self) -> Duration {
        let mut unproved = self.unauthenticated.lock();
        while let Some(oldest) = unproved.front() {
            let stays = EVICTION_GRACE_PERIOD.saturating_sub(oldest.since.elapsed());
            if oldest.is_pending() && !stays.is_zero() {
                return stays;
            }

            let asked = unproved.pop_front().filter(PendingConnection::is_pending);
            if let Some(asked) = asked {
                asked.evict.cancel();
                break;
            }
        }

        EVICTION_GRACE_PERIOD
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Time is the runtime's own.
    #[tokio::test(start_paused = true)]
    async fn unauthenticated_connections_are_evicted_oldest_first_after_a_grace_period() {
        let room = ConnectionLimiter::with_capacity(3);
        let mut inside = Vec::new();
        for _ in 0..3 {
            let place = room.acquire().await;
            let session = Arc::new(ConnectionAuth::new());
            let leave = CancellationToken::new();
            room.register(&session, leave.clone());
            inside.push((place, session, leave));
        }

        inside[0].1.accept(crate::transport::connection::Caller::Guest);

        let asked = |inside: &[(_, _, CancellationToken)]| -> Vec<bool> {
            inside.iter().map(|(.., leave)| leave.is_cancelled()).collect()
        };
        let began = Instant::now();
        let next = room.acquire();
        tokio::pin!(next);

        let soon = tokio::time::timeout(EVICTION_GRACE_PERIOD / 2, &mut next).await;
        assert!(soon.is_err() && asked(&inside) == [false; 3], "each has its time");

        let (_, _, leave) = &inside[1];
        tokio::select! {
            _ = &mut next => panic!("nobody has left"),
            () = leave.cancelled() => {}
        }

        assert_eq!(asked(&inside), [false, true, false]);
        assert!(began.elapsed() >= EVICTION_GRACE_PERIOD);

        inside.remove(1);
        assert!(next.await.is_some());
        assert_eq!(asked(&inside), [false, false], "one place was enough");
    }
}
