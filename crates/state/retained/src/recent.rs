//! Identifies retained messages that were stored recently. Such a message, or an earlier one of its topic, may still
//! reach a new subscriber as a live publish.

use rollcall_types::ClusterTime;
use serde::{Deserialize, Serialize};

/// A page of retained messages includes the age of each message that was stored less than this many milliseconds ago.
/// It covers the delay of live messages while a failed node is fenced.
pub const RECENT_MS: u64 = 10_000;

/// Identifies a message in a page that was stored less than [`RECENT_MS`] ago.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RecentMessage {
    /// The index of the message in the page.
    pub index: u32,
    /// The milliseconds since the message was written to the log.
    pub age_ms: u32,
}

/// The time at which a message was stored. Only a replica that applied the log entry knows it; a message from a
/// snapshot counts as old. Replicas can therefore differ in this value, and comparisons ignore it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct StoredAt(pub(crate) ClusterTime);

impl StoredAt {
    /// Returns the message's age, or `None` if it is at least [`RECENT_MS`].
    pub(crate) fn recent_age_ms(self, now: ClusterTime) -> Option<u32> {
        u32::try_from(now.since(self.0)).ok().filter(|ago| u64::from(*ago) < RECENT_MS)
    }
}

impl PartialEq for StoredAt {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for StoredAt {}
