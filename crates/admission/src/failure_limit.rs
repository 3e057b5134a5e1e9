//! Rate-limits failed authentications, so that password guessing is blocked before a hash is computed.
//!
//! Failures are counted per source address. Behind a load balancer or gateway, all clients share one address, and one
//! attacker must not lock out the others. Each address is therefore split into buckets with separate limits, and a user
//! name hashes to one bucket. The number of buckets grows with the number of users that have authenticated from the
//! address.
//!
//! A bucket has two limits. All failures count towards the first, which blocks only the names that have failed recently.
//! Only a name's first failure counts towards the second, which blocks the other names. So a device that retries a
//! wrong password blocks only itself, and guessing across names is still limited.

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
/// For this long after a failure, the next one of the same name is not a first failure.
const RECENT_FAILURE: Duration = Duration::from_secs(60);

/// Identifies a rate limit bucket by the client's IP address and a number derived from the user name.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum BucketKey {
    AllFailures(IpAddr, u32),
    FirstFailures(IpAddr, u32),
    /// The checks without a hash, for one name. They ignore the other limits, so that known devices are not locked out.
    FastChecks(NameKey),
}

/// An IP address and the hash of a user name.
type NameKey = (IpAddr, u64);
type Limiter = RateLimiter<BucketKey, DefaultKeyedStateStore<BucketKey>, DefaultClock, StateInformationMiddleware>;

pub(crate) struct FailureLimit {
    limiter: Option<Limiter>,
    blocked: Mutex<HashMap<BucketKey, Instant>>,
    last_failures: Mutex<HashMap<NameKey, Instant>>,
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
            last_failures: Mutex::default(),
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
        let (address, bucket) = self.bucket(source, username);
        self.remaining_block_s(match self.has_failed_recently(source, username) {
            true => BucketKey::AllFailures(address, bucket),
            false => BucketKey::FirstFailures(address, bucket),
        })
    }

    pub(crate) fn has_failed_recently(&self, source: IpAddr, username: &str) -> bool {
        let name = self.name_key(source, username);
        self.last_failures.lock().get(&name).is_some_and(|at| at.elapsed() < RECENT_FAILURE)
    }

    pub(crate) fn allows_fast_check(&self, source: IpAddr, username: &str) -> bool {
        self.remaining_block_s(BucketKey::FastChecks(self.name_key(source, username))).is_none()
    }

    /// The caller learns of a miss from the delay alone, so it counts however the login ends.
    pub(crate) fn record_fast_check_miss(&self, source: IpAddr, username: &str) {
        self.charge(BucketKey::FastChecks(self.name_key(source, username)));
    }

    fn remaining_block_s(&self, part: BucketKey) -> Option<u32> {
        let now = Instant::now();
        let until = *self.blocked.lock().get(&part)?;
        (until > now).then(|| whole_seconds(until - now))
    }

    /// Records a failure. Once the per-minute limit is reached, [`FailureLimit::retry_after_s`] reports a delay until one more
    /// attempt is allowed.
    pub(crate) fn record_failure(&self, source: IpAddr, username: &str) {
        if self.limiter.is_none() {
            return;
        }
        let (address, bucket) = self.bucket(source, username);
        self.charge(BucketKey::AllFailures(address, bucket));
        if !self.has_failed_recently(source, username) {
            self.charge(BucketKey::FirstFailures(address, bucket));
        }
        let name = self.name_key(source, username);
        let mut last_failures = self.last_failures.lock();
        if last_failures.len() < SOURCES_MAX || last_failures.contains_key(&name) {
            last_failures.insert(name, Instant::now());
        }
    }

    fn charge(&self, part: BucketKey) {
        let Some(limiter) = &self.limiter else { return };
        self.sweep_if_due(limiter);
        if limiter.len() >= SOURCES_MAX {
            return;
        }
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

    fn name_key(&self, source: IpAddr, username: &str) -> NameKey {
        (network(source), self.name_hasher.hash_one(username))
    }

    fn bucket(&self, source: IpAddr, username: &str) -> (IpAddr, u32) {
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
        self.last_failures.lock().retain(|_, at| now.saturating_duration_since(*at) < RECENT_FAILURE);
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
