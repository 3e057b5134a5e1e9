//! Paces the requests of a reader's lanes (one queue per target node) so that queries form larger batches.
//!
//! A request starts immediately if no other request is in flight, or if the others have only just started. Otherwise it
//! waits briefly for them to finish, while more queries accumulate. Under load, a few requests therefore carry many
//! queries. Under light load no query waits, and neither do simultaneous queries for different leaders. An unresponsive
//! peer delays the other lanes only by that brief wait.

use parking_lot::Mutex;
use std::time::Duration;
use tokio::{sync::Notify, time::Instant};

/// Maximum time to wait for the requests of other lanes.
const STEP_MAX: Duration = Duration::from_millis(2);

/// A request that starts within this time after the first in-flight request does not wait.
const TOGETHER: Duration = Duration::from_micros(200);

/// Shared by all lanes of one reader.
#[derive(Default)]
pub(crate) struct BatchPacing {
    under_way: Mutex<UnderWay>,
    none: Notify,
}

#[derive(Default)]
struct UnderWay {
    requests: usize,
    /// When the first of these requests started.
    since: Option<Instant>,
}

impl BatchPacing {
    /// Waits until the lane may send a request. The caller must call [`Self::ended`] afterwards.
    pub(crate) async fn turn(&self) {
        let none = self.none.notified();
        tokio::pin!(none);
        // Register before checking, so that a request that finishes in between is not missed.
        none.as_mut().enable();
        let since = self.under_way.lock().since;
        if since.is_some_and(|since| since.elapsed() > TOGETHER) {
            let _ = tokio::time::timeout(STEP_MAX, none).await;
        }
        let mut under_way = self.under_way.lock();
        under_way.requests += 1;
        under_way.since.get_or_insert_with(Instant::now);
    }

    pub(crate) fn ended(&self) {
        let mut under_way = self.under_way.lock();
        under_way.requests = under_way.requests.saturating_sub(1);
        if under_way.requests == 0 {
            under_way.since = None;
            self.none.notify_waiters();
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
        assert!(pace.turn().now_or_never().is_some(), "nobody is under way");
        assert!(pace.turn().now_or_never().is_some(), "they came at once");
        pace.ended();
        tokio::time::advance(TOGETHER * 2).await;
        let second = pace.turn();
        tokio::pin!(second);
        assert!(second.as_mut().now_or_never().is_none());
        pace.ended();
        assert!(second.now_or_never().is_some(), "the first has ended");
        tokio::time::advance(TOGETHER * 2).await;
        // The second is under way and never ends: a third waits for a moment only.
        tokio::time::timeout(STEP_MAX * 2, pace.turn()).await.unwrap_or_else(|_| panic!("held up"));
    }
}
