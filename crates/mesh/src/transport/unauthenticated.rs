//! Limits inbound connections. At the limit, the oldest unauthenticated connections are evicted, so that a flood of
//! idle sockets cannot lock out peers.

use crate::{
    limits::{CONNECTIONS_MAX, STAY_AT_LEAST},
    transport::connection::Session,
};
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
pub(crate) struct Room {
    places: Arc<Semaphore>,
    /// Ordered from oldest to newest.
    unproved: Mutex<VecDeque<Unauthenticated>>,
}

struct Unauthenticated {
    since: Instant,
    session: Weak<Session>,
    leave: CancellationToken,
}

impl Unauthenticated {
    /// Returns true if the connection is still open and unauthenticated.
    fn waits(&self) -> bool {
        !self.leave.is_cancelled() && self.session.upgrade().is_some_and(|session| !session.is_accepted())
    }
}

impl Default for Room {
    fn default() -> Self {
        Room::of(CONNECTIONS_MAX)
    }
}

impl Room {
    fn of(places: usize) -> Self {
        Room { places: Arc::new(Semaphore::new(places)), unproved: Mutex::default() }
    }

    /// Waits for a connection permit, evicting unauthenticated connections if necessary. Returns `None` if the
    /// semaphore is closed.
    pub(crate) async fn place(&self) -> Option<OwnedSemaphorePermit> {
        if let Ok(place) = Arc::clone(&self.places).try_acquire_owned() {
            return Some(place);
        }
        let place = Arc::clone(&self.places).acquire_owned();
        tokio::pin!(place);
        loop {
            let next_look = self.ask_the_oldest();
            if let Ok(place) = tokio::time::timeout(next_look, &mut place).await {
                return place.ok();
            }
        }
    }

    /// Registers a new connection. Cancelling the token closes it.
    pub(crate) fn entered(&self, session: &Arc<Session>, leave: CancellationToken) {
        let mut unproved = self.unproved.lock();
        while unproved.front().is_some_and(|one| !one.waits()) {
            unproved.pop_front();
        }
        unproved.push_back(Unauthenticated { since: Instant::now(), session: Arc::downgrade(session), leave });
    }

    /// Evicts the oldest unauthenticated connection if its grace period is over. Returns the delay until the next
    /// check.
    fn ask_the_oldest(&self) -> Duration {
        let mut unproved = self.unproved.lock();
        while let Some(oldest) = unproved.front() {
            let stays = STAY_AT_LEAST.saturating_sub(oldest.since.elapsed());
            if oldest.waits() && !stays.is_zero() {
                return stays;
            }
            let asked = unproved.pop_front().filter(Unauthenticated::waits);
            if let Some(asked) = asked {
                asked.leave.cancel();
                break;
            }
        }
        STAY_AT_LEAST
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Time is the runtime's own.
    #[tokio::test(start_paused = true)]
    async fn whoever_proved_nothing_makes_room_after_its_time_the_oldest_first_and_peers_stay() {
        let room = Room::of(3);
        let mut inside = Vec::new();
        for _ in 0..3 {
            let place = room.place().await;
            let (session, leave) = (Arc::new(Session::new()), CancellationToken::new());
            room.entered(&session, leave.clone());
            inside.push((place, session, leave));
        }
        inside[0].1.accept(crate::transport::connection::Caller::Asker);
        let asked = |inside: &[(_, _, CancellationToken)]| -> Vec<bool> {
            inside.iter().map(|(.., leave)| leave.is_cancelled()).collect()
        };
        let began = Instant::now();
        let next = room.place();
        tokio::pin!(next);
        let soon = tokio::time::timeout(STAY_AT_LEAST / 2, &mut next).await;
        assert!(soon.is_err() && asked(&inside) == [false; 3], "each has its time");
        let (_, _, leave) = &inside[1];
        tokio::select! {
            _ = &mut next => panic!("nobody has left"),
            () = leave.cancelled() => {}
        }
        assert_eq!(asked(&inside), [false, true, false]);
        assert!(began.elapsed() >= STAY_AT_LEAST);
        inside.remove(1);
        assert!(next.await.is_some());
        assert_eq!(asked(&inside), [false, false], "one place was enough");
    }
}
