//! Derives a node's rate and burst from a cluster-wide limit.

/// Returns one node's even share of a cluster-wide rate. It rounds down, so the shares never add up to more than the
/// limit.
///
/// A disabled limit (0) gives a share of 0. A limit below the number of nodes also gives 0, but then means that nothing
/// may be admitted. [`crate::Limits::validate_for`] rejects such a limit at startup.
#[must_use]
pub fn node_share(limit_per_second: u32, nodes: u32) -> u32 {
    limit_per_second / nodes.max(1)
}

/// Returns the burst size of a rate limiter: `burst_percent` of the rate, rounded down. It is at least 1, because a
/// limiter with no burst admits nothing. Returns 0 for a disabled limit.
#[must_use]
pub fn burst(limit_per_second: u32, burst_percent: u32) -> u32 {
    if limit_per_second == 0 {
        return 0;
    }
    let units = u64::from(limit_per_second) * u64::from(burst_percent) / 100;
    u32::try_from(units).unwrap_or(u32::MAX).max(1)
}

/// Converts a wait time to the seconds for a `Retry-After` header, rounded up and at least 1.
#[must_use]
pub fn retry_after_s(wait_ms: u64) -> u32 {
    u32::try_from(wait_ms.div_ceil(1_000)).unwrap_or(u32::MAX).max(1)
}

/// Checks the invariant *quota_is_never_exceeded*. Returns the amount by which the shares exceed the limit, or `None`
/// if they do not or the limit is disabled.
#[must_use]
pub fn shares_exceed_limit(limit_per_second: u32, shares: impl IntoIterator<Item = u32>) -> Option<u64> {
    let sum: u64 = shares.into_iter().map(u64::from).sum();
    let limit = u64::from(limit_per_second);
    (limit > 0 && sum > limit).then(|| sum - limit)
}
