//! Timings and bounds of the groups.

use rollcall_inbox::InboxLimits;
use rollcall_presence::{FEED_AGE_MS_MAX_DEFAULT, FEED_ENTRIES_MAX_DEFAULT, PartitionLimits};
use rollcall_retained::RetainedLimits;
use rollcall_types::GroupId;
use rollcall_types::QueuePolicy;
use std::time::Duration;

/// How the groups of this node run.
#[derive(Clone, Debug)]
pub struct GroupsConfig {
    /// The leader's heartbeat to followers.
    pub heartbeat: Duration,
    /// Shortest time without a leader before a follower stands for election.
    pub election_min: Duration,
    /// Longest such time; also the leader's lease towards its followers.
    pub election_max: Duration,
    /// A status question ends in an error after this.
    pub status_deadline: Duration,
    /// A claim ends in an error after this; a release then follows it by itself.
    pub claim_deadline: Duration,
    /// The node stops serving while one write to a log takes longer than this.
    pub disk_stall_timeout: Duration,
    /// Offline records without a session are forgotten after this many milliseconds.
    pub offline_record_keep_ms: u64,
    /// Log entries between two snapshots of a group: what a node keeps in memory of its log grows until then. A snapshot
    /// of a partition of 165 000 clients is some 50 MB, and a proposal carries many operations.
    pub snapshot_every: u64,
    /// Feed entries a partition keeps. That of the partition's leader counts, for all replicas.
    pub feed_entries_max: u32,
    /// Bounds of one partition's retained messages.
    pub retained: RetainedLimits,
    /// Bounds of one inbox group. Those of the group's leader count, for all replicas.
    pub inbox_limits: InboxLimits,
    /// What full inboxes do in the groups that this node leads.
    pub queue_policy: QueuePolicy,
    /// The newest format version of changes that this node writes, even where all members read a newer one.
    pub format_version_max: u8,
    /// Nobody is served or asked about before a backup is restored.
    pub await_restore: bool,
}

impl GroupsConfig {
    /// The heartbeat of a group. What an idle group costs goes by it, so inbox groups have nearly the slowest that openraft
    /// allows. Their elections come no later for it: a follower waits for the lease and a timeout, more than three such beats.
    pub(crate) fn heartbeat_of(&self, group: GroupId) -> Duration {
        if group.as_inboxes().is_some() { self.heartbeat.max(self.election_min * 5 / 6) } else { self.heartbeat }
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
            snapshot_every: 5_000,
            feed_entries_max: FEED_ENTRIES_MAX_DEFAULT,
            retained: RetainedLimits::default(),
            inbox_limits: INBOX_LIMITS_AT_FIRST,
            queue_policy: QueuePolicy::default(),
            format_version_max: u8::MAX,
            await_restore: false,
        }
    }
}

/// Bounds of a partition's feed as its log begins: the same on all nodes, whatever they are configured to, since the feed is
/// replicated state. Its leader changes them by the log.
pub const FEED_AT_FIRST: PartitionLimits =
    PartitionLimits { feed_entries_max: FEED_ENTRIES_MAX_DEFAULT, feed_age_ms_max: FEED_AGE_MS_MAX_DEFAULT };
/// Bounds of an inbox group as its log begins: the same on all nodes. Its first entry brings those of its leader.
pub(crate) const INBOX_LIMITS_AT_FIRST: InboxLimits =
    InboxLimits { messages: 1000, bytes: 16 << 20, group_bytes: 256 << 20 };
/// How long the entries stay for which a feed was given more room than is configured, in milliseconds: so long may a reader
/// take to come to them.
pub(crate) const FEED_ROOM_KEPT_MS: u64 = 600_000;
/// Room in a feed for what comes to it between the count of a dead node's clients and the fence that ends them.
pub(crate) const FEED_ROOM_SPARE: u32 = 4096;

/// How often a proposal is forwarded: from the node where it began to the leader. Who receives it and does not lead
/// answers with the leader's name.
pub(crate) const FORWARD_HOPS_MAX: u32 = 1;
/// Pause before a replica that could not be opened is tried again.
pub(crate) const HOSTING_RETRY: Duration = Duration::from_secs(1);
/// Most operations in one batch of one node.
pub(crate) const BATCH_OPERATIONS_MAX: usize = 512;
/// The largest operation, in bytes: what a claim may carry.
pub(crate) const OPERATION_BYTES_MAX: usize = 2 << 20;
/// Bytes of operations at which a batch is closed. It may pass this by its last operation.
pub(crate) const BATCH_BYTES_MAX: usize = 512 << 10;
/// Bytes of operations at which a log entry is closed. It may pass this by its last batch, and stays far below what
/// the mesh carries in one message and the store in one entry; heartbeats share the link and must not wait long.
pub(crate) const ENTRY_BYTES_MAX: usize = 1 << 20;
/// A follower has this long to take entries and sync them. openraft would give it one heartbeat's time, which a busy
/// disk or a large entry needs at times; what is given up is sent again, and makes it later still.
pub(crate) const APPEND_WITHIN: Duration = Duration::from_secs(2);
/// What each whole MiB of an append adds to that: one message may be larger than all else in an entry.
pub(crate) const APPEND_WITHIN_PER_MIB: Duration = Duration::from_millis(500);
/// Pauses between failed appends, in openraft's notation: always the same. Its default grows to a second, for which a node that
/// is back would get heartbeats and no entries, and its queries would wait.
pub(crate) const REPLICATION_BACKOFF: &str = "200ms 200ms 200ms";
/// Longest time for which a failed append waits for a link, so that entries for a dead node are rarely read and encoded.
pub(crate) const LINK_AWAITED: Duration = Duration::from_millis(800);
/// How often it looks for that link.
pub(crate) const LINK_LOOK_EVERY: Duration = Duration::from_millis(50);
/// What a failed snapshot adds to the pause: each try copies the whole state.
pub(crate) const SNAPSHOT_RETRY_PAUSE: Duration = Duration::from_millis(500);
/// Most operations that wait for one partition on one node.
pub(crate) const OPERATIONS_WAITING_MAX: usize = 65_536;
/// Most batches merged into one log entry.
pub(crate) const BATCHES_PER_ENTRY_MAX: usize = 64;
/// Most batches that wait at a partition's leader.
pub(crate) const BATCHES_WAITING_MAX: usize = 4096;
/// Most log entries of one partition under way at once.
pub(crate) const ENTRIES_UNDER_WAY_MAX: usize = 4;
/// Most status questions that wait in one lane.
pub(crate) const QUESTIONS_WAITING_MAX: usize = 65_536;
/// Most status questions served by one request.
pub(crate) const QUESTIONS_PER_ROUND_MAX: usize = 4096;
/// One try of a status question at one leader ends after this.
pub(crate) const READ_TRY: Duration = Duration::from_millis(250);
/// Longest time to notify a displaced owner; it learns from the feed anyway.
pub(crate) const NOTIFY_WITHIN: Duration = Duration::from_millis(500);
/// Most displaced owners being notified at once; the others learn from the feed alone.
pub(crate) const NOTIFYING_MAX: usize = 4096;
/// Longest time that a stopping node waits for others to lead in its place; an election would take as long.
pub(crate) const RESIGN_WITHIN: Duration = Duration::from_secs(1);
/// Its successor may lack so many entries: under load some are always on their way.
pub(crate) const RESIGN_LAG_MAX: u64 = 16;
/// Pause before a question or a batch is tried again.
pub(crate) const RETRY_PAUSE: Duration = Duration::from_millis(15);
/// Pause before a question that may wait for its answer is asked again after nobody could answer it.
pub(crate) const UNANSWERED_PAUSE: Duration = Duration::from_millis(200);
/// One try to have a batch committed ends after this; the outcome is unknown then and the batch is tried again under
/// its numbers.
pub(crate) const PROPOSE_TRY: Duration = Duration::from_millis(2000);
/// A leader whose log has waited for so many milliseconds to be committed gives no read points: what it knows may be old.
pub(crate) const COMMIT_WAIT_MS_MAX: u64 = 1000;
/// The shortest [`GroupsConfig::disk_stall_timeout`]. It is ten times a slow sync, and as long as the default lease: the clients of
/// a node with a hung disk wait about as long as those of a dead node.
pub const DISK_STALL_TIMEOUT: Duration = Duration::from_secs(5);
/// How often the store is checked for a failure or a hung write.
pub(crate) const DISK_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Milliseconds by which the times that people read may differ from a leader's clock.
pub(crate) const REAL_TIME_OFF_MS_MAX: u64 = 250;
/// How often a leader looks for housekeeping.
pub(crate) const HOUSEKEEPING_EVERY: Duration = Duration::from_millis(100);
/// Most wills fired, or records looked at, by one entry.
pub(crate) const HOUSEKEEPING_LIMIT: u32 = 1000;
/// Most feed entries in one reply.
pub(crate) const FEED_ENTRIES_PER_REPLY: usize = 512;
/// Longest wait of a feed reader at a peer.
pub(crate) const FEED_WAIT: Duration = Duration::from_millis(1000);
/// Entries of each partition that this node keeps at hand for readers; who is further behind reads from a replica.
pub(crate) const FEED_WINDOW_ENTRIES: usize = 4096;
/// Longest wait for entries that came before those at hand: they are there or not.
pub(crate) const FEED_CATCH_UP_WAIT: Duration = Duration::ZERO;
/// Most readers that wait for a quorum's word on how far the feeds have come.
pub(crate) const CONFIRMATIONS_WAITING_MAX: usize = 16_384;
/// Pause before a feed is looked at again that nobody could be asked about.
pub(crate) const FEED_UNREAD_PAUSE: Duration = Duration::from_millis(200);
/// Bytes of what a backup holds at which a part on its way into the log ends; it may pass this by its last item.
pub(crate) const RESTORE_PART_BYTES: usize = 512 << 10;
/// The version of commands since which there are such parts.
pub(crate) const COMMAND_VERSION_OF_RESTORE: u8 = 2;
/// Wills that are due wait so long after a restore, in milliseconds: until nodes serve again, and those who are to hear
/// of it had time to come.
pub(crate) const RESTORED_WILLS_WAIT_MS: u64 = 10_000;
/// Longest wait for the whole state of a group from a peer.
pub(crate) const STATE_WITHIN: Duration = Duration::from_secs(120);
/// Most states encoded at once for backups; who comes later waits.
pub(crate) const STATES_AT_ONCE_MAX: usize = 1;
/// Most retained messages in one answer of a partition.
pub(crate) const RETAINED_PER_PAGE: usize = 512;
/// Bytes of retained messages at which such an answer ends; it may pass this by its last message.
pub(crate) const RETAINED_PAGE_BYTES: usize = 1 << 20;
/// Most topics looked at for one such answer.
pub(crate) const RETAINED_LOOKS_PER_PAGE: usize = 20_000;
/// Most changes of retained messages that wait for one partition on one node.
pub(crate) const RETAINED_WAITING_MAX: usize = 4096;
/// Most ids in one question of a batch, from here or from a peer.
pub(crate) const BATCH_IDS_MAX: usize = 4096;
/// Ids of one question from which on they are looked up apart from the thread that asks.
pub(crate) const BATCH_IDS_APART: usize = 256;
/// Most clients on one page.
pub(crate) const CLIENTS_PER_PAGE_MAX: usize = 1000;
/// Bytes of ids and user names at which a partition's part of a page ends; it may pass this by its last client.
pub(crate) const CLIENTS_PAGE_BYTES: usize = 1 << 20;
/// Most records of a partition looked at for one page: what holds up the partition's next entry, a few milliseconds.
pub(crate) const CLIENT_LOOKS_PER_PAGE: usize = 10_000;
