//! Timeouts and size limits for writing to and reading from inbox groups.

use std::time::Duration;

/// The maximum size of a batch, a log entry or a transfer between groups. A larger item is sent on its own.
pub(crate) const BATCH_BYTES_MAX: usize = 256 << 10;
/// The maximum number of operations in a batch, and of messages in a transfer between groups.
pub(crate) const BATCH_OPERATIONS_MAX: usize = 4096;
/// The approximate maximum number of inbox insertions per batch, estimated from the previous batch. Readers are blocked
/// while a batch is applied.
pub(crate) const BATCH_FAN_OUT_MAX: usize = 50_000;
/// How long after the start of a send round a batch may still join it. A message for several groups reaches their send
/// queues one after another.
pub(crate) const ROUND_JOIN_WINDOW: Duration = Duration::from_micros(250);
/// The maximum time for which the batches of one send round delay the batches for other groups.
pub(crate) const ROUND_TIMEOUT: Duration = Duration::from_millis(8);
/// The maximum time that the next send round waits for more operations.
pub(crate) const LINGER_TIMEOUT: Duration = Duration::from_millis(4);
/// The next send round stops waiting for more operations once this many are queued.
pub(crate) const LINGER_OPERATIONS_MAX: usize = 1024;
/// The maximum size of an encoded step. It is above the largest MQTT packet and below the size limit of calls between
/// nodes.
pub(crate) const STEP_BYTES_MAX: usize = 24 << 20;
/// Publishers get backpressure once this many bytes are queued for one group, on a node or in another group.
pub(crate) const PENDING_BYTES_MAX: usize = 64 << 20;
/// The maximum number of proposed steps that are queued at a leader.
pub(crate) const PENDING_STEPS_MAX: usize = 4096;
/// The maximum number of log entries in flight per group. With a higher limit, steps would rarely be merged into one
/// entry.
pub(crate) const ENTRIES_IN_FLIGHT_MAX: usize = 2;
/// The size at which a response is cut off. The last page may take a response over this limit.
pub(crate) const RESPONSE_BYTES_MAX: usize = 2 << 20;
/// The maximum number of page requests that one read serves.
pub(crate) const REQUESTS_PER_READ_MAX: usize = 4096;
/// A read that has taken this long, for example on a slow disk, serves no further page requests.
pub(crate) const READ_TIME_BUDGET: Duration = Duration::from_millis(100);
/// The timeout of a read or query. It is long enough to outlast a leader election.
pub(crate) const INBOX_READ_TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum wait for a change at one replica. A disconnected replica goes unnoticed for this long.
pub(crate) const CHANGE_POLL_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum wait for the local replica to apply an entry before the read goes to the leader instead.
pub(crate) const LOCAL_APPLY_TIMEOUT: Duration = Duration::from_millis(50);
/// The local replica does not serve reads if it lags by more entries than this.
pub(crate) const LAG_ENTRIES_MAX: u64 = 64;
/// The delay before a group removes messages that it has relayed to another group, so that one log entry removes many
/// transfers.
pub(crate) const RELAY_CLEANUP_DELAY: Duration = Duration::from_millis(100);
