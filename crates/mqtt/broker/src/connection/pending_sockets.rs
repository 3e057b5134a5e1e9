//! Tracks sockets that wait for their client's CONNECT or handshake data. When too many sockets are open before
//! CONNACK, the oldest get an eviction request, so that idle clients (half-open, slow or hostile) cannot lock others
//! out. The task that reads the socket decides whether to close it, because only that task knows whether data has
//! arrived. `sockets.rs` counts the sockets and triggers the evictions.

use rollcall_types::BootTime;
use std::{collections::BTreeMap, sync::Arc};
use tokio::sync::Notify;

/// How long a client may stay idle before its socket can be evicted. It covers a round trip on most networks.
pub(crate) const EVICTION_GRACE_MS: u64 = 200;

/// Maximum outstanding eviction requests. Each socket handles its request the next time its task runs.
const EVICTION_CONCURRENCY: usize = 64;

/// The sockets that wait for their client, oldest first.
#[derive(Default)]
pub(crate) struct PendingSockets {
    waiting: BTreeMap<u64, WaitingSocket>,
    next_position: u64,
    evictions_requested: usize,
}

struct WaitingSocket {
    since: BootTime,
    eviction_signal: Arc<Notify>,
    eviction_requested: bool,
}

impl PendingSockets {
    /// Adds a socket that starts waiting for its client. Returns its position, for [`PendingSockets::remove`].
    pub(crate) fn insert(&mut self, since: BootTime, eviction_signal: Arc<Notify>) -> u64 {
        let position = self.next_position;
        self.next_position += 1;
        self.waiting.insert(position, WaitingSocket { since, eviction_signal, eviction_requested: false });
        position
    }

    pub(crate) fn remove(&mut self, position: u64) {
        if self.waiting.remove(&position).is_some_and(|waiting| waiting.eviction_requested) {
            self.evictions_requested -= 1;
        }
    }

    /// Sends eviction requests to the oldest sockets until `wanted` are outstanding, up to [`EVICTION_CONCURRENCY`]. If the
    /// next candidate is still in its grace period, returns the milliseconds that remain.
    pub(crate) fn request_evictions(&mut self, wanted: usize, now: BootTime) -> Option<u64> {
        // Only a few of the oldest sockets were already asked to close, so the loop skips few entries.
        for waiting in self.waiting.values_mut() {
            if self.evictions_requested >= wanted.min(EVICTION_CONCURRENCY) {
                return None;
            }

            if waiting.eviction_requested {
                continue;
            }

            let waited_ms = now.since(waiting.since);
            if waited_ms < EVICTION_GRACE_MS {
                return Some(EVICTION_GRACE_MS - waited_ms);
            }

            waiting.eviction_requested = true;
            waiting.eviction_signal.notify_one();
            self.evictions_requested += 1;
        }

        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_asked(ask: &Notify) -> bool {
        use std::{future::Future, pin::pin, task};
        let mut context = task::Context::from_waker(task::Waker::noop());
        pin!(ask.notified()).poll(&mut context).is_ready()
    }

    #[test]
    fn the_oldest_pending_sockets_are_evicted_and_new_ones_are_kept() {
        let mut room = PendingSockets::default();
        let asks: Vec<_> = (0..3).map(|_| Arc::new(Notify::new())).collect();
        let places: Vec<_> =
            asks.iter().zip([0, 0, 150]).map(|(ask, at)| room.insert(BootTime(at), ask.clone())).collect();

        assert_eq!(room.request_evictions(3, BootTime(150)), Some(50), "all are new");
        assert_eq!(room.request_evictions(1, BootTime(200)), None);
        assert_eq!([is_asked(&asks[0]), is_asked(&asks[1])], [true, false]);
        assert_eq!(room.request_evictions(1, BootTime(200)), None, "the one that is asked has not answered yet");
        assert!(!is_asked(&asks[1]));

        room.remove(places[0]);
        assert_eq!(room.request_evictions(2, BootTime(200)), Some(150), "the third is new");
        assert_eq!([is_asked(&asks[1]), is_asked(&asks[2])], [true, false]);

        room.remove(places[1]);
        room.remove(places[1]);
        room.remove(places[2]);
        assert_eq!(room.request_evictions(3, BootTime(1000)), None, "nobody is there");
    }

    #[test]
    fn pending_sockets_are_evicted_in_small_batches() {
        let mut room = PendingSockets::default();
        let asks: Vec<_> = (0..2 * EVICTION_CONCURRENCY).map(|_| Arc::new(Notify::new())).collect();
        for ask in &asks {
            room.insert(BootTime(0), ask.clone());
        }
        assert_eq!(room.request_evictions(asks.len(), BootTime(EVICTION_GRACE_MS)), None);
        assert_eq!(asks.iter().filter(|ask| is_asked(ask)).count(), EVICTION_CONCURRENCY);
    }
}
