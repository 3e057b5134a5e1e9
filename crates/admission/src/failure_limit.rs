//! Rate-limits failed authentications, so that password guessing is blocked before a hash is computed.
//!
//! Failures are counted per source address. Behind a load balancer or gateway, all clients share one address, and one
//! attacker must not lock out the others. Each address is therefore split into buckets with separate limits, and a user
//! name hashes to one bucket. The number of buckets grows with the number of users that have authenticated from the
//! address.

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
    hash::{BuildHasher, RandomState},
    net::{IpAddr, Ipv6Addr},
    num::NonZeroU32,
    sync::atomic::{AtomicU32, Ordering},
    time::{Duration, Instant},
};

/// The maximum number of tracked IP addresses. Failures from further addresses are not rate-limited until old entries
/// expire; only the limit on concurrent password hashes applies to them.
const SOURCES_MAX: usize = 65_536;
/// Expired rate limit entries are removed once per this many failed authentications.
const FAILURES_BETWEEN_SWEEPS: u32 = 1024;
/// The number of rate limit buckets for an IP address from which two users have authenticated. It is large enough that
/// few users share a bucket with an attacker.
const SHARED_BUCKETS_MIN: u32 = 16;
/// The maximum number of rate limit buckets per IP address.
const BUCKETS_MAX: u32 = 128;

/// Identifies a rate limit bucket by the client's IP address and a number derived from the user name.
type BucketKey = (IpAddr, u32);
type Limiter = RateLimiter<BucketKey, DefaultKeyedStateStore<BucketKey>, DefaultClock, StateInformationMiddleware>;

pub(crate) struct FailureLimit {
    limiter: Option<Limiter>,
    blocked: Mutex<HashMap<BucketKey, Instant>>,
    /// For each IP address, a bitmap of the users that have authenticated from it. Two users may hash to the same bit.
    accounts: Mutex<HashMap<IpAddr, u128>>,
    /// Hashes user names with a random key, so that an attacker cannot choose a name in another user's bucket.
    name_hasher: RandomState,
    since_sweep: AtomicU32,
    clock: DefaultClock,
}

impl FailureLimit {
    /// Creates the limiter. A rate of 0 disables it.
    pub(crate) fn new(per_minute: u32) -> Self {
        let limiter = NonZeroU32::new(per_minute)
            .map(|n| RateLimiter::keyed(Quota::per_minute(n)).with_middleware::<StateInformationMiddleware>());
        FailureLimit {
            limiter,
            blocked: Mutex::default(),
            accounts: Mutex::default(),
            name_hasher: RandomState::new(),
            since_sweep: AtomicU32::new(0),
            clock: DefaultClock::default(),
        }
    }

    /// Returns the seconds until this user name may be tried again from this IP address, or `None` if it is not
    /// blocked.
    pub(crate) fn retry_after_s(&self, source: IpAddr, username: &str) -> Option<u32> {
        self.limiter.as_ref()?;
        if self.blocked.lock().is_empty() {
            return None;
        }
        let part = self.bucket_key(source, username);
        let now = Instant::now();
        let until = *self.blocked.lock().get(&part)?;
        (until > now).then(|| whole_seconds(until - now))
    }

    /// Records a failure. Once the per-minute limit is reached, [`FailureLimit::retry_after_s`] reports a delay until one more
    /// attempt is allowed.
    pub(crate) fn record_failure(&self, source: IpAddr, username: &str) {
        let Some(limiter) = &self.limiter else { return };
        self.sweep_if_due(limiter);
        if limiter.len() >= SOURCES_MAX {
            return;
        }
        let part = self.bucket_key(source, username);
        let wait = match limiter.check_key(&part) {
            Ok(state) if state.remaining_burst_capacity() > 0 => return,
            Ok(state) => state.quota().replenish_interval(),
            Err(not_until) => not_until.wait_time_from(self.clock.now()),
        };
        self.block(part, wait);
    }

    /// Records that a user authenticated successfully from this IP address.
    pub(crate) fn record_success(&self, source: IpAddr, username: &str) {
        if self.limiter.is_none() {
            return;
        }
        let source = network(source);
        let mut accounts = self.accounts.lock();
        if accounts.len() >= SOURCES_MAX && !accounts.contains_key(&source) {
            // Forget the IP addresses with a single user. They are the majority, and they get one rate limit bucket
            // even without an entry.
            accounts.retain(|_, seen| seen.count_ones() > 1);
            if accounts.len() >= SOURCES_MAX {
                return;
            }
        }
        *accounts.entry(source).or_default() |= 1 << (self.name_hasher.hash_one(username) % u64::from(u128::BITS));
    }

    fn bucket_key(&self, source: IpAddr, username: &str) -> BucketKey {
        let source = network(source);
        let accounts = self.accounts.lock().get(&source).map_or(0, |seen| seen.count_ones());
        // The bucket count grows in a few power-of-two steps, so user names rarely move to another bucket.
        let parts = if accounts < 2 { 1 } else { BUCKETS_MAX.min(SHARED_BUCKETS_MIN << (accounts.ilog2() - 1)) };
        let part = self.name_hasher.hash_one(username) % u64::from(parts);
        (source, u32::try_from(part).unwrap_or(0))
    }

    fn block(&self, part: BucketKey, wait: Duration) {
        let mut blocked = self.blocked.lock();
        if blocked.len() < SOURCES_MAX || blocked.contains_key(&part) {
            blocked.insert(part, Instant::now() + wait);
        }
    }

    fn sweep_if_due(&self, limiter: &Limiter) {
        if self.since_sweep.fetch_add(1, Ordering::Relaxed) % FAILURES_BETWEEN_SWEEPS != FAILURES_BETWEEN_SWEEPS - 1 {
            return;
        }
        limiter.retain_recent();
        limiter.shrink_to_fit();
        let now = Instant::now();
        self.blocked.lock().retain(|_, until| *until > now);
    }
}

/// Maps an IPv6 address to its /64 prefix, because one host can use the whole prefix. Maps an IPv4-mapped address to
/// IPv4.
fn network(source: IpAddr) -> IpAddr {
    match source.to_canonical() {
        IpAddr::V4(address) => address.into(),
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
    }
}
