//! Judges the replicas of a Raft group by their progress, because a degraded link still passes small probes.
//!
//! * [`CommitWatch`] decides when a leader hands over.
//! * [`EgressWatch`] decides when a leader that cannot reach a sink's target hands over.
//! * [`Probation`] decides when a node that failed as leader may lead again.
//! * [`SyncWatch`] decides whether a replica is in sync.

mod commit_watch;
mod egress;
mod probation;
mod sync_watch;
mod wait_timer;

pub use commit_watch::{CommitSample, CommitWatch, Followers};
pub use egress::{EgressWatch, ProbePacing, ProbeRound, Targets, Unreachable};
pub use probation::Probation;
pub use sync_watch::{KnownCommit, SyncWatch};
pub use wait_timer::WaitTimer;

/// A log has stalled if an entry has waited for longer than this.
pub const COMMIT_WAIT_MS_MAX: u64 = 1000;

/// Maximum lag, in log entries, at which a follower may be made the leader of a partition or an inbox group. It is not
/// zero, because some entries are always in flight under load.
pub const SUCCESSOR_LAG_MAX: u64 = 4;
