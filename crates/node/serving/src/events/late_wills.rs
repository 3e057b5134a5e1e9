//! Decides whether a will that reaches the retained store late has been superseded there.

use rollcall_contracts::{ListedMessage, RetainedStore as _, TopicSelection};
use rollcall_presence::FeedEntry;
use rollcall_raft::Replication;
use rollcall_types::PartitionId;

/// A message under the client's id that is this much newer than its last will was published over HTTP.
const CLOCK_SKEW_MS: u64 = 2000;
/// The retained store may have truncated a client id of this many bytes or more.
const TRUNCATED_ID_BYTES: usize = 256;

/// Returns true if the will's topic has a message from after the will, or `None` if a partition is unavailable.
pub(super) async fn is_superseded(
    replication: &Replication,
    partition: PartitionId,
    entry: &FeedEntry,
) -> Option<bool> {
    let selection = TopicSelection { filter: &entry.transition.will()?.message.topic, prefix: "" };
    let listing = replication.retained().list(selection, None, 1).await.ok()?;
    let Some(ListedMessage { origin: Some(origin), .. }) = listing.messages.first() else { return Some(false) };

    let rest = entry.client_id.as_str().strip_prefix(origin.client_id.as_str());
    let is_own = rest.is_some_and(|rest| rest.is_empty() || origin.client_id.len() >= TRUNCATED_ID_BYTES);

    let hosted = replication.groups().readable_replica_of(partition)?;
    let presence = &hosted.replica().read().state.presence;
    let is_last = presence.record(entry.client_id.as_str()).is_none_or(|record| record.epoch() == entry.epoch);

    // A will must replace its own connection's message, even if that connection's node has a fast clock.
    let skew_ms = if is_own && is_last { CLOCK_SKEW_MS } else { 0 };
    Some(origin.at_ms > presence.real_time().to_wall_clock(entry.at).unix_ms() + skew_ms)
}
