//! Names of this crate's metrics.

use metrics::{Counter, Histogram};

/// Read points (Raft read indexes) requested.
pub const READ_POINTS: &str = "rollcall_read_points_total";
/// Status queries that shared one read point.
pub const READS_PER_READ_POINT: &str = "rollcall_reads_per_read_point";
/// Seconds from proposing an entry to its outcome, measured on the leader.
pub const COMMIT_SECONDS: &str = "rollcall_raft_commit_seconds";
/// 1 if this node leads the group and a majority acknowledges it, otherwise 0.
pub const RAFT_LEADER: &str = "rollcall_raft_leader";
/// Members of the cluster, by their `state`: `alive`, `down`.
pub const MEMBERS: &str = "rollcall_members";
/// Index of the last entry that this node has applied.
pub const APPLIED_INDEX: &str = "rollcall_raft_applied_index";
/// Partitions that have a replica on this node.
pub const PARTITION_REPLICAS: &str = "rollcall_partition_replicas";
/// Fences that this node committed as a partition leader.
pub const FENCES: &str = "rollcall_fences_total";
/// Messages that were not retained because a limit was reached.
pub const RETAINED_REFUSED: &str = "rollcall_retained_refused_total";
/// Bytes that count against an inbox group's limit. Followers report 0.
pub const INBOX_BYTES: &str = "rollcall_inbox_bytes";
/// Messages in a group's inboxes, counted once per inbox. Followers report 0.
pub const INBOX_MESSAGES: &str = "rollcall_inbox_messages";
/// Persistent sessions in an inbox group, online or offline. Followers report 0.
pub const INBOX_SESSIONS: &str = "rollcall_inbox_sessions";
/// Violations found in a group's state, by the `invariant` violated.
pub const INVARIANT_VIOLATIONS: &str = "rollcall_invariant_violations_total";

/// Cached metric handles.
#[derive(Clone)]
pub(crate) struct Metrics {
    read_points: Counter,
    reads_per_point: Histogram,
    pub(crate) commit_seconds: Histogram,
    pub(crate) fences: Counter,
}

impl Metrics {
    pub(crate) fn new() -> Self {
        Metrics {
            read_points: metrics::counter!(READ_POINTS),
            reads_per_point: metrics::histogram!(READS_PER_READ_POINT),
            commit_seconds: metrics::histogram!(COMMIT_SECONDS),
            fences: metrics::counter!(FENCES),
        }
    }

    /// Records that `points` read points served `questions` queries.
    pub(crate) fn record_read_points(&self, points: usize, questions: usize) {
        self.read_points.increment(points as u64);
        if points > 0 {
            #[allow(clippy::cast_precision_loss)]
            self.reads_per_point.record(questions as f64 / points as f64);
        }
    }
}
