//! Timings and bounds of writing to inbox groups and reading from them.

use std::time::Duration;

/// Most bytes of a batch, of an entry, and of a take. Something larger goes alone.
pub(crate) const BATCH_BYTES_MAX: usize = 256 << 10;
/// Most operations in one batch, and most messages in one take.
pub(crate) const BATCH_OPERATIONS_MAX: usize = 4096;
/// About so many places does one batch add to inboxes, going by the batch before. Readers wait while it is applied.
pub(crate) const BATCH_PLACES_MAX: usize = 50_000;
/// For so long a batch may join a round that has begun: one message reaches the lanes of its groups one after the other.
pub(crate) const ROUND_OPEN_FOR: Duration = Duration::from_micros(250);
/// Longest time for which the batches of a round hold up those of other groups.
pub(crate) const ROUND_WITHIN: Duration = Duration::from_millis(8);
/// Longest wait of a round for more operations.
pub(crate) const GATHER_WITHIN: Duration = Duration::from_millis(4);
/// With so many it waits for no more.
pub(crate) const GATHERED_ENOUGH: usize = 1024;
/// The largest encoded step: more than the largest packet, and less than the mesh carries.
pub(crate) const STEP_BYTES_MAX: usize = 24 << 20;
/// Bytes that wait for one group, at a node or at another group, before its publishers wait.
pub(crate) const WAITING_BYTES_MAX: usize = 64 << 20;
/// Most steps that wait at a leader.
pub(crate) const STEPS_WAITING_MAX: usize = 4096;
/// Most entries of one group under way. With more, steps would rarely share an entry.
pub(crate) const ENTRIES_UNDER_WAY_MAX: usize = 2;
/// Bytes at which an answer ends. It may pass this by its last page.
pub(crate) const ANSWER_BYTES_MAX: usize = 2 << 20;
/// Most asks answered by one read.
pub(crate) const ASKS_PER_READ_MAX: usize = 4096;
/// A read that has taken this long, at a slow disk, answers no further asks.
pub(crate) const READ_SLICE: Duration = Duration::from_millis(100);
/// A read or a query ends in an error after this. An election fits in.
pub(crate) const READ_WITHIN: Duration = Duration::from_secs(2);
/// Longest wait for a change at one replica. A replica that is cut off goes unnoticed for as long.
pub(crate) const CHANGE_WAIT: Duration = Duration::from_secs(1);
/// Longest wait for the replica here to apply an entry, before the leader is asked.
pub(crate) const LAG_WAIT: Duration = Duration::from_millis(50);
/// A replica here that lacks more entries is not read.
pub(crate) const LAG_ENTRIES_MAX: u64 = 64;
/// How long a group keeps what another has taken, so that one entry removes many takes.
pub(crate) const RELAYED_AFTER: Duration = Duration::from_millis(100);
