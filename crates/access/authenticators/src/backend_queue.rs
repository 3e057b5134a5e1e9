//! Limits the concurrent requests to an authenticator's backend, and distinguishes overload from an outage.

use arc_swap::ArcSwapOption;
use rollcall_contracts::AuthenticatorHealth;
use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, timeout},
};

/// The maximum number of clients that may wait because the limit on concurrent requests is reached.
const WAITING_MAX: usize = 4096;
/// No request starts after a longer wait, because devices typically wait only 10 s for CONNACK.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(4);

pub(crate) struct BackendQueue {
    wait_max: Duration,
    request_permits: Arc<Semaphore>,
    queue_permits: Semaphore,
    /// The number of valid responses so far.
    responses: AtomicU64,
    /// The error and time of the last request, if it failed.
    last_error: ArcSwapOption<(String, Instant)>,
}

impl BackendQueue {
    pub(crate) fn new(requests_max: usize, request_timeout: Duration) -> Self {
        BackendQueue {
            wait_max: request_timeout.min(QUEUE_TIMEOUT),
            request_permits: Arc::new(Semaphore::new(requests_max.max(1))),
            queue_permits: Semaphore::new(WAITING_MAX),
            responses: AtomicU64::new(0),
            last_error: ArcSwapOption::empty(),
        }
    }

    /// Returns `None` if the backend responds, but not fast enough for all waiting clients.
    pub(crate) async fn acquire(&self) -> Result<Option<OwnedSemaphorePermit>, &'static str> {
        let Ok(_waiting) = self.queue_permits.try_acquire() else {
            return if self.last_error.load().is_none() {
                Ok(None)
            } else {
                Err("too many clients are waiting for the service")
            };
        };

        let responses = self.responses.load(Ordering::Relaxed);
        match timeout(self.wait_max, Arc::clone(&self.request_permits).acquire_owned()).await {
            Ok(permit) => permit.map(Some).map_err(|_| "the request queue is closed"),
            Err(_) if self.responses.load(Ordering::Relaxed) > responses => Ok(None),
            Err(_) => Err("too many requests are in flight"),
        }
    }

    pub(crate) fn record_response(&self) {
        self.responses.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns true if the previous request had succeeded.
    pub(crate) fn record_error(&self, error: &str) -> bool {
        self.last_error.swap(Some(Arc::new((error.to_owned(), Instant::now())))).is_none()
    }

    pub(crate) fn clear_error(&self) {
        if self.last_error.load().is_some() {
            self.last_error.store(None);
        }
    }

    pub(crate) fn health(&self) -> AuthenticatorHealth {
        let last_error = self.last_error.load_full().map(|error| (error.0.clone(), error.1.elapsed()));
        AuthenticatorHealth { last_error, ..AuthenticatorHealth::default() }
    }
}
