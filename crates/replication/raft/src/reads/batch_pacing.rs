//! Briefly delays the requests that carry status queries to other nodes, so that the queries form larger batches. Each
//! target node has its own queue of queries.
//!
//! A request starts immediately if no other request is in flight, or if the others have only just started. Otherwise it
//! waits briefly for them to finish, while more queries accumulate. Under load, a few requests therefore carry many
//! queries. Under light load no query waits, and neither do simultaneous queries for different leaders. An unresponsive
//! peer delays the requests to other nodes only by that brief wait.

use parking_lot::Mutex;
use std::time::Duration;
use tokio::{sync::Notify, time::Instant};

/// The maximum time that a request waits for the in-flight requests to other nodes to finish.
const PACING_DELAY_MAX: Duration = Duration::from_millis(2);

/// A request is sent without delay if the first of the in-flight requests started less than this long ago.
const CONCURRENT_START_WINDOW: Duration = Duration::from_micros(200);

/// Tracks the in-flight status requests to all target nodes, and delays new requests so that queries form larger
/// batches.
#[derive(Default)]
pub(crate) struct BatchPacing {
    in_flight: Mutex<InFlightRequests>,
    idle: Notify,
}

#[derive(Default)]
struct InFlightRequests {
    requests: usize,
    /// When the first of the in-flight requests started.
    since: Option<Instant>,
}

impl BatchPacing {
    /// Waits until the caller may send its next batch of queries. The caller must call [`Self::finish_request`]
    /// afterwards.
    pub(crate) async fn begin_request(&self) {
        // Created before the check, so that a request that finishes in between is not missed.
        let all_finished = self.idle.notified();
        let busy_since = self.in_flight.lock().since;
        if let Some(busy_since) = busy_since
            && busy_since.elapsed() > CONCURRENT_START_WINDOW
        {
            // The wait only makes batches larger, so the request is also sent after a timeout.
            let _ = tokio::time::timeout(PACING_DELAY_MAX, all_finished).await;
        }

        let mut in_flight = self.in_flight.lock();
        in_flight.requests += 1;
        in_flight.since.get_or_insert_with(Instant::now);
    }

    pub(crate) fn finish_request(&self) {
        let mut in_flight = self.in_flight.lock();
        in_flight.requests = in_flight.requests.saturating_sub(1);
        if in_flight.requests == 0 {
            in_flight.since = None;
            self.idle.notify_waiters();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;

    #[tokio::test(start_paused = true)]
    async fn a_lane_waits_for_the_others_but_not_for_ever() {
        let pace = BatchPacing::default();
        assert!(pace.begin_request().now_or_never().is_some(), "no request is in flight");
        assert!(pace.begin_request().now_or_never().is_some(), "they came at once");

        pace.finish_request();
        tokio::time::advance(CONCURRENT_START_WINDOW * 2).await;

        let second = pace.begin_request();
        tokio::pin!(second);
        assert!(second.as_mut().now_or_never().is_none());

        pace.finish_request();
        assert!(second.now_or_never().is_some(), "the first has ended");

        tokio::time::advance(CONCURRENT_START_WINDOW * 2).await;

        // The second is under way and never ends: a third waits for a moment only.
        tokio::time::timeout(PACING_DELAY_MAX * 2, pace.begin_request()).await.unwrap_or_else(|_| panic!("held up"));
    }
}
