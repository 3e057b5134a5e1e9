//! Deliberate faults, which show that the tests would notice them. A release has none: without the features `mutants` and
//! `simulation`, [`Mutant::is_on`] is the constant `false`.
//!
//! With `mutants`, the variable `ROLLCALL_MUTANT` chooses one for the process. With `simulation`, a thread chooses its own.

/// A rule that is broken on purpose.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mutant {
    /// A node sends to its clients whether or not its lease is valid.
    LeaseIgnored,
    /// A lease is counted from the acknowledgement's arrival, not from the heartbeat's sending.
    LeaseFromAcknowledgement,
    /// The leader retires an incarnation a lease too early.
    FenceBeforeSelfFence,
    /// A new leader does not wait for the leases that earlier ones granted.
    NewLeaderDoesNotWait,
    /// A heartbeat of a node that the log calls silent is acknowledged at once.
    SilentAcknowledged,
    /// Heartbeats are acknowledged without asking a quorum who leads.
    HeartbeatsWithoutQuorum,
    /// A batch whose outcome is unknown is tried again under new numbers.
    RetryUnderNewNumber,
    /// Status is answered from the replica here, whatever it has applied.
    LocalReads,
    /// A leader gives read points without asking a quorum whether it still leads.
    PointsWithoutQuorum,
    /// The answer to a question that was sent before serves questions that came later.
    PointReused,
    /// The claim is released first, and the socket closed a moment later.
    ReleaseBeforeClose,
    /// The socket of a client that has left is closed first, and its claim released a moment later.
    CloseBeforeRelease,
    /// A displaced connection does not hang up.
    DisplacedStays,
    /// A client is called offline without asking whoever served it when others ended its claim.
    DisplacedNotAsked,
    /// Partition leaders never compare the cluster's fences with their own.
    FencesForgotten,
    /// The leader carries out a due will by itself, beside what the feed says.
    WillFiredByLeaderToo,
    /// Due wills are never fired.
    WillsForgotten,
    /// After a failed read a follower of a feed reads once more what it had read last.
    FeedReadTwice,
    /// After a failed read a follower of a feed leaves entries out.
    FeedSkipsOnRetry,
    /// A replica that starts from its snapshot leaves out the entry that follows it.
    EntrySkippedAtRestore,
    /// A claim is acknowledged when the leader has it, before a quorum has.
    AcknowledgedBeforeCommit,
    /// A message for inboxes is acknowledged when it is queued, before a quorum has it.
    PublishAcknowledgedBeforeCommit,
    /// Whoever lost its lease never asks for a new incarnation.
    NeverRegistersAgain,
    /// The log is never synced.
    NoSync,
    /// A restart forgets the vote.
    VoteNotSaved,
}

#[cfg(feature = "simulation")]
thread_local! {
    /// The mutant of the simulation on this thread.
    pub static SIMULATED: std::cell::Cell<Option<Mutant>> = const { std::cell::Cell::new(None) };
}

#[cfg(feature = "mutants")]
static OF_PROCESS: std::sync::LazyLock<Option<Mutant>> =
    std::sync::LazyLock::new(|| match std::env::var("ROLLCALL_MUTANT").ok()?.as_str() {
        "local_reads" => Some(Mutant::LocalReads),
        "read_point_reused" => Some(Mutant::PointReused),
        "lease_without_bound" => Some(Mutant::LeaseIgnored),
        "fence_before_self_fence" => Some(Mutant::FenceBeforeSelfFence),
        "no_sync" => Some(Mutant::NoSync),
        "vote_not_saved" => Some(Mutant::VoteNotSaved),
        "publish_acknowledged_before_commit" => Some(Mutant::PublishAcknowledgedBeforeCommit),
        _ => None,
    });

impl Mutant {
    /// Whether this rule is broken here.
    #[inline]
    #[must_use]
    pub fn is_on(self) -> bool {
        #[cfg(feature = "simulation")]
        if SIMULATED.get() == Some(self) {
            return true;
        }
        #[cfg(feature = "mutants")]
        if *OF_PROCESS == Some(self) {
            return true;
        }
        false
    }
}
