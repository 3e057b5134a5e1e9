//! The store's metrics.
//!
//! The metrics recorder must be installed before a store is opened, because the handles are created at that time.

use metrics::{Counter, Histogram};

/// Seconds from the start of a group commit until it is durable.
pub const SYNC_SECONDS: &str = "rollcall_storage_sync_seconds";
/// Log entries per group commit.
pub const COMMIT_ENTRIES: &str = "rollcall_storage_commit_entries";
/// Record bytes per group commit.
pub const COMMIT_BYTES: &str = "rollcall_storage_commit_bytes";
/// The number of group commits.
pub const COMMITS_TOTAL: &str = "rollcall_storage_commits_total";
/// The number of sled values deleted for purged entries.
pub const PURGED_TOTAL: &str = "rollcall_storage_purged_values_total";
/// The number of failures that stopped the store.
pub const FAILURES_TOTAL: &str = "rollcall_storage_failures_total";

pub(crate) struct Metrics {
    pub(crate) sync_seconds: Histogram,
    pub(crate) commit_entries: Histogram,
    pub(crate) commit_bytes: Histogram,
    pub(crate) commits: Counter,
    pub(crate) purged: Counter,
    pub(crate) failures: Counter,
}

impl Metrics {
    pub(crate) fn new() -> Self {
        Metrics {
            sync_seconds: metrics::histogram!(SYNC_SECONDS),
            commit_entries: metrics::histogram!(COMMIT_ENTRIES),
            commit_bytes: metrics::histogram!(COMMIT_BYTES),
            commits: metrics::counter!(COMMITS_TOTAL),
            purged: metrics::counter!(PURGED_TOTAL),
            failures: metrics::counter!(FAILURES_TOTAL),
        }
    }
}
