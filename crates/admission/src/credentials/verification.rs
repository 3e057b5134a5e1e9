//! Verifies passwords on blocking threads with limited concurrency. Unknown users cost the same work as existing users.

use crate::credentials::password;
use rollcall_contracts::AuthError;
use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    thread,
    time::Duration,
};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::timeout,
};

/// The maximum number of queued verifications. Further attempts fail as unavailable.
pub(crate) const WAITERS_MAX: u64 = 8192;
const PERMIT_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct PasswordVerifierPool {
    permits: Arc<Semaphore>,
    waiting: AtomicU64,
    hashes: Arc<AtomicU64>,
    dummy_hash: Arc<str>,
}

/// A permit to compute one password hash.
pub(crate) struct HashPermit {
    _permit: OwnedSemaphorePermit,
}

impl PasswordVerifierPool {
    pub(crate) fn new() -> Self {
        // Each hash uses one core and 19 MiB for tens of milliseconds.
        let at_once = thread::available_parallelism().map_or(1, usize::from);
        PasswordVerifierPool {
            permits: Arc::new(Semaphore::new(at_once)),
            waiting: AtomicU64::new(0),
            hashes: Arc::default(),
            dummy_hash: password::dummy_hash().into(),
        }
    }

    /// Returns the number of hashes computed so far.
    pub(crate) fn hashes(&self) -> u64 {
        self.hashes.load(Ordering::Relaxed)
    }

    /// Waits for a permit. Fails as unavailable if the queue is full or the wait times out.
    pub(crate) async fn acquire_permit(&self) -> Result<HashPermit, AuthError> {
        let _waiting = WaiterGuard::enter(&self.waiting).ok_or(AuthError::Unavailable)?;
        match timeout(PERMIT_TIMEOUT, Arc::clone(&self.permits).acquire_owned()).await {
            Ok(Ok(permit)) => Ok(HashPermit { _permit: permit }),
            _ => Err(AuthError::Unavailable),
        }
    }

    /// Verifies a password against the stored hash. For an unknown user (`None`), it does the same work and returns
    /// false. It also returns the permit, which the caller holds until it has cached the result. If the caller is
    /// cancelled, the permit is released when hashing finishes.
    pub(crate) async fn verify(
        &self,
        turn: HashPermit,
        password: &[u8],
        stored: Option<&Arc<str>>,
    ) -> Result<(bool, HashPermit), AuthError> {
        let exists = stored.is_some();
        let stored = Arc::clone(stored.unwrap_or(&self.dummy_hash));
        let password = password.to_vec();
        let hashes = Arc::clone(&self.hashes);
        let work = tokio::task::spawn_blocking(move || {
            let right = password::verify(&password, &stored);
            hashes.fetch_add(1, Ordering::Relaxed);
            (right, turn)
        });
        let (right, turn) = work.await.map_err(|_| AuthError::Unavailable)?;
        Ok((right && exists, turn))
    }
}

/// Counts one password verification as queued until this guard is dropped.
struct WaiterGuard<'a>(&'a AtomicU64);

impl<'a> WaiterGuard<'a> {
    fn enter(waiting: &'a AtomicU64) -> Option<WaiterGuard<'a>> {
        if waiting.fetch_add(1, Ordering::Relaxed) >= WAITERS_MAX {
            waiting.fetch_sub(1, Ordering::Relaxed);
            return None;
        }
        Some(WaiterGuard(waiting))
    }
}

impl Drop for WaiterGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}
