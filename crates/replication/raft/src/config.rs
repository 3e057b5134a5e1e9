//! Timeouts and limits of the Raft groups.

use rollcall_cluster::Resources;
use rollcall_contracts::LimitSource;
use rollcall_fleets::Definitions;
use rollcall_inbox::{InboxLimits, UserLimits};
use rollcall_presence::{FEED_AGE_MS_MAX_DEFAULT, FEED_ENTRIES_MAX_DEFAULT, PartitionLimits};
use rollcall_retained::RetainedLimits;
use rollcall_types::GroupId;
use rollcall_types::QueuePolicy;
use std::{sync::Arc, time::Duration};
use tokio::sync::watch;

/// Configuration of this node's Raft groups.
#[derive(Clone, Debug)]
pub struct GroupsConfig {
    /// Interval between the heartbeats of the cluster group's leader.
    pub heartbeat: Duration,
    /// Minimum election timeout.
    pub election_min: Duration,
    /// Maximum election timeout. Followers also use it as the duration of the leader lease.
    pub election_max: Duration,
    /// Timeout of a status query.
    pub status_deadline: Duration,
    /// Timeout of a claim. A claim that times out is released automatically.
    pub claim_deadline: Duration,
    /// The node stops serving while one write to a log takes longer than this.
    pub disk_stall_timeout: Duration,
    /// Offline records without a session are deleted after this many milliseconds.
    pub offline_record_keep_ms: u64,
    /// A group takes a snapshot after this many log entries, or later if its state is large.
    pub entries_per_snapshot: u64,
    /// The same threshold in bytes of log entries.
    pub bytes_per_snapshot: u64,
    /// Maximum number of entries in a partition's feed. The leader's value applies to all replicas.
    pub feed_entries_max: u32,
    /// Limits on the retained messages of one partition, unless there is a `limit_source`.
    pub retained: RetainedLimits,
    /// Limits of one inbox group. The leader's values apply to all replicas.
    pub inbox_limits: InboxLimits,
    /// Replaces `inbox_limits`, `queue_policy` and the quota once the resources override any limit.
    pub limit_source: Option<Arc<dyn LimitSource>>,
    /// Notifies the leaders when the defaults of `limit_source` have changed.
    pub defaults_changed: watch::Sender<()>,
    /// Reads the limits per user from the resources, whose bodies are opaque to this crate. The default finds none.
    pub compile_user_limits: fn(Resources) -> Arc<UserLimits>,
    /// Reads the fleets, alert rules and mutes from the resources. The default finds none.
    pub compile_fleets: fn(&Resources) -> Definitions,
    /// Returns a counter that increases whenever the result of `compile_fleets` changes, or 0 before the first change.
    pub fleets_revision: fn(&Resources) -> u64,
    /// The address of the console in the alerts that this node raises as a leader. It is empty if there is none.
    pub console_url: String,
    /// The policy for full inboxes in the groups that this node leads.
    pub queue_policy: QueuePolicy,
    /// Whether inbox groups queue QoS 0 messages for offline clients. The leader's value applies to all replicas.
    pub queue_qos_0: bool,
    /// Whether this node reads only the feed entries that it needs, once members outnumber replicas.
    pub filtered_feeds: bool,
    /// Whether filters that contain the client id are announced as one pattern, once members outnumber replicas.
    pub pattern_routes: bool,
    /// The newest format version that this node writes, even if all members can read a newer one.
    pub format_version_max: u8,
    /// True if the cluster was bootstrapped before allow policies confined their clients.
    pub predates_confinement: bool,
    /// Which clients of such a cluster, or of its backup, rely on the default policy.
    pub kept_access: rollcall_cluster::KeptAccess,
    /// If set, the node serves no clients and no presence queries until a backup is restored.
    pub await_restore: bool,
}

impl GroupsConfig {
    /// Returns how many of the cluster group's heartbeat intervals make one of `group`. Heartbeats are the main cost of
    /// an idle group, so the others use the largest multiple that openraft allows. This does not delay their elections:
    /// a follower waits for the leader lease plus an election timeout, which is more than four such intervals.
    pub(crate) fn heartbeat_multiple(&self, group: GroupId) -> u32 {
        let fitting = self.election_min.as_millis().saturating_sub(1) / self.heartbeat.as_millis().max(1);
        if group == GroupId::CLUSTER { 1 } else { u32::try_from(fitting).unwrap_or(1).max(1) }
    }
}

impl Default for GroupsConfig {
    fn default() -> Self {
        GroupsConfig {
            heartbeat: Duration::from_millis(100),
            election_min: Duration::from_millis(300),
            election_max: Duration::from_millis(600),
            status_deadline: Duration::from_millis(1000),
            claim_deadline: Duration::from_millis(5000),
            disk_stall_timeout: DISK_STALL_TIMEOUT,
            offline_record_keep_ms: 604_800_000,
            entries_per_snapshot: 5_000,
            bytes_per_snapshot: 32 << 20,
            feed_entries_max: FEED_ENTRIES_MAX_DEFAULT,
            retained: RetainedLimits::default(),
            inbox_limits: INITIAL_INBOX_LIMITS,
            limit_source: None,
            defaults_changed: watch::Sender::new(()),
            compile_user_limits: |_| Arc::default(),
            compile_fleets: |_| Definitions::default(),
            fleets_revision: |_| 0,
            console_url: String::new(),
            queue_policy: QueuePolicy::default(),
            queue_qos_0: false,
            filtered_feeds: true,
            pattern_routes: true,
            format_version_max: u8::MAX,
            predates_confinement: false,
            kept_access: rollcall_cluster::KeptAccess::NamedClients,
            await_restore: false,
        }
    }
}

/// Feed limits of a new partition. The feed is replicated state, so all nodes start with these limits regardless of
/// their configuration. The leader changes them through the log.
pub const INITIAL_FEED_LIMITS: PartitionLimits =
    PartitionLimits { feed_entries_max: FEED_ENTRIES_MAX_DEFAULT, feed_age_ms_max: FEED_AGE_MS_MAX_DEFAULT };
/// Limits of a new inbox group, identical on all nodes. The first log entry replaces them with the leader's limits.
pub(crate) const INITIAL_INBOX_LIMITS: InboxLimits =
    InboxLimits { messages: 1000, bytes: 16 << 20, group_bytes: 256 << 20 };
/// How long a feed that was enlarged for the disconnects of a dead node keeps the entries beyond its configured size,
/// so that readers can catch up.
pub(crate) const FEED_EXTRA_RETENTION_MS: u64 = 600_000;
/// Extra capacity added when a feed is enlarged for the disconnects of a dead node. It covers the entries that arrive
/// between counting that node's clients and fencing it.
pub(crate) const FEED_SPARE_CAPACITY: u32 = 4096;

/// A proposal is forwarded only once, from its origin to the leader. A receiver that is not the leader responds with a
/// leader hint.
pub(crate) const FORWARD_HOPS_MAX: u32 = 1;
/// Delay before retrying to open a replica.
pub(crate) const HOSTING_RETRY_DELAY: Duration = Duration::from_secs(1);
/// Maximum number of operations in one node's batch.
pub(crate) const BATCH_OPERATIONS_MAX: usize = 512;
/// Maximum size of one operation, such as a claim.
pub(crate) const OPERATION_BYTES_MAX: usize = 2 << 20;
/// A batch is closed when its operations reach this size. The last operation may exceed the limit.
pub(crate) const BATCH_BYTES_MAX: usize = 512 << 10;
/// No more batches are added to a log entry once its operations reach this size. The last batch may exceed the limit.
/// The value is far below the maximum sizes of a message between nodes and of a stored entry, because heartbeats share
/// the connection and must not be delayed.
pub(crate) const ENTRY_BYTES_MAX: usize = 1 << 20;
/// Time for a follower to receive and sync entries. openraft's default of one heartbeat interval can be too short for a
/// busy disk or a large entry, and resending after a timeout only adds to the delay.
pub(crate) const APPEND_TIMEOUT: Duration = Duration::from_secs(2);
/// Added to the append timeout for each full MiB, because a single message can make an entry very large.
pub(crate) const APPEND_TIMEOUT_PER_MIB: Duration = Duration::from_millis(500);
/// Constant delay between failed appends, in openraft's notation. The default grows to one second, during which a
/// restarted node would receive heartbeats but no entries, and its queries would wait.
pub(crate) const REPLICATION_BACKOFF: &str = "200ms 200ms 200ms";
/// How long a failed append waits for the link to reconnect, so that entries for a dead node are rarely read and
/// encoded.
pub(crate) const LINK_WAIT_TIMEOUT: Duration = Duration::from_millis(800);
/// How often a failed append checks whether the link has reconnected.
pub(crate) const LINK_CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// Additional delay after a failed snapshot transfer, because each attempt sends the whole state.
pub(crate) const SNAPSHOT_RETRY_DELAY: Duration = Duration::from_millis(500);
/// Maximum number of queued operations per partition on one node.
pub(crate) const OPERATIONS_WAITING_MAX: usize = 65_536;
pub(crate) const BATCHES_PER_ENTRY_MAX: usize = 64;
/// Maximum number of queued batches at a partition's leader.
pub(crate) const BATCHES_WAITING_MAX: usize = 4096;
/// Maximum number of in-flight log entries per partition.
pub(crate) const ENTRIES_IN_FLIGHT_MAX: usize = 4;
/// Maximum number of queued status queries per target node.
pub(crate) const QUERIES_WAITING_MAX: usize = 65_536;
/// Maximum number of status queries that share one request.
pub(crate) const QUERIES_PER_REQUEST_MAX: usize = 4096;
/// Timeout of one attempt to send a status query to a leader.
pub(crate) const READ_ATTEMPT_TIMEOUT: Duration = Duration::from_millis(250);
/// Timeout for notifying a claim's previous owner of a takeover. The owner also learns of the takeover from the feed.
pub(crate) const TAKEOVER_NOTIFY_TIMEOUT: Duration = Duration::from_millis(500);
/// Maximum number of concurrent notifications to the previous owners of claims. Beyond this limit, an owner learns of a
/// takeover only from the feed.
pub(crate) const TAKEOVER_NOTIFY_CONCURRENCY: usize = 4096;
/// How long a stopping node waits for its leadership transfers. An election would take about as long.
pub(crate) const RESIGN_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of entries by which a follower may lag and still take over leadership from a stopping node. It is not
/// 0, because some entries are always in flight under load.
pub(crate) const RESIGN_LAG_MAX: u64 = 16;
/// Delay before retrying a query or a batch.
pub(crate) const RETRY_DELAY: Duration = Duration::from_millis(15);
/// Delay before retrying a long-running query that no node could answer.
pub(crate) const UNAVAILABLE_RETRY_DELAY: Duration = Duration::from_millis(200);
/// Timeout of one attempt to commit a batch. After a timeout the outcome is unknown, so the batch is retried with the
/// same sequence numbers.
pub(crate) const PROPOSE_ATTEMPT_TIMEOUT: Duration = Duration::from_millis(2000);
/// The minimum of [`GroupsConfig::disk_stall_timeout`]. It is ten times the duration of a slow fsync and equals the
/// default lease, so the clients of a node with a hung disk wait about as long as those of a dead node.
pub const DISK_STALL_TIMEOUT: Duration = Duration::from_secs(5);
/// How often the store is checked for a failure or a hung write.
pub(crate) const DISK_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum drift between the wall-clock time that a group derives from its cluster time and the leader's actual wall
/// clock. Beyond it, the leader records a new offset.
pub(crate) const REAL_TIME_DRIFT_MS_MAX: u64 = 250;
/// How often a leader checks for pending maintenance.
pub(crate) const MAINTENANCE_INTERVAL: Duration = Duration::from_millis(100);
/// How often a node checks the health of its groups, and updates the gauges of the inbox groups.
pub(crate) const GROUP_CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// Maximum number of wills that one log entry fires, or of records that it inspects.
pub(crate) const MAINTENANCE_BATCH: u32 = 1000;
pub(crate) const FEED_ENTRIES_PER_REPLY: usize = 512;
/// How long a feed read on a peer waits for new entries.
pub(crate) const FEED_POLL_TIMEOUT: Duration = Duration::from_millis(1000);
/// A peer's long poll of a feed returns no sooner than this, unless an entry is urgent or the response is full. A
/// response for each log entry would make a connect cost a call to each of its readers.
pub(crate) const FEED_LINGER: Duration = Duration::from_millis(50);
/// Number of recent feed entries that this node caches per partition. A reader that is further behind reads from a
/// replica.
pub(crate) const FEED_WINDOW_ENTRIES: usize = 4096;
/// Timeout for reading feed entries that are older than the cached ones. Such a read does not wait for new entries,
/// because the requested ones either exist already or were evicted.
pub(crate) const FEED_CATCH_UP_TIMEOUT: Duration = Duration::ZERO;
/// Maximum number of readers that wait for a quorum to confirm the current feed positions.
pub(crate) const CONFIRMATIONS_WAITING_MAX: usize = 16_384;
/// Delay before retrying a feed that could not be read from any node.
pub(crate) const FEED_RETRY_DELAY: Duration = Duration::from_millis(200);
/// A restore proposes a backup in parts of this size. The last item of a part may exceed the limit.
pub(crate) const RESTORE_PART_BYTES: usize = 512 << 10;
/// The command format version from which a partition's log can contain the parts of a backup being restored.
pub(crate) const RESTORE_COMMAND_VERSION: u8 = 2;
/// Due wills are delayed this long after a restore, so that nodes can resume serving and subscribers can reconnect.
pub(crate) const RESTORED_WILLS_WAIT_MS: u64 = 10_000;
/// How long a peer may take to encode a group's state and to begin sending it. The mesh allows no longer call.
pub(crate) const STATE_REQUEST_TIMEOUT: Duration = Duration::from_secs(600);
/// How long the transfer of a group's state may make no progress.
pub(crate) const STATE_TRANSFER_TIMEOUT: Duration = Duration::from_secs(120);
/// Maximum number of group states that are encoded for backups concurrently. Further requests wait.
pub(crate) const STATE_ENCODE_CONCURRENCY: usize = 1;
/// Maximum number of retained messages in one page from a partition.
pub(crate) const RETAINED_PER_PAGE: usize = 512;
/// A page of retained messages ends when it reaches this size. The last message may exceed the limit.
pub(crate) const RETAINED_PAGE_BYTES: usize = 1 << 20;
/// Maximum number of topics scanned for one page of retained messages.
pub(crate) const RETAINED_SCAN_LIMIT: usize = 20_000;
/// Maximum number of queued changes to retained messages per partition on one node.
pub(crate) const RETAINED_WAITING_MAX: usize = 4096;
/// Maximum number of client ids in one batch query, whether local or from a peer.
pub(crate) const BATCH_IDS_MAX: usize = 4096;
/// Batch queries with at least this many client ids run in a separate task instead of on the caller's thread.
pub(crate) const OFFLOAD_THRESHOLD: usize = 256;
pub(crate) const CLIENTS_PER_PAGE_MAX: usize = 1000;
/// A partition stops adding clients to a page of a listing when their client ids and usernames reach this size. The
/// last client may exceed the limit.
pub(crate) const CLIENTS_PAGE_BYTES: usize = 1 << 20;
/// Maximum number of a partition's records scanned for one page. The scan delays the next log entry by a few
/// milliseconds.
pub(crate) const CLIENT_SCAN_LIMIT: usize = 10_000;
