//! Limits the number of open event streams on this node and evicts idle ones.
//!
//! Actix polls a stream only when the socket can accept more data, so a client that has stopped reading only holds one
//! buffer and counts toward the limit. At the limit, a new stream evicts the stream of such a client.

use metrics::{Counter, Gauge, counter, describe_counter, describe_gauge, gauge};
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

/// The gauge of currently open event streams.
const STREAMS: &str = "rollcall_event_streams";
/// The counter of event streams that have ended, by reason.
const STREAMS_ENDED_TOTAL: &str = "rollcall_event_streams_ended_total";
/// The counter of events sent on event streams.
const EVENTS_TOTAL: &str = "rollcall_event_stream_events_total";
/// The key in the configuration section `[limits]` that limits the number of event streams.
const LIMIT_KEY: &str = "event_streams";

/// An event stream that has not been polled for this long, even for a heartbeat, may be evicted to admit a new one.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// Tracks this node's open event streams and limits their number.
#[derive(Clone)]
pub(crate) struct StreamPool(Arc<Shared>);

struct Shared {
    limit: usize,
    slots: Mutex<Slots>,
    open: Gauge,
    refused: Counter,
    events: Counter,
}

#[derive(Default)]
struct Slots {
    next_id: u64,
    /// The time at which each open stream was last polled, by stream id.
    last_polled: BTreeMap<u64, Instant>,
}

/// A permit for one open event stream, released on drop.
pub(crate) struct StreamSlot {
    pool: StreamPool,
    id: u64,
    end_reason: &'static str,
}

impl StreamPool {
    /// Creates a pool that allows `max` open streams; 0 means unlimited.
    pub(crate) fn new(max: usize) -> StreamPool {
        describe_gauge!(STREAMS, "streams of presence events that are open now");
        describe_counter!(STREAMS_ENDED_TOTAL, "streams of presence events that have ended, by reason");
        describe_counter!(EVENTS_TOTAL, "presence events sent on streams");

        StreamPool(Arc::new(Shared {
            limit: if max == 0 { usize::MAX } else { max },
            slots: Mutex::default(),
            open: gauge!(STREAMS),
            refused: counter!("rollcall_quota_limited_total", "kind" => LIMIT_KEY),
            events: counter!(EVENTS_TOTAL),
        }))
    }

    /// Admits a new stream, evicting an idle one if the limit is reached. Returns `None` if the limit is reached and no
    /// stream is idle.
    pub(crate) fn try_acquire(&self, now: Instant) -> Option<StreamSlot> {
        let mut places = self.0.slots.lock();
        if places.last_polled.len() >= self.0.limit {
            let unread = places.last_polled.iter().min_by_key(|(_, asked)| **asked);
            let unread = unread.filter(|(_, asked)| now.saturating_duration_since(**asked) >= IDLE_TIMEOUT);
            let Some(id) = unread.map(|(id, _)| *id) else {
                self.0.refused.increment(1);
                return None;
            };

            places.last_polled.remove(&id);
        }

        let id = places.next_id;
        places.next_id += 1;
        places.last_polled.insert(id, now);
        self.0.open.increment(1);
        Some(StreamSlot { pool: self.clone(), id, end_reason: "reader_gone" })
    }
}

impl StreamSlot {
    /// Records that the stream was polled. Returns `false` if the stream has been evicted.
    pub(crate) fn touch(&self, now: Instant) -> bool {
        let mut places = self.pool.0.slots.lock();
        let place = places.last_polled.get_mut(&self.id);
        place.map(|asked| *asked = now).is_some()
    }

    pub(crate) fn record_events_sent(&self, events: u64) {
        self.pool.0.events.increment(events);
    }

    /// Sets the reason that the metrics report when the stream ends. The default is `reader_gone`.
    pub(crate) fn set_end_reason(&mut self, reason: &'static str) {
        self.end_reason = reason;
    }
}

impl Drop for StreamSlot {
    fn drop(&mut self) {
        self.pool.0.slots.lock().last_polled.remove(&self.id);
        self.pool.0.open.decrement(1);
        counter!(STREAMS_ENDED_TOTAL, "reason" => self.end_reason).increment(1);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn an_unread_stream_is_evicted_for_a_new_one() {
        let streams = StreamPool::new(2);
        let begin = Instant::now();
        let first = streams.try_acquire(begin).unwrap();
        let second = streams.try_acquire(begin).unwrap();
        let later = begin + IDLE_TIMEOUT - Duration::from_millis(1);
        assert!(streams.try_acquire(later).is_none());
        assert!(first.touch(later));

        let third = streams.try_acquire(begin + IDLE_TIMEOUT).unwrap();
        assert!(!second.touch(later) && first.touch(later), "the one that is read keeps its place");

        drop(second);
        assert!(streams.try_acquire(begin + IDLE_TIMEOUT).is_none(), "its place was another's already");

        drop(third);
        assert!(streams.try_acquire(begin + IDLE_TIMEOUT).is_some());
    }

    #[test]
    fn a_stream_limit_of_zero_means_unlimited() {
        let streams = StreamPool::new(0);
        let open: Vec<_> = (0..100).map_while(|_| streams.try_acquire(Instant::now())).collect();
        assert_eq!(open.len(), 100);
    }
}
