//! Timeouts and size limits for writing to and reading from inbox groups.

use std::time::Duration;

/// The maximum size of a batch of operations, a log entry, or a batch of messages relayed between inbox groups. A
/// larger item is sent on its own.
pub(crate) const BATCH_BYTES_MAX: usize = 256 << 10;
/// The maximum number of operations in a batch, and of messages relayed between inbox groups in one request.
pub(crate) const BATCH_OPERATIONS_MAX: usize = 4096;
/// The approximate maximum number of inbox insertions per batch, estimated from the previous batch. Readers are blocked
/// while a batch is applied.
pub(crate) const BATCH_FAN_OUT_MAX: usize = 50_000;
/// A node sends its batches for different inbox groups together. A batch that is ready within this time after the first
/// one is still sent with it, because a message for several groups reaches their send queues one after another.
pub(crate) const ROUND_JOIN_WINDOW: Duration = Duration::from_micros(250);
/// The maximum time for which a node's batches in flight delay its next batches for other inbox groups.
pub(crate) const ROUND_TIMEOUT: Duration = Duration::from_millis(8);
/// The maximum time that a node waits for more operations before it sends its next batches to the inbox groups.
pub(crate) const LINGER_TIMEOUT: Duration = Duration::from_millis(4);
/// A node sends its next batches to the inbox groups without waiting for more operations once this many are queued.
pub(crate) const LINGER_OPERATIONS_MAX: usize = 1024;
/// Publishers get backpressure once this many bytes are waiting to be sent to one inbox group, either in a node's send
/// queue or in another group that relays to it.
pub(crate) const PENDING_BYTES_MAX: usize = 64 << 20;
/// The maximum number of log entries in flight per inbox group. With a higher limit, proposals would rarely be merged
/// into one entry.
pub(crate) const ENTRIES_IN_FLIGHT_MAX: usize = 2;
/// The size at which a response is cut off. The last page may take a response over this limit.
pub(crate) const RESPONSE_BYTES_MAX: usize = 2 << 20;
/// The maximum number of page requests that one read serves.
pub(crate) const REQUESTS_PER_READ_MAX: usize = 4096;
/// A read that has taken this long, for example on a slow disk, serves no further page requests.
pub(crate) const READ_TIME_BUDGET: Duration = Duration::from_millis(100);
/// The timeout of a read or query. It is long enough to outlast a leader election.
pub(crate) const INBOX_READ_TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum duration of a long poll for inbox changes at one replica. If that replica is disconnected from its
/// leader, this goes unnoticed for as long.
pub(crate) const CHANGE_POLL_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum wait for the local replica to apply an entry before the read goes to the leader instead.
pub(crate) const LOCAL_APPLY_TIMEOUT: Duration = Duration::from_millis(50);
/// The local replica does not serve reads if it lags by more entries than this.
pub(crate) const LAG_ENTRIES_MAX: u64 = 64;
/// The delay before an inbox group removes messages that it has relayed to another group, so that one log entry removes
/// many relayed batches.
pub(crate) const RELAY_CLEANUP_DELAY: Duration = Duration::from_millis(100);
