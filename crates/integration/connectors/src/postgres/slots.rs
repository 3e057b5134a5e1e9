//! Divides the connections of a login, so that locked, slow or hung sinks cannot occupy all of them.
//!
//! A transaction keeps a regular slot as long as it needs. If all are taken, it can use a reserved slot, which it loses
//! unless it is quick. A sink that has lost one is on probation until it writes a batch in time. Each kind of slot
//! has its own pool, so both kinds remain when the server has few free connections.

use parking_lot::Mutex;
use rollcall_postgres::{Config, Error, Permit, Pool, PooledConnection, Sizing};
use std::{future::pending, num::NonZeroU8, sync::Arc, time::Duration};
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::{Instant, sleep, sleep_until},
};

/// Those of three nodes do not fill PgBouncer's default pool of 20.
const REGULAR_SLOTS: usize = 6;
const RESERVED_SLOTS: usize = 6;
/// The reserved slots that sinks on probation may use.
const PROBATION_SLOTS: usize = 3;
const SLOTS_PER_SINK: usize = 3;
/// After each time slice, a transaction loses its reserved slot if no other one is free.
const TIME_SLICE: Duration = Duration::from_millis(250);
pub(super) const RESERVED_TIME_MAX: Duration = Duration::from_secs(2);
/// How long a preempted sink gets no reserved slot.
const BACKOFF_MIN: Duration = Duration::from_millis(500);
const BACKOFF_MAX: Duration = Duration::from_secs(16);

struct LoginSlots {
    regular: Pool,
    reserved: Pool,
    probation: Semaphore,
}

#[derive(Clone, Copy)]
struct Probation {
    since: Instant,
    backoff: Duration,
}

pub(super) struct SinkSlots {
    login: Arc<LoginSlots>,
    all: Semaphore,
    reserved: Semaphore,
    probation: Mutex<Option<Probation>>,
}

async fn permit(semaphore: &Semaphore) -> SemaphorePermit<'_> {
    semaphore.acquire().await.unwrap_or_else(|_| unreachable!("the semaphore is never closed"))
}

impl SinkSlots {
    /// `limit` is the URL's `connection_limit`.
    pub(super) fn new(
        limit: Option<NonZeroU8>,
        config: impl Fn() -> Result<Config, String> + Send + Sync + 'static,
    ) -> Self {
        let (sizing, regular, reserved) = match limit.map(|limit| usize::from(limit.get())) {
            Some(limit) => (Sizing::Fixed, limit.div_ceil(2), limit / 2),
            None => (Sizing::Sinks, REGULAR_SLOTS, RESERVED_SLOTS),
        };

        let regular = Pool::new(regular, sizing, config);
        let reserved = regular.overflow(reserved);
        let probation = Semaphore::new(PROBATION_SLOTS);
        SinkSlots::with_login(Arc::new(LoginSlots { regular, reserved, probation }))
    }

    /// Returns the slots of another sink with the same login.
    pub(super) fn sibling(&self) -> Self {
        SinkSlots::with_login(self.login.clone())
    }

    fn with_login(login: Arc<LoginSlots>) -> Self {
        SinkSlots {
            login,
            all: Semaphore::new(SLOTS_PER_SINK),
            reserved: Semaphore::new(1),
            probation: Mutex::new(None),
        }
    }

    /// The caller must limit the wait.
    pub(super) async fn connect(&self) -> Result<(Slot<'_>, PooledConnection<'_>), Error> {
        let LoginSlots { regular, reserved, .. } = &*self.login;
        loop {
            let (slot, permit) = self.acquire().await;
            let pool = if slot.is_reserved { reserved } else { regular };
            match pool.connection(permit).await {
                // A full server is no outage while the sinks can take turns on the connections that they have.
                Err(Error::TooManyConnections(_)) if regular.is_connected() => {
                    if slot.is_reserved {
                        self.back_off();
                    }
                }
                result => return Ok((slot, result?)),
            }
        }
    }

    fn back_off(&self) {
        let mut probation = self.probation.lock();
        let backoff = probation.map_or(BACKOFF_MIN, |last| BACKOFF_MAX.min(last.backoff * 2));
        *probation = Some(Probation { since: Instant::now(), backoff });
    }

    async fn acquire(&self) -> (Slot<'_>, Permit<'_>) {
        let own = permit(&self.all).await;
        let ((mut permits, of_pool), is_reserved) = tokio::select! {
            biased;
            regular = self.login.regular.permit() => ((Vec::new(), regular), false),
            reserved = self.acquire_reserved() => (reserved, true),
        };
        permits.push(own);
        (Slot { sink: self, is_reserved, _permits: permits }, of_pool)
    }

    async fn acquire_reserved(&self) -> (Vec<SemaphorePermit<'_>>, Permit<'_>) {
        self.login.regular.saturated().await;

        let mut permits = vec![permit(&self.reserved).await];
        let probation = *self.probation.lock();
        if let Some(Probation { since, backoff }) = probation {
            sleep_until(since + backoff).await;
            permits.push(permit(&self.login.probation).await);
        }

        (permits, self.login.reserved.permit().await)
    }
}

/// The right to use one connection.
pub(super) struct Slot<'a> {
    sink: &'a SinkSlots,
    pub(super) is_reserved: bool,
    _permits: Vec<SemaphorePermit<'a>>,
}

impl Slot<'_> {
    /// Returns when the transaction must give up the slot. Safe to cancel.
    pub(super) async fn preempted(&self, began: Instant) {
        if !self.is_reserved {
            return pending().await;
        }

        sleep_until(began + TIME_SLICE).await;
        while began.elapsed() < RESERVED_TIME_MAX && !self.is_contended() {
            sleep(TIME_SLICE).await;
        }

        self.sink.back_off();
    }

    fn is_contended(&self) -> bool {
        let SinkSlots { login, probation, .. } = self.sink;
        login.reserved.is_contended() || (login.probation.available_permits() == 0 && probation.lock().is_some())
    }

    pub(super) fn note_written(&self, began: Instant) {
        if self.is_reserved || began.elapsed() < TIME_SLICE {
            *self.sink.probation.lock() = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn hung_sinks_leave_a_slot_free_once_each_has_had_a_time_slice() {
        let healthy = SinkSlots::new(NonZeroU8::new(12), || Err(String::new()));
        let mut tasks = tokio::task::JoinSet::<()>::new();
        for _ in 0..120 {
            let hung = healthy.sibling();
            tasks.spawn(async move {
                loop {
                    hung.acquire().await.0.preempted(Instant::now()).await;
                }
            });
        }

        sleep(TIME_SLICE * 120 / RESERVED_SLOTS as u32).await;
        for _ in 0..600 {
            sleep(Duration::from_millis(100)).await;
            let began = Instant::now();
            assert!(healthy.acquire().await.0.is_reserved);
            assert_eq!(began.elapsed(), Duration::ZERO);
        }
    }
}
