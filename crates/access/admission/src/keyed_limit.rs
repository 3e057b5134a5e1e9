//! A rate limit per key that can be queried without being charged.

use crate::rate::whole_seconds;
use governor::{
    Quota, RateLimiter,
    clock::{Clock, DefaultClock},
    middleware::StateInformationMiddleware,
    state::keyed::DefaultKeyedStateStore,
};
use parking_lot::Mutex;
use std::{
    collections::HashMap,
    hash::Hash,
    sync::atomic::{AtomicU32, Ordering},
    time::Instant,
};

/// Further keys are not limited until old ones expire.
const KEYS_MAX: usize = 65_536;
/// Expired keys are removed once per this many charges.
const CHARGES_BETWEEN_SWEEPS: u32 = 1024;

type Limiter<K> = RateLimiter<K, DefaultKeyedStateStore<K>, DefaultClock, StateInformationMiddleware>;

pub(crate) struct KeyedLimit<K: Copy + Eq + Hash> {
    limiter: Option<Limiter<K>>,
    blocked: Mutex<HashMap<K, Instant>>,
    charges: AtomicU32,
    clock: DefaultClock,
}

impl<K: Copy + Eq + Hash> KeyedLimit<K> {
    /// Without a quota, no key is ever blocked.
    pub(crate) fn new(quota: Option<Quota>) -> Self {
        let limiter = quota.map(|quota| RateLimiter::keyed(quota).with_middleware::<StateInformationMiddleware>());
        KeyedLimit { limiter, blocked: Mutex::default(), charges: AtomicU32::new(0), clock: DefaultClock::default() }
    }

    /// Returns the seconds until a blocked key is allowed again. `key` is called only if some key may be blocked.
    pub(crate) fn retry_after_s(&self, key: impl FnOnce() -> K) -> Option<u32> {
        if self.blocked.lock().is_empty() {
            return None;
        }
        let key = key();
        let now = Instant::now();
        let until = *self.blocked.lock().get(&key)?;
        (until > now).then(|| whole_seconds(until - now))
    }

    pub(crate) fn charge(&self, key: K) {
        let Some(limiter) = &self.limiter else { return };
        let now = Instant::now();

        if self.charges.fetch_add(1, Ordering::Relaxed) % CHARGES_BETWEEN_SWEEPS == CHARGES_BETWEEN_SWEEPS - 1 {
            limiter.retain_recent();
            limiter.shrink_to_fit();
            self.blocked.lock().retain(|_, until| *until > now);
        }

        if limiter.len() >= KEYS_MAX {
            return;
        }

        let wait = match limiter.check_key(&key) {
            Ok(state) if state.remaining_burst_capacity() > 0 => return,
            Ok(state) => state.quota().replenish_interval(),
            Err(not_until) => not_until.wait_time_from(self.clock.now()),
        };

        let mut blocked = self.blocked.lock();
        if blocked.len() < KEYS_MAX || blocked.contains_key(&key) {
            blocked.insert(key, now + wait);
        }
    }
}
