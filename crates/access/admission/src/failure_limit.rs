//! Counts failed authentications and guesses against their limits.
//! `credentials/guess_limit.rs` decides what a reached limit means.
//!
//! Failures are counted per source address. Behind a load balancer or gateway, all clients share one address, and one
//! attacker must not lock out the others. Each address is therefore split into buckets with separate limits, and a user
//! name hashes to one bucket. The number of buckets grows with the number of users that have authenticated from the
//! address.
//!
//! A bucket has two limits. All failures count towards the first, which blocks only the names that have failed recently.
//! Only a name's first failure counts towards the second, which blocks the other names. So a device that retries a
//! wrong password blocks only itself, and guessing across names is still limited.

use crate::keyed_limit::KeyedLimit;
use governor::Quota;
use parking_lot::Mutex;
use std::{
    collections::HashMap,
    hash::{BuildHasher, RandomState},
    net::{IpAddr, Ipv6Addr},
    num::NonZeroU32,
    sync::atomic::{AtomicU32, Ordering},
    time::{Duration, Instant},
};

/// The maximum number of IP addresses with known users, and of names with a recent failure.
const SOURCES_MAX: usize = 65_536;
/// Old failures are removed once per this many failed authentications.
const FAILURES_BETWEEN_SWEEPS: u32 = 1024;
/// The number of rate limit buckets for an IP address from which two users have authenticated. It is large enough that
/// few users share a bucket with an attacker.
const SHARED_BUCKETS_MIN: u32 = 16;
/// The maximum number of rate limit buckets per IP address.
const BUCKETS_MAX: u32 = 128;
/// A bucket may have this many times as many guesses as one name.
const BUCKET_GUESSES_FACTOR: u32 = 10;
/// For this long after a failure, the next one of the same name is not a first failure.
const RECENT_FAILURE: Duration = Duration::from_secs(60);

/// An IP address and a number derived from the user name.
type BucketKey = (IpAddr, u32);
/// An IP address and the hash of a user name.
type NameKey = (IpAddr, u64);

pub(crate) struct FailureLimit {
    enabled: bool,
    all_failures: KeyedLimit<BucketKey>,
    first_failures: KeyedLimit<BucketKey>,
    /// A guess is a wrong password that the address has not tried before.
    guesses_by_name: KeyedLimit<NameKey>,
    guesses_by_bucket: KeyedLimit<BucketKey>,
    /// A lower limit for the guesses that need a hash or a backend.
    costly_guesses: KeyedLimit<BucketKey>,
    /// The first failed SCRAM exchange of each client id.
    first_exchanges: KeyedLimit<BucketKey>,
    last_failures: Mutex<HashMap<NameKey, Instant>>,
    /// For each IP address, a bitmap of the users that have authenticated from it. Two users may hash to the same bit.
    accounts: Mutex<HashMap<IpAddr, u128>>,
    /// Hashes user names with a random key, so that an attacker cannot choose a name in another user's bucket.
    name_hasher: RandomState,
    since_sweep: AtomicU32,
}

impl FailureLimit {
    /// Creates the limiter. A rate of 0 disables it.
    pub(crate) fn new(per_minute: u32) -> Self {
        let quota = |factor: u32| NonZeroU32::new(per_minute.saturating_mul(factor)).map(Quota::per_minute);
        FailureLimit {
            enabled: per_minute > 0,
            all_failures: KeyedLimit::new(quota(1)),
            first_failures: KeyedLimit::new(quota(1)),
            guesses_by_name: KeyedLimit::new(quota(1)),
            guesses_by_bucket: KeyedLimit::new(quota(BUCKET_GUESSES_FACTOR)),
            costly_guesses: KeyedLimit::new(quota(1)),
            first_exchanges: KeyedLimit::new(quota(1)),
            last_failures: Mutex::default(),
            accounts: Mutex::default(),
            name_hasher: RandomState::new(),
            since_sweep: AtomicU32::new(0),
        }
    }

    /// Returns the seconds until this user name may be tried again from this IP address, or `None` if it is not
    /// blocked.
    pub(crate) fn retry_after_s(&self, source: IpAddr, username: &str) -> Option<u32> {
        let limit = if self.has_failed_recently(source, username) { &self.all_failures } else { &self.first_failures };
        limit.retry_after_s(|| self.bucket(source, username))
    }

    pub(crate) fn has_failed_recently(&self, source: IpAddr, username: &str) -> bool {
        let name = self.name_key(source, username);
        self.last_failures.lock().get(&name).is_some_and(|at| at.elapsed() < RECENT_FAILURE)
    }

    /// Returns the seconds until any new password may be checked for this name.
    pub(crate) fn guess_retry_after_s(&self, source: IpAddr, username: &str) -> Option<u32> {
        let by_name = self.guesses_by_name.retry_after_s(|| self.name_key(source, username));

        by_name.max(self.guesses_by_bucket.retry_after_s(|| self.bucket(source, username)))
    }

    /// Returns the seconds until a new password may cost a hash. Repeated failures alone never cause a wait.
    pub(crate) fn hash_retry_after_s(&self, source: IpAddr, username: &str) -> Option<u32> {
        let costly = self.costly_guesses.retry_after_s(|| self.bucket(source, username));

        costly.min(self.retry_after_s(source, username))
    }

    pub(crate) fn record_guess(&self, source: IpAddr, username: &str) {
        let bucket = self.bucket(source, username);

        self.guesses_by_name.charge(self.name_key(source, username));
        self.guesses_by_bucket.charge(bucket);
        self.costly_guesses.charge(bucket);
    }

    /// Returns the seconds until a client id that has not failed recently may try SCRAM.
    pub(crate) fn first_exchange_retry_after_s(&self, source: IpAddr, username: &str) -> Option<u32> {
        self.first_exchanges.retry_after_s(|| self.bucket(source, username))
    }

    pub(crate) fn record_first_exchange(&self, source: IpAddr, username: &str) {
        self.first_exchanges.charge(self.bucket(source, username));
    }

    pub(crate) fn record_failure(&self, source: IpAddr, username: &str) {
        if !self.enabled {
            return;
        }

        let bucket = self.bucket(source, username);
        let name = self.name_key(source, username);
        let now = Instant::now();
        self.all_failures.charge(bucket);

        if !self.has_failed_recently(source, username) {
            self.first_failures.charge(bucket);
        }

        let mut last_failures = self.last_failures.lock();
        if self.since_sweep.fetch_add(1, Ordering::Relaxed) % FAILURES_BETWEEN_SWEEPS == FAILURES_BETWEEN_SWEEPS - 1 {
            last_failures.retain(|_, at| now.saturating_duration_since(*at) < RECENT_FAILURE);
        }

        if last_failures.len() < SOURCES_MAX || last_failures.contains_key(&name) {
            last_failures.insert(name, now);
        }
    }

    /// Records that a user authenticated successfully from this IP address.
    pub(crate) fn record_success(&self, source: IpAddr, username: &str) {
        if !self.enabled {
            return;
        }

        let source = network(source);
        let mut accounts = self.accounts.lock();
        if accounts.len() >= SOURCES_MAX && !accounts.contains_key(&source) {
            // Forget the IP addresses with a single user. They are the majority, and they get one rate limit bucket
            // even without an entry.
            accounts.retain(|_, seen| seen.count_ones() > 1);
            // A table that stays nearly full would be scanned at every login.
            if accounts.len() > SOURCES_MAX / 2 {
                accounts.clear();
            }
        }

        *accounts.entry(source).or_default() |= 1 << (self.name_hasher.hash_one(username) % u64::from(u128::BITS));
    }

    fn name_key(&self, source: IpAddr, username: &str) -> NameKey {
        (network(source), self.name_hasher.hash_one(username))
    }

    fn bucket(&self, source: IpAddr, username: &str) -> BucketKey {
        let source = network(source);
        let accounts = self.accounts.lock().get(&source).map_or(0, |seen| seen.count_ones());
        // The bucket count grows in a few power-of-two steps, so user names rarely move to another bucket.
        let parts = if accounts < 2 { 1 } else { BUCKETS_MAX.min(SHARED_BUCKETS_MIN << (accounts.ilog2() - 1)) };
        let part = self.name_hasher.hash_one(username) % u64::from(parts);
        (source, u32::try_from(part).unwrap_or(0))
    }
}

/// Maps an IPv6 address to its /64 prefix, because one host can use the whole prefix. Maps an IPv4-mapped address to
/// IPv4.
pub(crate) fn network(source: IpAddr) -> IpAddr {
    match source.to_canonical() {
        IpAddr::V4(address) => address.into(),
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn guessing_across_names_ends_all_checks_of_that_address() {
        let limit = FailureLimit::new(1);
        let source = IpAddr::from([192, 0, 2, 1]);
        for name in 0..BUCKET_GUESSES_FACTOR {
            assert_eq!(limit.guess_retry_after_s(source, "next"), None);
            limit.record_guess(source, &name.to_string());
        }

        assert!(limit.guess_retry_after_s(source, "next").is_some());
        assert_eq!(limit.guess_retry_after_s(IpAddr::from([192, 0, 2, 2]), "next"), None);
    }
}
